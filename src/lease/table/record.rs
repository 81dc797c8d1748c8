//! One record of the lease table: the lease, its watchers, and how long the record is retained.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::ranking::Memberships;
use super::schedule::Position;
use crate::backend::{SharedStr, Token, Waiter};
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::lease::Grant;
use crate::lease::expiry::TtlUpdate;
use crate::lease::stall::{StallCheck, StallLimit};
use crate::lease::state::{End, Expiry, Lease, State};

/// How long the record of an unreferenced lock outlives its lease. Another process may have extended the lock,
/// and a delayed grant message must not roll it back.
const UNREFERENCED_RETENTION: Duration = Duration::from_secs(60);

/// The automatic renewal of a lease, which continues while its holder exists.
#[derive(Debug, Clone)]
pub struct Renewal {
    /// The limit on the total time for which the lock is held, if any.
    pub max_hold: Option<Duration>,
    /// The limit on a hang of the holder's event loop, if any.
    pub stall_limit: Option<Arc<StallLimit>>,
    /// Dangling once the holder, and so anything that could release the lock, is gone.
    pub holder: Weak<()>,
    /// Whether the holder was not given the lock id, so that the lock ends with `holder`.
    pub is_scoped: bool,
}

impl PartialEq for Renewal {
    fn eq(&self, other: &Self) -> bool {
        let Renewal { max_hold, stall_limit, holder, is_scoped } = self;
        (*max_hold, stall_limit, *is_scoped)
            == (other.max_hold, &other.stall_limit, other.is_scoped)
            && holder.ptr_eq(&other.holder)
    }
}

impl Renewal {
    /// Renewal without limits, of a lock that is not scoped.
    pub fn new(holder: Weak<()>) -> Self {
        Renewal { max_hold: None, stall_limit: None, holder, is_scoped: false }
    }

    /// The renewal deadline of a lock that is held from `since`.
    fn until(&self, since: BootInstant) -> BootInstant {
        since + self.max_hold.unwrap_or(Duration::MAX)
    }
}

/// The thread that receives a lock some time after its grant.
#[derive(Debug, Clone)]
pub struct Receiver {
    /// Dangling once the thread has ended.
    pub thread: Weak<()>,
    /// The limit on a hang of its event loop, for locks that are renewed before it receives them.
    pub stall_limit: Option<Arc<StallLimit>>,
}

impl PartialEq for Receiver {
    fn eq(&self, other: &Self) -> bool {
        self.thread.ptr_eq(&other.thread) && self.stall_limit == other.stall_limit
    }
}

/// A renewal that is due.
#[derive(Debug)]
pub struct Due {
    /// The lock id.
    pub id: SharedStr,
    /// The lock's key.
    pub key: SharedStr,
    /// The TTL update to send.
    pub update: TtlUpdate,
    /// When the lease expires without this renewal.
    pub valid_until: BootInstant,
    /// The `max_hold` limit, if this is the last renewal before it is reached.
    pub ends_with: Option<Duration>,
}

/// A watcher: called once, with the reason why the lease ended.
pub type OnEnd = Box<dyn FnOnce(End) + Send>;

/// Statistics of a released lock. They are empty if the lock was not acquired by this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseSummary {
    /// The fencing token.
    pub token: Option<Token>,
    /// How long the lock was held.
    pub held: Option<Duration>,
}

/// The record of a lock that this process holds or has held.
pub struct Entry {
    /// The state machine of the lease.
    pub lease: Lease,
    /// The lock's key.
    pub key: SharedStr,
    /// The id of the manager that acquired the lock; see [`crate::lease::table::Leases::of_manager`].
    pub manager_id: u64,
    /// The fencing token.
    pub token: Option<Token>,
    /// The terms of the acquire, which a quorum needs for repairs. `None` with other backends.
    pub waiter: Option<Box<Waiter>>,
    /// The position in the renewal schedule.
    pub position: Option<Position>,
    /// The watchers to call when the lease ends.
    pub on_end: Vec<OnEnd>,
    /// Whether one of these is a [cleanup](Self::add_cleanup).
    has_cleanup: bool,
    /// The rankings of the multi-locks that include this lock. Boxed, because few locks have any.
    pub(super) memberships: Option<Box<Memberships>>,
    /// Whether the connection on which the lock was acquired has closed.
    pub is_detached: bool,
    /// Whether the program no longer has its lock object, so that nobody can read its state.
    pub is_unreferenced: bool,
    /// Whether the end of the lease has been passed to the debug log.
    is_end_logged: bool,
    /// When the lock was granted to its caller.
    granted: Instant,
    /// Alive as long as the thread that has the lock object. Dangling if there is no such object.
    pub handle: Weak<()>,
    /// The renewal settings. They are kept when renewal stops.
    renewal: Option<Box<Renewal>>,
}

impl Entry {
    /// The record of a lock that was granted to its caller at `granted`.
    pub fn new(
        key: SharedStr,
        grant: &Grant,
        granted: Instant,
        manager_id: u64,
        renewal: Option<Renewal>,
    ) -> Self {
        let renewed_until = renewal.as_ref().map(|renewal| renewal.until(grant.since));
        let mut entry = Entry {
            lease: Lease::new(grant, renewed_until),
            key,
            manager_id,
            token: grant.token,
            waiter: None,
            position: None,
            on_end: Vec::new(),
            has_cleanup: false,
            memberships: None,
            is_detached: false,
            is_unreferenced: false,
            is_end_logged: false,
            granted,
            handle: Weak::new(),
            renewal: renewal.map(Box::new),
        };
        entry.check_stall(BootInstant::now);
        entry
    }

    /// Adds the one watcher that ignores an expiry, and so must not make it final.
    pub fn add_cleanup(&mut self, on_end: OnEnd) {
        self.on_end.push(on_end);
        self.has_cleanup = true;
    }

    /// Whether a watcher waits for the expiry of the lease.
    pub fn is_watched(&self) -> bool {
        self.on_end.len() > usize::from(self.has_cleanup)
    }

    /// Whether the renewal task ends the lease when it expires.
    fn reports_expiry(&self) -> bool {
        self.is_watched() || self.lease.is_renewed()
    }

    /// Whether the lease has run out, and the renewal task must neither end it nor resend its TTL.
    /// Another process may have extended the lock, so that its holder can still extend it.
    fn has_lapsed_unwatched(&self, now: impl FnOnce() -> BootInstant) -> bool {
        !self.reports_expiry() && self.lease.valid_until() <= now()
    }

    /// [`Renewal::is_scoped`].
    pub fn is_scoped(&self) -> bool {
        self.renewal.as_ref().is_some_and(|renewal| renewal.is_scoped)
    }

    /// Whether this is a scoped lock of `holder`.
    pub fn is_scoped_to(&self, holder: &Arc<()>) -> bool {
        let matches = |one: &Renewal| one.is_scoped && one.holder.as_ptr() == Arc::as_ptr(holder);
        self.renewal.as_deref().is_some_and(matches)
    }

    /// Holds renewal back until the lock is [delivered](Self::deliver) to `receiver`, so that a hung
    /// program loses the locks that it has not begun to use. A loss is remembered for the lock
    /// object until the lock is released or forgotten, or `receiver` ends.
    pub fn await_delivery(&mut self, receiver: &Receiver) {
        self.lease.renew_until(None);
        self.handle = receiver.thread.clone();
    }

    /// Replaces the renewal settings when the caller receives the lock. `max_hold` counts from
    /// `now`.
    pub fn deliver(&mut self, renewal: Option<Renewal>, now: BootInstant) {
        self.lease.renew_until(renewal.as_ref().map(|renewal| renewal.until(now)));
        self.renewal = renewal.map(Box::new);
        self.check_stall(|| now);
    }

    /// Brings the lease up to date: ends it if it has expired, and pauses or resumes its renewal.
    pub fn refresh(&mut self, now: BootInstant) {
        if !self.has_lapsed_unwatched(|| now) && self.lease.is_held(now) {
            self.check_stall(|| now);
        }
    }

    fn check_stall(&mut self, now: impl FnOnce() -> BootInstant) {
        if let Some(limit) = self.renewal.as_ref().and_then(|one| one.stall_limit.as_ref()) {
            let now = now();
            let stalled_for = limit.event_loop.stalled_for(now);
            self.lease.stall_checked(StallCheck::new(limit.max_stall, stalled_for, now));
        }
    }

    /// Whether the holder is gone, so that nothing could release the lock.
    fn is_orphaned(&self) -> bool {
        self.renewal.as_ref().is_some_and(|renewal| renewal.holder.strong_count() == 0)
    }

    /// When the renewal task must next check this record, if ever.
    pub fn next_check(&self) -> Option<BootInstant> {
        let end = (self.reports_expiry() && self.lease.ended().is_none())
            .then(|| self.lease.valid_until());
        let work = [self.lease.next(), self.lease.next_stall_check()].into_iter().flatten();
        work.filter(|_| !self.is_orphaned() && !self.has_lapsed_unwatched(BootInstant::now))
            .chain(end)
            .min()
    }

    /// Starts a renewal, if one is needed.
    pub fn take_due(&mut self, id: &SharedStr, now: BootInstant) -> Option<Due> {
        if self.is_orphaned() || self.has_lapsed_unwatched(|| now) {
            return None;
        }
        let update = self.lease.renewing(now, self.is_scoped())?;
        let max_hold = self.renewal.as_ref().and_then(|renewal| renewal.max_hold);
        let ends_with = max_hold.filter(|_| self.lease.is_last(update));
        let valid_until = self.lease.valid_until();
        Some(Due { id: id.clone(), key: self.key.clone(), update, valid_until, ends_with })
    }

    /// Must follow each change of the lease. Updates its rankings, and takes the watchers to notify
    /// if it has ended.
    pub fn propagate(&mut self) -> Option<(End, Vec<OnEnd>)> {
        if let Some(memberships) = &mut self.memberships {
            memberships.update(&self.lease);
        }
        let end = self.lease.ended()?;
        // The log watches only once the lease has ended. An earlier watcher would make an expiry
        // final, although a delayed extension could still succeed.
        if diagnostics::is_debug_enabled() && !std::mem::replace(&mut self.is_end_logged, true) {
            let key = self.key.clone();
            self.on_end.insert(0, Box::new(move |end| log_loss(&key, end)));
        }
        (!self.on_end.is_empty()).then(|| (end, std::mem::take(&mut self.on_end)))
    }

    /// The time since the lock was granted.
    pub fn age(&self) -> Duration {
        self.granted.elapsed()
    }

    /// The statistics to report after a release.
    pub fn summary(&self) -> LeaseSummary {
        LeaseSummary { token: self.token, held: Some(self.age()) }
    }

    /// Whether the record outlives a successful release. A lock without renewal that had already
    /// expired keeps reporting `lost`, although the backend still had it. After an early release, the
    /// record keeps a second release or a rollback from deleting the lock, and an extension from
    /// reviving it.
    pub fn outlives_release(&self, now: BootInstant) -> bool {
        self.renewal.is_none() && self.lease.state(now) == State::Lost
            || self.lease.was_released_early()
    }

    /// Whether its record can be dropped at once: Redis no longer has it, and nobody can read its state.
    pub fn is_obsolete(&self) -> bool {
        self.is_unreferenced && self.lease.ended() == Some(End::Revoked)
    }

    /// Whether the record can be swept. It is kept for twice the TTL after the lease: a delayed
    /// extension may still succeed, and its reply may take as long as the TTL. The record of a renewed
    /// lock is also kept while the program has the lock object.
    pub fn is_past_retention(&self, now: BootInstant) -> bool {
        let mut retention = 2 * self.lease.longest_ttl();
        if self.is_unreferenced {
            retention = retention.min(UNREFERENCED_RETENTION);
        }
        let is_unused = self.renewal.is_none()
            || self.is_orphaned()
            || self.lease.ended() == Some(End::Released);
        self.lease.valid_until() + retention <= now
            && self.lease.min_ttl(now).is_zero()
            && is_unused
    }
}

fn log_loss(key: &str, end: End) {
    let reason = match end {
        End::Released => return,
        End::Revoked => "it was released by someone else, or its key was deleted",
        End::Expired(Expiry::Ttl) => "its lease expired",
        End::Expired(Expiry::DuringRelease) => "its lease expired during its release",
        End::Expired(Expiry::MaxHold) => "it reached maxHold",
        End::Expired(Expiry::MaxStall) => "the event loop hung for longer than maxStall",
    };
    diagnostics::debug(|| format!("lost '{key}': {reason}"));
}

/// Calls the watchers of leases that have ended.
pub fn notify_watchers(watchers: impl IntoIterator<Item = (End, Vec<OnEnd>)>) {
    for (end, all) in watchers {
        all.into_iter().for_each(|on_end| on_end(end));
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").field("key", &self.key).finish_non_exhaustive()
    }
}
