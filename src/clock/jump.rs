//! Detects jumps of the server's clock, by which all locks expire.
//!
//! A fencing token is the server's time in microseconds, so every grant is a reading of that clock.

use std::sync::Mutex;
use std::time::Duration;

use super::BootInstant;
use crate::Token;
use crate::task::lock;

/// The smallest jump that is reported, in addition to the measurement error.
const MIN_JUMP: Duration = Duration::from_secs(1);

/// A grant with a longer round trip is too imprecise a reading.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(200);

/// The allowed drift, as one part in this many: twice the maximum slew rate of NTP.
const DRIFT: u32 = 1000;

/// The baseline reading is replaced after this long, which keeps the allowed drift small.
const BASELINE_LIFETIME: Duration = Duration::from_secs(60);

/// Compares the server's clock with the local one.
#[derive(Debug, Default)]
pub struct ClockWatch(Mutex<Option<(u16, BootInstant, Token)>>);

/// A jump of the server's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockJump {
    /// The minimum size of the jump.
    pub by: Duration,
    /// Whether the clock jumped forward.
    pub forward: bool,
}

impl ClockWatch {
    /// Compares the clocks, using a token that was issued within `took` after `since`.
    ///
    /// Only tokens of the same `slot` are compared, since each Cluster node has its own clock.
    /// After a backward jump, tokens grow by one per grant.
    pub fn read(
        &self,
        slot: u16,
        since: BootInstant,
        took: Duration,
        token: Token,
    ) -> Option<ClockJump> {
        if took > MAX_ROUND_TRIP {
            return None;
        }
        let mut baseline = lock(&self.0);
        let (baseline_slot, first, first_token) = *baseline.get_or_insert((slot, since, token));
        let local = since - first;
        let remote = Duration::from_micros(token.saturating_sub(first_token));
        let forward = remote > local;
        let by = if slot == baseline_slot { remote.abs_diff(local) } else { Duration::ZERO };
        let is_jump = by >= MIN_JUMP + MAX_ROUND_TRIP + local / DRIFT;
        if is_jump || local >= BASELINE_LIFETIME {
            *baseline = Some((slot, since, token));
        }
        is_jump.then_some(ClockJump { by, forward })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Token = 1_795_445_887_480_303;

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn token(after: Duration) -> Token {
        START + after.as_micros() as Token
    }

    #[tokio::test(start_paused = true)]
    async fn normal_drift_is_not_a_jump() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());

        for second in 0..1000 {
            let drifted = seconds(second).mul_f64(1.0005);
            let read = watch.read(0, start + seconds(second), Duration::ZERO, token(drifted));
            assert_eq!(read, None, "after {second} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_drift_of_an_idle_day_is_not_a_jump() {
        let (watch, start, day) = (ClockWatch::default(), BootInstant::now(), seconds(86_400));
        watch.read(0, start, Duration::ZERO, START);

        assert_eq!(watch.read(0, start + day, Duration::ZERO, token(day.mul_f64(1.0005))), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_jump_is_reported_once() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        let read = |at, token| watch.read(0, start + seconds(at), Duration::ZERO, token);
        assert_eq!(read(0, START), None);

        let forward = Some(ClockJump { by: seconds(3600), forward: true });
        assert_eq!(read(10, token(seconds(3610))), forward);
        assert_eq!(read(11, token(seconds(3611))), None);

        // After a backward jump, tokens grow by one.
        assert_eq!(read(12, token(seconds(3611)) + 1), None);
        let back = read(13, token(seconds(3611)) + 2).unwrap();
        assert!(!back.forward && back.by > seconds(1), "{back:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn different_clocks_in_different_slots_are_not_a_jump() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        let read = |slot, at, token| watch.read(slot, start + seconds(at), Duration::ZERO, token);
        assert_eq!(read(1, 0, START), None);

        assert_eq!(read(2, 1, token(seconds(10))), None);

        assert_eq!(read(1, 2, token(seconds(2))), None);
        assert!(read(1, 3, token(seconds(10))).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_reply_is_not_a_jump() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        watch.read(0, start, Duration::ZERO, START);

        assert_eq!(watch.read(0, start, seconds(5), token(seconds(5))), None);
    }
}
