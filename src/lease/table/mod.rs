//! The lease table: one record for each lock that this process holds, and the renewal schedule. The
//! state of a single lease is decided in `src/lease/state.rs`.
//!
//! Invariants:
//!
//! - A loss is remembered while the program has the lock object: by the record, or by a tombstone once
//!   the record is swept. Otherwise the object could not distinguish a loss from a release.
//! - A revocation is reported by Pub/Sub. If a message may have been missed, or after a failover,
//!   each lock is checked once in the backend, including locks that were granted before and added
//!   afterwards.
//! - Locks with the same key are checked together, because a thousand holders may share one key.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use rand::RngExt;
use tokio::sync::Notify;

pub use super::state::{End, Expiry, State};
use super::state::{Lease, UpdateOutcome};
use crate::backend::{SharedStr, Token, Waiter};
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::diagnostics::Warning;
use crate::task::lock;

mod extension;
mod ranking;
mod record;
mod revocation;
mod schedule;
mod stats;

pub use extension::Via;
pub use ranking::Ranking;
use record::notify_watchers;
pub use record::{Due, Entry, LeaseSummary, OnEnd, Receiver, Renewal};
use revocation::Revocations;
use schedule::RenewalSchedule;
pub use stats::LeaseStats;
use stats::Losses;

/// With at least this many records, the first renewal of each new lock is staggered.
const STAGGER_THRESHOLD: usize = 100;

/// The number of renewals that fit in one script call. A batch is filled up with the locks that are
/// due within `BATCH_WINDOW`, because many small script calls cost the server more.
pub const RENEWAL_BATCH: usize = 64;
const BATCH_WINDOW: Duration = Duration::from_millis(20);

/// The maximum number of schedule entries to process while the table's mutex is held.
const MAX_CHECKS_PER_PASS: usize = 1024;

/// The leases of the locks that this process holds, by lock id.
#[derive(Debug, Default)]
pub struct Leases {
    table: Mutex<Table>,
    /// Wakes the renewal task when work is due earlier than planned.
    changed: Notify,
    /// Notified when a lock is added while this process has no subscription.
    pub added_unsubscribed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// The records are boxed, because a hash table has many empty slots.
    by_id: HashMap<SharedStr, Box<Entry>, FxBuildHasher>,
    schedule: RenewalSchedule,
    /// When the renewal task wakes up by itself, if ever.
    wakes_at: Option<BootInstant>,
    /// The number of records at which obsolete ones are swept.
    sweep_above: usize,
    lost: Losses,
    /// The lost locks that were swept while their objects existed, by id.
    tombstones: HashMap<SharedStr, Tombstone, FxBuildHasher>,
    /// The number of pending deletions of each key and id; see [`Leases::start_deletion`].
    deletions: HashMap<(SharedStr, SharedStr), usize>,
    /// Revocations of locks that are not in the table, or not yet.
    revocations: Revocations,
    /// The ids of the locks that need a holder check, by key.
    to_check: BTreeMap<SharedStr, Vec<SharedStr>>,
    /// Locks granted up to this time may have been lost unnoticed.
    check_until: Option<BootInstant>,
}

/// What remains of the record of a lost lock.
#[derive(Debug)]
struct Tombstone {
    /// [`Entry::handle`].
    handle: Weak<()>,
    /// Whether the loss has been observed, before the sweep or since.
    is_final: bool,
}

impl Leases {
    /// Adds a lock that was granted.
    pub fn add(&self, id: &SharedStr, mut entry: Entry) {
        let mut table = self.table();
        if table.by_id.len() >= table.sweep_above {
            table.sweep(BootInstant::now());
        }
        // Otherwise, locks that were granted in a burst would always be due together.
        if table.by_id.len() >= STAGGER_THRESHOLD {
            entry.lease.stagger(rand::rng().random_range(0.0..0.5));
        }
        let is_revoked = table.revocations.take_match(id, entry.token, entry.lease.known_since());
        let Table { schedule, wakes_at, .. } = &mut *table;
        self.plan(schedule, *wakes_at, id, &mut entry);
        let needs_check = Some(entry.lease.known_since()) <= table.check_until;
        let to_check = needs_check.then(|| (entry.key.clone(), id.clone()));
        table.by_id.insert(id.clone(), Box::new(entry));
        drop(table);
        if is_revoked {
            self.end(id, End::Revoked);
        }
        self.schedule_checks(to_check);
    }

    /// Runs `change` on the lease with this `key` and `id`. Returns `None` if there is no such
    /// lease.
    pub fn with_lease<T>(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        change: impl FnOnce(&mut Lease, BootInstant) -> T,
    ) -> Option<T> {
        let change =
            |entry: &mut Entry, now| (entry.key == *key).then(|| change(&mut entry.lease, now));
        self.change(id, change).flatten()
    }

    /// Whether the table has a record of this lock.
    pub fn has_record(&self, id: &str) -> bool {
        self.table().by_id.contains_key(id)
    }

    /// [`Lease::is_in_use`]; `false` without a record.
    pub fn is_in_use(&self, id: &SharedStr) -> bool {
        self.table().by_id.get(id).is_some_and(|entry| entry.lease.is_in_use())
    }

    /// Ends a lease and notifies its watchers. The record is kept while the backend may have the
    /// lock, because the holder may still read its state.
    pub fn end(&self, id: &SharedStr, end: End) {
        self.change(id, |entry, _| entry.lease.end(end));
    }

    /// The remaining validity of a lease; zero if there is no such lease.
    pub fn remaining(&self, id: &SharedStr) -> Duration {
        self.observe(id, Lease::remaining).unwrap_or_default()
    }

    /// The state of a lock, as its holder sees it.
    pub fn state(&self, id: &SharedStr) -> State {
        self.observe(id, Lease::state).unwrap_or(State::Unknown)
    }

    /// The state to report to the lock object; see [`Entry::await_delivery`]. Never `Unknown`.
    pub fn object_state(&self, id: &SharedStr) -> State {
        match self.state(id) {
            State::Unknown if self.table().tombstones.contains_key(id) => State::Lost,
            State::Unknown => State::Released,
            state => state,
        }
    }

    /// Whether the loss of a lock has been observed. Does not observe it.
    pub fn is_loss_final(&self, id: &SharedStr) -> bool {
        let table = self.table();
        match table.by_id.get(id) {
            Some(entry) => entry.lease.ended().is_some_and(|end| end != End::Released),
            None => table.tombstones.get(id).is_some_and(|tombstone| tombstone.is_final),
        }
    }

    /// How a lease ended. Without a record, it counts as expired.
    pub fn loss(&self, id: &SharedStr) -> End {
        self.observe(id, |lease, _| lease.ended()).flatten().unwrap_or(End::Expired(Expiry::Ttl))
    }

    /// The TTL that the holder set last; `None` if the lease has ended.
    pub fn ttl(&self, id: &SharedStr) -> Option<Duration> {
        self.observe(id, |lease, _| lease.ended().is_none().then(|| lease.ttl())).flatten()
    }

    /// Reads a lease for its holder. An expiry that is observed here is final: a delayed extension
    /// does not revive the lease.
    fn observe<T>(&self, id: &SharedStr, read: impl FnOnce(&Lease, BootInstant) -> T) -> Option<T> {
        let observed = self.change(id, |entry, now| {
            entry.lease.is_held(now);
            read(&entry.lease, now)
        });
        if observed.is_none()
            && let Some(tombstone) = self.table().tombstones.get_mut(id)
        {
            tombstone.is_final = true;
        }
        observed
    }

    /// The remaining validity of a lease, even during its release; `None` if it has ended.
    pub fn validity(&self, id: &str) -> Option<Duration> {
        let table = self.table();
        let entry = table.by_id.get(id).filter(|entry| entry.lease.ended().is_none())?;
        Some(entry.lease.valid_until().remaining())
    }

    /// The keys and ids of the locks of a manager.
    pub fn of_manager(&self, manager_id: u64) -> Vec<(SharedStr, SharedStr)> {
        self.open(|entry| entry.manager_id == manager_id)
    }

    /// The keys and ids of the scoped locks of `holder`.
    pub fn scoped_to(&self, holder: &Arc<()>) -> Vec<(SharedStr, SharedStr)> {
        self.open(|entry| entry.is_scoped_to(holder))
    }

    fn open(&self, filter: impl Fn(&Entry) -> bool) -> Vec<(SharedStr, SharedStr)> {
        let table = self.table();
        let matching =
            table.by_id.iter().filter(|(_, entry)| filter(entry) && entry.lease.is_open());
        matching.map(|(id, entry)| (entry.key.clone(), id.clone())).collect()
    }

    /// The fencing token of a lock.
    pub fn token(&self, id: &str) -> Option<Token> {
        self.table().by_id.get(id)?.token
    }

    /// [`Entry::waiter`].
    pub fn waiter(&self, id: &str) -> Option<Waiter> {
        self.table().by_id.get(id)?.waiter.as_deref().cloned()
    }

    /// Whether the lock is scoped: its holder was not given the id, and so cannot have passed it on.
    /// Another process can still read the id from Redis, as `getAcquiredLock` does.
    pub fn is_scoped(&self, id: &str) -> bool {
        self.table().by_id.get(id).is_some_and(|entry| entry.is_scoped())
    }

    /// What is left of the minimum hold time of a lock; see [`Lease::min_ttl`].
    pub fn min_ttl(&self, id: &str, now: BootInstant) -> Duration {
        self.table().by_id.get(id).map_or(Duration::ZERO, |entry| entry.lease.min_ttl(now))
    }

    /// Takes up to `limit` locks that are due for renewal, earliest expiry first. Also ends the
    /// leases that have expired.
    pub fn take_due(&self, limit: usize) -> Vec<Due> {
        let now = BootInstant::now();
        let (mut taken, mut watchers) = (Vec::new(), Vec::new());
        let mut table = self.table();
        let Table { by_id, schedule, .. } = &mut *table;
        for _ in 0..MAX_CHECKS_PER_PASS {
            let until =
                if has_room_in_batch(schedule.count_ready()) { now + BATCH_WINDOW } else { now };
            let Some((at, id)) = schedule.take_until(until) else { break };
            let Some(entry) = by_id.get_mut(&id) else { continue };
            entry.position = None;
            entry.refresh(now);
            if entry.lease.is_due(now, BATCH_WINDOW) {
                entry.position = Some(schedule.mark_ready(id, entry.lease.valid_until()));
                continue;
            }
            watchers.extend(entry.propagate());
            let next_check = entry.next_check();
            schedule.plan(&id, &mut entry.position, next_check);
            if at > now {
                break;
            }
        }
        while let Some(id) = schedule.take_ready(|end| end <= now || taken.len() < limit) {
            let Some(entry) = by_id.get_mut(&id) else { continue };
            entry.position = None;
            entry.refresh(now);
            taken.extend(entry.take_due(&id, now));
            watchers.extend(entry.propagate());
            let next_check = entry.next_check();
            schedule.plan(&id, &mut entry.position, next_check);
        }
        drop(table);
        notify_watchers(watchers);
        taken
    }

    /// Replaces a renewal that has waited without being sent, so that its lease starts now. Returns
    /// `None` if it is no longer needed.
    pub fn restart_renewal(&self, due: &Due) -> Option<Due> {
        self.change(&due.id, |entry, now| {
            entry.lease.withdraw(due.update);
            entry.refresh(now);
            entry.take_due(&due.id, now)
        })?
    }

    /// When [`take_due`](Self::take_due) next has work: a renewal is due, or a lease expires while
    /// it waits for its renewal. The caller must poll again by then, or when
    /// [`changed`](Self::changed) completes.
    pub fn next_due(&self) -> Option<BootInstant> {
        let mut table = self.table();
        table.wakes_at = table.schedule.next();
        table.wakes_at
    }

    /// Waits until work is due earlier than planned.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Applies the outcome of a release; see [`Lease::released`]. Returns `None` if the lock has no
    /// record.
    pub fn released(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        outcome: UpdateOutcome,
    ) -> Option<LeaseSummary> {
        let summary = self.change(id, |entry, now| {
            (entry.key == *key).then(|| {
                entry.lease.released(outcome, now);
                if outcome.is_executed() {
                    // The lock object is no longer tracked, so `forget` may never be called.
                    entry.handle = Weak::new();
                }
                let is_retained = !outcome.is_executed() || entry.outlives_release(now);
                (entry.summary(), is_retained)
            })
        });
        if summary.is_none() && outcome.is_executed() {
            self.table().tombstones.remove(id);
        }
        let (summary, is_retained) = summary.flatten()?;
        if !is_retained {
            let mut table = self.table();
            if let Some(entry) = table.by_id.remove(id) {
                table.lost.count(&entry, BootInstant::now());
            }
        }
        Some(summary)
    }

    /// Removes the record of a lock that was rolled back. No caller received it, so it does not
    /// count as lost.
    pub fn rolled_back(&self, key: &SharedStr, id: &SharedStr) {
        self.with_lease(key, id, |lease, now| {
            lease.set_min_hold(None);
            lease.released(UpdateOutcome::Executed, now);
        });
        self.table().by_id.remove(id);
    }

    /// See [`Entry::await_delivery`].
    pub fn await_delivery(&self, id: &SharedStr, receiver: &Receiver) {
        self.change(id, |entry, _| entry.await_delivery(receiver));
    }

    /// Stops renewing the locks of a manager that is closing. Scoped locks are still renewed,
    /// until they are released.
    pub fn close_manager(&self, manager_id: u64) {
        for (_, id) in self.open(|entry| entry.manager_id == manager_id && !entry.is_scoped()) {
            self.stop_renewal(&id);
        }
    }

    /// Stops renewing a lock.
    pub fn stop_renewal(&self, id: &SharedStr) {
        self.change(id, |entry, _| entry.lease.renew_until(None));
    }

    /// Starts renewal when the caller receives the lock; see [`Entry::deliver`]. Returns whether
    /// the lock is still held.
    pub fn deliver(&self, id: &SharedStr, renewal: Option<Renewal>) -> bool {
        let is_held = self.change(id, |entry, now| {
            entry.deliver(renewal, now);
            entry.lease.is_held(now)
        });
        is_held == Some(true)
    }

    /// Records that the program has dropped the lock object: renewal stops, and the record may be
    /// removed. Warns if the lock was being renewed, because the work that it protects may still be
    /// running.
    pub fn forget(&self, id: &SharedStr) {
        let dropped = self.change(id, |entry, now| {
            // A scoped lock is only forgotten after its work has ended. A collection must not make
            // the expiry of a lock without renewal final, because a call by id can still revive it.
            let is_dropped =
                entry.lease.is_renewed() && entry.lease.is_held(now) && !entry.is_scoped();
            entry.deliver(None, now);
            entry.is_unreferenced = true;
            entry.handle = Weak::new();
            is_dropped.then(|| entry.key.clone())
        });
        if dropped.is_none() {
            self.table().tombstones.remove(id);
        }
        if let Some(key) = dropped.flatten() {
            diagnostics::warn(Warning::Dropped { key });
        }
    }

    /// Calls `on_end` when the lease ends, or immediately if it already has.
    pub fn watch(&self, id: &SharedStr, on_end: OnEnd) {
        let mut on_end = Some(on_end);
        self.change(id, |entry, now| {
            entry.lease.is_held(now);
            // Most leases have one watcher, and a vector would start with room for four.
            entry.on_end.reserve_exact(1);
            entry.on_end.extend(on_end.take());
        });
        // Without a record, the reason is unknown.
        on_end.into_iter().for_each(|on_end| on_end(End::Expired(Expiry::Ttl)));
    }

    /// Records that the connection on which these locks were acquired has closed. Returns the ids
    /// of the watched locks. Each id is returned only once, however many connections follow.
    pub fn detach(&self) -> Vec<SharedStr> {
        let mut table = self.table();
        let left = table.by_id.iter_mut().filter_map(|(id, entry)| {
            let is_new = !std::mem::replace(&mut entry.is_detached, true);
            (is_new && entry.lease.is_open() && entry.is_watched()).then(|| id.clone())
        });
        left.collect()
    }

    /// Schedules a holder check for each lock granted up to `until`, including those added later,
    /// because its loss may have gone unnoticed.
    pub fn check_granted_before(&self, until: BootInstant) {
        let mut table = self.table();
        table.check_until = table.check_until.max(Some(until));
        drop(table);
        self.schedule_checks(self.open(|entry| entry.lease.known_since() <= until));
    }

    /// Whether a lock whose revocation would be published has been held for at least `duration`.
    pub fn has_revocable_older_than(&self, duration: Duration) -> bool {
        let now = BootInstant::now();
        self.table().by_id.values().any(|entry| {
            entry.token.is_some()
                && entry.age() >= duration
                && !entry.lease.remaining(now).is_zero()
        })
    }

    fn schedule_checks(&self, locks: impl IntoIterator<Item = (SharedStr, SharedStr)>) {
        for (key, id) in locks {
            self.table().to_check.entry(key).or_default().push(id);
            self.changed.notify_one();
        }
    }

    /// Takes the next key that needs a holder check, with the ids of the locks to check.
    pub fn next_key_to_check(&self) -> Option<(SharedStr, Vec<SharedStr>)> {
        self.table().to_check.pop_first()
    }

    /// Runs `change` on a record, if it exists. Then reschedules the record and, if the lease has
    /// ended, notifies its watchers.
    fn change<T>(
        &self,
        id: &SharedStr,
        change: impl FnOnce(&mut Entry, BootInstant) -> T,
    ) -> Option<T> {
        let now = BootInstant::now();
        let mut table = self.table();
        let Table { by_id, schedule, wakes_at, lost, .. } = &mut *table;
        let entry = by_id.get_mut(id)?;
        let changed = change(entry, now);
        let watchers = entry.propagate();
        self.plan(schedule, *wakes_at, id, entry);
        if entry.is_obsolete() {
            lost.count(entry, now);
            by_id.remove(id);
        }
        drop(table);
        notify_watchers(watchers);
        Some(changed)
    }

    /// Schedules the next check of a record.
    ///
    /// Waking another thread costs more than acquiring a lock, so the renewal task is only woken if
    /// it would otherwise wake too late.
    fn plan(
        &self,
        schedule: &mut RenewalSchedule,
        wakes_at: Option<BootInstant>,
        id: &SharedStr,
        entry: &mut Entry,
    ) {
        let next_check = entry.next_check();
        let is_first = schedule.plan(id, &mut entry.position, next_check);
        if is_first
            && wakes_at.is_none_or(|awake| next_check.is_some_and(|next_check| next_check < awake))
        {
            self.changed.notify_one();
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }
}

impl Table {
    /// Removes the records that are past their retention and have nothing scheduled.
    fn sweep(&mut self, now: BootInstant) {
        let Table { lost, tombstones, .. } = self;
        tombstones.retain(|_, tombstone| tombstone.handle.strong_count() > 0);
        self.by_id.retain(|id, entry| {
            let stays = entry.position.is_some() || !entry.is_past_retention(now);
            if !stays {
                lost.count(entry, now);
                if entry.handle.strong_count() > 0 && entry.lease.state(now) == State::Lost {
                    let (handle, is_final) = (entry.handle.clone(), entry.lease.ended().is_some());
                    tombstones.insert(id.clone(), Tombstone { handle, is_final });
                }
            }
            stays
        });
        // Sweeps become rarer as tombstones accumulate, because each one scans them all.
        self.sweep_above = 2 * self.by_id.len() + self.tombstones.len() / 8 + 64;
    }
}

/// Whether the last batch of `count` renewals has room for more.
fn has_room_in_batch(count: usize) -> bool {
    !count.is_multiple_of(RENEWAL_BATCH)
}

#[cfg(test)]
mod tests;
