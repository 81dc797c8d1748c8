//! The last try of a queued call with a retry limit, when its timer fires after the wait has ended.

use std::time::Duration;

use dist_lock::Acquire;
use dist_lock::locker::acquire::schedule::Schedule;
use tokio::time::{Instant, advance, sleep};

use crate::support::flaky::Fault;
use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
use crate::support::process::{DELAY, KEY, Process, TTL, dump, milliseconds, processes, request};

const RETRIES: u32 = 2;
const WAIT: Duration = DELAY.saturating_mul(RETRIES);
const TIMER_LAG: Duration = Duration::from_millis(5);

fn with_retries(timeout: Option<Duration>) -> Acquire {
    Acquire { schedule: Schedule::new(DELAY, Some(RETRIES), timeout), ..request(TTL, None) }
}

/// A subscribed process that will find the lock busy.
async fn contender() -> Process {
    let [holder, contender] = processes();
    holder.hold(TTL).await;
    contender.subscribe().await;
    contender
}

/// Runs `call`, and `event` halfway through its wait. The clock then jumps past the end of the wait.
async fn wake_late<T>(call: impl Future<Output = T>, event: impl FnOnce()) -> T {
    let clock = async {
        sleep(WAIT / 2).await;
        event();
        advance(WAIT / 2 + TIMER_LAG).await;
    };
    tokio::join!(call, clock).0
}

#[tokio::test(start_paused = true)]
async fn last_try_acquires_a_deleted_lock_in_every_mode() {
    for mode in [EXCLUSIVE, SHARED, permits(2)] {
        for timeout in [None, Some(2 * WAIT)] {
            let Process { locker, backend, .. } = contender().await;
            let call = locker.acquire(Acquire { mode, ..with_retries(timeout) });

            let lock = wake_late(call, || backend.memory().clear()).await.unwrap();

            assert_eq!(
                lock.map(|lock| lock.waited),
                Some(WAIT + TIMER_LAG),
                "{mode:?} {timeout:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn last_try_of_a_multi_lock_acquires_a_deleted_lock() {
    for is_sequential in [false, true] {
        let Process { locker, backend, .. } = contender().await;
        let keys = vec![KEY.into(), "other".into()];
        let call = async {
            match is_sequential {
                true => locker.acquire_sequentially(keys, with_retries(None)).await,
                false => locker.acquire_all(keys, with_retries(None)).await,
            }
        };

        let locks = wake_late(call, || backend.memory().clear()).await.unwrap();

        assert_eq!(locks.map(|locks| locks.len()), Some(2), "sequential: {is_sequential}");
    }
}

#[tokio::test(start_paused = true)]
async fn last_try_for_a_busy_lock_removes_the_queue_entry_without_another_request() {
    let Process { locker, backend, .. } = contender().await;
    let began = Instant::now();

    let result = wake_late(locker.acquire(with_retries(None)), || {}).await;

    assert_eq!((result, began.elapsed()), (Ok(None), WAIT + TIMER_LAG));
    sleep(DELAY).await;
    assert_eq!((backend.count("acquire"), backend.count("cancel")), (2, 0));
    assert!(dump(backend.memory()).await.contains("queue: None"));
}

#[tokio::test(start_paused = true)]
async fn last_try_without_a_reply_is_rolled_back_after_a_second() {
    let Process { locker, backend, .. } = contender().await;
    backend.inject_for("acquire", [Fault::None, Fault::NoReply]);
    let began = Instant::now();

    let result = wake_late(locker.acquire(with_retries(None)), || backend.memory().clear()).await;

    // The request has been in flight for less than a second, so the earlier "busy" still counts.
    assert_eq!((result, began.elapsed()), (Ok(None), WAIT + milliseconds(1000)));
    sleep(DELAY).await;
    assert!(Process::on(backend.memory()).try_acquire_as(EXCLUSIVE).await);
}

#[tokio::test(start_paused = true)]
async fn no_try_is_sent_after_a_timeout() {
    for retries in [None, Some(RETRIES)] {
        let Process { locker, backend, .. } = contender().await;
        let schedule = Schedule::new(DELAY, retries, Some(WAIT));
        let call = locker.acquire(Acquire { schedule, ..request(TTL, None) });

        let result = wake_late(call, || backend.memory().clear()).await;

        assert_eq!((result, backend.count("acquire")), (Ok(None), 1), "{retries:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn last_try_is_skipped_during_a_promotion() {
    let Process { locker, backend, .. } = contender().await;
    let (began, call) = (Instant::now(), locker.acquire(with_retries(None)));

    let result = wake_late(call, || backend.start_promotion(TTL)).await;

    assert_eq!((result, began.elapsed()), (Ok(None), WAIT + TIMER_LAG));
}

#[tokio::test(start_paused = true)]
async fn last_try_is_skipped_on_a_slow_backend() {
    let process = contender().await;
    let (began, call) = (Instant::now(), process.locker.acquire(with_retries(None)));
    let overload = async {
        sleep(milliseconds(1)).await;
        process.backend.set_service_time(milliseconds(1));
        for number in 0..3000 {
            process.spawn_request(Acquire { key: number.to_string().into(), ..request(TTL, None) });
        }
    };

    let (result, ()) = tokio::join!(wake_late(call, || {}), overload);

    assert_eq!((result, began.elapsed()), (Ok(None), WAIT + TIMER_LAG));
}
