//! What becomes of locks that are held: they are released, extended or given back.
//!
//! **A release whose first reply was lost never answers "not ours".** The second try finds nothing,
//! and nobody can tell whether the first one freed the lock. So the call fails with
//! `ERR_LOCK_UNKNOWN`, though the lock is certainly not ours any more.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::Handle;

use super::{Lock, Locker};
use crate::backend::{Backend, SharedStr, Waiter};
use crate::clock::BootInstant;
use crate::error::{Error, Result};
use crate::lease::state::{Lease, UpdateOutcome};
use crate::lease::table::{End, LeaseSummary, OnEnd};
use crate::retry::Failure;
use crate::retry::{MAX_ROLLBACK_TIME, Rollback};
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;

impl<B: Backend> Locker<B> {
    /// Releases a lock. Returns `false` if `id` does not hold it (any more). If the store cannot be
    /// reached, or refuses only [for now](Error::is_passing), this goes on in the background for as
    /// long as the lock may live.
    pub async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<bool> {
        Ok(self.release_with_summary(key, id).await?.is_some())
    }

    /// [`release`](Self::release) that returns what is known about the lock it released.
    pub async fn release_with_summary(
        &self,
        key: &SharedStr,
        id: &SharedStr,
    ) -> Result<Option<LeaseSummary>> {
        self.holds.with_lease(key, id, Lease::releasing);
        let unfinished = Unfinished { locker: self, key, id, order: next_sequence() };
        let answer = match self.release_with_retries(key, id, unfinished.order).await {
            Err(error) if error.is_retryable() => return Err(error),
            answer => answer,
        };
        std::mem::forget(unfinished);
        let past = self.holds.released(key, id, self.waiters.outcome_of(&answer));
        if answer? {
            if past.is_none() && id.starts_with(&**self.backend().process()) {
                // The program may have read the id from Redis while the grant is still on its way to the caller.
                self.holds.mark_revoked(id, None);
            }
            self.waiters.callers.request_attempt(key);
            // It may have to be released once more, also if this process never acquires anything.
            self.look_after_holds();
            return Ok(Some(past.unwrap_or_default()));
        }
        Ok(None)
    }

    async fn release_with_retries(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        order: Sequence,
    ) -> Result<bool> {
        let mut budget = self.retry_budget();
        let mut pending = None;
        // Later calls must wait for the next attempt, or they would find the lock busy.
        let block_later_calls = |failure: &Failure| {
            let start = || self.waiters.callers.start_rollback(key, order);
            pending.get_or_insert_with(start).failed(failure.clone());
        };
        let release = || self.waiters.release(key, id);
        let result = budget.retry_with(release, block_later_calls).await;
        match budget.error() {
            // An earlier attempt got no reply, and may have released the lock.
            Some(error @ Error::Unknown(_)) if result != Ok(true) => Err(error),
            _ => result,
        }
    }

    /// Whether the lease of a lock is over by `now`, when its caller is about to get it.
    pub fn has_expired(&self, lock: &Lock, now: BootInstant) -> bool {
        lock.valid_until <= now && self.holds.remaining(&lock.id).is_zero()
    }

    /// Releases, in the background, a lock that was granted but that nobody is going to use.
    pub fn roll_back(&self, key: SharedStr, id: SharedStr, ttl: Duration) {
        self.roll_back_in_order(next_sequence(), key, id, ttl);
    }

    /// The same for the call with this number: all later ones wait until it is done.
    pub fn roll_back_in_order(
        &self,
        order: Sequence,
        key: SharedStr,
        id: SharedStr,
        ttl: Duration,
    ) {
        self.holds.rolled_back(&key, &id);
        self.waiters.roll_back_in_order(
            order,
            &key,
            Waiter::with_id(id, ttl),
            Rollback::new(ttl, false),
        );
    }

    /// Undoes an attempt for a lock that was never answered, once that lock has ended: it may still be carried
    /// out, and take the lock again or a place in the queue. But not when only its lease is over: another process may
    /// have its id, and have extended it.
    pub(crate) fn roll_back_at_end(&self, key: &SharedStr, waiter: Waiter) -> OnEnd {
        let (waiting, key) = (Arc::downgrade(&self.waiters), key.clone());
        // The end may be noticed by any thread.
        let runtime = Handle::try_current();
        Box::new(move |end| {
            let _entered = runtime.as_ref().map(Handle::enter);
            if let Some(waiting) = waiting.upgrade().filter(|_| end != End::Expired) {
                waiting.roll_back(&key, waiter, true);
            }
        })
    }

    /// Releases the locks that are held for `holder` and nobody else.
    pub async fn release_scoped(&self, holder: &Arc<()>) {
        let locks = self.holds.scoped_to(holder);
        // What fails is done in the background.
        join_all(locks.iter().map(|(key, id)| self.release(key, id))).await;
    }
}

/// A release that has no final answer. If this is dropped, because there is none or because nobody
/// waits for it any more, the release goes on in the background, and the lock counts as released.
struct Unfinished<'a, B: Backend> {
    locker: &'a Locker<B>,
    key: &'a SharedStr,
    id: &'a SharedStr,
    /// Its number in the order of the calls of this process.
    order: Sequence,
}

impl<B: Backend> Drop for Unfinished<'_, B> {
    fn drop(&mut self) {
        let Unfinished { locker, key, id, order } = self;
        let ttl = locker
            .holds
            .with_lease(key, id, |hold, _| hold.longest_ttl())
            .unwrap_or(MAX_ROLLBACK_TIME);
        locker.waiters.roll_back_in_order(
            *order,
            key,
            Waiter::with_id((*id).clone(), ttl),
            Rollback::new(ttl, false),
        );
        locker.holds.released(key, id, UpdateOutcome::Unknown);
    }
}
