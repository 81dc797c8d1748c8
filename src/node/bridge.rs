//! What JavaScript does for each lock: it submits calls and drains their completions.
//!
//! `submit` is a function made from a closure, since a method made by `#[napi]` spends time on noting
//! what it borrows in a table of the whole process.
//!
//! **Calls and completions cross in batches.** JavaScript keeps a table of pending calls by small integer.
//! The calls of a tick cross into Rust together at its end or with an extension, and Rust wakes JavaScript
//! once for all completions that are there. Either way, that is numbers in a reused array and all texts in
//! one string. Measured on JavaScript's thread, per acquire and release with 100 in flight: methods of a
//! native class 3.6 µs, free functions 2.8 µs, one crossing per tick 2.4 µs. The two crossings that every
//! lock takes are closures over arrays that both sides keep: methods, and arrays as arguments, cost a lone
//! lock a tenth of its time. Calls are passed on as they came and decoded on the tokio thread,
//! which saves JavaScript's thread 0.1 µs. After 128 completions, the rest waits for the next turn of the
//! event loop: 500 callers that never pause kept timers waiting for 2 seconds.

use std::cell::{RefCell, RefMut};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use napi::bindgen_prelude::{Env, Float64Array, FnArgs, Function};

use super::commands;
use super::commands::Command;
use super::environment::Environment;
use super::outcome::Outcome;
use super::protocol::SUBMISSION_FIELDS;
use super::runtime;
use super::submission;
use super::submission::Submissions;
use crate::backend::AnyBackend;
use crate::locker::Locker;

/// The arrays in which JavaScript and Rust write for each other. To pass an array with each call
/// would cost more than what is in it. Both use them on one thread, so never at the same time.
pub struct Memory {
    /// The numbers of the calls that are submitted.
    pub submitted: Float64Array,
    /// The numbers of the completions that are drained.
    pub completed: Float64Array,
}

/// Where calls cross into Rust, and their completions cross back.
pub struct Bridge {
    environment: Rc<Environment>,
    lockers: RefCell<HashMap<u32, Arc<Locker<AnyBackend>>>>,
    memory: RefCell<Memory>,
}

impl Bridge {
    /// The crossing of `environment`, over `memory`.
    pub fn new(environment: Rc<Environment>, memory: Memory) -> Rc<Self> {
        let (lockers, memory) = (RefCell::default(), RefCell::new(memory));
        Rc::new(Bridge { environment, lockers, memory })
    }

    /// The lockers that are open, by number.
    pub fn lockers(&self) -> RefMut<'_, HashMap<u32, Arc<Locker<AnyBackend>>>> {
        self.lockers.borrow_mut()
    }

    /// [`submit`](Self::submit) for JavaScript.
    pub fn submitter<'e>(
        self: &Rc<Self>,
        env: &'e Env,
    ) -> napi::Result<Function<'e, FnArgs<(u32, String)>, ()>> {
        let crossing = self.clone();
        env.create_function_from_closure("submit", move |call| {
            crossing.submit(call.env, call.get(0)?, call.get(1)?);
            Ok(())
        })
    }

    /// Starts `count` calls, whose numbers and texts `lib/binding/submission-queue.js` wrote.
    fn submit(&self, env: &Env, count: u32, texts: String) {
        let memory = self.memory.borrow();
        let numbers = &memory.submitted[..count as usize * SUBMISSION_FIELDS];
        self.environment.mailbox.expect(env, count);
        if let Err(error) = commands::start() {
            for call in submission::calls(numbers) {
                self.environment.mailbox.complete(call, Outcome::Failed(error.clone()));
            }
            return;
        }
        let owner = self.environment.owner();
        let open = self.lockers.borrow();
        let lockers = submission::lockers(numbers).into_iter();
        let lockers = lockers.map(|number| (number, open.get(&number).cloned())).collect();
        let calls = Submissions { numbers: numbers.to_vec(), texts, owner, lockers };
        commands::send(self.environment.calls.clone(), Command::Start(calls));
    }

    /// Ends the environment. JavaScript has written down how many completions it has not looked at.
    pub fn close(&self) {
        let left = self.memory.borrow().completed[0];
        self.environment.close(left as usize);
    }

    /// Writes down the numbers of completions, their count first, and returns their texts. If the
    /// array is full, there may be more.
    pub fn drain(&self, env: &Env) -> String {
        let mut memory = self.memory.borrow_mut();
        // SAFETY: this is JavaScript's thread, so JavaScript does not use the array meanwhile.
        let numbers = unsafe { memory.completed.as_mut() };
        self.environment.drain(env, numbers)
    }
}

impl Drop for Bridge {
    /// A locker whose last user ends still has something to do.
    fn drop(&mut self) {
        let _runtime = runtime::enter();
        self.lockers.get_mut().clear();
    }
}
