//! Several locks, one after the other.
//!
//! All callers take them in the order of their keys, so two that want the same locks never wait for
//! each other. A caller keeps the locks it has while it waits for the next, so it waits in each queue
//! only once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;

use crate::backend::{Backend, SharedStr};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::table::Renewal;
use crate::lease::validity;
use crate::locker::acquire::attempt::expired_grant;
use crate::locker::acquire::schedule::within;
use crate::locker::{Acquire, Lock, Locker};
use crate::retry::MIN_REPLY_TIMEOUT;

impl<B: Backend> Locker<B> {
    /// Acquires the locks of all `keys` one after the other, each with the time that is left;
    /// `request` says everything but the keys. Those it has are renewed while it waits for the next;
    /// if one is lost all the same, it starts over. Returns `None` if one was taken all that time.
    ///
    /// Dropping the future gives up, as with [`Locker::acquire`], and gives back those it has.
    pub async fn acquire_sequentially(
        &self,
        keys: Vec<SharedStr>,
        request: Acquire,
    ) -> Result<Option<Vec<Lock>>> {
        let waits = Arc::new(());
        let holder = Arc::downgrade(&waits);
        let until_all_are_there = Some(Renewal { max_hold: None, holder, is_scoped: false });
        let mut in_order = keys.clone();
        in_order.sort();
        let mut answered: Option<Instant> = None;
        // Whether others had one of them since the call began.
        let mut was_taken = false;
        let mut was_stale = false;
        loop {
            let mut taken = Taken { locker: self, ttl: request.ttl, locks: HashMap::new() };
            for key in &in_order {
                let one = Acquire {
                    key: key.clone(),
                    schedule: request.schedule.again(),
                    renewal: until_all_are_there.clone(),
                    ..request.clone()
                };
                let answer = self.acquire(one).await;
                let is_well = answered.is_some_and(|at| at.elapsed() < MIN_REPLY_TIMEOUT);
                let lock = match answer {
                    // That is no failure of the store: others took too long.
                    Err(error) if was_taken && is_well && error.is_timeout() => None,
                    answer => answer?,
                };
                let Some(lock) = lock else { return Ok(None) };
                answered = Some(Instant::now());
                was_taken |= lock.was_contended;
                taken.locks.insert(key.clone(), lock);
            }
            // They are held even if there is no time left for the answer.
            let (deadline, ttl, asked) =
                (request.schedule.deadline(), request.first_ttl(), BootInstant::now());
            within(deadline, taken.extend(ttl)).await.transpose()?;
            if taken.are_held() {
                let waited = request.schedule.elapsed();
                let locks = keys.iter().filter_map(|key| taken.locks.remove(key));
                let hand_over = |lock: Lock| {
                    self.holds.deliver(&lock.id, request.renewal.clone());
                    Lock { waited, ..lock }
                };
                return Ok(Some(locks.map(hand_over).collect()));
            }
            // Their time was over before we heard that we have them, as it may be each time.
            let is_stale = BootInstant::now() - asked >= validity(ttl);
            if is_stale && std::mem::replace(&mut was_stale, true) {
                return Err(expired_grant());
            }
        }
    }
}

/// The locks that a caller has before it has all. If this is dropped, they are given back.
struct Taken<'a, B: Backend> {
    locker: &'a Locker<B>,
    ttl: Duration,
    locks: HashMap<SharedStr, Lock>,
}

impl<B: Backend> Taken<'_, B> {
    async fn extend(&self, ttl: Duration) -> Result<()> {
        let ttl = ttl.as_millis() as f64;
        let extended = self.locks.iter().map(|(key, lock)| self.locker.extend(key, &lock.id, ttl));
        try_join_all(extended).await.map(drop)
    }

    fn are_held(&self) -> bool {
        self.locks.values().all(|lock| !self.locker.holds.remaining(&lock.id).is_zero())
    }
}

impl<B: Backend> Drop for Taken<'_, B> {
    fn drop(&mut self) {
        for (key, lock) in self.locks.drain() {
            self.locker.roll_back(key, lock.id, self.ttl);
        }
    }
}
