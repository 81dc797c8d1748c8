//! The minimum hold time (`minHold`): a lock stays busy for a set time after its grant, even if it
//! is released earlier.
//!
//! It exists in the backend only as the expiry of the key, so it survives a crash and older
//! versions respect it. The lock is acquired with at least this TTL, no TTL update goes below the
//! time that is left, and an early release is one last TTL update.

use std::time::Duration;

use super::validity;
use crate::clock::BootInstant;

/// The minimum hold time of one lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct MinHold {
    /// The earliest time at which this process lets the key expire.
    pub until: BootInstant,
    /// The lease lasts at least until then, because no TTL update can make the key expire earlier.
    pub valid_until: BootInstant,
}

impl MinHold {
    /// For a lock that was granted between `since` and `now`, with a TTL of at least `duration`.
    pub fn new(duration: Duration, since: BootInstant, now: BootInstant) -> Self {
        MinHold { until: now + duration, valid_until: since + validity(duration) }
    }

    /// The time that is left at `now`, rounded up to the whole milliseconds of a TTL.
    pub fn left(&self, now: BootInstant) -> Duration {
        Duration::from_millis((self.until - now).as_nanos().div_ceil(1_000_000) as u64)
    }
}
