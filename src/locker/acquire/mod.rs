//! What an acquire asks for, and what it gets.

use std::time::Duration;

use crate::backend::{LockMode, SharedStr, Token, Waiter};
use crate::clock::BootInstant;
use crate::lease::SHORTEST_TTL;
use crate::lease::table::Renewal;
use crate::waiters::local_queue::Sequence;
use schedule::Schedule;
use state::Call;

pub mod attempt;
mod driver;
pub mod future;
pub mod leaving;
pub mod multi;
pub mod outcome;
pub mod parked;
mod report;
pub mod schedule;
pub mod sight;
pub mod standing;
pub mod state;
mod steal;

/// What an acquire asks for.
#[derive(Debug, Clone, PartialEq)]
pub struct Acquire {
    /// The key in the store, prefixes included.
    pub key: SharedStr,
    /// Free text that says who holds the lock.
    pub owner: SharedStr,
    /// How long the lock lives unless it is released or extended.
    pub ttl: Duration,
    /// When to try again and when to stop.
    pub schedule: Schedule,
    /// How to keep the lock alive, if at all.
    pub renewal: Option<Renewal>,
    /// The group the lock belongs to, see [`Leases::of_group`](crate::lease::table::Leases::of_group).
    pub group: u64,
    /// Who else may hold the lock at the same time.
    pub mode: LockMode,
    /// Take the lock from whoever holds it, instead of waiting.
    pub steal: bool,
    /// Ask for nothing before messages reach this process. The caller is then in the queue from its
    /// first step on, so that every later release can hand it the lock.
    pub waits_for_subscription: bool,
}

impl Acquire {
    /// An exclusive lock without renewal.
    pub fn new(key: SharedStr, owner: SharedStr, ttl: Duration, schedule: Schedule) -> Self {
        let (renewal, sharing) = (None, LockMode::Exclusive);
        let (steal, lines_up) = (false, false);
        Acquire {
            key,
            owner,
            ttl,
            schedule,
            renewal,
            group: 0,
            mode: sharing,
            steal,
            waits_for_subscription: lines_up,
        }
    }

    /// Who asks for it under this id.
    pub(crate) fn waiter(&self, id: SharedStr) -> Waiter {
        Waiter { id, owner: self.owner.clone(), ttl: self.first_ttl(), mode: self.mode }
    }

    /// The call with this number, which bears trouble for as long as `patience`.
    pub(crate) fn call(&self, order: Sequence, patience: Duration) -> Call {
        let shares = self.mode != LockMode::Exclusive;
        Call::new(order, shares, self.schedule.clone(), patience, self.waits_for_subscription)
    }

    /// The ttl to ask for: the longest time the lock may be held, if that is less than the caller's.
    pub(crate) fn first_ttl(&self) -> Duration {
        let max_hold = self.renewal.as_ref().and_then(|renewal| renewal.max_hold);
        max_hold.map_or(self.ttl, |most| self.ttl.min(most.max(SHORTEST_TTL)))
    }
}

/// A lock that was acquired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// The proof of who holds it.
    pub id: SharedStr,
    /// Larger than the tokens of all earlier holders; without a queue there are none.
    pub token: Option<Token>,
    /// How often the server was asked on this caller's behalf.
    pub attempts: u64,
    /// Whether others had it at some time since the call began.
    pub was_contended: bool,
    /// Time from the call to the grant.
    pub waited: Duration,
    /// The end of its lease, unless that is renewed.
    pub valid_until: BootInstant,
}
