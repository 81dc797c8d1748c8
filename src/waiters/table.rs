//! The table of this process's pending acquire calls for all keys, with the heartbeat schedule.
//!
//! All changes go through [`Callers::with`], which wakes tasks only after it has unlocked the
//! mutex.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::entries::Queue;
use super::local_queue::{LocalQueue, Sequence};
use crate::backend::{SharedStr, Waiter};
use crate::retry::Failure;
use crate::task::lock;

/// The pending calls for one lock.
#[derive(Debug, Default)]
pub struct KeyWaiters {
    /// The calls without an entry in the Redis queue.
    pub local: LocalQueue,
    /// The calls that have or may have an entry in the Redis queue.
    pub entries: Queue,
    /// The wakers of the calls that wait for a change.
    pub wakers: BTreeMap<Sequence, Waker>,
}

/// The pending calls for all locks. Clones share the same table.
#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<Table>,
    /// Wakes the worker task.
    changed: Notify,
    unsent_rollbacks: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Table {
    /// Boxed, because a hash table has many empty buckets.
    by_key: HashMap<SharedStr, Box<KeyWaiters>>,
    due: BTreeSet<(Instant, SharedStr)>,
    /// When the worker task wakes up by itself, if ever.
    awake_by: Option<Instant>,
}

/// The next sequence number.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// The sequence number for a call that starts now.
pub fn next_sequence() -> Sequence {
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl KeyWaiters {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.entries.is_empty()
    }

    fn woken(&mut self) -> Vec<Waker> {
        let woken = self.local.woken().into_iter().chain(self.entries.woken());
        woken.filter_map(|sequence| self.wakers.remove(&sequence)).collect()
    }
}

impl Callers {
    /// Changes the state for `key`, then wakes the affected calls.
    pub fn with<T>(&self, key: &SharedStr, change: impl FnOnce(&mut KeyWaiters) -> T) -> T {
        self.apply(lock(&self.0.table), key, change)
    }

    fn apply<T>(
        &self,
        mut table: MutexGuard<'_, Table>,
        key: &SharedStr,
        change: impl FnOnce(&mut KeyWaiters) -> T,
    ) -> T {
        let Table { by_key, due, awake_by } = &mut *table;
        // Most calls are uncontended and leave no state, so they cause no table insertion.
        let mut fresh = KeyWaiters::default();
        let known = by_key.get_mut(key);
        let is_known = known.is_some();
        let callers = known.map_or(&mut fresh, |known| &mut **known);
        let before = callers.entries.next_heartbeat();
        let changed = change(callers);
        let planned = reschedule(due, key, before, callers.entries.next_heartbeat());
        let is_sooner = planned.is_some_and(|due| awake_by.is_none_or(|awake| due < awake));
        let woken = callers.woken();
        match (is_known, callers.is_empty()) {
            (true, true) => drop(by_key.remove(key)),
            (false, false) => drop(by_key.insert(key.clone(), Box::new(fresh))),
            _ => {}
        }
        drop(table);
        if is_sooner {
            self.wake_worker();
        }
        woken.into_iter().for_each(Waker::wake);
        changed
    }

    /// Like [`with`](Self::with), but does nothing if no call is pending for `key`.
    pub fn with_existing<T>(
        &self,
        key: &SharedStr,
        change: impl FnOnce(&mut KeyWaiters) -> T,
    ) -> Option<T> {
        let table = lock(&self.0.table);
        table.by_key.contains_key(key).then(|| self.apply(table, key, change))
    }

    /// Whether a call or a rollback is pending for `key`.
    pub fn has(&self, key: &SharedStr) -> bool {
        lock(&self.0.table).by_key.contains_key(key)
    }

    /// A channel with one receiver for each rollback whose first attempt is not finished.
    pub fn unsent_rollbacks(&self) -> &watch::Sender<()> {
        &self.0.unsent_rollbacks
    }

    /// The table's own copy of `key`, so that all calls for it share one allocation.
    pub fn shared(&self, key: &SharedStr) -> SharedStr {
        lock(&self.0.table).by_key.get_key_value(key).map_or(key, |(known, _)| known).clone()
    }

    /// [`with`](Self::with) for all locks.
    pub fn with_each(&self, mut change: impl FnMut(&mut KeyWaiters)) {
        let keys: Vec<SharedStr> = lock(&self.0.table).by_key.keys().cloned().collect();
        keys.iter().for_each(|key| self.with(key, &mut change));
    }

    /// Makes the head of the local queue for `key` send an attempt now, because the lock may be
    /// free.
    pub fn request_attempt(&self, key: &SharedStr) {
        self.with_existing(key, |callers| callers.local.request_attempt());
    }

    /// Blocks later calls for `key` while a call's attempt is rolled back, until the guard is
    /// dropped.
    pub fn start_rollback(&self, key: &SharedStr, sequence: Sequence) -> RollbackGuard {
        self.with(key, |callers| callers.local.rollback_started(sequence));
        RollbackGuard { callers: self.clone(), key: key.clone(), sequence }
    }

    /// Starts the heartbeats that are due. Returns the key, first waiter and polling interval of
    /// each.
    pub fn start_heartbeats(&self) -> Vec<(SharedStr, Waiter, Duration)> {
        let now = Instant::now();
        let due: Vec<SharedStr> = {
            let table = lock(&self.0.table);
            table.due.iter().take_while(|(at, _)| *at <= now).map(|(_, key)| key.clone()).collect()
        };
        let begin = |key: SharedStr| {
            let (first, delay) = self.with(&key, |callers| callers.entries.start_heartbeat(now))?;
            Some((key, first, delay))
        };
        due.into_iter().filter_map(begin).collect()
    }

    /// When the worker must check again, unless it is [woken](Self::changed) earlier. The time
    /// stays after its waiters have left: one useless check is cheaper than a wakeup for every new
    /// waiter.
    pub fn next_check(&self) -> Option<Instant> {
        let mut table = lock(&self.0.table);
        let before = table.awake_by.filter(|awake| *awake > Instant::now());
        table.awake_by = table.due.first().map(|(at, _)| *at).into_iter().chain(before).min();
        table.awake_by
    }

    /// Wakes the worker, because something is due earlier than planned.
    pub fn wake_worker(&self) {
        self.0.changed.notify_one();
    }

    /// Waits for [`wake_worker`](Self::wake_worker).
    pub async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

/// Reschedules the heartbeat for `key`. Returns the new time if it has changed.
fn reschedule(
    all: &mut BTreeSet<(Instant, SharedStr)>,
    key: &SharedStr,
    before: Option<Instant>,
    due: Option<Instant>,
) -> Option<Instant> {
    if before == due {
        return None;
    }
    before.map(|before| all.remove(&(before, key.clone())));
    due.inspect(|due| _ = all.insert((*due, key.clone())))
}

/// Blocks later calls in the local queue while a rollback is pending.
#[derive(Debug)]
pub struct RollbackGuard {
    callers: Callers,
    key: SharedStr,
    sequence: Sequence,
}

impl RollbackGuard {
    /// Records that the rollback failed and will be retried.
    pub fn failed(&self, failure: Failure) {
        self.callers
            .with(&self.key, |callers| callers.local.rollback_failed(self.sequence, failure));
    }
}

impl Drop for RollbackGuard {
    fn drop(&mut self) {
        self.callers.with(&self.key, |callers| callers.local.rollback_finished(self.sequence));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_worker_is_woken_only_for_a_heartbeat_before_its_next_check() {
        let (callers, key, now) = (Callers::default(), SharedStr::from("k"), Instant::now());
        let waiter = Waiter::with_id("a".into(), Duration::from_secs(30));
        let at = |seconds| now + Duration::from_secs(seconds);
        let wakes = |due| {
            callers
                .with(&key, |all| all.entries.queued(0, &waiter, 1, Duration::ZERO, at(due), now));
            let is_woken = callers.changed().now_or_never().is_some();
            let check = callers.next_check();
            callers.with(&key, |all| all.entries.forget(&waiter.id));
            assert_eq!(callers.next_check(), check, "it stays");
            is_woken
        };

        assert_eq!([2, 3, 1].map(wakes), [true, false, true]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(callers.next_check(), None);
        assert!(wakes(3));
    }
}
