//! The clock that measures leases: nobody sets it, and it keeps running while the machine sleeps.

use std::ops::{Add, Sub};
#[cfg(unix)]
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

pub mod jump;

/// A moment on that clock. In tests with paused time it follows tokio's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(Instant);

/// Stands in for a duration that is too long for the clock.
pub const FAR_FUTURE: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// How often to check the clock while waiting for a moment: a timer does not count the time that the
/// machine sleeps.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl BootInstant {
    /// Now.
    pub fn now() -> Self {
        // Tests pause tokio's clock.
        BootInstant(if cfg!(feature = "paused-time") { Instant::now() } else { awake_or_asleep() })
    }

    /// The time left until this moment; zero if it has passed.
    pub fn remaining(self) -> Duration {
        self - BootInstant::now()
    }

    /// Whether this moment has passed.
    pub fn has_passed(self) -> bool {
        self <= BootInstant::now()
    }
}

impl Add<Duration> for BootInstant {
    type Output = BootInstant;

    fn add(self, duration: Duration) -> BootInstant {
        BootInstant(self.0.checked_add(duration).unwrap_or(self.0 + FAR_FUTURE))
    }
}

impl Sub<Duration> for BootInstant {
    type Output = BootInstant;

    fn sub(self, duration: Duration) -> BootInstant {
        BootInstant(self.0.checked_sub(duration).unwrap_or(self.0))
    }
}

impl Sub for BootInstant {
    type Output = Duration;

    /// Zero if `other` is the later one.
    fn sub(self, other: BootInstant) -> Duration {
        self.0.saturating_duration_since(other.0)
    }
}

/// The current time on tokio's clock (the standard library's), as if that did not stand still while
/// the machine sleeps. This reads only one clock, because every lock needs a few readings.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn awake_or_asleep() -> Instant {
    since_start(libc::CLOCK_BOOTTIME)
}

/// As above; the standard library's clock stands still on this system, too.
#[cfg(target_vendor = "apple")]
fn awake_or_asleep() -> Instant {
    since_start(libc::CLOCK_MONOTONIC_RAW)
}

/// As above; here either the standard library's clock counts the time asleep, or no clock does.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn awake_or_asleep() -> Instant {
    Instant::now()
}

/// The current time, by what `clock` has counted since the first reading.
#[cfg(unix)]
fn since_start(clock: libc::clockid_t) -> Instant {
    static START: OnceLock<(Instant, Duration)> = OnceLock::new();
    let (start, first) = *START.get_or_init(|| (Instant::now(), read(clock)));
    start + read(clock).saturating_sub(first)
}

#[cfg(unix)]
fn read(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes to `time`, which lives on this stack, and to nothing else.
    unsafe { libc::clock_gettime(clock, &mut time) };
    Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_moment_follows_the_paused_clock() {
        let end = BootInstant::now() + Duration::from_secs(10);

        tokio::time::advance(Duration::from_secs(9)).await;
        assert!(!end.has_passed());
        assert!(end.remaining() <= Duration::from_secs(1) + Duration::from_millis(1));

        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(end.has_passed());
        assert_eq!(end.remaining(), Duration::ZERO);
    }

    #[test]
    fn the_clock_that_counts_sleep_goes_as_the_one_of_timers_goes() {
        let (before, began) = (awake_or_asleep(), Instant::now());
        std::thread::sleep(Duration::from_millis(20));
        let (ended, after) = (Instant::now(), awake_or_asleep());

        // The inner interval, on the clock of timers, cannot be longer than the outer one.
        let fast = Duration::from_micros(20);
        assert!(ended - began <= after - before + fast, "{:?}", (ended - began, after - before));
    }

    #[test]
    fn times_beyond_the_clock_are_far_away_instead_of_an_overflow() {
        assert!(!(BootInstant::now() + Duration::MAX).has_passed());
    }
}
