//! The clock that measures leases. It is monotonic, and keeps running while the machine is
//! suspended.

use std::ops::{Add, Sub};
#[cfg(unix)]
use std::sync::OnceLock;
use std::time::Duration;

use tokio::time::Instant;

pub mod jump;

/// An instant on the lease clock. In tests with paused time, it follows tokio's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(Instant);

/// Replaces a duration that would overflow the clock.
pub const FAR_FUTURE: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// How often to check the clock during a long wait, because timers do not count suspended time.
pub const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl BootInstant {
    /// The current instant.
    pub fn now() -> Self {
        // Tests pause tokio's clock.
        BootInstant(if cfg!(feature = "paused-time") { Instant::now() } else { boot_time() })
    }

    /// The time until this instant; zero if it has passed.
    pub fn remaining(self) -> Duration {
        self - BootInstant::now()
    }

    /// Whether this instant has passed.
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

/// The current time, including time spent suspended, as a tokio `Instant`. Reads only one system
/// clock, because every lock needs several readings.
#[cfg(any(target_os = "linux", target_os = "android"))]
fn boot_time() -> Instant {
    since_start(libc::CLOCK_BOOTTIME)
}

/// The current time, including time spent suspended, which the standard library's clock omits.
#[cfg(target_vendor = "apple")]
fn boot_time() -> Instant {
    since_start(libc::CLOCK_MONOTONIC_RAW)
}

/// The current time. On other systems, either the standard library's clock counts suspended time,
/// or no clock does.
#[cfg(not(any(target_os = "linux", target_os = "android", target_vendor = "apple")))]
fn boot_time() -> Instant {
    Instant::now()
}

/// The first reading's `Instant`, plus the time that `clock` has counted since then.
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
    async fn an_instant_follows_the_paused_clock() {
        let end = BootInstant::now() + Duration::from_secs(10);

        tokio::time::advance(Duration::from_secs(9)).await;
        assert!(!end.has_passed());
        assert!(end.remaining() <= Duration::from_secs(1) + Duration::from_millis(1));

        tokio::time::advance(Duration::from_secs(2)).await;
        assert!(end.has_passed());
        assert_eq!(end.remaining(), Duration::ZERO);
    }

    #[test]
    fn the_lease_clock_is_not_slower_than_the_timer_clock() {
        let (before, began) = (boot_time(), Instant::now());
        std::thread::sleep(Duration::from_millis(20));
        let (ended, after) = (Instant::now(), boot_time());

        // The inner interval, on the timer clock, cannot be longer than the outer one.
        let tolerance = Duration::from_micros(20);
        assert!(
            ended - began <= after - before + tolerance,
            "{:?}",
            (ended - began, after - before)
        );
    }

    #[test]
    fn a_huge_duration_saturates() {
        assert!(!(BootInstant::now() + Duration::MAX).has_passed());
    }
}
