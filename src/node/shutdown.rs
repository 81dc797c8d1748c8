//! Shutdown of a Node-API env: rolls back grants that no caller will receive, and releases scoped
//! locks. Node does not clean up addons when the main program ends, so `lib/runtime/exit.js`
//! triggers this.
//!
//! Invariants:
//!
//! - The lock of a Web Locks request ends with its thread. Its callback is not given the id, so
//!   nothing would release it later. A lock from `acquire` stays until its TTL expires, because its
//!   id may have been passed to another process.
//! - The thread's waiters leave the queue first, or a release would hand the lock off to them.
//! - The thread waits up to 100 ms for the cleanup, because the process may end with it.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use futures_util::future::join_all;

use super::calls::Calls;
use super::completions::CompletionQueue;
use super::runtime;
use crate::backend::AnyBackend;
use crate::locker::Locker;
use crate::locker::registry;

/// The maximum time for which an ending thread waits for its cleanup.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// The calls and locks of an environment that is ending.
pub struct Shutdown {
    /// The calls in flight. Acquires are cancelled; the others run to completion.
    pub calls: Arc<Calls>,
    /// The holder of the environment's scoped locks.
    pub holder: Arc<()>,
}

impl Shutdown {
    /// Runs the cleanup, and waits up to [`SHUTDOWN_TIMEOUT`] for it.
    pub fn finish(self) {
        let (done, is_done) = mpsc::channel::<()>();
        // Take the references now: this thread may be the last user of a locker, and may stop
        // waiting.
        let lockers = registry::lockers();
        runtime::spawn(async move {
            self.calls.close();
            self.calls.completions.discard_all();
            // A separate task, so that the waiters leave the queue before a release can hand off to
            // them.
            runtime::spawn(async move {
                clean_up(&lockers, &self.calls.completions, self.holder).await;
                drop(done);
            });
        });
        // Unfinished cleanup continues for as long as the process lives.
        let _ = is_done.recv_timeout(SHUTDOWN_TIMEOUT);
    }
}

async fn clean_up(
    lockers: &[Arc<Locker<AnyBackend>>],
    completions: &CompletionQueue,
    holder: Arc<()>,
) {
    lockers.iter().for_each(|locker| locker.flush(SHUTDOWN_TIMEOUT));
    join_all(lockers.iter().map(|locker| locker.release_scoped(&holder))).await;
    // Stop renewal before the wait below, which may never end if other threads keep rolling back.
    drop(holder);
    join_all(registry::callers().iter().map(|callers| callers.unsent_rollbacks().closed())).await;
    completions.until_idle().await;
}
