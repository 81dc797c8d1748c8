//! Overload: more callers than a lock can serve, each with a timeout.

use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use crate::support::lock_modes::{EXCLUSIVE, SHARED};
use crate::support::process::{KEY, Process, TTL, dump, milliseconds, processes, request};
use dist_lock::Error;
use dist_lock::backend::LockMode;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

/// The time from a request to its reply.
const ROUND_TRIP: Duration = Duration::from_millis(10);
const WORK: Duration = Duration::from_millis(50);
const DURATION: Duration = Duration::from_secs(5);

/// Waits up to half a second for the lock and works under it. Returns 1 if it was served.
async fn works(process: Process) -> usize {
    let granted = process.locker.acquire(request(milliseconds(10_000), Some(milliseconds(500))));
    let Ok(Some(lock)) = granted.await else { return 0 };
    sleep(WORK).await;
    process.locker.release(&KEY.into(), &lock.id).await.unwrap();
    1
}

/// Offers nine times the lock's capacity. Returns the number of callers served, and the capacity.
async fn served(processes: &[Process]) -> (usize, usize) {
    for Process { backend, .. } in processes {
        backend.inject_always(Fault::Slow(ROUND_TRIP));
        backend.delay_messages(ROUND_TRIP / 2);
    }
    let (began, mut callers) = (Instant::now(), JoinSet::new());
    while began.elapsed() < DURATION {
        for process in processes {
            callers.spawn(works(process.clone()));
        }
        sleep(WORK * processes.len() as u32 / 9).await;
    }
    // One turn takes the work, a release, a message and a request.
    let most = DURATION.div_duration_f64(WORK + 3 * ROUND_TRIP) as usize;
    (callers.join_all().await.into_iter().sum(), most)
}

#[tokio::test(start_paused = true)]
async fn overloaded_queue_keeps_serving_callers_that_still_wait() {
    let (served, most) = served(&processes::<3>()).await;

    assert!(served > most * 3 / 4, "{served} of {most}");
}

#[tokio::test(start_paused = true)]
async fn overloaded_polling_keeps_serving_callers_that_still_wait() {
    let (served, most) = served(&[Process::with(Flaky::without_queue())]).await;

    assert!(served > most * 3 / 4, "{served} of {most}");
}

#[tokio::test(start_paused = true)]
async fn overloaded_polling_recovers_after_a_backend_pause() {
    let process = Process::with(Flaky::without_queue());
    let backend = process.backend.clone();
    tokio::spawn(async move {
        sleep(DURATION / 5).await;
        // Longer than any caller's timeout.
        backend.inject_always(Fault::Slow(milliseconds(600)));
        sleep(milliseconds(600)).await;
        backend.inject_always(Fault::Slow(ROUND_TRIP));
    });

    let (served, most) = served(&[process]).await;

    assert!(served > most / 2, "{served} of {most}");
}

#[tokio::test(start_paused = true)]
async fn timeout_on_an_unresponsive_backend_is_an_error_rather_than_busy() {
    let [one, other] = processes();
    one.hold(20 * TTL).await;
    other.backend.inject_for("acquire", [Fault::None, Fault::Slow(milliseconds(5))]);
    let waiting = other.spawn_acquire(TTL, Some(milliseconds(5000)));
    sleep(milliseconds(1000)).await;

    other.backend.inject_always(Fault::Blackholed);

    assert!(matches!(waiting.await.unwrap(), Err(Error::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn waiter_stays_queued_until_near_its_deadline_despite_one_slow_reply() {
    let [one, other] = processes();
    let held = one.hold(20 * TTL).await;
    other.backend.inject_for("acquire", [Fault::None, Fault::Slow(milliseconds(900))]);
    let waiting = other.spawn_acquire(TTL, Some(milliseconds(10_000)));

    sleep(milliseconds(9800)).await;
    one.release(&held).await;

    assert!(waiting.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn waiter_is_removed_from_the_queue_even_if_its_final_attempt_fails() {
    for fault in [Fault::NotSent, Fault::ResetBeforeExecution, Fault::Loading, Fault::Refused] {
        let [one, other] = processes();
        one.hold(20 * TTL).await;
        other.backend.inject_for("acquire", [Fault::None, Fault::Slow(milliseconds(5))]);
        let waiting = other.spawn_acquire(TTL, Some(milliseconds(5000)));
        sleep(milliseconds(1000)).await;
        assert!(!dump(one.backend.memory()).await.contains("queue: None"));

        other.backend.inject_for("acquire", [fault; 50]);
        waiting.await.unwrap().unwrap_err();
        sleep(milliseconds(500)).await;

        assert!(dump(one.backend.memory()).await.contains("queue: None"), "{fault:?}");
    }
}

/// Holds the lock while one waiter aborts every millisecond for four seconds.
async fn with_waiters_that_give_up(mode: LockMode) -> Process {
    let [one, other] = processes();
    one.hold(20 * TTL).await;
    other.subscribe().await;
    let waiters: Vec<_> = (0..4000).map(|_| other.spawn_acquire_as(mode, TTL, None)).collect();
    sleep(milliseconds(1)).await;
    other.backend.inject_always(Fault::Slow(ROUND_TRIP));
    tokio::spawn(async {
        for waiter in waiters {
            waiter.abort();
            sleep(milliseconds(1)).await;
        }
    });
    other
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_for_cancellations_that_start_after_it() {
    for (mode, limit) in [(EXCLUSIVE, 0), (SHARED, 500)] {
        let process = with_waiters_that_give_up(mode).await;
        sleep(2 * ROUND_TRIP).await;
        let (started_at, limit) = (Instant::now(), milliseconds(limit));

        let result = process.spawn_acquire_as(mode, TTL, Some(limit)).await.unwrap();

        assert_eq!(result, Ok(None), "{mode:?}");
        assert!(started_at.elapsed() <= limit + 3 * ROUND_TRIP, "{:?}", started_at.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn failed_cancellation_is_forgotten_while_other_waiters_keep_leaving() {
    let process = with_waiters_that_give_up(EXCLUSIVE).await;
    process.backend.inject_for("cancel", [Fault::ReplyLostAfter(2 * ROUND_TRIP)]);
    sleep(milliseconds(500)).await;

    let result = process.spawn_acquire(TTL, Some(milliseconds(500))).await.unwrap();

    assert_eq!(result, Ok(None));
}
