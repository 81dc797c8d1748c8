//! How long a holder may believe that it has the lock.

use std::time::Duration;

use crate::backend::Token;
use crate::clock::BootInstant;

pub mod expiry;
pub mod state;
pub mod table;

/// The share of the ttl by which two clocks may drift apart while a lock is held (1 %), as in
/// the Redlock description, and two milliseconds for the granularity of Redis's expiry.
const DRIFT: f64 = 0.01;
const GRANULARITY: Duration = Duration::from_millis(2);

/// The shortest ttl, in whole milliseconds, that leaves a lease.
pub const SHORTEST_TTL: Duration = Duration::from_millis(3);

/// A lock as it was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Grant {
    /// Its fencing token; without a queue there are none.
    pub token: Option<Token>,
    /// A moment no later than the grant, such as when the request for it was sent.
    pub since: BootInstant,
    /// How long the store keeps the lock from then on.
    pub ttl: Duration,
}

impl Grant {
    /// Until when the lock is certainly held.
    pub fn valid_until(&self) -> BootInstant {
        self.since + validity(self.ttl)
    }

    /// Whether too little of it is left for a caller to start working.
    pub fn is_nearly_expired(&self) -> bool {
        self.valid_until().remaining() <= self.ttl / 4
    }
}

/// How long a holder may believe in its lock: the ttl less a margin for clocks that run at
/// different speeds.
pub fn validity(ttl: Duration) -> Duration {
    ttl.saturating_sub(ttl.mul_f64(DRIFT) + GRANULARITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_shorter_than_its_ttl_by_a_hundredth_and_two_milliseconds() {
        assert_eq!(validity(Duration::from_secs(30)), Duration::from_millis(29_698));
        assert_eq!(validity(Duration::from_millis(2)), Duration::ZERO);
        assert!(validity(SHORTEST_TTL) > Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn a_grant_is_stale_before_it_is_over() {
        let ttl = Duration::from_secs(4);
        let grant = Grant { token: None, since: BootInstant::now(), ttl };

        assert!(!grant.is_nearly_expired());
        tokio::time::advance(Duration::from_secs(3)).await;

        assert!(grant.is_nearly_expired());
        assert!(!grant.valid_until().has_passed());
    }
}
