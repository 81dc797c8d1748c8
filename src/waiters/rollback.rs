//! Rolls back abandoned acquire attempts: removes the queue entry, and releases the lock if it was
//! granted.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::Waiters;
use super::local_queue::Sequence;
use super::table::next_sequence;
use crate::backend::window::{Call, Priority};
use crate::backend::{Backend, SharedStr, Waiter};
use crate::clock::BootInstant;
use crate::retry::{Failure, MIN_REPLY_TIMEOUT, Requests, Rollback};
use crate::task::in_background;

/// How long later calls may overtake a check for a delayed attempt. A stall leaves many such checks, which
/// should only use spare capacity.
const CHECK_DEFERRAL: Duration = Duration::from_secs(5);

/// Resolves once the abandoned attempt can no longer make the lock appear busy to later calls.
pub type RollbackDone = oneshot::Receiver<()>;

impl<B: Backend> Waiters<B> {
    /// Rolls back an attempt for `key` in the background, until Redis confirms it or the TTL has
    /// passed.
    pub fn roll_back(
        self: &Arc<Self>,
        key: &SharedStr,
        waiter: Waiter,
        requests: Requests,
    ) -> RollbackDone {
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
                let check =
                    Call { started: Instant::now() + CHECK_DEFERRAL, timeout: None, waits: false };
                let priority =
                    if guard.is_some() { Priority::FollowUp } else { Priority::Call(check) };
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
