//! When an acquire tries again, and when it stops: as version 2's options say, but on time.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Either;
use tokio::time::{Instant, timeout_at};

use crate::clock::FAR_FUTURE;

/// How long to wait, after the last try was due, for an answer that is already on its way.
///
/// Version 2 waited forever. One second is far more than a reply takes, and short enough for a
/// caller that asked for a bounded wait.
const LAST_ANSWER: Duration = Duration::from_secs(1);

/// With less time left, there may be no answer.
const NEARLY: Duration = Duration::from_millis(100);

/// The tries of one acquire call.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Schedule {
    started: Instant,
    retry_delay: Duration,
    max_retries: Option<u32>,
    timeout: Option<Duration>,
    tried: u32,
}

impl Schedule {
    /// A schedule that starts now.
    ///
    /// * `retry_delay`: time between two tries.
    /// * `max_retries`: tries after the first; `None` never stops.
    /// * `timeout`: end of the whole call, whatever Redis does; zero asks once.
    pub fn new(retry_delay: Duration, max_retries: Option<u32>, timeout: Option<Duration>) -> Self {
        Schedule::starting(Instant::now(), retry_delay, max_retries, timeout)
    }

    /// [`new`](Self::new) for a call that began at `started`.
    pub fn starting(
        started: Instant,
        retry_delay: Duration,
        max_retries: Option<u32>,
        timeout: Option<Duration>,
    ) -> Self {
        // A timeout of zero means one try, however long the answer takes.
        let once = timeout == Some(Duration::ZERO);
        Schedule {
            started,
            retry_delay,
            max_retries: if once { Some(0) } else { max_retries },
            timeout: timeout.filter(|_| !once),
            tried: 0,
        }
    }

    /// The same limits for a call that began at `started`, and has made so many `tries`.
    pub fn at(&self, started: Instant, tries: u32) -> Self {
        Schedule { started, tried: tries, ..*self }
    }

    /// The same for the next of several locks: it starts now, or when the last try was due if their number is
    /// limited, with the time and the tries that are left.
    pub fn again(&self) -> Self {
        let now = Instant::now();
        let (started, max_retries) = match self.max_retries {
            None => (now, None),
            Some(most) => {
                let missed = self.missed(now).min(most);
                (self.started + self.retry_delay * missed, Some(most - missed))
            }
        };
        // Without a try that is left, the tries alone would set none.
        let timeout = self.deadline().map(|end| end.saturating_duration_since(started));
        Schedule { started, timeout, max_retries, tried: 0, ..*self }
    }

    /// The same for a call that asks once more: if its time is nearly over, it has one try, and a moment at
    /// least for the answer.
    pub fn or_once(self) -> Self {
        let left = self.wait_end().map(|end| end.saturating_duration_since(Instant::now()));
        if left.is_none_or(|left| left >= NEARLY) {
            return self;
        }
        let least = self.elapsed() + LAST_ANSWER;
        let timeout = self.deadline().map(|end| least.max(end - self.started));
        Schedule { max_retries: Some(0), timeout, tried: 0, ..self }
    }

    /// Whether the call waits for a lock that is taken.
    pub fn waits(&self) -> bool {
        self.max_retries != Some(0)
    }

    /// The time between two tries while nobody tells when the lock is free.
    pub fn retry_delay(&self) -> Duration {
        self.retry_delay
    }

    /// The instant at which a waiter leaves the queue, if it ever gives up.
    pub fn wait_end(&self) -> Option<Instant> {
        let timeout = self.timeout.and_then(|timeout| self.started.checked_add(timeout));
        [timeout, self.last_try()].into_iter().flatten().min()
    }

    /// When the call began.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// How many tries count as made.
    pub fn tries(&self) -> u32 {
        self.tried
    }

    /// Time since the call began.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// The instant at which the call ends whatever Redis does, if the caller set one.
    pub fn deadline(&self) -> Option<Instant> {
        let timeout = self.timeout.and_then(|timeout| self.started.checked_add(timeout));
        let tries = self.last_try().filter(|last| *last > self.started);
        let tries = tries.and_then(|last| last.checked_add(LAST_ANSWER));
        [timeout, tries].into_iter().flatten().min()
    }

    /// The instant the last try is due; `None` when tries never end.
    pub fn last_try(&self) -> Option<Instant> {
        let wait = self.retry_delay.checked_mul(self.max_retries?)?;
        self.started.checked_add(wait)
    }

    /// The instant of the next try, if the last answer came at `answered`.
    ///
    /// A bounded number of tries keeps to fixed times, so that the call ends on time. Otherwise the
    /// delay counts from the last answer, so that a slow server is not asked more often.
    pub fn next_try(&self, answered: Instant) -> Instant {
        let (from, wait) = match self.max_retries {
            Some(_) => (self.started, self.retry_delay.saturating_mul(self.tried)),
            None => (answered, self.retry_delay),
        };
        from.checked_add(wait).unwrap_or(from + FAR_FUTURE)
    }

    /// Counts as made the tries that were due while the caller waited for its turn in line.
    pub fn skip_missed(&mut self, now: Instant) {
        if self.max_retries.is_some() {
            self.tried = self.tried.max(self.missed(now));
        }
    }

    /// How many tries after the first are due by now.
    fn missed(&self, now: Instant) -> u32 {
        let missed = match self.retry_delay.as_nanos() {
            0 => 0,
            delay => now.saturating_duration_since(self.started).as_nanos() / delay,
        };
        u32::try_from(missed).unwrap_or(u32::MAX)
    }

    /// Counts a try that was answered. Returns whether it was the last.
    pub fn tried(&mut self) -> bool {
        let Some(most) = self.max_retries else { return false };
        self.tried = self.tried.saturating_add(1);
        self.tried > most
    }
}

/// Waits for `future` until `end`, if there is one. Returns `None` if `end` came first.
pub fn within<F: Future>(
    end: Option<Instant>,
    future: F,
) -> impl Future<Output = Option<F::Output>> {
    match end {
        None => Either::Left(future.map(Some)),
        // Boxed, because most calls have no `end` and need no room for a timer.
        Some(end) => Either::Right(Box::pin(timeout_at(end, future)).map(|answer| answer.ok())),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const DELAY: Duration = Duration::from_millis(50);

    #[tokio::test(start_paused = true)]
    async fn n_retries_are_n_plus_one_tries_at_multiples_of_the_delay() {
        let mut schedule = Schedule::new(DELAY, Some(2), None);
        let started = Instant::now();

        let mut dues = Vec::new();
        loop {
            dues.push(schedule.next_try(started) - started);
            if schedule.tried() {
                break;
            }
        }

        assert_eq!(dues, [Duration::ZERO, DELAY, DELAY * 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_of_timeout_and_tries_is_the_deadline() {
        let now = Instant::now();
        let deadline = |retries, timeout| {
            Schedule::new(DELAY, retries, timeout).deadline().map(|end| end - now)
        };

        assert_eq!(deadline(None, None), None);
        assert_eq!(deadline(None, Some(DELAY)), Some(DELAY));
        assert_eq!(deadline(Some(4), None), Some(DELAY * 4 + LAST_ANSWER));
        assert_eq!(deadline(Some(4), Some(DELAY)), Some(DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_of_several_locks_has_only_the_time_and_the_tries_that_are_left() {
        for (retries, timeout) in [(Some(5), None), (None, Some(DELAY * 5))] {
            let schedule = Schedule::new(DELAY, retries, timeout);
            sleep(DELAY * 5 / 2).await;

            let next = schedule.again();

            assert_eq!(next.wait_end(), schedule.wait_end());
            assert_eq!(next.deadline(), schedule.deadline());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_no_try_left_for_the_next_of_several_locks_ends_when_it_would_have_anyway() {
        let schedule = Schedule::new(DELAY, Some(1), None);
        sleep(DELAY * 2).await;

        assert_eq!(schedule.again().deadline(), schedule.deadline());
    }

    #[tokio::test(start_paused = true)]
    async fn who_asks_once_more_has_no_less_time_than_before() {
        let long = 30 * LAST_ANSWER;
        for (timeout, expected) in
            [(None, None), (Some(long), Some(long)), (Some(DELAY), Some(DELAY + LAST_ANSWER))]
        {
            let schedule = Schedule::new(DELAY, Some(0), timeout);
            sleep(DELAY).await;

            let once = schedule.or_once();

            assert_eq!(once.deadline().map(|end| end - once.started()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_try_ends_with_its_answer_and_not_by_a_deadline() {
        assert_eq!(Schedule::new(DELAY, Some(0), None).deadline(), None);
        assert_eq!(Schedule::new(DELAY, None, Some(Duration::ZERO)).deadline(), None);
        assert!(Schedule::new(DELAY, None, Some(Duration::ZERO)).tried());
    }

    #[tokio::test(start_paused = true)]
    async fn numbers_beyond_the_clock_never_end_instead_of_overflowing() {
        let mut schedule = Schedule::new(Duration::MAX, Some(u32::MAX), Some(Duration::MAX));

        schedule.skip_missed(Instant::now());
        schedule.tried();

        assert_eq!(schedule.deadline(), None);
        assert_eq!(schedule.last_try(), None);
        assert!(schedule.next_try(Instant::now()) > Instant::now());
    }
}
