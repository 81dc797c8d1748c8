//! Notices when the store's clock is set: all locks expire by that clock.

use std::sync::Mutex;
use std::time::Duration;

use super::BootInstant;
use crate::Token;
use crate::task::lock;

/// The smallest jump to notice, on top of the error of a reading.
const JUMP: Duration = Duration::from_secs(1);

/// A grant that took longer than this says too little about when its token was given out.
const EXACT: Duration = Duration::from_millis(200);

/// Two clocks may drift apart by one part in so many: twice what NTP corrects at most.
const DRIFT: u32 = 1000;

/// So that this stays little, the reading that they are compared with is replaced after this long.
const RENEWED: Duration = Duration::from_secs(60);

/// Compares the store's clock with ours.
#[derive(Debug, Default)]
pub struct ClockWatch(Mutex<Option<(u16, BootInstant, Token)>>);

/// A step of the store's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockStep {
    /// By how much the clock was set, at least.
    pub by: Duration,
    /// Whether it was set forward.
    pub forward: bool,
}

impl ClockWatch {
    /// Compares the clocks by a token that was given out within `took` after `since`. A token is the time in
    /// microseconds in this `part` of the store, since each may have a clock of its own; if that is behind the
    /// last token, tokens only grow by one.
    pub fn read(
        &self,
        part: u16,
        since: BootInstant,
        took: Duration,
        token: Token,
    ) -> Option<ClockStep> {
        if took > EXACT {
            return None;
        }
        let mut before = lock(&self.0);
        let (of, first, told) = *before.get_or_insert((part, since, token));
        let ours = since - first;
        let theirs = Duration::from_micros(token.saturating_sub(told));
        let forward = theirs > ours;
        let by = if part == of { theirs.abs_diff(ours) } else { Duration::ZERO };
        let is_step = by >= JUMP + EXACT + ours / DRIFT;
        if is_step || ours >= RENEWED {
            *before = Some((part, since, token));
        }
        is_step.then_some(ClockStep { by, forward })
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
    async fn a_clock_that_goes_as_ours_is_no_news() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());

        for second in 0..1000 {
            let drifted = seconds(second).mul_f64(1.0005);
            let read = watch.read(0, start + seconds(second), Duration::ZERO, token(drifted));
            assert_eq!(read, None, "after {second} s");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_two_clocks_drift_apart_in_a_day_without_locks_is_no_step() {
        let (watch, start, day) = (ClockWatch::default(), BootInstant::now(), seconds(86_400));
        watch.read(0, start, Duration::ZERO, START);

        assert_eq!(watch.read(0, start + day, Duration::ZERO, token(day.mul_f64(1.0005))), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_was_set_is_noticed_once() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        let read = |at, token| watch.read(0, start + seconds(at), Duration::ZERO, token);
        assert_eq!(read(0, START), None);

        let forward = Some(ClockStep { by: seconds(3600), forward: true });
        assert_eq!(read(10, token(seconds(3610))), forward);
        assert_eq!(read(11, token(seconds(3611))), None);

        // The clock was set back: tokens grow by one.
        assert_eq!(read(12, token(seconds(3611)) + 1), None);
        let back = read(13, token(seconds(3611)) + 2).unwrap();
        assert!(!back.forward && back.by > seconds(1), "{back:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn that_two_parts_of_a_store_have_clocks_of_their_own_is_no_step() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        let read = |part, at, token| watch.read(part, start + seconds(at), Duration::ZERO, token);
        assert_eq!(read(1, 0, START), None);

        assert_eq!(read(2, 1, token(seconds(10))), None);

        assert_eq!(read(1, 2, token(seconds(2))), None);
        assert!(read(1, 3, token(seconds(10))).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_was_long_on_its_way_is_no_step() {
        let (watch, start) = (ClockWatch::default(), BootInstant::now());
        watch.read(0, start, Duration::ZERO, START);

        assert_eq!(watch.read(0, start, seconds(5), token(seconds(5))), None);
    }
}
