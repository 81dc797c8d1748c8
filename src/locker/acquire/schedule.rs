//! The retry times and the deadline of an acquire. The options mean what they did in version 2, but
//! a call ends on time.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::Either;
use tokio::time::{Instant, timeout_at};

use crate::backend::window::{Call, Priority};
use crate::clock::FAR_FUTURE;

/// How long to wait for a reply that is in flight after the last try was due.
///
/// Version 2 waited forever. One second is far more than a reply takes, and short enough for a
/// caller that wants a bounded wait.
const FINAL_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// With less time left than this, a reply may not arrive before the deadline.
const MIN_TIME_LEFT: Duration = Duration::from_millis(100);

/// The retry schedule of one acquire.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Schedule {
    started: Instant,
    retry_delay: Duration,
    max_retries: Option<u32>,
    timeout: Option<Duration>,
    tries: u32,
    /// Whether the reply to the last try has a time limit. A call that only ever tries once has none.
    limits_final_reply: bool,
    /// Whether this is for a later lock of a sequential multi-lock call, which holds others meanwhile.
    holds_others: bool,
}

impl Schedule {
    /// A schedule that starts now.
    ///
    /// * `retry_delay`: the time between two tries.
    /// * `max_retries`: the number of tries after the first; `None` is unlimited.
    /// * `timeout`: the limit for the whole call, even if Redis hangs; zero means one try.
    pub fn new(retry_delay: Duration, max_retries: Option<u32>, timeout: Option<Duration>) -> Self {
        Schedule::starting(Instant::now(), retry_delay, max_retries, timeout)
    }

    /// Like [`new`](Self::new), for a call that began at `started`.
    pub fn starting(
        started: Instant,
        retry_delay: Duration,
        max_retries: Option<u32>,
        timeout: Option<Duration>,
    ) -> Self {
        // A timeout of zero means one try, however long the reply takes.
        let once = timeout == Some(Duration::ZERO);
        Schedule {
            started,
            retry_delay,
            max_retries: if once { Some(0) } else { max_retries },
            timeout: timeout.filter(|_| !once),
            tries: 0,
            limits_final_reply: !once && max_retries > Some(0) && !retry_delay.is_zero(),
            holds_others: false,
        }
    }

    /// A schedule with the same limits, for a call that began at `started` and has made `tries`
    /// tries.
    pub fn with_progress(&self, started: Instant, tries: u32) -> Self {
        Schedule { started, tries, ..*self }
    }

    /// The schedule for the next lock of a sequential multi-lock call, with the remaining time and
    /// tries. It starts now or, if retries are limited, when the most recent try was due.
    pub fn remaining(&self, holds_others: bool) -> Self {
        let now = Instant::now();
        let (started, max_retries) = match self.max_retries {
            None => (now, None),
            Some(max) => {
                let missed = self.missed(now).min(max);
                (self.started + self.retry_delay * missed, Some(max - missed))
            }
        };
        let timeout = self.timeout_at().map(|end| end.saturating_duration_since(started));
        Schedule { started, timeout, max_retries, tries: 0, holds_others, ..*self }
    }

    /// The schedule for a call that must try again. If its wait has nearly ended, it gets a single
    /// try and at least `FINAL_REPLY_TIMEOUT` for the reply.
    pub fn or_once(self) -> Self {
        let left = self.wait_end().map(|end| end.saturating_duration_since(Instant::now()));
        if left.is_none_or(|left| left >= MIN_TIME_LEFT) {
            return self;
        }
        let min_timeout = self.elapsed() + FINAL_REPLY_TIMEOUT;
        let timeout = self.deadline().map(|end| min_timeout.max(end - self.started));
        Schedule { max_retries: Some(0), timeout, tries: 0, limits_final_reply: false, ..self }
    }

    /// The same schedule with a single try.
    pub fn without_retries(&self) -> Self {
        Schedule { max_retries: Some(0), limits_final_reply: false, ..*self }
    }

    /// Whether the call waits for a busy lock.
    pub fn waits(&self) -> bool {
        self.max_retries != Some(0)
    }

    /// The time between two tries while the call is polling.
    pub fn retry_delay(&self) -> Duration {
        self.retry_delay
    }

    /// The priority of a request that the server knows nothing of yet. Only a call's first request
    /// has its position in call order: the polls of old calls must not starve new ones.
    pub fn priority(&self, is_first: bool) -> Priority {
        if self.holds_others {
            return Priority::Resumed;
        }
        let started = if is_first { self.started } else { Instant::now() };
        let timeout = self.timeout.map(|timeout| timeout.saturating_sub(started - self.started));
        Priority::Call(Call { started, timeout, waits: self.waits() })
    }

    fn timeout_at(&self) -> Option<Instant> {
        self.started.checked_add(self.timeout?)
    }

    /// When the call stops waiting for a busy lock, if ever.
    pub fn wait_end(&self) -> Option<Instant> {
        [self.timeout_at(), self.last_try()].into_iter().flatten().min()
    }

    /// When the call began.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// How many tries count as made.
    pub fn tries(&self) -> u32 {
        self.tries
    }

    /// Time since the call began.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// When the call ends even if Redis hangs, if the caller set a limit.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline_with(FINAL_REPLY_TIMEOUT)
    }

    /// The deadline if the server is slow but replies. The last try may have had to wait in the process,
    /// so its reply gets twice the time.
    pub fn extended_deadline(&self) -> Option<Instant> {
        self.deadline_with(2 * FINAL_REPLY_TIMEOUT)
    }

    fn deadline_with(&self, reply_timeout: Duration) -> Option<Instant> {
        let tries = self.last_try().filter(|_| self.limits_final_reply);
        let tries = tries.and_then(|last| last.checked_add(reply_timeout));
        [self.timeout_at(), tries].into_iter().flatten().min()
    }

    /// When the last try is due. `None` if retries are unlimited.
    pub fn last_try(&self) -> Option<Instant> {
        let wait = self.retry_delay.checked_mul(self.max_retries?)?;
        self.started.checked_add(wait)
    }

    /// When the next try is due, given that the last reply arrived at `replied_at`.
    ///
    /// Limited retries keep to fixed times, so that the call ends on time. Otherwise the delay
    /// counts from the last reply, so that a slow server is not polled more often.
    pub fn next_try(&self, replied_at: Instant) -> Instant {
        let (from, wait) = match self.max_retries {
            Some(_) => (self.started, self.retry_delay.saturating_mul(self.tries)),
            None => (replied_at, self.retry_delay),
        };
        from.checked_add(wait).unwrap_or(from + FAR_FUTURE)
    }

    /// Counts the tries that came due while the call waited in the local queue as made.
    pub fn skip_missed(&mut self, now: Instant) {
        if self.max_retries.is_some() {
            self.tries = self.tries.max(self.missed(now));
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

    /// Records a try that got a reply. Returns whether it was the last one.
    pub fn record_try(&mut self) -> bool {
        let Some(max) = self.max_retries else { return false };
        self.tries = self.tries.saturating_add(1);
        self.tries > max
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
        Some(end) => Either::Right(Box::pin(timeout_at(end, future)).map(|result| result.ok())),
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

        let mut due_times = Vec::new();
        loop {
            due_times.push(schedule.next_try(started) - started);
            if schedule.record_try() {
                break;
            }
        }

        assert_eq!(due_times, [Duration::ZERO, DELAY, DELAY * 2]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_earlier_of_timeout_and_tries_is_the_deadline() {
        let now = Instant::now();
        let deadline = |retries, timeout| {
            Schedule::new(DELAY, retries, timeout).deadline().map(|end| end - now)
        };

        assert_eq!(deadline(None, None), None);
        assert_eq!(deadline(None, Some(DELAY)), Some(DELAY));
        assert_eq!(deadline(Some(4), None), Some(DELAY * 4 + FINAL_REPLY_TIMEOUT));
        assert_eq!(deadline(Some(4), Some(DELAY)), Some(DELAY));
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_sequential_lock_gets_only_the_remaining_time_and_tries() {
        for (retries, timeout) in [(Some(5), None), (None, Some(DELAY * 5))] {
            let schedule = Schedule::new(DELAY, retries, timeout);
            sleep(DELAY * 5 / 2).await;

            let next = schedule.remaining(true);

            assert_eq!(next.wait_end(), schedule.wait_end());
            assert_eq!(next.deadline(), schedule.deadline());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_sequential_lock_keeps_the_deadline_when_no_retry_is_left() {
        let schedule = Schedule::new(DELAY, Some(1), None);
        sleep(DELAY * 2).await;

        assert_eq!(schedule.remaining(true).deadline(), schedule.deadline());
    }

    #[tokio::test(start_paused = true)]
    async fn a_final_try_never_shortens_the_deadline() {
        let long = 30 * FINAL_REPLY_TIMEOUT;
        for (timeout, expected) in [
            (None, None),
            (Some(long), Some(long)),
            (Some(DELAY), Some(DELAY + FINAL_REPLY_TIMEOUT)),
        ] {
            let schedule = Schedule::new(DELAY, Some(0), timeout);
            sleep(DELAY).await;

            let once = schedule.or_once();

            assert_eq!(once.deadline().map(|end| end - once.started()), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_try_has_no_deadline() {
        assert_eq!(Schedule::new(DELAY, Some(0), None).deadline(), None);
        assert_eq!(Schedule::new(DELAY, None, Some(Duration::ZERO)).deadline(), None);
        assert!(Schedule::new(DELAY, None, Some(Duration::ZERO)).record_try());
    }

    #[tokio::test(start_paused = true)]
    async fn huge_limits_mean_no_deadline_instead_of_overflowing() {
        let mut schedule = Schedule::new(Duration::MAX, Some(u32::MAX), Some(Duration::MAX));

        schedule.skip_missed(Instant::now());
        schedule.record_try();

        assert_eq!(schedule.deadline(), None);
        assert_eq!(schedule.last_try(), None);
        assert!(schedule.next_try(Instant::now()) > Instant::now());
    }
}
