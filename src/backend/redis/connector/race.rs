//! Trying one after the other without waiting long for any: some may be gone, or cut off from us.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::sleep;

/// The most attempts at one server that go on side by side.
const MOST_AT_ONCE: usize = 4;

/// How long one of `count` servers is left to answer before the next is asked as well, if all of that may take `limit`.
pub fn head_start(limit: Duration, count: usize) -> Duration {
    Duration::from_millis(250).min(limit.div_f64(count.max(3) as f64 + 1.0))
}

/// The first success. Another attempt begins when one has failed, or when the latest has taken `alone`. Fails
/// with all failures, in the order they came.
pub async fn first_success<T, E, F: Future<Output = Result<T, E>>>(
    attempts: impl IntoIterator<Item = F>,
    alone: Duration,
) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter().peekable();
    let (mut tried, mut failures) = (FuturesUnordered::new(), Vec::new());
    loop {
        tried.extend(waiting.next());
        select! {
            tried = tried.next() => match tried {
                Some(Ok(success)) => return Ok(success),
                Some(Err(failure)) => failures.push(failure),
                None => return Err(failures),
            },
            () = sleep(alone), if waiting.peek().is_some() => {}
        }
    }
}

/// The first outcome, be it a failure. Another attempt begins when the first has taken `alone`, and then after pauses that
/// double twice: the network may have lost what was sent, and be well again. The first and the latest ones go on.
///
/// A server that `is_busy` has seven times as long for the first, and then pauses twice as long as others.
pub async fn hedged<F: Future>(
    mut attempt: impl FnMut() -> F,
    alone: Duration,
    is_busy: impl Fn() -> bool,
) -> F::Output {
    let mut pause = alone;
    let mut tried = Vec::new();
    loop {
        if tried.is_empty() || pause > 4 * alone || !is_busy() {
            tried.push(Box::pin(attempt()));
        }
        if tried.len() > MOST_AT_ONCE {
            tried.remove(1);
        }
        select! {
            (outcome, ..) = select_all(&mut tried) => return outcome,
            () = sleep(pause) => pause *= 2,
        }
        pause = pause.min(if is_busy() { 8 } else { 4 } * alone);
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::sync::Arc;

    use tokio::time::{Instant, timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_server_is_asked_again_at_steady_times_and_a_busy_one_seldom() {
        let alone = Duration::from_secs(1);
        for (is_busy, expected) in
            [(false, &[0, 1, 3, 7, 11, 15, 19, 23][..]), (true, &[0, 7, 15, 23])]
        {
            let (began, mut times) = (Instant::now(), Vec::new());
            let attempt = || {
                times.push(began.elapsed().as_secs());
                pending::<()>()
            };

            assert!(timeout(24 * alone, hedged(attempt, alone, || is_busy)).await.is_err());

            assert_eq!(times, expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_of_many_servers_is_asked_in_time_though_all_others_are_silent() {
        let (limit, count) = (Duration::from_secs(1), 9);
        let ask = async |number| if number == count { Ok::<_, ()>(()) } else { pending().await };

        let answer =
            timeout(limit, first_success((1..=count).map(ask), head_start(limit, count))).await;

        assert_eq!(answer, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_attempt_may_take_any_time_and_the_others_do_not_pile_up() {
        let (alone, open) = (Duration::from_secs(1), Arc::new(()));
        let attempt = || {
            let socket = open.clone();
            async move {
                sleep(100 * alone).await;
                Arc::strong_count(&socket) - 1
            }
        };

        let at_once = timeout(101 * alone, hedged(attempt, alone, || false)).await;

        assert_eq!(at_once, Ok(MOST_AT_ONCE));
    }
}
