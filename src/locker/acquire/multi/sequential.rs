//! Sequential multi-lock acquisition: one lock after another.
//!
//! All callers acquire in key order, so two that need the same locks cannot deadlock. A caller
//! keeps the locks that it has while it waits for the next, so it waits in each queue only once.
//!
//! **An uncontended call takes two round trips:** one for the first lock, which keeps the call's
//! position in that queue, and one for the [remainder](super::remainder).
//!
//! **A final extension** gives all locks their full TTL, and verifies that the earlier ones are
//! still held. It is skipped if neither is needed, and awaited only until the deadline.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::remainder::Remainder;
use crate::backend::window::Priority;
use crate::backend::{Backend, SharedStr};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::min_hold::MinHold;
use crate::lease::table::{Renewal, Via};
use crate::lease::validity;
use crate::locker::acquire::attempt::expired_grant;
use crate::locker::acquire::schedule::within;
use crate::locker::{Acquire, AcquireFuture, Lock, Locker};
use crate::retry::MIN_REPLY_TIMEOUT;
use crate::waiters::local_queue::Sequence;

impl<B: Backend> Locker<B> {
    /// Acquires the locks of all `keys` one after another, each within the remaining time.
    /// `request` supplies every option except the key. Acquired locks are renewed during the wait
    /// for the next, within the receiver's stall limit. If one is lost, the call starts over.
    /// Returns `None` if a lock stayed busy.
    ///
    /// Dropping the future gives up, as with [`Locker::acquire`], and releases the locks acquired
    /// so far.
    pub async fn acquire_sequentially(
        &self,
        keys: Vec<SharedStr>,
        request: Acquire,
    ) -> Result<Option<Vec<Lock>>> {
        let renewal_guard = Arc::new(());
        let holder = Arc::downgrade(&renewal_guard);
        let stall_limit = request.receiver.as_ref().and_then(|one| one.stall_limit.clone());
        let renewal = Some(Renewal { stall_limit, ..Renewal::new(holder) });
        let interim = Acquire { renewal, receiver: None, ..request.clone() };
        let mut sorted_keys = keys.clone();
        sorted_keys.sort();
        let mut replies = Replies::default();
        let mut has_expired_before = false;
        loop {
            let acquired = match self.acquire_each(&sorted_keys, &interim, &mut replies).await {
                // The backend did not fail: other holders used up the time.
                Err(error) if error.is_timeout() && replies.show_contention() => None,
                result => result?,
            };
            let Some(mut acquired) = acquired else { return Ok(None) };
            let (deadline, ttl, sent_at) =
                (request.schedule.deadline(), request.lease_ttl(), BootInstant::now());
            let is_slow = || keys.first().is_some_and(|key| self.waiters.is_slow(key));
            if acquired.was_delayed || needs_new_ttl(&request, is_slow) {
                acquired.prolong_min_hold(request.min_hold);
                // The locks are still held if the deadline passes before the reply.
                let may_wait =
                    deadline.is_some() && !acquired.was_delayed && request.min_hold.is_zero();
                let extended =
                    within(deadline, acquired.extend(ttl, may_wait)).await.transpose()?;
                if extended.is_some() && !request.min_hold.is_zero() {
                    acquired.confirm_min_hold(request.min_hold, sent_at);
                }
            }
            if acquired.are_held() {
                let waited = request.schedule.elapsed();
                // No lock has counted a busy remainder, or a wait before the call started over.
                let has_uncounted_attempt =
                    replies.was_contended && acquired.locks.values().all(|lock| lock.attempts == 1);
                let locks = keys.iter().filter_map(|key| acquired.locks.remove(key));
                let deliver = |lock: Lock| {
                    self.leases.deliver(&lock.id, request.renewal.clone());
                    if let Some(receiver) = &request.receiver {
                        self.leases.await_delivery(&lock.id, receiver);
                    }
                    let attempts = lock.attempts + u64::from(has_uncounted_attempt);
                    Lock { attempts, waited, was_contended: replies.was_contended, ..lock }
                };
                return Ok(Some(locks.map(deliver).collect()));
            }
            // The leases expired before the reply arrived. That could repeat forever, so retry only
            // once.
            let has_expired = BootInstant::now() - sent_at >= validity(ttl);
            if has_expired && std::mem::replace(&mut has_expired_before, true) {
                return Err(expired_grant());
            }
        }
    }

    /// Acquires the locks of the sorted `keys`. Returns `None` if one stayed busy.
    async fn acquire_each(
        &self,
        keys: &[SharedStr],
        request: &Acquire,
        replies: &mut Replies,
    ) -> Result<Option<PartialLocks<'_, B>>> {
        let request_for = |key: &SharedStr, holds_others| Acquire {
            key: key.clone(),
            schedule: request.schedule.remaining(holds_others),
            ..request.clone()
        };
        let ttl = request.initial_ttl();
        let mut acquired =
            PartialLocks { locker: self, ttl, locks: HashMap::new(), was_delayed: false };
        let Some((first, rest)) = keys.split_first() else { return Ok(Some(acquired)) };
        let Some(lock) = self.acquire(request_for(first, false)).await? else { return Ok(None) };
        replies.record(lock.was_contended);
        let fits_one_request = self.fits_one_request(&lock, rest, request.mode);
        acquired.add(first, lock);

        let mut used_budget = None;
        if fits_one_request {
            // Boxed, so that a waiting call does not reserve memory for this future.
            match Box::pin(self.try_remainder(rest, &request_for(first, true))).await? {
                Remainder::Granted(locks) => {
                    replies.record(false);
                    rest.iter().zip(locks).for_each(|(key, lock)| acquired.add(key, lock));
                    return Ok(Some(acquired));
                }
                Remainder::Busy => replies.record(true),
                Remainder::Undecided(budget) => used_budget = Some(budget),
            }
            acquired.was_delayed = true;
        }
        for key in rest {
            acquired.was_delayed |= !self.may_send_at_once(key, Sequence::MAX)
                || self.awaits_subscription(request.waits_for_subscription);
            let budget = used_budget.take().unwrap_or_else(|| self.retry_budget());
            let acquiring =
                AcquireFuture::with_budget(self, Box::new(request_for(key, true)), budget);
            let Some((lock, _)) = acquiring.await? else { return Ok(None) };
            replies.record(lock.was_contended);
            acquired.add(key, lock);
        }
        Ok(Some(acquired))
    }
}

/// Whether the TTLs must restart at the last grant: no renewal will reset them, the call has used 1 %
/// of them, or `min_hold` or `max_hold` determines them. On a server that `is_slow`, every call uses
/// 1 %, and the extensions would keep it overloaded.
fn needs_new_ttl(request: &Acquire, is_slow: impl Fn() -> bool) -> bool {
    request.renewal.is_none()
        || request.schedule.elapsed() >= request.ttl / 100 && !is_slow()
        || !request.min_hold.is_zero()
        || request.lease_ttl() < request.ttl
}

/// What the replies to a call have shown so far.
#[derive(Default)]
struct Replies {
    last: Option<Instant>,
    /// Whether any of the locks was busy.
    was_contended: bool,
}

impl Replies {
    fn record(&mut self, was_contended: bool) {
        self.last = Some(Instant::now());
        self.was_contended |= was_contended;
    }

    /// Whether a lock was busy, and the backend is still responsive.
    fn show_contention(&self) -> bool {
        self.was_contended && self.last.is_some_and(|at| at.elapsed() < MIN_REPLY_TIMEOUT)
    }
}

/// The locks that a call has acquired so far. Dropping this releases them.
struct PartialLocks<'a, B: Backend> {
    locker: &'a Locker<B>,
    ttl: Duration,
    locks: HashMap<SharedStr, Lock>,
    /// Whether a lock after the first waited or was retried. An earlier one may have been lost meanwhile.
    was_delayed: bool,
}

impl<B: Backend> PartialLocks<'_, B> {
    fn add(&mut self, key: &SharedStr, lock: Lock) {
        self.was_delayed |= !self.locks.is_empty() && !lock.is_first_try;
        self.locks.insert(key.clone(), lock);
    }

    /// Restarts the TTLs. If that `may_wait`, it does not make the later calls of a burst miss their deadlines.
    async fn extend(&self, ttl: Duration, may_wait: bool) -> Result<()> {
        let (locker, ttl) = (self.locker, ttl.as_millis() as f64);
        let extended = self.locks.iter().map(|(key, Lock { id, .. })| {
            let priority = match may_wait {
                true => locker.deferred_priority(key, locker.leases.remaining(id)),
                false => Priority::Extension,
            };
            locker.extend_with_priority(Via::LockObject, key, id, ttl, priority)
        });
        try_join_all(extended).await.map(drop)
    }

    /// Restarts the minimum hold time, which counts from the grant of the last lock.
    fn prolong_min_hold(&self, min_hold: Duration) {
        for (key, lock) in &self.locks {
            let leases = &self.locker.leases;
            leases.with_lease(key, &lock.id, |lease, now| lease.prolong_min_hold(now + min_hold));
        }
    }

    /// Makes the leases last for the restarted minimum hold time, once the backend has applied it.
    fn confirm_min_hold(&self, min_hold: Duration, since: BootInstant) {
        for (key, lock) in &self.locks {
            self.locker.leases.with_lease(key, &lock.id, |lease, now| {
                lease.set_min_hold(Some(MinHold::new(min_hold, since, now)))
            });
        }
    }

    fn are_held(&self) -> bool {
        self.locks.values().all(|lock| !self.locker.leases.remaining(&lock.id).is_zero())
    }
}

impl<B: Backend> Drop for PartialLocks<'_, B> {
    fn drop(&mut self) {
        for (key, lock) in self.locks.drain() {
            self.locker.roll_back(key, lock.id, self.ttl);
        }
    }
}
