//! The end of an environment. What nobody is left to take is given back, and the thread waits for a
//! moment until that is done, because the process may be about to end.
//!
//! **The lock of a request ends with its thread.** It does not tell its id, so nobody would
//! release it later. A lock from `acquire` stays until its ttl is over, because its id may have
//! been given to another process. When a thread ends, its waiters leave the queue first, or the
//! release would hand them the lock; then it waits up to 100 ms until everything is given back,
//! because the process may end with it. Node does not clean up addons when the main program ends,
//! so JavaScript tells Rust (`lib/runtime/exit.js`).

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::future::join_all;

use super::calls::Calls;
use super::completions::CompletionQueue;
use super::runtime;
use crate::backend::AnyBackend;
use crate::locker::Locker;
use crate::locker::registry;

/// The longest that a thread waits at its end.
const MOMENT: Duration = Duration::from_millis(100);

/// What is under way and held in an environment that ends.
pub struct Shutdown {
    /// Those of `acquire` end; the others still do their work.
    pub calls: Arc<Calls>,
    /// The holder of the locks that nobody else can release.
    pub holder: Arc<()>,
}

impl Shutdown {
    /// Gives back what nobody is left to take, and waits for a moment until that is done.
    pub fn finish(self) {
        let (done, is_done) = mpsc::channel::<()>();
        // Now: this thread may be the last that uses one of them, and may not wait.
        let lockers = registry::lockers();
        runtime::spawn(async move {
            self.calls.close();
            self.calls.mailbox.empty();
            // And they leave before any other: a release would hand the lock to a waiter that is still in the queue.
            runtime::spawn(async move {
                give_back(&lockers, &self.calls.mailbox, self.holder).await;
                drop(done);
            });
        });
        // What is not done by then goes on for as long as the process does.
        let _ = is_done.recv_timeout(MOMENT);
    }
}

async fn give_back(
    lockers: &[Arc<Locker<AnyBackend>>],
    mailbox: &CompletionQueue,
    holder: Arc<()>,
) {
    join_all(lockers.iter().map(|locker| locker.release_scoped(&holder))).await;
    // Others may always have something to undo, and the locks left are renewed until this is gone.
    drop(holder);
    join_all(registry::callers().iter().map(|callers| callers.unsent_rollbacks().closed())).await;
    mailbox.until_quiet().await;
}
