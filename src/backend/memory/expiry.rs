//! When something ends.

use std::time::Duration;

use tokio::time::Instant;

/// The end of a `ttl` that begins now; `None`: later than the clock can count.
pub fn after(ttl: Duration) -> Option<Instant> {
    Instant::now().checked_add(ttl)
}

/// Whether `end` is earlier than `other`; `None` means never.
pub fn is_earlier(end: Option<Instant>, other: Option<Instant>) -> bool {
    match (end, other) {
        (Some(end), Some(other)) => end < other,
        (Some(_), None) => true,
        (None, _) => false,
    }
}
