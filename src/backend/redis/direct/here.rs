//! Which link takes the steps of a call.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::thread::{self, ThreadId};

use super::Direct;
use crate::backend::redis::pending::Pending;

thread_local! {
    /// The link that takes the steps of the call being polled on this thread.
    static HERE: RefCell<Option<Arc<Direct>>> = const { RefCell::new(None) };

    /// The thread that has made this call.
    static CALLER: Cell<Option<ThreadId>> = const { Cell::new(None) };
}

/// Runs `poll` for a call that this thread has made.
pub fn poll_for<T>(caller: ThreadId, poll: impl FnOnce() -> T) -> T {
    CALLER.set(Some(caller));
    let polled = poll();
    CALLER.set(None);
    polled
}

/// Puts a step on the link of the call being polled, or returns the step if there is none.
pub fn put(pending: Pending) -> Option<Pending> {
    HERE.with_borrow(|here| match here {
        Some(direct) => {
            let mut traffic = direct.traffic();
            traffic.is_filling = true;
            traffic.outbox.push(pending);
            None
        }
        None => Some(pending),
    })
}

impl Direct {
    /// Whether it belongs to the thread that has made the call being polled.
    pub fn is_of_caller(&self) -> bool {
        self.thread == CALLER.get().unwrap_or_else(|| thread::current().id())
    }

    /// Runs `poll`, and puts the steps it asks for on this link.
    pub fn carry<T>(self: &Arc<Self>, poll: impl FnOnce() -> T) -> T {
        struct Reset;
        impl Drop for Reset {
            fn drop(&mut self) {
                HERE.set(None);
            }
        }
        HERE.set(Some(self.clone()));
        let _reset = Reset;
        poll()
    }
}
