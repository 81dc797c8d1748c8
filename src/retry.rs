//! Retry policies: exponential backoff, the retry budget of a call, and the retries of a rollback.
//!
//! Invariants:
//!
//! - Every retry loop ends: a [`RetryBudget`] and a [`Rollback`] both have a time limit.
//! - Once the outcome of an attempt is [unknown](Error::Unknown), no later failure replaces that error.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::{Error, Result};

/// The minimum time to wait for a reply. The memory backend has a retry limit of zero, but still needs
/// a moment to reply.
pub const MIN_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a rollback is retried when its target has no known expiry: a queue entry, or a lock whose
/// TTL another process may have set.
pub const MAX_ROLLBACK_TIME: Duration = Duration::from_secs(60);

/// An exponential backoff policy. The caller stores the previous delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial: Duration,
    /// The upper limit of all delays.
    pub max: Duration,
    factor: u32,
}

impl Backoff {
    /// The policy for transient errors. A server that has recovered is noticed within one second.
    pub const DEFAULT: Backoff = Backoff::new(Duration::from_millis(25), Duration::from_secs(1));

    /// A delay that doubles from `initial` to `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Backoff { initial, max, factor: 2 }
    }

    /// The delay that follows `previous`. Pass zero for the first delay.
    pub fn next(self, previous: Duration) -> Duration {
        previous.saturating_mul(self.factor).min(self.max).max(self.initial)
    }
}

/// Consecutive failures without a reply in between.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Failure {
    /// When the first failed attempt was sent.
    pub since: Instant,
    /// The error to report for the whole series.
    pub error: Error,
}

/// The retry budget of one call: how long it retries consecutive failures, and with what backoff.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct RetryBudget {
    limit: Duration,
    /// The previous delay, before jitter.
    delay: Duration,
    /// Whether the server has ever replied to this call.
    has_reply: bool,
    /// Boxed, because most calls never fail.
    failure: Option<Box<Failure>>,
}

impl RetryBudget {
    /// Retries until failures have lasted for `limit`.
    pub fn new(limit: Duration) -> Self {
        RetryBudget { limit, delay: Duration::ZERO, has_reply: false, failure: None }
    }

    /// Runs `attempt` until it succeeds, fails permanently, or the budget is used up.
    pub async fn retry<T, F: Future<Output = Result<T>>>(
        &mut self,
        attempt: impl FnMut() -> F,
    ) -> Result<T> {
        self.retry_with(attempt, |_| ()).await
    }

    /// Like [`retry`](Self::retry), and calls `before_delay` after each failure that will be retried.
    pub async fn retry_with<T, F: Future<Output = Result<T>>>(
        &mut self,
        mut attempt: impl FnMut() -> F,
        mut before_delay: impl FnMut(&Failure),
    ) -> Result<T> {
        loop {
            let sent_at = Instant::now();
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => self.record(error, sent_at, Instant::now())?,
            }
            self.failure().into_iter().for_each(&mut before_delay);
            self.wait().await;
        }
    }

    /// The current series of failures, if any.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_deref()
    }

    /// The error of the current series of failures, if any.
    pub fn error(&self) -> Option<Error> {
        self.failure().map(|failure| failure.error.clone())
    }

    /// Records a reply from the server. Earlier failures no longer count.
    pub fn reset(&mut self) {
        self.delay = Duration::ZERO;
        self.has_reply = true;
        self.failure = None;
    }

    /// How long the call waits for a reply before it gives up.
    pub fn limit(&self) -> Duration {
        self.limit.max(MIN_REPLY_TIMEOUT)
    }

    /// How much longer the current failures may last.
    pub fn remaining(&self, now: Instant) -> Duration {
        let since = self.failure.as_ref().map_or(now, |failure| failure.since);
        self.limit.saturating_sub(now - since)
    }

    /// Records a failed attempt. Returns the error if it is permanent or the budget is used up.
    ///
    /// Before its first reply, a call retries only [transient](Error::is_transient) errors, so that a
    /// misconfiguration fails fast. Afterwards it retries all [retryable](Error::is_retryable) ones.
    pub fn record(&mut self, error: Error, sent_at: Instant, now: Instant) -> Result<()> {
        let should_retry = if self.has_reply { error.is_retryable() } else { error.is_transient() };
        if !should_retry {
            return Err(error);
        }
        let failure = self
            .failure
            .get_or_insert_with(|| Box::new(Failure { since: sent_at, error: error.clone() }));
        failure.since = now.min(failure.since + error.queued_for());
        if !matches!(failure.error, Error::Unknown(_)) {
            failure.error = error;
        }
        self.check(now)
    }

    /// Counts the `failure` of a call that is ahead in the local queue against this call, from when
    /// this one `started`. Returns the error if the budget is used up.
    pub fn inherit(&mut self, failure: Failure, started: Instant, now: Instant) -> Result<()> {
        let own = self.failure.take();
        let since = failure.since.max(started);
        let since = own.as_ref().map_or(since, |own| own.since.min(since));
        let error = match own.map(|own| own.error) {
            Some(error @ Error::Unknown(_)) => error,
            _ => failure.error.for_unsent(),
        };
        self.failure = Some(Box::new(Failure { since, error }));
        self.check(now)
    }

    /// The delay before the next attempt. `jitter`, from 0 to 1, keeps processes from retrying in step.
    pub fn next_delay(&mut self, now: Instant, deadline: Option<Instant>, jitter: f64) -> Duration {
        self.delay = Backoff::DEFAULT.next(self.delay);
        let delay = self.delay.mul_f64(0.5 + jitter / 2.0);
        let remaining = self.remaining(now);
        // Delays shrink towards the end, so that a server that recovers just in time is noticed.
        let until_end =
            deadline.map_or(remaining, |end| remaining.min(end.saturating_duration_since(now)));
        delay.min((until_end / 2).max(Backoff::DEFAULT.initial)).min(remaining)
    }

    /// Sleeps for the [next delay](Self::next_delay).
    pub async fn wait(&mut self) {
        let delay = self.next_delay(Instant::now(), None, rand::random());
        sleep(delay).await;
    }

    /// [Records](Self::record) a failed attempt, then [waits](Self::wait).
    pub async fn back_off(&mut self, error: Error, sent_at: Instant) -> Result<()> {
        self.record(error, sent_at, Instant::now())?;
        self.wait().await;
        Ok(())
    }

    fn check(&self, now: Instant) -> Result<()> {
        match &self.failure {
            Some(failure) if self.remaining(now).is_zero() => Err(failure.error.clone()),
            _ => Ok(()),
        }
    }
}

/// Randomized backoff after a split vote: several calls each got a part of what they need, and none
/// got the lock.
///
/// The window starts at two round trips and doubles, so one call nearly always wins within a few round
/// trips, however many compete. That is why `retryDelay` needs no jitter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct SplitVoteBackoff {
    rounds: u32,
}

impl SplitVoteBackoff {
    /// The window stops growing after this many rounds.
    const MAX_ROUNDS: u32 = 6;
    /// A shorter round trip would not separate the competing calls.
    const MIN_ROUND_TRIP: Duration = Duration::from_millis(1);
    /// A longer round trip was not all spent in the network.
    const MAX_ROUND_TRIP: Duration = Duration::from_millis(50);

    /// The delay before the next attempt: the fraction `jitter`, from 0 to 1, of the current window.
    pub fn next_delay(&mut self, round_trip: Duration, jitter: f64) -> Duration {
        self.rounds = (self.rounds + 1).min(Self::MAX_ROUNDS);
        let unit = round_trip.clamp(Self::MIN_ROUND_TRIP, Self::MAX_ROUND_TRIP);
        (unit * (1 << self.rounds)).mul_f64(jitter)
    }

    /// Whether the window has stopped growing. By then, another call must want or hold the same lock.
    pub fn is_at_max(&self) -> bool {
        self.rounds == Self::MAX_ROUNDS
    }
}

/// What has become of the requests of an attempt that is rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Requests {
    /// All have a reply.
    Completed,
    /// One may be in flight. The rollback follows it, unless the connection breaks.
    InFlight,
    /// One has lost its connection, so it may still execute after a successful rollback.
    Lost,
}

/// The retry policy for rolling back one acquire attempt.
#[derive(Debug)]
pub struct Rollback {
    started: Instant,
    ttl: Duration,
    /// How long failed operations are retried.
    retry_limit: Duration,
    /// The upper limit of the delay after a retryable error.
    max_retry_delay: Duration,
    requests: Requests,
    recheck_delay: Duration,
    retry_delay: Duration,
}

impl Rollback {
    /// A delayed attempt can reach the server long after it was sent, so one check is not enough. This
    /// factor gives seven checks in 30 s.
    const BACKOFF: Backoff =
        Backoff { initial: Duration::from_millis(50), max: Duration::MAX, factor: 3 };
    /// Short, because later calls for the same lock wait until the rollback has succeeded.
    const MAX_RETRY_DELAY: Duration = Duration::from_millis(250);
    /// Longer, because the other nodes of a quorum can decide without this one.
    const MAX_QUORUM_RETRY_DELAY: Duration = Duration::from_secs(2);

    /// Rolls back a lock that expires within `ttl`.
    pub fn new(ttl: Duration, requests: Requests) -> Self {
        Rollback {
            started: Instant::now(),
            ttl,
            retry_limit: ttl,
            max_retry_delay: Self::MAX_RETRY_DELAY,
            requests,
            recheck_delay: Duration::ZERO,
            retry_delay: Duration::ZERO,
        }
    }

    /// Rolls back an attempt that may have left a queue entry, which does not expire with the TTL.
    pub fn for_queue_entry(ttl: Duration, requests: Requests) -> Self {
        Rollback { retry_limit: ttl.max(MAX_ROLLBACK_TIME), ..Rollback::new(ttl, requests) }
    }

    /// Rolls back an attempt on one node of a quorum.
    pub fn for_quorum_node(ttl: Duration, requests: Requests) -> Self {
        let max_retry_delay = Self::MAX_QUORUM_RETRY_DELAY;
        Rollback { max_retry_delay, ..Rollback::new(ttl, requests) }
    }

    /// Sends one operation and never retries.
    pub fn once() -> Self {
        Rollback::new(Duration::ZERO, Requests::Completed)
    }

    /// Takes the result of a rollback operation. If another one is needed, sleeps and returns `true`.
    pub async fn should_retry(&mut self, result: Result<bool>) -> bool {
        let limit = if result.is_ok() { self.ttl } else { self.retry_limit };
        let (delay, max) = match result {
            Ok(_) if self.requests != Requests::Lost => return false,
            Err(error) if error.is_retryable() => {
                // If the connection broke, the attempt may have been on it too, and may execute later.
                if self.requests == Requests::InFlight {
                    self.requests = Requests::Lost;
                }
                (&mut self.retry_delay, self.max_retry_delay.min(limit))
            }
            // A permanent error only deserves an occasional check, like a successful rollback.
            _ => (&mut self.recheck_delay, limit),
        };
        if self.started.elapsed() >= limit {
            return false;
        }
        *delay = Backoff { max, ..Self::BACKOFF }.next(*delay);
        sleep(*delay).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Cause;

    const LIMIT: Duration = Duration::from_secs(10);

    fn unreachable() -> Error {
        Error::Unreachable(Cause::new("refused"))
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_resent_at_with_backoff_until_the_limit() {
        let mut budget = RetryBudget::new(LIMIT);
        let started = Instant::now();

        let mut attempts = 1;
        while budget.back_off(unreachable(), Instant::now()).await.is_ok() {
            attempts += 1;
        }

        assert_eq!(started.elapsed().as_secs(), LIMIT.as_secs());
        assert!((10..40).contains(&attempts), "{attempts} attempts");
    }

    #[test]
    fn the_last_attempt_comes_just_before_the_deadline() {
        let (mut budget, mut now) = (RetryBudget::new(LIMIT), Instant::now());
        let end = now + Duration::from_secs(2);

        let mut last = now;
        while now < end {
            last = now;
            budget.record(unreachable(), now, now).unwrap();
            now += budget.next_delay(now, Some(end), 1.0);
        }

        assert!(end - last <= 2 * Backoff::DEFAULT.initial, "{:?} before the end", end - last);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reply_resets_the_budget() {
        let mut budget = RetryBudget::new(LIMIT);
        while budget.back_off(unreachable(), Instant::now()).await.is_ok() {}

        budget.reset();

        assert!(budget.failure().is_none());
        assert!(budget.back_off(unreachable(), Instant::now()).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_forgotten_when_the_connection_then_fails() {
        let mut budget = RetryBudget::new(LIMIT);
        let unknown = Error::Unknown(Cause::new("reset"));
        budget.back_off(unknown, Instant::now()).await.unwrap();

        let last = loop {
            if let Err(error) = budget.back_off(unreachable(), Instant::now()).await {
                break error;
            }
        };

        assert_eq!(last.code(), "ERR_LOCK_UNKNOWN");
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_outcome_is_not_forgotten_when_another_call_then_fails() {
        let mut budget = RetryBudget::new(LIMIT);
        let unknown = Error::Unknown(Cause::new("reset"));
        budget.back_off(unknown.clone(), Instant::now()).await.unwrap();
        let failure = Failure { since: Instant::now(), error: unreachable() };

        budget.inherit(failure, Instant::now(), Instant::now()).unwrap();

        assert_eq!(budget.failure().map(|failure| &failure.error), Some(&unknown));
    }

    #[tokio::test(start_paused = true)]
    async fn a_permanent_error_is_not_resent_at() {
        let rejection = Error::Redis { code: "NOPERM".into(), message: String::new() };

        let result = RetryBudget::new(LIMIT).back_off(rejection.clone(), Instant::now()).await;

        assert_eq!(result, Err(rejection));
    }

    #[tokio::test(start_paused = true)]
    async fn a_temporary_rejection_is_resent_at_once_the_server_has_replied() {
        let rejection = Error::Redis { code: "NOREPLICAS".into(), message: String::new() };
        let mut budget = RetryBudget::new(LIMIT);
        assert_eq!(
            budget.back_off(rejection.clone(), Instant::now()).await,
            Err(rejection.clone())
        );

        budget.reset();

        assert_eq!(budget.back_off(rejection, Instant::now()).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_attempt_that_took_as_long_as_the_limit_is_the_only_one() {
        let mut budget = RetryBudget::new(LIMIT);
        let sent_at = Instant::now();
        sleep(LIMIT).await;

        assert_eq!(budget.record(unreachable(), sent_at, Instant::now()), Err(unreachable()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_inherited_failure_counts_from_the_start_of_the_call() {
        let failure = Failure { since: Instant::now(), error: unreachable() };
        sleep(LIMIT / 2).await;
        let began = Instant::now();
        sleep(LIMIT / 2).await;
        let now = Instant::now();

        assert_eq!(RetryBudget::new(LIMIT).inherit(failure.clone(), began, now), Ok(()));
        assert_eq!(
            RetryBudget::new(LIMIT).inherit(failure, began - LIMIT, now),
            Err(unreachable())
        );
    }

    #[test]
    fn backoff_grows_from_the_initial_delay_to_the_maximum() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));

        let delays = std::iter::successors(Some(Duration::ZERO), |last| Some(backoff.next(*last)));

        let seconds: Vec<_> = delays.skip(1).take(5).map(|delay| delay.as_secs()).collect();
        assert_eq!(seconds, [1, 2, 4, 5, 5]);
    }

    #[test]
    fn the_split_vote_window_starts_at_two_round_trips_and_doubles_six_times() {
        let ms = Duration::from_millis;
        for (round_trip, clamped) in [(0, 1), (10, 10), (50, 50), (60_000, 50)] {
            let mut backoff = SplitVoteBackoff::default();
            for factor in [2, 4, 8, 16, 32, 64, 64] {
                let window = ms(clamped) * factor;
                assert_eq!(backoff.clone().next_delay(ms(round_trip), 0.5), window / 2);
                assert_eq!(backoff.next_delay(ms(round_trip), 1.0), window);
                assert_eq!(backoff.is_at_max(), factor == 64);
            }
        }
    }
}
