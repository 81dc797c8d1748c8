//! Releasing locks, and rolling back grants that no caller received.
//!
//! Invariant: a release whose first reply was lost never returns "not held". The retry finds no
//! lock, and cannot know whether the first attempt released it. So the call fails with
//! `ERR_LOCK_UNKNOWN`, although the lock is certainly no longer ours.
//!
//! Before its [minimum hold time](crate::lease::min_hold) has passed, a release only sets the TTL.

use std::sync::Arc;
use std::time::Duration;

use futures_util::TryFutureExt;
use futures_util::future::{Either, join_all};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::{Lock, Locker};
use crate::backend::window::Priority;
use crate::backend::{Backend, SharedStr, Ttl, Waiter};
use crate::clock::BootInstant;
use crate::error::{Error, Result};
use crate::lease::state::{Lease, ReleaseAction, UpdateOutcome};
use crate::lease::table::{End, LeaseSummary, OnEnd};
use crate::retry::Failure;
use crate::retry::{MAX_ROLLBACK_TIME, Requests, Rollback};
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;

/// The longest time for which a [deferred](Locker::deferred_priority) request waits in call order.
const MAX_DEFERRAL: Duration = Duration::from_secs(5);

impl<B: Backend> Locker<B> {
    /// Releases a lock. Returns `false` if `id` does not hold it. After a
    /// [retryable](Error::is_retryable) error, the release continues in the background for as long
    /// as the lock may exist.
    pub async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<bool> {
        Ok(self.release_with_summary(key, id).await?.is_some())
    }

    /// Like [`release`](Self::release), but returns the statistics of the released lock.
    pub async fn release_with_summary(
        &self,
        key: &SharedStr,
        id: &SharedStr,
    ) -> Result<Option<LeaseSummary>> {
        let begin = |lease: &mut Lease, now| (lease.remaining(now), lease.releasing(now));
        let (remaining, action) = self
            .leases()
            .with_lease(key, id, begin)
            .unwrap_or((Duration::ZERO, ReleaseAction::Delete));
        if action == ReleaseAction::Skip {
            return Ok(None);
        }
        let pending = PendingRelease { locker: self, key, id, order: next_sequence() };
        let priority = self.deferred_priority(key, remaining);
        let result = match self.release_with_retries(key, id, action, pending.order, priority).await
        {
            Err(error) if error.is_retryable() => return Err(error),
            result => result,
        };
        std::mem::forget(pending);
        let summary = self.leases().released(key, id, self.waiters.outcome_of(&result));
        if result? {
            if summary.is_none() && id.starts_with(&**self.backend().process()) {
                // The program may have read the id from Redis before the grant reached its caller.
                self.leases().mark_revoked(id, None);
            }
            self.waiters.callers.request_attempt(key);
            // The renewal task replays releases after a failover, even if this process never
            // acquires a lock.
            self.start_renewal_task();
            return Ok(Some(summary.unwrap_or_default()));
        }
        Ok(None)
    }

    async fn release_with_retries(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        action: ReleaseAction,
        order: Sequence,
        priority: Priority,
    ) -> Result<bool> {
        let mut budget = self.retry_budget();
        let mut pending = None;
        // Later acquires must wait for the next attempt, or they would find the lock busy. Later
        // extensions must fail, because that attempt would undo them.
        let block_later_calls = |failure: &Failure| {
            let (rollback, _deletion) = pending.get_or_insert_with(|| {
                let rollback = self.waiters.callers.start_rollback(key, order);
                (rollback, self.leases().start_deletion(key, id))
            });
            rollback.failed(failure.clone());
        };
        let release = || match action {
            ReleaseAction::Expire(min_hold) if !min_hold.until.has_passed() => {
                let now = BootInstant::now();
                let ttl = Ttl::Exactly(min_hold.left(now).as_millis().max(1) as f64);
                self.backend().abandon_repairs(key, id, min_hold.left(now));
                // A replay or a cleanup deletes the lock even if another process has extended it,
                // which is likely only if the holder could pass the id on. Without a replay, a
                // failover would keep a scoped lock busy for its whole TTL.
                let is_scoped = self.leases().is_scoped(id);
                Either::Left(self.waiters.extend(key, id, ttl, now).inspect_ok(move |was_held| {
                    if *was_held && is_scoped {
                        self.waiters.recent_releases.record(key, id);
                    } else if *was_held {
                        self.leases().with_lease(key, id, |lease, _| lease.leave_to_expire());
                    }
                }))
            }
            _ => Either::Right(self.waiters.release(key, id)),
        };
        let send = || self.waiters.send(key, priority, release);
        let result = budget.retry_with(send, block_later_calls).await;
        match budget.error() {
            // An earlier attempt got no reply, and may have released the lock.
            Some(error @ Error::Unknown(_)) if result != Ok(true) => Err(error),
            _ => result,
        }
    }

    /// Releases a lock that its caller never received, regardless of its minimum hold time.
    pub async fn release_unused(&self, key: &SharedStr, id: &SharedStr) -> Result<bool> {
        self.leases().with_lease(key, id, |lease, _| lease.set_min_hold(None));
        let result = self.release(key, id).await;
        self.leases().forget(id);
        result
    }

    /// Whether the lease of a lock has expired by `now`, when its caller is about to receive it.
    pub fn has_expired(&self, lock: &Lock, now: BootInstant) -> bool {
        lock.valid_until <= now && self.leases().remaining(&lock.id).is_zero()
    }

    /// Releases, in the background, a granted lock that no caller will use.
    pub fn roll_back(&self, key: SharedStr, id: SharedStr, ttl: Duration) {
        self.roll_back_in_order(next_sequence(), key, id, ttl);
    }

    /// Like [`roll_back`](Self::roll_back), for the call with this sequence number. Later calls for
    /// the key wait until the rollback is done.
    pub fn roll_back_in_order(
        &self,
        order: Sequence,
        key: SharedStr,
        id: SharedStr,
        ttl: Duration,
    ) {
        self.leases().rolled_back(&key, &id);
        self.waiters.roll_back_in_order(
            order,
            &key,
            Waiter::with_id(id, ttl),
            Rollback::new(ttl, Requests::Completed),
        );
    }

    /// Returns a watcher that rolls back an attempt without a reply once the lease has ended. The
    /// attempt may still be executed, and acquire the lock again or join the queue. Nothing is
    /// rolled back if the lease merely expired, or the lock was left to expire: another process may
    /// have the id and have extended the lock.
    pub(crate) fn roll_back_at_end(&self, key: &SharedStr, waiter: Waiter) -> OnEnd {
        let (waiters, key) = (Arc::downgrade(&self.waiters), key.clone());
        let leases = Arc::downgrade(self.leases());
        // Any thread may observe the end of the lease.
        let runtime = Handle::try_current();
        Box::new(move |end| {
            let _entered = runtime.as_ref().map(Handle::enter);
            if let Some(waiters) = waiters.upgrade()
                && !matches!(end, End::Expired(_))
                && !leases.upgrade().is_some_and(|leases| leases.is_in_use(&waiter.id))
            {
                waiters.roll_back(&key, waiter, Requests::Lost);
            }
        })
    }

    /// The priority of a request for a held lock that can wait in call order, so that it does not make
    /// earlier acquires miss their deadlines. It overtakes them after a third of the `remaining` lease.
    pub(super) fn deferred_priority(&self, key: &SharedStr, remaining: Duration) -> Priority {
        let is_awaited = self.callers().has(key);
        let delay = if is_awaited { Duration::ZERO } else { MAX_DEFERRAL.min(remaining / 3) };
        Priority::Deferred(Instant::now() + delay)
    }

    /// Sends releases and rollbacks without a limit for `duration`, after which the process may exit.
    pub fn flush(&self, duration: Duration) {
        self.backend().windows().iter().for_each(|window| window.flush(duration));
    }

    /// Releases the scoped locks of `holder`.
    pub async fn release_scoped(&self, holder: &Arc<()>) {
        let locks = self.leases().scoped_to(holder);
        // Failed releases continue in the background.
        join_all(locks.iter().map(|(key, id)| self.release(key, id))).await;
    }
}

/// A release without a final reply. It is dropped if the retries fail or the call is cancelled. The
/// release then continues in the background, and the lock counts as released.
struct PendingRelease<'a, B: Backend> {
    locker: &'a Locker<B>,
    key: &'a SharedStr,
    id: &'a SharedStr,
    /// The sequence number of the release among the calls of this process.
    order: Sequence,
}

impl<B: Backend> Drop for PendingRelease<'_, B> {
    fn drop(&mut self) {
        let PendingRelease { locker, key, id, order } = self;
        let ttl = locker
            .leases()
            .with_lease(key, id, |lease, _| lease.longest_ttl())
            .unwrap_or(MAX_ROLLBACK_TIME);
        locker.waiters.roll_back_in_order(
            *order,
            key,
            Waiter::with_id((*id).clone(), ttl),
            Rollback::new(ttl, Requests::Completed),
        );
        locker.leases().released(key, id, UpdateOutcome::Unknown);
    }
}
