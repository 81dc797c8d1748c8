//! When a caller whose time is nearly over makes way for others.
//!
//! **Who waits in the store's queue leaves it a moment before its time is over**, as long as an answer takes there and
//! back. In the same step it takes the lock if that was just handed to it. Otherwise, where more callers come than can be
//! served, the first in the queue is always about to give up, and the lock would go from one who has just left to the next.
//! For the same reason, who polls does not ask if it would be gone before the answer.

use std::time::Duration;

use tokio::time::Instant;

/// Nobody makes way earlier than this before its time is over: what the last answer took may have been the event
/// loop's time.
const EARLIEST: Duration = Duration::from_millis(100);

/// How far a caller has made way.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Leaving {
    /// Whether it has asked for the last time.
    pub has_begun: bool,
    /// Whether it was told that the lock is taken, and asks no more.
    pub is_done: bool,
}

/// When a caller makes way that waits from `began` to `end`, if an answer `took` so long.
pub fn begins_at(began: Instant, end: Instant, took: Duration) -> Instant {
    end - (2 * took).min((end - began) / 4).min(EARLIEST)
}
