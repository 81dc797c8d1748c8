//! Rolls back abandoned acquire attempts: removes the queue entry, and releases the lock if it was
//! granted.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Waiters;
use super::local_queue::Sequence;
use super::table::next_sequence;
use crate::backend::window::Priority;
use crate::backend::{Backend, SharedStr, Waiter};
use crate::clock::BootInstant;
use crate::retry::{Failure, MIN_REPLY_TIMEOUT, Requests, Rollback};
use crate::task::in_background;

/// Resolves once the abandoned attempt can no longer make the lock appear busy to later calls.
pub type RollbackDone = oneshot::Receiver<()>;

impl<B: Backend> Waiters<B> {
    /// Rolls back an attempt for `key` in the background, until Redis confirms it or the TTL has
    /// passed.
    ///
    /// Pass `may_arrive_late` if an attempt got no reply, so that it may execute after the
    /// rollback.
    pub fn roll_back(
        self: &Arc<Self>,
        key: &SharedStr,
        waiter: Waiter,
        may_arrive_late: bool,
    ) -> RollbackDone {
        let requests = if may_arrive_late { Requests::Lost } else { Requests::InFlight };
        let policy = Rollback::new(waiter.ttl, requests);
        self.roll_back_in_order(next_sequence(), key, waiter, policy)
    }

    /// Rolls back an attempt with the given retry policy. Calls with a later sequence number wait
    /// for it.
    ///
    /// If the id belongs to a lock that a caller has received, the rollback is deferred until the
    /// minimum hold time of that lock has passed.
    pub fn roll_back_in_order(
        self: &Arc<Self>,
        sequence: Sequence,
        key: &SharedStr,
        waiter: Waiter,
        mut policy: Rollback,
    ) -> RollbackDone {
        let (waiters, key) = (self.clone(), key.clone());
        let (done_sender, done) = oneshot::channel::<()>();
        let deletion = self.leases.start_deletion(&key, &waiter.id);
        let min_ttl = self.leases.min_ttl(&waiter.id, BootInstant::now());
        if !min_ttl.is_zero() {
            let waiters = Arc::downgrade(self);
            in_background(async move {
                sleep(min_ttl).await;
                if let Some(waiters) = waiters.upgrade() {
                    waiters.roll_back_in_order(next_sequence(), &key, waiter, policy);
                }
                drop(deletion);
            });
            return done;
        }
        let mut unsent = Some(self.callers.unsent_rollbacks().subscribe());
        let mut guard = Some((self.callers.start_rollback(&key, sequence), done_sender));
        in_background(async move {
            let mut since = Instant::now();
            loop {
                // Only a check for a delayed attempt has no guard, and nothing waits for that.
                let priority = if guard.is_some() { Priority::FollowUp } else { Priority::call() };
                let mut cancel =
                    pin!(waiters.send(&key, priority, || waiters.cancel(&key, &waiter)));
                let cancel = loop {
                    let in_time = timeout(MIN_REPLY_TIMEOUT, &mut cancel).await;
                    drop(unsent.take());
                    match in_time {
                        Ok(cancel) => break cancel,
                        Err(_) if waiters.is_slow(&key) => since = Instant::now(),
                        Err(_) => {
                            if let Some((guard, _)) = &guard {
                                let error = waiters.timeout_error(&key, false, MIN_REPLY_TIMEOUT);
                                guard.failed(Failure { since, error });
                            }
                            break cancel.await;
                        }
                    }
                };
                // Later calls wait during a transient failure, but not after a rejection: Redis
                // will reject their requests too.
                match (&cancel, &guard) {
                    (Err(error), Some((guard, _))) if error.is_transient() => {
                        guard.failed(Failure { since, error: error.clone() });
                    }
                    _ => drop(guard.take()),
                }
                if !policy.should_retry(cancel).await {
                    break;
                }
            }
            waiters.forget(&key, &waiter.id);
            drop(deletion);
        });
        done
    }
}
