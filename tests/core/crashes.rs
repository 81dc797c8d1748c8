//! Processes that crash while they hold a lock or wait for one.

use std::time::Duration;

use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
use crate::support::process::{
    HEARTBEAT, Process, TTL, id_of, milliseconds, processes, time_to_acquire,
};
use dist_lock::backend::PROVISIONAL_TTL;
use dist_lock::lease::table::State;
use dist_lock::{Cause, Error};
use tokio::time::{Instant, sleep};

/// A process counts as alive for this long after its last heartbeat.
const ALIVE: Duration = Duration::from_secs(3);

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_of_a_crashed_holder_when_it_expires() {
    let [first, second] = processes();
    let taken = Instant::now();
    first.hold(milliseconds(7300)).await;
    let waiter = second.enqueue().await;
    first.backend.crash();

    id_of(waiter).await;

    let waited = taken.elapsed();
    let expected = milliseconds(7300)..=milliseconds(7310);
    assert!(expected.contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn each_crashed_waiter_delays_the_queue_by_at_most_one_provisional_grant() {
    let [first, second, third, last] = processes();
    let holder = first.hold(TTL).await;
    let _dead = [second.enqueue().await, third.enqueue().await];
    let waiter = last.enqueue().await;
    second.backend.crash();
    third.backend.crash();

    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= 2 * PROVISIONAL_TTL + milliseconds(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_that_crashed_long_ago_causes_no_delay() {
    let [first, second, last] = processes();
    let holder = first.hold(TTL).await;
    let _dead = second.enqueue().await;
    let waiter = last.enqueue().await;
    second.backend.crash();
    sleep(4 * HEARTBEAT).await;

    first.release(&holder).await;

    assert_eq!(time_to_acquire(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn permit_of_a_crashed_holder_goes_to_the_first_waiter_when_it_expires() {
    let [dying, living, waiting] = processes();
    dying.hold_as(permits(2)).await;
    sleep(5 * HEARTBEAT).await;
    let other = living.hold_as(permits(2)).await;
    let waiters = [waiting.enqueue_as(permits(2)).await, waiting.enqueue_as(permits(2)).await];
    dying.backend.crash();
    let [first, second] = waiters;

    let waited = time_to_acquire(first).await;

    assert!(waited <= TTL - 5 * HEARTBEAT + milliseconds(5), "{waited:?}");
    assert_eq!(living.state(&other), State::Held);
    assert!(!second.is_finished(), "the other permit has not expired");
    assert!(time_to_acquire(second).await <= 5 * HEARTBEAT);
}

#[tokio::test(start_paused = true)]
async fn writer_gets_the_lock_when_the_last_crashed_reader_expires() {
    let [dying, waiting] = processes();
    for ttl in [3, 9, 5] {
        id_of(dying.spawn_acquire_as(SHARED, ttl * HEARTBEAT, None)).await;
    }
    let writer = waiting.enqueue_as(EXCLUSIVE).await;
    dying.backend.crash();

    let waited = time_to_acquire(writer).await;

    assert!((8 * HEARTBEAT..=9 * HEARTBEAT).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn many_read_locks_that_expire_in_succession_barely_delay_a_writer() {
    let [dying, living, waiting] = processes();
    let share = living.hold_as(SHARED).await;
    for number in 0..1000 {
        id_of(dying.spawn_acquire_as(SHARED, 3 * HEARTBEAT + milliseconds(number), None)).await;
    }
    let writer = waiting.enqueue_as(EXCLUSIVE).await;
    dying.backend.crash();
    sleep(2 * HEARTBEAT).await;
    living.release(&share).await;

    let waited = time_to_acquire(writer).await;

    assert!((HEARTBEAT..=2 * HEARTBEAT + milliseconds(60)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn crashed_queued_writer_blocks_readers_only_until_its_liveness_timeout() {
    let [first, dying, third] = processes();
    let _reader = first.hold_as(SHARED).await;
    let _writer = dying.enqueue_as(EXCLUSIVE).await;
    let late = third.enqueue_as(SHARED).await;
    dying.backend.crash();

    let waited = time_to_acquire(late).await;

    assert!(waited <= ALIVE + HEARTBEAT + milliseconds(5), "{waited:?}");
    assert!(third.try_acquire_as(SHARED).await);
}

#[tokio::test(start_paused = true)]
async fn try_once_reader_skips_crashed_writers_after_their_liveness_timeout() {
    let [first, dying, third] = processes();
    let _reader = first.hold_as(SHARED).await;
    for _ in 0..3 {
        let _writer = dying.enqueue_as(EXCLUSIVE).await;
    }
    dying.backend.crash();

    assert!(!third.try_acquire_as(SHARED).await, "the crash has not been detected yet");
    sleep(ALIVE).await;

    assert!(third.try_acquire_as(SHARED).await);
    assert!(!third.try_acquire_as(EXCLUSIVE).await);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_crashed_waiters_do_not_cost_a_heartbeat_each() {
    let [first, dying, third] = processes();
    let _reader = first.hold_as(SHARED).await;
    for _ in 0..500 {
        dying.spawn_acquire_as(EXCLUSIVE, TTL, None);
    }
    sleep(milliseconds(10)).await;
    dying.backend.crash();
    dying.backend.lose_subscription();
    let late = third.enqueue_as(SHARED).await;

    let waited = time_to_acquire(late).await;

    assert!(waited <= ALIVE + HEARTBEAT + milliseconds(50), "{waited:?}");
}

/// Measures the wait after a release behind hundreds of waiters whose process crashed `ago`. `dies`
/// injects further faults into that process.
async fn wait_behind_hundreds(ago: Duration, dies: impl FnOnce(&Process)) -> Duration {
    let [first, dying, last] = processes();
    let holder = first.hold(TTL).await;
    for _ in 0..500 {
        dying.spawn_waiter();
    }
    sleep(milliseconds(10)).await;
    let waiter = last.enqueue().await;
    dying.backend.crash();
    dies(&dying);
    dying.backend.lose_subscription();
    sleep(ago).await;

    first.release(&holder).await;

    time_to_acquire(waiter).await
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_waiters_that_crashed_long_ago_cause_no_delay() {
    assert_eq!(wait_behind_hundreds(ALIVE + HEARTBEAT / 2, |_| {}).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_waiters_in_a_just_crashed_process_cause_no_delay() {
    let gone = Error::Unreachable(Cause::new("it is gone"));

    let waited =
        wait_behind_hundreds(milliseconds(1), |dying| dying.backend.refuse_subscriptions(gone))
            .await;

    assert_eq!(waited, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_provisional_grant_goes_to_the_next_waiter_after_two_seconds() {
    let [first, dying, third] = processes();
    let holder = first.hold_as(permits(1)).await;
    let _dead = dying.enqueue_as(permits(1)).await;
    let waiter = third.enqueue_as(permits(1)).await;
    dying.backend.crash();
    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;

    assert!(waited <= PROVISIONAL_TTL + milliseconds(5), "{waited:?}");
}
