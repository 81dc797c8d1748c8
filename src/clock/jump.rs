//! Detects jumps of the server's clock, by which all locks expire.
//!
//! A fencing token is the server's time in microseconds, so every grant is a reading of that clock.
//! But tokens never go back: after a backward jump, they grow by one per grant until the clock has
//! caught up. So they show a new backward jump only if they have followed the clock before.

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
pub struct ClockWatch(Mutex<Option<Baseline>>);

/// The reading with which later ones are compared.
#[derive(Debug, Clone, Copy)]
struct Baseline {
    slot: u16,
    since: BootInstant,
    token: Token,
    /// Whether the tokens of this slot have kept pace with the local clock since the last backward jump.
    follows_clock: bool,
}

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
        let reading = Baseline { slot, since, token, follows_clock: false };
        let mut baseline = lock(&self.0);
        let baseline = baseline.get_or_insert(reading);
        let local = since - baseline.since;
        if slot != baseline.slot {
            if local >= BASELINE_LIFETIME {
                *baseline = reading;
            }
            return None;
        }
        let remote = Duration::from_micros(token.saturating_sub(baseline.token));
        let (by, forward) = (remote.abs_diff(local), remote > local);
        if by >= MIN_JUMP + MAX_ROUND_TRIP + local / DRIFT {
            let is_new = forward || baseline.follows_clock;
            *baseline = Baseline { follows_clock: forward, ..reading };
            return is_new.then_some(ClockJump { by, forward });
        }
        baseline.follows_clock |= remote > MAX_ROUND_TRIP.max(local / 2);
        if local >= BASELINE_LIFETIME {
            (baseline.since, baseline.token) = (since, token);
        }
        None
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
    async fn a_backward_jump_is_reported_only_if_it_follows_the_first_readings() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        let read = |at, token| watch.read(0, start + seconds(at), Duration::ZERO, token);

        // The counter starts 100 seconds ahead of the clock, which then catches up.
        for at in 0..=200 {
            let counter = token(seconds(100)) + at * 1000;
            assert_eq!(read(at, counter.max(token(seconds(at)))), None, "after {at} s");
        }

        assert!(read(205, token(seconds(200)) + 1).is_some_and(|jump| !jump.forward));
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
