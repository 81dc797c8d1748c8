//! Processes that crash while they hold a lock or wait for one.

use std::time::Duration;

use crate::support::process::{BEAT, Process, TTL, id_of, milliseconds, processes, wait_of};
use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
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
    first.holds(milliseconds(7300)).await;
    let waiter = second.queues().await;
    first.store.die();

    id_of(waiter).await;

    let waited = taken.elapsed();
    let expected = milliseconds(7300)..=milliseconds(7310);
    assert!(expected.contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn each_crashed_waiter_delays_the_queue_by_at_most_one_provisional_grant() {
    let [first, second, third, last] = processes();
    let holder = first.holds(TTL).await;
    let _dead = [second.queues().await, third.queues().await];
    let waiter = last.queues().await;
    second.store.die();
    third.store.die();

    first.release(&holder).await;

    let waited = wait_of(waiter).await;
    assert!(waited <= 2 * PROVISIONAL_TTL + milliseconds(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_that_crashed_long_ago_causes_no_delay() {
    let [first, second, last] = processes();
    let holder = first.holds(TTL).await;
    let _dead = second.queues().await;
    let waiter = last.queues().await;
    second.store.die();
    sleep(4 * BEAT).await;

    first.release(&holder).await;

    assert_eq!(wait_of(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn permit_of_a_crashed_holder_goes_to_the_first_waiter_when_it_expires() {
    let [dying, living, waiting] = processes();
    dying.holds_as(permits(2)).await;
    sleep(5 * BEAT).await;
    let other = living.holds_as(permits(2)).await;
    let waiters = [waiting.queues_as(permits(2)).await, waiting.queues_as(permits(2)).await];
    dying.store.die();
    let [first, second] = waiters;

    let waited = wait_of(first).await;

    assert!(waited <= TTL - 5 * BEAT + milliseconds(5), "{waited:?}");
    assert_eq!(living.state(&other), State::Held);
    assert!(!second.is_finished(), "the other permit has not expired");
    assert!(wait_of(second).await <= 5 * BEAT);
}

#[tokio::test(start_paused = true)]
async fn writer_gets_the_lock_when_the_last_crashed_reader_expires() {
    let [dying, waiting] = processes();
    for ttl in [3, 9, 5] {
        id_of(dying.asks_as(SHARED, ttl * BEAT, None)).await;
    }
    let writer = waiting.queues_as(EXCLUSIVE).await;
    dying.store.die();

    let waited = wait_of(writer).await;

    assert!((8 * BEAT..=9 * BEAT).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn many_read_locks_that_expire_in_succession_barely_delay_a_writer() {
    let [dying, living, waiting] = processes();
    let share = living.holds_as(SHARED).await;
    for number in 0..1000 {
        id_of(dying.asks_as(SHARED, 3 * BEAT + milliseconds(number), None)).await;
    }
    let writer = waiting.queues_as(EXCLUSIVE).await;
    dying.store.die();
    sleep(2 * BEAT).await;
    living.release(&share).await;

    let waited = wait_of(writer).await;

    assert!((BEAT..=2 * BEAT + milliseconds(60)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn crashed_queued_writer_blocks_readers_only_until_its_liveness_timeout() {
    let [first, dying, third] = processes();
    let _reader = first.holds_as(SHARED).await;
    let _writer = dying.queues_as(EXCLUSIVE).await;
    let late = third.queues_as(SHARED).await;
    dying.store.die();

    let waited = wait_of(late).await;

    assert!(waited <= ALIVE + BEAT + milliseconds(5), "{waited:?}");
    assert!(third.gets_as(SHARED).await);
}

#[tokio::test(start_paused = true)]
async fn try_once_reader_skips_crashed_writers_after_their_liveness_timeout() {
    let [first, dying, third] = processes();
    let _reader = first.holds_as(SHARED).await;
    for _ in 0..3 {
        let _writer = dying.queues_as(EXCLUSIVE).await;
    }
    dying.store.die();

    assert!(!third.gets_as(SHARED).await, "the crash has not been detected yet");
    sleep(ALIVE).await;

    assert!(third.gets_as(SHARED).await);
    assert!(!third.gets_as(EXCLUSIVE).await);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_crashed_waiters_do_not_cost_a_heartbeat_each() {
    let [first, dying, third] = processes();
    let _reader = first.holds_as(SHARED).await;
    for _ in 0..500 {
        dying.asks_as(EXCLUSIVE, TTL, None);
    }
    sleep(milliseconds(10)).await;
    dying.store.die();
    dying.store.lose_subscription();
    let late = third.queues_as(SHARED).await;

    let waited = wait_of(late).await;

    assert!(waited <= ALIVE + BEAT + milliseconds(50), "{waited:?}");
}

/// Measures the wait after a release behind hundreds of waiters whose process crashed `ago`. `dies`
/// injects further faults into that process.
async fn wait_behind_hundreds(ago: Duration, dies: impl FnOnce(&Process)) -> Duration {
    let [first, dying, last] = processes();
    let holder = first.holds(TTL).await;
    for _ in 0..500 {
        dying.waits();
    }
    sleep(milliseconds(10)).await;
    let waiter = last.queues().await;
    dying.store.die();
    dies(&dying);
    dying.store.lose_subscription();
    sleep(ago).await;

    first.release(&holder).await;

    wait_of(waiter).await
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_waiters_that_crashed_long_ago_cause_no_delay() {
    assert_eq!(wait_behind_hundreds(ALIVE + BEAT / 2, |_| {}).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn hundreds_of_waiters_in_a_just_crashed_process_cause_no_delay() {
    let gone = Error::Unreachable(Cause::new("it is gone"));

    let waited =
        wait_behind_hundreds(milliseconds(1), |dying| dying.store.refuse_messages(gone)).await;

    assert_eq!(waited, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn unconfirmed_provisional_grant_goes_to_the_next_waiter_after_two_seconds() {
    let [first, dying, third] = processes();
    let holder = first.holds_as(permits(1)).await;
    let _dead = dying.queues_as(permits(1)).await;
    let waiter = third.queues_as(permits(1)).await;
    dying.store.die();
    first.release(&holder).await;

    let waited = wait_of(waiter).await;

    assert!(waited <= PROVISIONAL_TTL + milliseconds(5), "{waited:?}");
}
