//! Processes that may not publish or subscribe, whose first poller joins the queue after a second.

use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::*;
use crate::support::flaky::Flaky;
use crate::support::lock_modes::permits;
use crate::support::process::KEY;

fn pollers<const COUNT: usize>() -> [Process; COUNT] {
    let memory = Arc::default();
    std::array::from_fn(|_| Process::with(Flaky::without_pubsub(&memory)))
}

#[tokio::test(start_paused = true)]
async fn overlapping_readers_do_not_starve_a_writer() {
    let [writer, readers @ ..] = pollers::<3>();
    for reader in readers {
        tokio::spawn(async move {
            loop {
                let id = reader.hold_as(SHARED).await;
                sleep(4 * DELAY).await;
                reader.release(&id).await;
            }
        });
        sleep(DELAY).await;
    }

    timeout(2 * HEARTBEAT, writer.hold(TTL)).await.expect("the writer is not starved");
}

#[tokio::test(start_paused = true)]
async fn only_the_head_joins_and_only_after_a_second() {
    for mode in [EXCLUSIVE, SHARED] {
        let [holder, poller] = pollers();
        holder.hold(TTL).await;
        let head = poller.enqueue_as(mode).await;
        for _ in 0..5 {
            poller.enqueue_as(mode).await;
        }

        sleep(HEARTBEAT - DELAY).await;
        assert_eq!(holder.count_waiters().await, 0);
        sleep(2 * DELAY).await;
        assert_eq!(holder.count_waiters().await, 1);

        head.abort();
        sleep(2 * DELAY).await;
        assert_eq!(holder.count_waiters().await, 1, "the next head does not start over");
        assert_eq!(poller.backend.count("heartbeat"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_makes_the_next_head_poll_for_a_second_again() {
    let [holder, poller] = pollers();
    let id = holder.hold(TTL).await;
    let (head, _next) = (poller.enqueue().await, poller.enqueue().await);
    sleep(2 * HEARTBEAT).await;

    holder.release(&id).await;
    id_of(head).await;

    sleep(HEARTBEAT - DELAY).await;
    assert_eq!(holder.count_waiters().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_poller_leaves_the_queue_when_its_time_or_its_retries_run_out() {
    let limit = 5 * HEARTBEAT;
    for (retries, timeout) in [(None, Some(limit)), (Some(1), None)] {
        let [holder, poller] = pollers();
        holder.hold(TTL).await;
        let schedule = Schedule::new(limit, retries, timeout);
        let waiting = poller.spawn_request(Acquire { schedule, ..request(TTL, None) });
        sleep(limit - DELAY).await;
        assert_eq!(holder.count_waiters().await, 1);

        assert_eq!(waiting.await.unwrap(), Ok(None));

        sleep(milliseconds(1)).await;
        assert_eq!(holder.count_waiters().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_retry_delay_misses_no_handoff() {
    for ttl in [TTL, milliseconds(300)] {
        let [holder, poller] = pollers();
        let id = holder.hold(10 * TTL).await;
        let schedule = Schedule::new(10 * TTL, None, None);
        let waiting = poller.spawn_request(Acquire { schedule, ..request(ttl, None) });
        sleep(2 * TTL + milliseconds(10)).await;

        holder.release(&id).await;

        assert!(!holder.try_acquire_as(EXCLUSIVE).await);
        assert!(time_to_acquire(waiting).await < ttl.min(HEARTBEAT));
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_poller_finds_its_handoff_behind_an_earlier_multi_lock_call() {
    let [process] = pollers();
    let other =
        id_of(process.spawn_request(Acquire { key: "a".into(), ..request(TTL, None) })).await;
    let id = process.hold(TTL).await;
    let (locker, keys) = (process.locker.clone(), vec!["a".into(), KEY.into()]);
    tokio::spawn(async move { locker.acquire_all(keys, request(TTL, None)).await });
    let waiting = process.enqueue().await;
    sleep(2 * HEARTBEAT).await;
    process.locker.release(&"a".into(), &other).await.unwrap();
    sleep(HEARTBEAT).await;

    process.release(&id).await;

    timeout(2 * DELAY, id_of(waiting)).await.expect("the poller confirms its grant");
}

const HOLD: Duration = Duration::from_millis(5);
const RUN_TIME: Duration = Duration::from_secs(10);

/// Lets the processes take the lock in a loop. Returns the fraction of the time in which it was in
/// use, and the longest wait.
async fn contend(processes: &[Process], retry_delay: Duration) -> (f64, Duration) {
    let end = Instant::now() + RUN_TIME;
    let loops = processes.iter().map(|process| async move {
        let mut waits = Vec::new();
        while Instant::now() < end {
            let (started, schedule) = (Instant::now(), Schedule::new(retry_delay, None, None));
            let id = id_of(process.spawn_request(Acquire { schedule, ..request(TTL, None) })).await;
            waits.push(started.elapsed());
            sleep(HOLD).await;
            process.release(&id).await;
        }
        waits
    });
    let waits = join_all(loops).await.concat();
    (waits.len() as f64 * HOLD.div_duration_f64(RUN_TIME), waits.into_iter().max().unwrap())
}

#[tokio::test(start_paused = true)]
async fn handoffs_between_pollers_keep_the_lock_in_use() {
    for (count, retry_delay) in [(32, DELAY), (8, 4 * DELAY), (100, DELAY)] {
        let (utilization, longest_wait) = contend(&pollers::<100>()[..count], retry_delay).await;

        assert!(utilization > 0.8, "{count} pollers: {utilization}");
        assert!(longest_wait < 2 * HEARTBEAT, "{count} pollers: {longest_wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_poller_returns_to_its_retry_delay_while_the_queue_stands_still() {
    let [holder, poller] = pollers();
    holder.hold(TTL).await;
    let _waiting = poller.enqueue().await;
    sleep(2 * HEARTBEAT).await;
    let before = poller.backend.count("acquire");

    sleep(20 * DELAY).await;

    assert!(poller.backend.count("acquire") - before <= 20);
}

#[tokio::test(start_paused = true)]
async fn a_poller_stays_out_of_the_queue_while_a_subscribed_waiter_is_in_it() {
    let memory = Arc::default();
    let (subscribed, poller) =
        (Process::on(&memory), Process::with(Flaky::without_pubsub(&memory)));
    subscribed.hold(TTL).await;
    let _polling = poller.enqueue().await;
    sleep(2 * HEARTBEAT).await;

    let waiting = subscribed.enqueue().await;
    sleep(2 * DELAY).await;
    assert_eq!(subscribed.count_waiters().await, 1, "the poller has left");

    waiting.abort();
    sleep(2 * DELAY).await;
    assert_eq!(subscribed.count_waiters().await, 1, "the poller is back");
}

fn unsubscribed<const COUNT: usize>() -> [Process; COUNT] {
    let processes = processes();
    for process in &processes {
        process.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no SUBSCRIBE")));
    }
    processes
}

#[tokio::test(start_paused = true)]
async fn a_handoff_to_a_poller_stands_although_its_message_has_no_receiver() {
    for mode in [EXCLUSIVE, SHARED] {
        let [holder, poller] = unsubscribed();
        let id = holder.hold(TTL).await;
        let waiting = poller.enqueue_as(mode).await;
        sleep(2 * HEARTBEAT).await;

        holder.release(&id).await;

        assert!(!holder.try_acquire_as(EXCLUSIVE).await);
        assert!(time_to_acquire(waiting).await <= DELAY);
    }
}

#[tokio::test(start_paused = true)]
async fn version_2_gets_a_turn_between_pollers_that_may_publish() {
    let processes = unsubscribed::<3>();
    let (memory, key, old) = (processes[0].backend.memory().clone(), KEY.into(), "old".into());
    assert!(memory.acquire_as_version_2(&key, &old, 2 * HEARTBEAT));
    for process in processes {
        tokio::spawn(async move {
            loop {
                let id = process.hold(TTL).await;
                sleep(2 * HEARTBEAT).await;
                process.release(&id).await;
            }
        });
    }
    sleep(3 * HEARTBEAT).await;

    let polls = async {
        while !memory.acquire_as_version_2(&key, &old, TTL) {
            sleep(DELAY).await;
        }
    };

    timeout(TTL, polls).await.expect("a barge window opens");
}

#[tokio::test(start_paused = true)]
async fn readers_follow_their_head_unless_they_began_after_a_writer_joined() {
    let [writer, reader] = pollers();
    let id = writer.hold(TTL).await;
    let early = join_all((0..10).map(|_| reader.enqueue_as(SHARED))).await;
    let _writing = writer.enqueue().await;
    sleep(2 * HEARTBEAT).await;
    let late = reader.enqueue_as(SHARED).await;

    writer.release(&id).await;
    sleep(2 * DELAY).await;

    assert!(early.iter().all(|call| call.is_finished()));
    assert!(!late.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_backlog_of_permits_delays_a_writer_by_one_turn() {
    let [writer, worker] = pollers();
    let id = writer.hold(TTL).await;
    for _ in 0..1000 {
        let worker = worker.clone();
        tokio::spawn(async move {
            let id = worker.hold_as(permits(2)).await;
            sleep(DELAY).await;
            worker.release(&id).await;
        });
    }
    sleep(DELAY).await;
    let writing = writer.enqueue().await;
    sleep(2 * HEARTBEAT).await;

    writer.release(&id).await;

    assert!(time_to_acquire(writing).await < 2 * HEARTBEAT);
    assert!(worker.backend.count("release") > 20);
}
