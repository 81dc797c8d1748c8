//! Waiting in the backend's queue, from one process and from several.

use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use crate::support::process::{
    DELAY, HEARTBEAT, KEY, PendingAcquire, Process, TTL, dump, heartbeats_in, id_of, milliseconds,
    processes, request, time_to_acquire,
};
use dist_lock::backend::Mode;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Error};
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn waiters_of_one_process_are_served_in_fifo_order() {
    let [process] = processes();
    let mut holder = process.hold(TTL).await;
    let waiters: Vec<PendingAcquire> = (0..50).map(|_| process.spawn_waiter()).collect();
    sleep(HEARTBEAT).await;

    for waiter in waiters {
        assert!(!waiter.is_finished());
        process.release(&holder).await;
        holder = id_of(waiter).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_of_several_processes_are_served_in_fifo_order_without_a_gap() {
    let processes: [Process; 4] = processes();
    let mut holder = (0, processes[0].hold(TTL).await);
    let mut waiters = Vec::new();
    for turn in [2, 1, 3, 0, 0, 3, 1, 2, 2, 0] {
        waiters.push((turn, processes[turn].enqueue().await));
    }
    sleep(3 * HEARTBEAT).await;

    for (process, waiter) in waiters {
        let released = Instant::now();
        processes[holder.0].release(&holder.1).await;
        holder = (process, id_of(waiter).await);
        assert_eq!(released.elapsed(), Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn new_caller_does_not_overtake_waiters() {
    let [first, second, third] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    first.release(&holder).await;

    assert_eq!(third.spawn_acquire(TTL, Some(Duration::ZERO)).await.unwrap(), Ok(None));

    id_of(waiter).await;
}

#[tokio::test(start_paused = true)]
async fn process_sends_one_heartbeat_per_key_however_many_callers_wait() {
    let [holder, waiting] = processes();
    holder.hold(TTL).await;
    let _waiters: Vec<PendingAcquire> = (0..100).map(|_| waiting.spawn_waiter()).collect();
    sleep(milliseconds(1)).await;
    let acquires = waiting.backend.count("acquire");

    sleep(10 * HEARTBEAT).await;

    let heartbeats = waiting.backend.count("heartbeat");
    assert!((9..=11).contains(&heartbeats), "{heartbeats} heartbeats in ten seconds");
    assert_eq!(waiting.backend.count("acquire"), acquires);
}

#[tokio::test(start_paused = true)]
async fn heartbeat_slows_down_when_the_waiter_with_a_short_ttl_leaves() {
    let [holder, waiting] = processes();
    holder.hold(TTL).await;
    let _waiter = waiting.enqueue().await;
    let impatient = waiting.spawn_acquire(milliseconds(20), Some(HEARTBEAT));
    assert_eq!(impatient.await.unwrap(), Ok(None));
    let before = waiting.backend.count("heartbeat");
    assert!(before > 50, "{before} heartbeats for a TTL of 20 ms");

    let heartbeats = heartbeats_in(&waiting, 10 * HEARTBEAT).await;

    assert!((9..=12).contains(&heartbeats), "{heartbeats} heartbeats in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn unreachable_key_fails_only_its_own_waiters() {
    let [holder, waiting] = processes();
    let mut waiters = Vec::new();
    for name in ["cut off", "a", "b", "c", "d", "e"] {
        let for_key = || Acquire { key: name.into(), ..request(10 * TTL, None) };
        id_of(holder.spawn_request(for_key())).await;
        waiters.push(waiting.spawn_request(for_key()));
    }
    sleep(HEARTBEAT).await;
    waiting.backend.set_service_time(milliseconds(1));
    waiting.backend.cut_off("cut off".into());

    let heartbeats = heartbeats_in(&waiting, 20 * HEARTBEAT).await;

    assert!(heartbeats < 150, "{heartbeats} heartbeats for six keys in twenty seconds");
    let mut waiters = waiters.into_iter();
    let cut_off = waiters.next().unwrap();
    assert!(cut_off.is_finished(), "the retry budget is exhausted");
    assert!(matches!(cut_off.await.unwrap(), Err(Error::Unknown(_))));
    assert!(waiters.all(|waiter| !waiter.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn handoff_between_processes_costs_one_release_and_one_confirmation() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    let before = (first.backend.requests().len(), second.backend.requests().len());

    first.release(&holder).await;
    id_of(waiter).await;
    sleep(HEARTBEAT / 2).await;

    let requests =
        (first.backend.requests().len() - before.0, second.backend.requests().len() - before.1);
    assert_eq!(requests, (1, 1), "the release also grants the lock");
}

#[tokio::test(start_paused = true)]
async fn waiter_that_times_out_leaves_the_queue() {
    let [first, second, third] = processes();
    let holder = first.hold(TTL).await;
    let impatient = second.spawn_acquire(TTL, Some(HEARTBEAT));
    sleep(milliseconds(1)).await;
    let patient = third.enqueue().await;

    assert_eq!(impatient.await.unwrap(), Ok(None));
    sleep(milliseconds(1)).await;
    let released = Instant::now();
    first.release(&holder).await;

    id_of(patient).await;
    assert_eq!(released.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn aborted_waiter_leaves_nothing_behind() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;

    waiter.abort();
    sleep(milliseconds(1)).await;
    first.release(&holder).await;

    let left = dump(first.backend.memory()).await;
    assert!(left.contains("by_key: {}"), "{left}");
}

#[tokio::test(start_paused = true)]
async fn shortening_a_lock_wakes_the_first_waiter() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    sleep(HEARTBEAT / 10).await;

    first.locker.extend(&KEY.into(), &holder, 100.0).await.unwrap();

    let waited = time_to_acquire(waiter).await;
    assert!((milliseconds(100)..=milliseconds(110)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn wait_ends_with_its_last_retry() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let began = Instant::now();

    let schedule = Schedule::new(DELAY, Some(10), None);
    let (key, owner) = (KEY.into(), "".into());
    let request = Acquire::new(key, owner, TTL, schedule);

    assert_eq!(second.locker.acquire(request).await, Ok(None));
    let waited = began.elapsed();
    assert!((10 * DELAY..=10 * DELAY + milliseconds(2)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn server_without_a_queue_is_polled() {
    let backend = Flaky::without_queue();
    let process = Process::with(backend);
    let holder = process.hold(TTL).await;
    let waiter = process.enqueue().await;

    sleep(10 * DELAY).await;
    let tries = process.backend.count("acquire");
    assert!((10..=13).contains(&tries), "{tries} tries");
    assert_eq!(process.backend.count("heartbeat"), 0);
    process.release(&holder).await;

    assert!(time_to_acquire(waiter).await <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn backend_with_a_queue_reports_queue_mode() {
    let [process] = processes();

    assert_eq!(process.locker.info("").await, Ok(Mode::Queue));
}

#[tokio::test(start_paused = true)]
async fn refused_pubsub_falls_back_to_polling_and_mode_gives_the_reason() {
    let [first, second] = processes();
    let refusal = Error::Redis { code: "NOPERM".into(), message: "no channels".into() };
    second.backend.refuse_subscriptions(refusal);
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    sleep(10 * DELAY).await;
    first.release(&holder).await;

    assert!(time_to_acquire(waiter).await <= DELAY);
    assert_eq!(second.backend.count("heartbeat"), 0);
    let Ok(Mode::Classic(reason)) = second.locker.info("").await else {
        panic!("expected polling mode")
    };
    assert!(reason.contains("NOPERM no channels"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn server_that_refuses_pubsub_with_oom_still_reports_queue_mode() {
    let [process] = processes();
    process
        .backend
        .refuse_subscriptions(Error::Redis { code: "OOM".into(), message: "full".into() });

    assert_eq!(process.locker.info("").await, Ok(Mode::Queue));
}

#[tokio::test(start_paused = true)]
async fn flapping_subscription_is_restored_about_once_a_second() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let _waiter = second.enqueue().await;

    for _ in 0..10_000 {
        second.backend.lose_subscription();
        sleep(milliseconds(1)).await;
    }

    let subscriptions = second.backend.subscriptions();
    assert!((10..=20).contains(&subscriptions), "{subscriptions} subscriptions in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn tokens_increase_with_every_grant_even_after_data_loss() {
    let [first, second] = processes();
    let mut last = None;
    for round in 0..10 {
        let process = if round % 2 == 0 { &first } else { &second };
        let lock = process.spawn_waiter().await.unwrap().unwrap().unwrap();
        assert!(lock.token > last, "{:?} after {last:?}", lock.token);
        last = lock.token;
        process.release(&lock.id).await;
        sleep(HEARTBEAT).await;
        if round == 5 {
            first.backend.memory().clear();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_reply_does_not_delay_an_acquire_of_another_lock() {
    let [process] = processes();
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(6000))]);
    let first = process.enqueue().await;
    process.subscribe().await;

    let request = Acquire { key: "another".into(), ..request(TTL, None) };

    assert_eq!(time_to_acquire(process.spawn_request(request)).await, Duration::ZERO);
    assert!(!first.is_finished());
}

#[tokio::test(start_paused = true)]
async fn callers_that_never_queue_open_no_subscription() {
    let [holder, process] = processes();
    holder.hold(TTL).await;
    assert_eq!(process.spawn_acquire(TTL, Some(Duration::ZERO)).await.unwrap(), Ok(None));
    process.backend.set_has_queue(false);

    assert_eq!(process.spawn_acquire(TTL, Some(HEARTBEAT)).await.unwrap(), Ok(None));

    assert_eq!(process.backend.subscriptions(), 0);
}

#[tokio::test(start_paused = true)]
async fn waiter_that_leaves_during_a_heartbeat_makes_no_other_waiter_retry() {
    let [holder, waiting] = processes();
    holder.hold(TTL).await;
    let leaving = waiting.enqueue().await;
    let _stay = [waiting.enqueue().await, waiting.enqueue().await];
    let sent = waiting.backend.count("acquire");
    waiting.backend.inject_for("heartbeat", [Fault::Slow(DELAY)]);
    while waiting.backend.count("heartbeat") == 0 {
        sleep(milliseconds(1)).await;
    }

    leaving.abort();
    sleep(2 * DELAY).await;

    assert_eq!(waiting.backend.count("acquire"), sent);
}

#[tokio::test(start_paused = true)]
async fn redis_error_ends_a_queued_wait_at_once() {
    let [holder, waiting] = processes();
    holder.hold(TTL).await;
    let waiter = waiting.enqueue().await;
    waiting.backend.inject_for("heartbeat", [Fault::Refused]);

    let result = timeout(2 * HEARTBEAT, waiter).await.expect("the wait ends").unwrap();

    assert!(matches!(result, Err(Error::Redis { .. })), "{result:?}");
}
