//! Lease tracking: how long a holder may assume that it still owns a lock.
//!
//! A lease starts when the request is *sent* and ends 1 % + 2 ms before the TTL, so it always
//! expires before the key does in Redis.
//!
//! [`state`] is the state machine of one lease, [`expiry`] computes its expiry bounds, and
//! [`table`] keeps the leases of all locks and schedules their renewal. [`min_hold`] and [`stall`]
//! are the parts of a lease for the options `minHold` and `maxStall`.

use std::time::Duration;

use crate::backend::Token;
use crate::clock::BootInstant;

pub mod expiry;
pub mod min_hold;
pub mod stall;
pub mod state;
pub mod table;

/// The margin for clock drift is 1 % of the TTL, as in the Redlock description. Two more
/// milliseconds cover the granularity of key expiry in Redis.
const DRIFT_DIVISOR: u32 = 100;
const GRANULARITY: Duration = Duration::from_millis(2);

/// The shortest TTL, in whole milliseconds, whose lease is not empty.
pub const MIN_TTL: Duration = Duration::from_millis(3);

/// A lock as it was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The fencing token. Polling mode has none.
    pub token: Option<Token>,
    /// A time no later than the grant, such as when the request was sent.
    pub since: BootInstant,
    /// How long the backend keeps the lock after `since`.
    pub ttl: Duration,
}

impl Grant {
    /// The time until which the lock is certainly held.
    pub fn valid_until(&self) -> BootInstant {
        self.since + validity(self.ttl)
    }

    /// Whether too little of the lease is left for a caller to start working.
    pub fn is_nearly_expired(&self) -> bool {
        self.valid_until().remaining() <= self.ttl / 4
    }
}

/// The duration of a lease: the TTL minus a margin for clock drift.
pub fn validity(ttl: Duration) -> Duration {
    ttl.saturating_sub(ttl / DRIFT_DIVISOR + GRANULARITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_is_the_ttl_minus_one_percent_and_two_milliseconds() {
        assert_eq!(validity(Duration::from_secs(30)), Duration::from_millis(29_698));
        assert_eq!(validity(Duration::from_millis(2)), Duration::ZERO);
        assert!(validity(MIN_TTL) > Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_grant_is_nearly_expired_before_it_expires() {
        let ttl = Duration::from_secs(4);
        let grant = Grant { token: None, since: BootInstant::now(), ttl };

        assert!(!grant.is_nearly_expired());
        tokio::time::advance(Duration::from_secs(3)).await;

        assert!(grant.is_nearly_expired());
        assert!(!grant.valid_until().has_passed());
    }
}
