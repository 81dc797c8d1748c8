//! The locks this process holds, and which of them are renewed next. What the holder of one may believe is
//! decided in `src/lease/state.rs`.
//!
//! **A lost lock is remembered while somebody has its handle**, if it was renewed. Otherwise its
//! `state` could not tell a loss from a release, since the end of such a lock is not known in
//! advance.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use rand::RngExt;
use tokio::sync::Notify;

pub use super::state::{End, State};
use super::state::{Lease, UpdateOutcome};
use crate::backend::{SharedStr, Token};
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::diagnostics::Warning;
use crate::task::lock;

mod record;
mod revocation;
mod schedule;
mod stats;

use record::notify_watchers;
pub use record::{Due, Entry, LeaseSummary, OnEnd, Renewal};
use revocation::Revocations;
use schedule::RenewalSchedule;
pub use stats::LeaseStats;
use stats::Losses;

/// From this many held locks on, the first renewals of new ones are spread over time.
const CROWD: usize = 100;

/// How many locks are renewed together: as many as one script takes. Those that are due within the
/// next `MOMENT` fill it up, because many small scripts cost a server more.
pub const RENEWAL_BATCH: usize = 64;
const MOMENT: Duration = Duration::from_millis(20);

/// The most locks to look at before the table is unlocked.
const MOST_LOOKS: usize = 1024;

/// What happens to the locks of a manager when it is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClosePolicy {
    /// The locks expire with their TTL. Scoped locks are still renewed, until their work ends.
    Expire,
    /// All locks whose lease is still valid are released.
    Release,
}

/// The locks this process holds, by id.
#[derive(Debug, Default)]
pub struct Leases {
    table: Mutex<Table>,
    /// Wakes the renewal task when something is due earlier than before.
    changed: Notify,
    /// Notified when a lock is added while this process has no subscription.
    pub added_unsubscribed: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// Boxed, because a hash table has many empty places.
    by_id: HashMap<SharedStr, Box<Entry>, FxBuildHasher>,
    agenda: RenewalSchedule,
    /// When the renewal task looks again without being woken, if ever.
    awake_by: Option<BootInstant>,
    /// From this many holds on, those that are over are removed.
    sweep_above: usize,
    lost: Losses,
    /// Locks that were taken away and are not in the table, or not yet.
    thefts: Revocations,
    /// The ids of locks that may have been taken away unnoticed, by key.
    to_look_up: BTreeMap<SharedStr, Vec<SharedStr>>,
    /// Until when a loss may have gone unnoticed, if ever.
    unsure_until: Option<BootInstant>,
}

impl Leases {
    /// Adds a lock that was granted.
    pub fn add(&self, id: &SharedStr, mut entry: Entry) {
        let mut table = self.table();
        if table.by_id.len() >= table.sweep_above {
            table.sweep(BootInstant::now());
        }
        // Otherwise many locks that were granted together would be due together ever after.
        if table.by_id.len() >= CROWD {
            entry.hold.stagger(rand::rng().random_range(0.0..0.5));
        }
        let is_stolen = table.thefts.take_match(id, entry.token, entry.hold.known_since());
        let Table { agenda, awake_by, .. } = &mut *table;
        self.plan(agenda, *awake_by, id, &mut entry);
        let needs_look = Some(entry.hold.known_since()) <= table.unsure_until;
        let to_look_up = needs_look.then(|| (entry.key.clone(), id.clone()));
        table.by_id.insert(id.clone(), Box::new(entry));
        drop(table);
        if is_stolen {
            self.end(id, End::Revoked);
        }
        self.schedule_checks(to_look_up);
    }

    /// Changes what the holder of a lock may believe, if it is held here under this id and `key`. Otherwise
    /// nothing is known.
    pub fn with_lease<T>(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        change: impl FnOnce(&mut Lease, BootInstant) -> T,
    ) -> Option<T> {
        let change =
            |entry: &mut Entry, now| (entry.key == *key).then(|| change(&mut entry.hold, now));
        self.change(id, change).flatten()
    }

    /// Whether somebody may rely on the lock with this id: it is held here, or being released; or only its lease is over,
    /// and another process may have extended it.
    pub fn is_in_use(&self, id: &SharedStr) -> bool {
        let is_in_use = |entry: &Entry| matches!(entry.hold.ended(), None | Some(End::Expired));
        self.table().by_id.get(id).is_some_and(|entry| is_in_use(entry))
    }

    /// Ends a hold and tells those who watch it. The lock is remembered for as long as the store may
    /// have it, because its holder may still ask about it.
    pub fn end(&self, id: &SharedStr, end: End) {
        self.change(id, |entry, _| entry.hold.end(end));
    }

    /// For how long a holder may still believe in its lock; zero if there is no such lock.
    pub fn remaining(&self, id: &SharedStr) -> Duration {
        self.ask(id, Lease::remaining).unwrap_or_default()
    }

    /// What a holder may know about its lock.
    pub fn state(&self, id: &SharedStr) -> State {
        self.ask(id, Lease::state).unwrap_or(State::Unknown)
    }

    /// How a lock ended.
    pub fn loss(&self, id: &SharedStr) -> End {
        self.ask(id, |hold, _| hold.ended()).flatten().unwrap_or(End::Expired)
    }

    /// The ttl that the holder of a lock has last set, unless the lock has ended.
    pub fn ttl(&self, id: &SharedStr) -> Option<Duration> {
        self.ask(id, |hold, _| hold.ended().is_none().then(|| hold.ttl())).flatten()
    }

    /// Answers a holder's question about its lock. If the lease is over, that is final from now on:
    /// a holder that was told so does not get the lock back by an extension that is late.
    fn ask<T>(&self, id: &SharedStr, question: impl FnOnce(&Lease, BootInstant) -> T) -> Option<T> {
        self.change(id, |entry, now| {
            entry.hold.is_held(now);
            question(&entry.hold, now)
        })
    }

    /// For how long a lock may still be believed in, also while its release is under way; `None` if it
    /// has ended.
    pub fn validity(&self, id: &str) -> Option<Duration> {
        let table = self.table();
        let entry = table.by_id.get(id).filter(|entry| entry.hold.ended().is_none())?;
        Some(entry.hold.valid_until().remaining())
    }

    /// The keys and ids of the locks of a group.
    pub fn of_group(&self, group: u64) -> Vec<(SharedStr, SharedStr)> {
        self.open(|entry| entry.group == group)
    }

    /// The keys and ids of the locks that are held for `holder` and nobody else.
    pub fn scoped_to(&self, holder: &Arc<()>) -> Vec<(SharedStr, SharedStr)> {
        self.open(|entry| entry.is_only_for(holder))
    }

    fn open(&self, is_meant: impl Fn(&Entry) -> bool) -> Vec<(SharedStr, SharedStr)> {
        let table = self.table();
        let meant = table.by_id.iter().filter(|(_, entry)| is_meant(entry) && entry.hold.is_open());
        meant.map(|(id, entry)| (entry.key.clone(), id.clone())).collect()
    }

    /// The fencing token of a lock.
    pub fn token(&self, id: &str) -> Option<Token> {
        self.table().by_id.get(id)?.token
    }

    /// Whether the holder of a lock was not given its id, and so cannot have passed that on.
    pub fn is_scoped(&self, id: &str) -> bool {
        self.table().by_id.get(id).is_some_and(|entry| entry.is_scoped())
    }

    /// Takes up to `most` locks whose ttl is to be set now, in the order in which their leases end.
    /// Ends those whose lease is over.
    pub fn take_due(&self, most: usize) -> Vec<Due> {
        let now = BootInstant::now();
        let (mut taken, mut told) = (Vec::new(), Vec::new());
        let mut table = self.table();
        let Table { by_id, agenda, .. } = &mut *table;
        for _ in 0..MOST_LOOKS {
            let until = if fills_up(agenda.count_ready()) { now + MOMENT } else { now };
            let Some((at, id)) = agenda.take_until(until) else { break };
            let Some(entry) = by_id.get_mut(&id) else { continue };
            entry.position = None;
            entry.hold.is_held(now);
            if entry.hold.is_due(now, MOMENT) {
                entry.position = Some(agenda.get_ready(id, entry.hold.valid_until()));
                continue;
            }
            told.extend(entry.take_watchers());
            let look = entry.next_check();
            agenda.plan(&id, &mut entry.position, look);
            if at > now {
                break;
            }
        }
        while let Some(id) = agenda.take_ready(|end| end <= now || taken.len() < most) {
            let Some(entry) = by_id.get_mut(&id) else { continue };
            entry.position = None;
            entry.hold.is_held(now);
            taken.extend(entry.take_due(&id, now));
            told.extend(entry.take_watchers());
            let look = entry.next_check();
            agenda.plan(&id, &mut entry.position, look);
        }
        drop(table);
        notify_watchers(told);
        taken
    }

    /// When there is something to [take](Self::take_due), or the lease of a lock that is due but
    /// was not taken ends. The caller has to look again by then, or earlier if something
    /// [changed](Self::changed).
    pub fn next_due(&self) -> Option<BootInstant> {
        let mut table = self.table();
        table.awake_by = table.agenda.next();
        table.awake_by
    }

    /// Waits until something is due earlier than it was.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// [`Lease::released`]. Returns what is known about the lock, or `None` if it is not held here.
    pub fn released(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        answer: UpdateOutcome,
    ) -> Option<LeaseSummary> {
        let past = self.change(id, |entry, now| {
            (entry.key == *key).then(|| {
                entry.hold.released(answer, now);
                if answer.is_executed() {
                    // The lock object is no longer tracked, so `forget` may never be called.
                    entry.handle = Weak::new();
                }
                let is_remembered = !answer.is_executed() || entry.outlives_release(now);
                (entry.summary(), is_remembered)
            })
        });
        let (past, is_remembered) = past.flatten()?;
        if !is_remembered {
            let mut table = self.table();
            if let Some(entry) = table.by_id.remove(id) {
                table.lost.count(&entry, BootInstant::now());
            }
        }
        Some(past)
    }

    /// The same for a lock that no caller got: nobody will ask about it, and it was not lost to anybody.
    pub fn rolled_back(&self, key: &SharedStr, id: &SharedStr) {
        self.with_lease(key, id, |hold, now| hold.released(UpdateOutcome::Executed, now));
        self.table().by_id.remove(id);
    }

    /// Keeps the record of a lock for its lock object: until the lock is released, [`forget`](Self::forget)
    /// is called, or `thread` is dropped. So an object without a record has been released, never lost.
    pub fn retain_for(&self, id: &str, thread: &Weak<()>) {
        if let Some(entry) = self.table().by_id.get_mut(id) {
            entry.handle = thread.clone();
        }
    }

    /// Stops renewing the locks of a group whose manager is closing, and returns the keys and ids of
    /// the locks to release.
    pub fn close_group(&self, group: u64, policy: ClosePolicy) -> Vec<(SharedStr, SharedStr)> {
        let releases = policy == ClosePolicy::Release;
        let mut locks = self.open(|entry| entry.group == group && (releases || !entry.is_scoped()));
        locks.retain(|(_, id)| {
            self.stop_renewal(id);
            // An expired lock is not released: another process may have extended it.
            releases && !self.remaining(id).is_zero()
        });
        locks
    }

    /// Renews a lock no more.
    pub fn stop_renewal(&self, id: &SharedStr) {
        self.change(id, |entry, _| entry.hold.renew_until(None));
    }

    /// [`Entry::hand_over`].
    pub fn deliver(&self, id: &SharedStr, renewal: Option<Renewal>) {
        self.change(id, |entry, now| entry.deliver(renewal, now));
    }

    /// Nobody has the handle of a lock any more: it is not renewed, and need not be remembered. Warns if it
    /// was held, since the work under it may go on.
    pub fn forget(&self, id: &SharedStr) {
        let dropped = self.change(id, |entry, now| {
            let is_dropped = entry.hold.is_held(now) && entry.hold.is_renewed();
            entry.deliver(None, now);
            entry.is_unreferenced = true;
            entry.handle = Weak::new();
            is_dropped.then(|| entry.key.clone())
        });
        if let Some(key) = dropped.flatten() {
            diagnostics::warn(Warning::Dropped { key });
        }
    }

    /// Tells `on_end` how a lock ends, at once if it has ended already.
    pub fn watch(&self, id: &SharedStr, on_end: OnEnd) {
        let mut on_end = Some(on_end);
        self.change(id, |entry, now| {
            entry.hold.is_held(now);
            entry.on_end.extend(on_end.take());
        });
        // Nobody remembers how it ended.
        on_end.into_iter().for_each(|on_end| on_end(End::Expired));
    }

    /// The connection is closed over which these locks were acquired. Returns the ids of those that are watched, each
    /// only once, however many connections come later.
    pub fn detach(&self) -> Vec<SharedStr> {
        let mut table = self.table();
        let left = table.by_id.iter_mut().filter_map(|(id, entry)| {
            let is_new = !std::mem::replace(&mut entry.is_detached, true);
            (is_new && entry.hold.is_open() && entry.is_watched()).then(|| id.clone())
        });
        left.collect()
    }

    /// Whatever was granted `until` then may have been lost unnoticed, be it held already or about to be.
    pub fn check_granted_before(&self, until: BootInstant) {
        let mut table = self.table();
        table.unsure_until = table.unsure_until.max(Some(until));
        drop(table);
        self.schedule_checks(self.open(|entry| entry.hold.known_since() <= until));
    }

    /// Whether a lock whose revocation would be published has been held for at least `duration`.
    pub fn has_revocable_older_than(&self, duration: Duration) -> bool {
        let now = BootInstant::now();
        self.table().by_id.values().any(|entry| {
            entry.token.is_some() && entry.age() >= duration && !entry.hold.remaining(now).is_zero()
        })
    }

    fn schedule_checks(&self, locks: impl IntoIterator<Item = (SharedStr, SharedStr)>) {
        for (key, id) in locks {
            self.table().to_look_up.entry(key).or_default().push(id);
            self.changed.notify_one();
        }
    }

    /// Takes a key, and the ids of the locks to look up there.
    pub fn next_key_to_check(&self) -> Option<(SharedStr, Vec<SharedStr>)> {
        self.table().to_look_up.pop_first()
    }

    /// Changes an entry, if there is one, plans the next look at it, and tells of its end.
    fn change<T>(
        &self,
        id: &SharedStr,
        change: impl FnOnce(&mut Entry, BootInstant) -> T,
    ) -> Option<T> {
        let now = BootInstant::now();
        let mut table = self.table();
        let Table { by_id, agenda, awake_by, lost, .. } = &mut *table;
        let entry = by_id.get_mut(id)?;
        let changed = change(entry, now);
        let told = entry.take_watchers();
        self.plan(agenda, *awake_by, id, entry);
        if entry.is_obsolete() {
            lost.count(entry, now);
            by_id.remove(id);
        }
        drop(table);
        notify_watchers(told);
        Some(changed)
    }

    /// Plans the next look at a lock.
    ///
    /// Waking another thread costs more than a lock does, so the renewal task is woken only if it
    /// would look too late otherwise.
    fn plan(
        &self,
        agenda: &mut RenewalSchedule,
        awake_by: Option<BootInstant>,
        id: &SharedStr,
        entry: &mut Entry,
    ) {
        let look = entry.next_check();
        let is_first = agenda.plan(id, &mut entry.position, look);
        if is_first && awake_by.is_none_or(|awake| look.is_some_and(|look| look < awake)) {
            self.changed.notify_one();
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        lock(&self.table)
    }
}

impl Table {
    /// Removes locks that are over, unless somebody still has to be told or may ask.
    fn sweep(&mut self, now: BootInstant) {
        let lost = &mut self.lost;
        self.by_id.retain(|_, entry| {
            let stays = entry.position.is_some() || !entry.is_past_retention(now);
            if !stays {
                lost.count(entry, now);
            }
            stays
        });
        self.sweep_above = 2 * self.by_id.len() + 64;
    }
}

/// Whether the last script for `count` locks has room for more.
fn fills_up(count: usize) -> bool {
    !count.is_multiple_of(RENEWAL_BATCH)
}

#[cfg(test)]
mod tests;
