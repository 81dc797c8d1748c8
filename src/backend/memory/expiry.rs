//! Expiry times. `None` stands for never.

use std::time::Duration;

use tokio::time::Instant;

/// The expiry of a `ttl` that starts now, or `None` if it overflows the clock.
pub fn after(ttl: Duration) -> Option<Instant> {
    Instant::now().checked_add(ttl)
}

/// Whether `end` is earlier than `other`. `None` means never.
pub fn is_earlier(end: Option<Instant>, other: Option<Instant>) -> bool {
    match (end, other) {
        (Some(end), Some(other)) => end < other,
        (Some(_), None) => true,
        (None, _) => false,
    }
}
