//! The callers of this process for all locks, and when the next beat for any of them is due.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::entries::Queue;
use super::local_queue::{LocalQueue, Sequence};
use crate::backend::{SharedStr, Waiter};
use crate::retry::Failure;
use crate::task::lock;

/// The callers for one lock.
#[derive(Debug, Default)]
pub struct KeyWaiters {
    /// Those without a place in the store's queue.
    pub local: LocalQueue,
    /// Those who have one, or may have one.
    pub entries: Queue,
    /// What wakes those of them who wait for a change.
    pub wakers: BTreeMap<Sequence, Waker>,
}

/// The callers for all locks. Cloning is shallow.
#[derive(Debug, Clone, Default)]
pub struct Callers(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    table: Mutex<Table>,
    /// Wakes whoever looks after them.
    changed: Notify,
    untried: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct Table {
    /// Boxed, because a hash table has many empty places.
    by_key: HashMap<SharedStr, Box<KeyWaiters>>,
    due: BTreeSet<(Instant, SharedStr)>,
    /// When whoever looks after them does so without being woken, if ever.
    awake_by: Option<Instant>,
}

/// Numbers the callers of this process in the order of their calls.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// The number of a call that is made now.
pub fn next_sequence() -> Sequence {
    NEXT.fetch_add(1, Ordering::Relaxed)
}

impl KeyWaiters {
    fn is_empty(&self) -> bool {
        self.local.is_empty() && self.entries.is_empty()
    }

    fn woken(&mut self) -> Vec<Waker> {
        let woken = self.local.woken().into_iter().chain(self.entries.woken());
        woken.filter_map(|order| self.wakers.remove(&order)).collect()
    }
}

impl Callers {
    /// Changes what is known of the callers for `key`, and wakes those for whom something has changed.
    pub fn with<T>(&self, key: &SharedStr, change: impl FnOnce(&mut KeyWaiters) -> T) -> T {
        let mut table = lock(&self.0.table);
        let Table { by_key, due, awake_by } = &mut *table;
        // Most callers are alone, and leave nothing behind.
        let mut alone = KeyWaiters::default();
        let known = by_key.get_mut(key);
        let is_known = known.is_some();
        let callers = known.map_or(&mut alone, |known| &mut **known);
        let before = callers.entries.next_heartbeat();
        let changed = change(callers);
        let planned = plan(due, key, before, callers.entries.next_heartbeat());
        let is_sooner = planned.is_some_and(|due| awake_by.is_none_or(|awake| due < awake));
        let woken = callers.woken();
        match (is_known, callers.is_empty()) {
            (true, true) => drop(by_key.remove(key)),
            (false, false) => drop(by_key.insert(key.clone(), Box::new(alone))),
            _ => {}
        }
        drop(table);
        if is_sooner {
            self.wake_worker();
        }
        woken.into_iter().for_each(Waker::wake);
        changed
    }

    /// Has a receiver for everything that is to be undone and for which that was not tried yet.
    pub fn unsent_rollbacks(&self) -> &watch::Sender<()> {
        &self.0.untried
    }

    /// The copy of `key` that all its callers can share.
    pub fn shared(&self, key: &SharedStr) -> SharedStr {
        lock(&self.0.table).by_key.get_key_value(key).map_or(key, |(known, _)| known).clone()
    }

    /// [`with`](Self::with) for all locks.
    pub fn with_each(&self, mut change: impl FnMut(&mut KeyWaiters)) {
        let keys: Vec<SharedStr> = lock(&self.0.table).by_key.keys().cloned().collect();
        keys.iter().for_each(|key| self.with(key, &mut change));
    }

    /// Lets whoever asks for all callers in line for `key` do so now, because the lock may be free.
    pub fn request_attempt(&self, key: &SharedStr) {
        self.with(key, |callers| callers.local.request_attempt());
    }

    /// The caller with this number has left, and what it may have got is being undone until this is dropped.
    pub fn start_rollback(&self, key: &SharedStr, order: Sequence) -> Leaving {
        self.with(key, |callers| callers.local.rollback_started(order));
        Leaving { callers: self.clone(), key: key.clone(), order }
    }

    /// Begins the beats that are due: for each lock, the first waiter, and how often it would poll.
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

    /// When whoever sends the beats has to look again, unless something has [changed](Self::changed). That time stays though
    /// its waiters have left: to be woken for each of the next costs more than to look once in vain.
    pub fn next_check(&self) -> Option<Instant> {
        let mut table = lock(&self.0.table);
        let before = table.awake_by.filter(|awake| *awake > Instant::now());
        table.awake_by = table.due.first().map(|(at, _)| *at).into_iter().chain(before).min();
        table.awake_by
    }

    /// Wakes whoever looks after them, because something is to be done earlier than before.
    pub fn wake_worker(&self) {
        self.0.changed.notify_one();
    }

    /// Waits for that.
    pub async fn changed(&self) {
        self.0.changed.notified().await;
    }
}

/// Notes when the next beat for `key` is due. Returns that time, if it is a new one.
fn plan(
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

/// The place of a caller that has left.
#[derive(Debug)]
pub struct Leaving {
    callers: Callers,
    key: SharedStr,
    order: Sequence,
}

impl Leaving {
    /// Undoing it fails, and is tried again.
    pub fn failed(&self, trouble: Failure) {
        self.callers.with(&self.key, |callers| callers.local.rollback_failed(self.order, trouble));
    }
}

impl Drop for Leaving {
    fn drop(&mut self) {
        self.callers.with(&self.key, |callers| callers.local.rollback_finished(self.order));
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn whoever_sends_the_beats_is_woken_only_for_one_that_is_due_before_the_next_look() {
        let (callers, key, now) = (Callers::default(), SharedStr::from("k"), Instant::now());
        let waiter = Waiter::with_id("a".into(), Duration::from_secs(30));
        let at = |seconds| now + Duration::from_secs(seconds);
        let wakes = |due| {
            callers
                .with(&key, |all| all.entries.queued(0, &waiter, 1, Duration::ZERO, at(due), now));
            let is_woken = callers.changed().now_or_never().is_some();
            let look = callers.next_check();
            callers.with(&key, |all| all.entries.forget(&waiter.id));
            assert_eq!(callers.next_check(), look, "it stays");
            is_woken
        };

        assert_eq!([2, 3, 1].map(wakes), [true, false, true]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(callers.next_check(), None);
        assert!(wakes(3));
    }
}
