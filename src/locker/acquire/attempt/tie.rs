//! Ties: several callers asked at the same moment, so that each got a part of what it needs, and
//! none got the lock.
//!
//! **When callers tie, one of them nearly always wins.** Callers that ask a majority at the same moment may
//! prevent one another. One that got a part, and finds that nobody has a majority, asks again after
//! a random pause; its range starts with the time an answer takes, and doubles. That decides it in
//! a few round trips, and `retryDelay` needs no jitter.

use std::time::Duration;

/// From then on, the range stays as it is.
const MOST_ROUNDS: u32 = 6;

/// Bounds for the time an answer took, which decides the pause: a shorter one says nothing about
/// how far apart callers have to be, and a longer one was not all spent on the way.
const LEAST: Duration = Duration::from_millis(1);
const MOST: Duration = Duration::from_millis(50);

/// One caller's part in a tie.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tie {
    rounds: u32,
}

impl Tie {
    /// How long to wait before another try, if the last one took `took`: a part, `jitter`, from 0 to 1, of
    /// a range that doubles with each try, so that callers get out of step however many they are.
    pub fn pause(&mut self, took: Duration, jitter: f64) -> Duration {
        self.rounds = (self.rounds + 1).min(MOST_ROUNDS);
        let widest = took.clamp(LEAST, MOST) * (1 << self.rounds);
        widest.mul_f64(jitter)
    }

    /// Whether it has gone on for so long that somebody else must want the same, or have it.
    pub fn is_long(&self) -> bool {
        self.rounds == MOST_ROUNDS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_fill_a_range_of_a_few_answers_that_doubles_for_a_while() {
        let milliseconds = Duration::from_millis;
        for (took, counts) in [(0, 1), (10, 10), (50, 50), (60_000, 50)] {
            let mut tie = Tie::default();
            for (round, is_long) in [(1, false), (2, false), (5, false), (6, true), (6, true)] {
                tie.rounds = tie.rounds.max(round - 1);
                let (mut same, widest) = (tie.clone(), milliseconds(counts) * (1 << round));
                assert_eq!(tie.pause(milliseconds(took), 1.0), widest);
                assert_eq!(same.pause(milliseconds(took), 0.5), widest / 2);
                assert_eq!(tie.is_long(), is_long);
            }
        }
    }
}
