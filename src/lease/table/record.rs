//! One lock in the table: what its holder may believe, whom to tell of its end, and who may still ask about it.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use super::schedule::Turn;
use crate::backend::{SharedStr, Token};
use crate::clock::BootInstant;
use crate::lease::Grant;
use crate::lease::expiry::TtlUpdate;
use crate::lease::state::{End, Lease, State};

/// How long the record of an unreferenced lock outlives its lease. Another process may have extended the lock,
/// and a delayed grant message must not roll it back.
const UNREFERENCED_RETENTION: Duration = Duration::from_secs(60);

/// Keeps a lease alive for as long as its holder lives.
#[derive(Debug, Clone)]
pub struct Renewal {
    /// The longest time the lock may be held in all, if there is a limit.
    pub max_hold: Option<Duration>,
    /// Gone when nobody is left that could release the lock.
    pub holder: Weak<()>,
    /// Whether the lock is useless once `holder` is gone, because its id was not given out.
    pub is_scoped: bool,
}

impl PartialEq for Renewal {
    fn eq(&self, other: &Self) -> bool {
        let Renewal { max_hold, holder, is_scoped } = self;
        (*max_hold, *is_scoped) == (other.max_hold, other.is_scoped) && holder.ptr_eq(&other.holder)
    }
}

impl Renewal {
    /// When it ends for a lock that is held `since` then.
    fn until(&self, since: BootInstant) -> BootInstant {
        since + self.max_hold.unwrap_or(Duration::MAX)
    }
}

/// A lock whose ttl is to be set again.
#[derive(Debug)]
pub struct Due {
    /// Its id.
    pub id: SharedStr,
    /// Its key.
    pub key: SharedStr,
    /// The step that sets the ttl.
    pub update: TtlUpdate,
    /// The longest time the lock may be held, if this is the last renewal before that ends.
    pub ends_with: Option<Duration>,
}

/// A callback that is told, once, how a hold ended.
pub type OnEnd = Box<dyn FnOnce(End) + Send>;

/// What is known about a lock after its release: nothing, if it was not acquired here.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LeaseSummary {
    /// Its fencing token.
    pub token: Option<Token>,
    /// For how long it was held.
    pub held: Option<Duration>,
}

/// A lock that is held here, or was.
pub struct Entry {
    /// What its holder may believe.
    pub hold: Lease,
    /// Its key.
    pub key: SharedStr,
    /// The group it belongs to, see [`crate::lease::table::Leases::of_group`].
    pub group: u64,
    /// Its fencing token.
    pub token: Option<Token>,
    /// Where it stands in the agenda.
    pub position: Option<Turn>,
    /// The callbacks that are told how it ends.
    pub on_end: Vec<OnEnd>,
    /// Whether the connection is closed over which it was acquired.
    pub is_detached: bool,
    /// Whether the program no longer has its lock object, so that nobody can read its state.
    pub is_unreferenced: bool,
    /// When its caller got it.
    granted: Instant,
    /// Alive as long as the thread that has the lock object. Dangling if there is no such object.
    pub handle: Weak<()>,
    /// How it is renewed, or was.
    renewal: Option<Renewal>,
}

impl Entry {
    /// A lock that its caller gets at `granted`.
    pub fn new(
        key: SharedStr,
        grant: &Grant,
        granted: Instant,
        group: u64,
        renewal: Option<Renewal>,
    ) -> Self {
        let renewed_until = renewal.as_ref().map(|renewal| renewal.until(grant.since));
        Entry {
            hold: Lease::new(grant, renewed_until),
            key,
            group,
            token: grant.token,
            position: None,
            on_end: Vec::new(),
            is_detached: false,
            is_unreferenced: false,
            granted,
            handle: Weak::new(),
            renewal,
        }
    }

    /// Whether somebody is told how it ends.
    pub fn is_watched(&self) -> bool {
        !self.on_end.is_empty()
    }

    /// [`Renewal::is_scoped`].
    pub fn is_scoped(&self) -> bool {
        self.renewal.as_ref().is_some_and(|renewal| renewal.is_scoped)
    }

    /// Whether it is held for `holder` and nobody else.
    pub fn is_only_for(&self, holder: &Arc<()>) -> bool {
        let is_its = |one: &Renewal| one.is_scoped && one.holder.as_ptr() == Arc::as_ptr(holder);
        self.renewal.as_ref().is_some_and(is_its)
    }

    /// Its caller gets it only now: from now on, it is renewed like this, if at all.
    pub fn deliver(&mut self, renewal: Option<Renewal>, now: BootInstant) {
        self.hold.renew_until(renewal.as_ref().map(|renewal| renewal.until(now)));
        self.renewal = renewal;
    }

    /// Whether nobody is left that could release it.
    fn is_alone(&self) -> bool {
        self.renewal.as_ref().is_some_and(|renewal| renewal.holder.strong_count() == 0)
    }

    /// When the renewal task has to look at it next, if at all.
    pub fn next_check(&self) -> Option<BootInstant> {
        let is_told = self.is_watched() || self.hold.is_renewed();
        let end = (is_told && self.hold.ended().is_none()).then(|| self.hold.valid_until());
        let next = self.hold.next().filter(|_| !self.is_alone());
        [next, end].into_iter().flatten().min()
    }

    /// The ttl to set in the store now, if any.
    pub fn take_due(&mut self, id: &SharedStr, now: BootInstant) -> Option<Due> {
        if self.is_alone() {
            return None;
        }
        let step = self.hold.renewing(now)?;
        let max_hold = self.renewal.as_ref().and_then(|renewal| renewal.max_hold);
        let ends_with = max_hold.filter(|_| self.hold.is_last(step));
        Some(Due { id: id.clone(), key: self.key.clone(), update: step, ends_with })
    }

    /// Who is to be told now how it ended.
    pub fn take_watchers(&mut self) -> Option<(End, Vec<OnEnd>)> {
        let end = self.hold.ended()?;
        self.is_watched().then(|| (end, std::mem::take(&mut self.on_end)))
    }

    /// The time since it was granted.
    pub fn age(&self) -> Duration {
        self.granted.elapsed()
    }

    /// What is known about it after its release.
    pub fn summary(&self) -> LeaseSummary {
        LeaseSummary { token: self.token, held: Some(self.age()) }
    }

    /// Whether the record outlives a successful release. A lock without renewal that had already
    /// expired keeps reporting `lost`, although the backend still had it.
    pub fn outlives_release(&self, now: BootInstant) -> bool {
        self.renewal.is_none() && self.hold.state(now) == State::Lost
    }

    /// Whether its record can be dropped at once: Redis no longer has it, and nobody can read its state.
    pub fn is_obsolete(&self) -> bool {
        self.is_unreferenced && self.hold.ended() == Some(End::Revoked)
    }

    /// Whether the record can be dropped. It is kept while the program has the lock object, which
    /// reads its state from here. It is also kept for twice the TTL after the lease: a delayed extension
    /// may still succeed, and its reply may take as long as the TTL.
    pub fn is_past_retention(&self, now: BootInstant) -> bool {
        let mut retention = 2 * self.hold.longest_ttl();
        if self.is_unreferenced {
            retention = retention.min(UNREFERENCED_RETENTION);
        }
        self.hold.valid_until() + retention <= now
            && self.handle.strong_count() == 0
            && self.renewal.as_ref().is_none_or(|renewal| renewal.holder.strong_count() == 0)
    }
}

/// Tells everybody how a hold ended.
pub fn notify_watchers(told: impl IntoIterator<Item = (End, Vec<OnEnd>)>) {
    for (end, all) in told {
        all.into_iter().for_each(|on_end| on_end(end));
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").field("key", &self.key).finish_non_exhaustive()
    }
}
