//! Staggered and hedged attempts, so that a server that is down or partitioned does not delay the
//! others.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

/// The maximum number of parallel attempts to one server.
const MAX_CONCURRENT_ATTEMPTS: usize = 4;

/// The bounds of the interval between hedges to a busy server, as multiples of the first delay.
const BUSY_INTERVALS: (u32, u32) = (7, 32);

/// What is known about a server that has not completed an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// Another attempt would cost it little.
    Unknown,
    /// It may be busy with an expensive part of an attempt. Its slow handshakes, if any, call for this backoff.
    MaybeBusy(Duration),
}

/// The delay between the attempts to `count` servers, so that all of them start within `limit`.
pub fn head_start(limit: Duration, count: usize) -> Duration {
    Duration::from_millis(250).min(limit.div_f64(count.max(3) as f64 + 1.0))
}

/// Runs staggered `attempts` and returns the first success. The next attempt starts when one fails,
/// or after `delay`. `Err` has all failures in the order in which they occurred.
pub async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: impl IntoIterator<Item = F>,
    delay: Duration,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter().peekable();
    let (mut running, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        running.extend(waiting.next());
        select! {
            result = running.next() => match result {
                Some(Ok(success)) => return Ok(success),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = sleep(delay), if waiting.peek().is_some() => {}
        }
    }
}

/// Runs hedged attempts and returns the first outcome, even a failure.
///
/// The second attempt starts after `delay`, and the interval then doubles twice. The network may
/// have dropped packets and since recovered. The first and the most recent attempts keep running.
///
/// If the server may be busy, the interval is a third of the time that has passed, within
/// [`BUSY_INTERVALS`]. So the load on a slow server falls, and a handshake that is really stuck prolongs an
/// outage by a third at most. `connect_timeout` lowers the shortest interval. The backoff for slow
/// handshakes raises it.
pub async fn hedged<F: Future>(
    mut attempt: impl FnMut() -> F,
    delay: Duration,
    connect_timeout: Duration,
    activity: impl Fn() -> Activity,
) -> F::Output {
    let (min, max) = (connect_timeout.min(BUSY_INTERVALS.0 * delay), BUSY_INTERVALS.1 * delay);
    let (mut backoff, started, mut running) = (delay, Instant::now(), Vec::new());
    loop {
        running.push(Box::pin(attempt()));
        if running.len() > MAX_CONCURRENT_ATTEMPTS {
            running.remove(1);
        }
        let hedged_at = Instant::now();
        let interval = || match activity() {
            Activity::Unknown => backoff,
            Activity::MaybeBusy(backoff) => backoff.max((hedged_at - started) / 3).clamp(min, max),
        };
        while hedged_at.elapsed() < interval() {
            select! {
                (outcome, ..) = select_all(&mut running) => return outcome,
                () = sleep(delay) => {}
            }
        }
        backoff = (2 * backoff).min(4 * delay);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hedged_attempts_back_off_and_are_rarer_for_a_busy_server() {
        let delay = Duration::from_secs(1);
        for (activity, expected) in [
            (Activity::Unknown, &[0, 1, 3, 7, 11, 15, 19, 23, 27, 31][..]),
            (Activity::MaybeBusy(Duration::ZERO), &[0, 7, 14, 21, 28]),
            (Activity::MaybeBusy(11 * delay), &[0, 11, 22, 33]),
            (Activity::MaybeBusy(100 * delay), &[0, 32]),
        ] {
            let (started, mut times) = (Instant::now(), Vec::new());
            let attempt = || {
                times.push(started.elapsed().as_secs());
                pending::<()>()
            };

            assert!(
                timeout(34 * delay, hedged(attempt, delay, Duration::MAX, || activity))
                    .await
                    .is_err()
            );

            assert_eq!(times, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hedges_to_a_busy_server_become_rarer_up_to_a_limit() {
        let (delay, mut times) = (Duration::from_secs(1), Vec::new());
        let attempt = || {
            times.push(Instant::now());
            pending::<()>()
        };

        assert!(
            timeout(
                200 * delay,
                hedged(attempt, delay, Duration::MAX, || Activity::MaybeBusy(Duration::ZERO))
            )
            .await
            .is_err()
        );

        let intervals: Vec<_> = times.windows(2).map(|two| (two[1] - two[0]).as_secs()).collect();
        assert_eq!(intervals, [7, 7, 7, 7, 10, 13, 17, 23, 31, 32, 32]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_server_is_tried_in_time_when_all_others_hang() {
        let (limit, count) = (Duration::from_secs(1), 9);
        let query = async |number| if number == count { Ok::<_, ()>(()) } else { pending().await };

        let result =
            timeout(limit, first_success((1..=count).map(query), head_start(limit, count))).await;

        assert_eq!(result, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_attempt_is_never_cancelled_and_concurrency_is_bounded() {
        let (delay, open) = (Duration::from_secs(1), Arc::new(()));
        let attempt = || {
            let socket = open.clone();
            async move {
                sleep(100 * delay).await;
                Arc::strong_count(&socket) - 1
            }
        };

        let concurrent =
            timeout(101 * delay, hedged(attempt, delay, Duration::MAX, || Activity::Unknown)).await;

        assert_eq!(concurrent, Ok(MAX_CONCURRENT_ATTEMPTS));
    }
}
