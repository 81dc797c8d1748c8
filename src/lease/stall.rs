//! The stall limit (`maxStall`): renewal pauses while the event loop of the holder hangs.
//!
//! Before a renewal, the renewal task pings the event loop. The age of an unanswered ping is a
//! lower bound for the stall, so renewal never pauses too early.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::clock::BootInstant;
use crate::task::lock;

/// The shortest time between two checks of one lease.
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How much earlier than necessary the checks begin, because a renewal may be sent ahead of time.
const CHECK_MARGIN: Duration = Duration::from_millis(50);

/// Measures for how long an event loop has not run.
pub struct EventLoopMonitor {
    ping: Box<dyn Fn() + Send + Sync>,
    /// When the unanswered ping was sent, if there is one.
    pinged_at: Mutex<Option<BootInstant>>,
}

impl EventLoopMonitor {
    /// `ping` makes the event loop call [`pong`](Self::pong) when it next runs. It must not block.
    pub fn new(ping: impl Fn() + Send + Sync + 'static) -> Self {
        EventLoopMonitor { ping: Box::new(ping), pinged_at: Mutex::default() }
    }

    /// Records that the event loop runs.
    pub fn pong(&self) {
        *lock(&self.pinged_at) = None;
    }

    /// For how long the event loop has certainly not run. Sends a ping unless one is unanswered.
    pub fn stalled_for(&self, now: BootInstant) -> Duration {
        let mut pinged_at = lock(&self.pinged_at);
        if let Some(sent) = *pinged_at {
            return now - sent;
        }
        *pinged_at = Some(now);
        drop(pinged_at);
        (self.ping)();
        Duration::ZERO
    }
}

impl fmt::Debug for EventLoopMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventLoopMonitor").finish_non_exhaustive()
    }
}

/// The longest stall of an event loop during which its locks are still renewed.
#[derive(Debug)]
pub struct StallLimit {
    /// The length of that stall.
    pub max_stall: Duration,
    /// The event loop of the holder.
    pub event_loop: Arc<EventLoopMonitor>,
}

impl PartialEq for StallLimit {
    fn eq(&self, other: &Self) -> bool {
        self.max_stall == other.max_stall && Arc::ptr_eq(&self.event_loop, &other.event_loop)
    }
}

/// What one lease last observed of its event loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StallCheck {
    max_stall: Duration,
    checked_at: BootInstant,
    is_exceeded: bool,
}

impl StallCheck {
    /// The result of a check at `now`, which found the event loop `stalled_for` this long.
    pub fn new(max_stall: Duration, stalled_for: Duration, now: BootInstant) -> Self {
        StallCheck { max_stall, checked_at: now, is_exceeded: stalled_for >= max_stall }
    }

    /// Whether renewal is paused.
    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded
    }

    /// When to check next, so that a stall is known by the time of this `renewal`. A stall is
    /// underestimated by at most the time between two checks.
    pub fn next_before(&self, renewal: BootInstant) -> BootInstant {
        let first_needed = renewal - self.max_stall.saturating_add(CHECK_MARGIN);
        first_needed.max(self.after(self.max_stall / 8))
    }

    /// When to check whether a paused renewal of this `ttl` can resume.
    pub fn next_while_paused(&self, ttl: Duration) -> BootInstant {
        self.after(ttl / 50)
    }

    fn after(&self, interval: Duration) -> BootInstant {
        self.checked_at + interval.max(MIN_CHECK_INTERVAL)
    }
}
