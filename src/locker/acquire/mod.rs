//! Acquiring locks: the request ([`Acquire`]), the result ([`Lock`]) and the code in between.
//!
//! One acquire consists of three parts:
//!
//! - [`state`] decides when to send a request, how long to wait and what to return. It does no I/O.
//! - [`attempt`] sends the requests, and rolls them back if the caller does not get the lock.
//! - [`driver`] is the future that connects the two.
//!
//! [`schedule`] computes retry times and deadlines. [`multi`] acquires several locks, and `steal`
//! takes a lock from its holder.

use std::time::Duration;

use crate::backend::{LockMode, SharedStr, StealFrom, Token, Waiter};
use crate::clock::BootInstant;
use crate::lease::MIN_TTL;
use crate::lease::table::{Receiver, Renewal};
use crate::waiters::local_queue::Sequence;
use schedule::Schedule;
use state::AcquireState;

pub mod attempt;
pub mod driver;
pub mod multi;
pub mod schedule;
pub mod state;
mod steal;

/// A request for a lock.
#[derive(Debug, Clone, PartialEq)]
pub struct Acquire {
    /// The key in the backend, including prefixes.
    pub key: SharedStr,
    /// A free-form description of the holder.
    pub owner: SharedStr,
    /// How long the lock lives unless it is released or extended.
    pub ttl: Duration,
    /// How long the lock stays busy even if it is released; see [`crate::lease::min_hold`].
    pub min_hold: Duration,
    /// When to retry and when to give up.
    pub schedule: Schedule,
    /// How to renew the lease, if at all.
    pub renewal: Option<Renewal>,
    /// The thread to which the lock will be delivered, if the caller is not its holder.
    pub receiver: Option<Receiver>,
    /// The id of the manager that owns the lock, see
    /// [`Leases::of_manager`](crate::lease::table::Leases::of_manager).
    pub manager_id: u64,
    /// The lock mode, which determines who else may hold the lock at the same time.
    pub mode: LockMode,
    /// See [`Waiter::mixed_permits`].
    pub mixed_permits: bool,
    /// Take the lock from its current holder instead of waiting.
    pub steal: Option<StealFrom>,
    /// Send nothing until the Pub/Sub subscription is active. The very first request then joins the
    /// backend's queue, so every later release can hand the lock off to this caller.
    pub waits_for_subscription: bool,
}

impl Acquire {
    /// A request for an exclusive lock without renewal.
    pub fn new(key: SharedStr, owner: SharedStr, ttl: Duration, schedule: Schedule) -> Self {
        Acquire {
            key,
            owner,
            ttl,
            min_hold: Duration::ZERO,
            schedule,
            renewal: None,
            receiver: None,
            manager_id: 0,
            mode: LockMode::Exclusive,
            mixed_permits: false,
            steal: None,
            waits_for_subscription: false,
        }
    }

    /// The waiter that represents this request in the backend under `id`.
    fn waiter(&self, id: SharedStr) -> Waiter {
        Waiter {
            id,
            owner: self.owner.clone(),
            ttl: self.initial_ttl(),
            mode: self.mode,
            mixed_permits: self.mixed_permits,
        }
    }

    /// The initial state of a call that retries transient errors for up to `retry_limit`.
    fn initial_state(&self, sequence: Sequence, retry_limit: Duration) -> AcquireState {
        let (is_shared, schedule) = (self.mode != LockMode::Exclusive, self.schedule.clone());
        AcquireState::new(sequence, is_shared, schedule, retry_limit, self.waits_for_subscription)
    }

    /// Whether this takes the lock from one named holder, which can succeed only once.
    pub fn is_adoption(&self) -> bool {
        matches!(self.steal, Some(StealFrom::Holder { .. }))
    }

    /// The TTL to acquire the lock with.
    pub fn initial_ttl(&self) -> Duration {
        self.lease_ttl().max(self.min_hold)
    }

    /// The TTL of renewals: `ttl`, capped at the renewal's `max_hold`.
    pub(crate) fn lease_ttl(&self) -> Duration {
        let max_hold = self.renewal.as_ref().and_then(|renewal| renewal.max_hold);
        max_hold.map_or(self.ttl, |max_hold| self.ttl.min(max_hold.max(MIN_TTL)))
    }
}

/// An acquired lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The unique id that proves ownership.
    pub id: SharedStr,
    /// The fencing token, larger than those of all earlier holders. `None` with basic polling, where
    /// the queue scripts cannot run. Fenced polling lacks only Pub/Sub, and has tokens.
    pub token: Option<Token>,
    /// How many attempts were made on this caller's behalf; at least 2 after a wait.
    pub attempts: u64,
    /// Whether the lock was busy at any time during the call.
    pub was_contended: bool,
    /// Whether the first request for this lock was granted, and its reply arrived.
    pub is_first_try: bool,
    /// The time from the start of the call to the grant.
    pub waited: Duration,
    /// When the request was sent whose reply had the grant.
    pub requested_at: BootInstant,
    /// When the lease expires unless it is renewed.
    pub valid_until: BootInstant,
}
