//! When a grant is withdrawn because the event loop that should receive it hangs.
//!
//! The tokio thread keeps sending heartbeats while JavaScript hangs, so Redis keeps granting locks to the
//! waiters of that process. Without this rule, each of them would block all other processes for a full TTL.
//! Only grants of contended locks are tracked.
//!
//! Invariants, checked by `tests/model/delivery.rs`:
//!
//! - A grant is either drained or withdrawn, never both. The caller makes all calls under the mutex of the
//!   completion queue.
//! - One hang delays other processes by one grace period in total, however many calls are waiting.
//! - An event loop that only hangs now and then still gets its locks: after a hang, the grace period is twice
//!   as long as that hang, until a grant is drained in time again or a minute passes without a hang.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::backend::PROVISIONAL_TTL;

/// The usual grace period: as long as a stopped process delays the others.
const MIN_GRACE: Duration = PROVISIONAL_TTL;

/// How long after the last hang the longer grace period applies to new grants.
const HANG_MEMORY: Duration = Duration::from_secs(60);

/// The grants of one event loop that JavaScript has not drained yet.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Delivery {
    /// When each grant was posted, by call number.
    undrained: BTreeMap<u32, Instant>,
    /// The hang that currently prolongs the grace period, if any.
    recent_hang: Option<RecentHang>,
    /// Since when the event loop hangs, once a grant has been withdrawn for that.
    hangs_since: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct RecentHang {
    length: Duration,
    /// When the event loop last drained late.
    recovered_at: Instant,
}

impl Delivery {
    /// Tracks the grant of `call`. Returns `false` if it must be withdrawn at once.
    #[must_use]
    pub fn post(&mut self, call: u32, now: Instant) -> bool {
        if self.undrained.is_empty() {
            self.recent_hang.take_if(|hang| now - hang.recovered_at > HANG_MEMORY);
        }
        if self.hangs_since.is_none() {
            self.undrained.insert(call, now);
        }
        self.hangs_since.is_none()
    }

    /// Stops tracking the grant of a call that was cancelled.
    pub fn cancel(&mut self, call: u32) {
        self.undrained.remove(&call);
    }

    /// Records that the event loop runs, and has drained the results of `calls`.
    pub fn drained(&mut self, calls: impl IntoIterator<Item = u32>, now: Instant) {
        if let Some(since) = self.hangs_since.take() {
            self.recent_hang = Some(RecentHang { length: now - since, recovered_at: now });
        }
        for call in calls {
            match (self.undrained.remove(&call), &mut self.recent_hang) {
                (Some(posted), _) if now - posted < MIN_GRACE => self.recent_hang = None,
                (Some(_), Some(hang)) => hang.recovered_at = now,
                _ => {}
            }
        }
    }

    /// When [`withdraw_overdue`](Self::withdraw_overdue) should be called next, if any grant is tracked.
    pub fn next_check(&self, now: Instant) -> Option<Instant> {
        // A drain may shorten the grace period in the meantime.
        Some((self.oldest()? + self.grace()).min(now + MIN_GRACE))
    }

    /// The calls whose grants must be withdrawn now: all of them once the oldest is overdue.
    pub fn withdraw_overdue(&mut self, now: Instant) -> Vec<u32> {
        let Some(oldest) = self.oldest().filter(|oldest| now - *oldest >= self.grace()) else {
            return Vec::new();
        };
        self.hangs_since = Some(oldest);
        std::mem::take(&mut self.undrained).into_keys().collect()
    }

    fn grace(&self) -> Duration {
        self.recent_hang.map_or(MIN_GRACE, |hang| 2 * hang.length)
    }

    fn oldest(&self) -> Option<Instant> {
        self.undrained.values().min().copied()
    }
}
