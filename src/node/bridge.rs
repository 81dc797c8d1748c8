//! The hot path of the binding: JavaScript submits calls and drains their completions, both in
//! batches.
//!
//! JavaScript numbers its pending calls with small integers. It submits the calls of one tick
//! together, at the end of the tick or with an extension. Rust wakes JavaScript once for all
//! available completions. In both directions, numbers are passed in a reused array and all strings
//! are joined into one.
//!
//! The reasons, measured on the JavaScript thread:
//!
//! - Per acquire and release with 100 in flight, methods of a native class cost 3.6 µs, free
//!   functions 2.8 µs, and one native call per tick 2.4 µs.
//! - `submit` is a closure over shared arrays, because a `#[napi]` method registers its borrows in
//!   a process-wide table. Methods and array arguments cost an unbatched lock a tenth of its time.
//! - Calls are decoded on the tokio thread, which saves 0.1 µs.
//! - After 128 completions, the rest waits for the next turn of the event loop. Without that limit,
//!   500 callers that never paused delayed timers by 2 seconds.

use std::cell::{RefCell, RefMut};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use napi::bindgen_prelude::{Env, Float64Array, FnArgs, Function};

use super::commands;
use super::commands::Command;
use super::environment::Environment;
use super::outcome::{Completion, Outcome};
use super::protocol::SUBMISSION_FIELDS;
use super::runtime;
use super::submission;
use super::submission::Submissions;
use crate::backend::AnyBackend;
use crate::locker::Locker;

/// The arrays that JavaScript and Rust share. Passing an array to each native call would cost more
/// than processing its contents. Both sides use them on the same thread, so never concurrently.
pub struct Memory {
    /// The fields of the submitted calls.
    pub submitted: Float64Array,
    /// The fields of the drained completions.
    pub completed: Float64Array,
}

/// Passes calls to Rust and their completions back to JavaScript.
pub struct Bridge {
    environment: Rc<Environment>,
    lockers: RefCell<HashMap<u32, Arc<Locker<AnyBackend>>>>,
    memory: RefCell<Memory>,
}

impl Bridge {
    /// A bridge for `environment` that uses the arrays in `memory`.
    pub fn new(environment: Rc<Environment>, memory: Memory) -> Rc<Self> {
        let (lockers, memory) = (RefCell::default(), RefCell::new(memory));
        Rc::new(Bridge { environment, lockers, memory })
    }

    /// The lockers that are open, by number.
    pub fn lockers(&self) -> RefMut<'_, HashMap<u32, Arc<Locker<AnyBackend>>>> {
        self.lockers.borrow_mut()
    }

    /// Wraps [`submit`](Self::submit) in a JavaScript function.
    pub fn submitter<'e>(
        self: &Rc<Self>,
        env: &'e Env,
    ) -> napi::Result<Function<'e, FnArgs<(u32, String)>, ()>> {
        let bridge = self.clone();
        env.create_function_from_closure("submit", move |call| {
            bridge.submit(call.env, call.get(0)?, call.get(1)?);
            Ok(())
        })
    }

    /// Starts `count` calls, which `lib/binding/submission-queue.js` has encoded.
    fn submit(&self, env: &Env, count: u32, texts: String) {
        let memory = self.memory.borrow();
        let numbers = &memory.submitted[..count as usize * SUBMISSION_FIELDS];
        self.environment.completions.expect(env, count);
        if let Err(error) = commands::start() {
            for call in submission::calls(numbers) {
                let failed = Completion::unrelated(call, Outcome::Failed(error.clone()));
                self.environment.completions.complete(failed);
            }
            return;
        }
        let env = self.environment.handle();
        let open = self.lockers.borrow();
        let lockers = submission::lockers(numbers).into_iter();
        let lockers = lockers.map(|number| (number, open.get(&number).cloned())).collect();
        let calls = Submissions { numbers: numbers.to_vec(), texts, env, lockers };
        commands::send(self.environment.calls.clone(), Command::Start(calls));
    }

    /// Shuts the environment down. JavaScript has stored the number of unprocessed completions in
    /// `completed[0]`.
    pub fn close(&self) {
        let unprocessed = self.memory.borrow().completed[0];
        self.environment.close(unprocessed as usize);
    }

    /// Writes a batch of up to `limit` completions into `completed`, and returns their strings.
    pub fn drain(&self, env: &Env, limit: usize) -> String {
        let mut memory = self.memory.borrow_mut();
        // SAFETY: this is JavaScript's thread, so JavaScript does not use the array meanwhile.
        let numbers = unsafe { memory.completed.as_mut() };
        self.environment.drain(env, numbers, limit)
    }
}

impl Drop for Bridge {
    /// Dropping the last reference to a locker spawns cleanup tasks, which needs the runtime.
    fn drop(&mut self) {
        let _runtime = runtime::enter();
        self.lockers.get_mut().clear();
    }
}
