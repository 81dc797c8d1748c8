//! Interoperation of polling version 2 processes with queued waiters.

use std::time::Duration;

use crate::support::process::{
    DELAY, HEARTBEAT, KEY, Process, TTL, heartbeats_in, id_of, milliseconds, processes, request,
    time_to_acquire,
};
use dist_lock::Acquire;
use dist_lock::backend::SharedStr;
use dist_lock::locker::acquire::schedule::Schedule;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn one_waiter_per_process_polls_while_version_2_holds_the_lock() {
    let [process] = processes();
    let memory = process.backend.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let first = process.enqueue().await;
    let _second = process.enqueue().await;
    let heartbeats = heartbeats_in(&process, 10 * DELAY).await;
    assert!((10..=20).contains(&heartbeats), "{heartbeats} heartbeats");

    memory.release_as_version_2(&KEY.into(), &"old".into());

    let waited = time_to_acquire(first).await;
    assert!(waited <= DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn polling_of_a_version_2_holder_slows_down_when_the_fastest_waiter_leaves() {
    let [process] = processes();
    let memory = process.backend.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let _waiter = process.enqueue().await;
    let schedule = Schedule::new(milliseconds(5), None, Some(10 * DELAY));
    let impatient = process.spawn_request(Acquire { schedule, ..request(TTL, None) });
    assert_eq!(impatient.await.unwrap(), Ok(None));
    let before = process.backend.count("heartbeat");
    assert!(before > 50, "{before} heartbeats for a delay of 5 ms");

    let heartbeats = heartbeats_in(&process, 10 * DELAY).await;

    assert!((10..=21).contains(&heartbeats), "{heartbeats} heartbeats");
}

#[tokio::test(start_paused = true)]
async fn barge_window_is_capped_at_about_a_second_however_long_the_retry_delay() {
    let [process] = processes();
    let memory = process.backend.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let waiters: Vec<_> = (0..12)
        .map(|_| {
            let schedule = Schedule::new(60 * HEARTBEAT, None, None);
            process.spawn_request(Acquire { schedule, ..request(TTL, None) })
        })
        .collect();
    sleep(HEARTBEAT + DELAY).await;
    memory.release_as_version_2(&KEY.into(), &"old".into());

    for waiter in waiters {
        let began = Instant::now();
        let id = id_of(waiter).await;
        assert!(began.elapsed() <= HEARTBEAT * 3 / 2, "{:?}", began.elapsed());
        sleep(HEARTBEAT / 2).await;
        process.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn version_2_is_not_starved_by_queued_waiters() {
    assert_is_not_starved_by_waiters_with(DELAY, DELAY).await;
}

#[tokio::test(start_paused = true)]
async fn long_version_2_job_does_not_lock_out_other_version_2_processes_as_long() {
    assert_is_not_starved_by_waiters_with(DELAY, 60 * HEARTBEAT).await;
}

#[tokio::test(start_paused = true)]
async fn version_2_is_not_starved_by_waiters_with_a_shorter_retry_delay() {
    assert_is_not_starved_by_waiters_with(milliseconds(5), DELAY).await;
}

/// Acquires the lock in a loop with this retry `delay`, and holds it for `work` each time.
async fn acquire_in_loop(process: Process, delay: Duration, work: Duration) {
    loop {
        let schedule = Schedule::new(delay, None, None);
        let id = id_of(process.spawn_request(Acquire { schedule, ..request(TTL, None) })).await;
        sleep(work).await;
        process.release(&id).await;
    }
}

/// Asserts that version 2 gets the lock soon, after another version 2 process has had it for
/// `held`.
async fn assert_is_not_starved_by_waiters_with(delay: Duration, held: Duration) {
    let processes: [Process; 3] = processes();
    let memory = processes[0].backend.memory().clone();
    let key = SharedStr::from(KEY);
    assert!(memory.acquire_as_version_2(&key, &"old".into(), 2 * held));
    for process in processes {
        for _ in 0..3 {
            tokio::spawn(acquire_in_loop(process.clone(), delay, milliseconds(5)));
        }
    }
    sleep(held).await;
    memory.release_as_version_2(&key, &"old".into());
    sleep(milliseconds(60)).await;

    let began = Instant::now();
    while !memory.acquire_as_version_2(&key, &"old".into(), TTL) {
        sleep(DELAY).await;
    }

    assert!(began.elapsed() <= 4 * HEARTBEAT, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn barge_window_lasts_at_least_the_retry_delay_of_the_queued_waiters() {
    let delay = 10 * DELAY;
    let processes: [Process; 2] = processes();
    let observer = processes[0].clone();
    let memory = observer.backend.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    for process in processes {
        tokio::spawn(acquire_in_loop(process, delay, milliseconds(30)));
    }
    sleep(milliseconds(30)).await;
    memory.release_as_version_2(&KEY.into(), &"old".into());

    let (mut free_since, mut longest) = (Instant::now(), Duration::ZERO);
    for _ in 0..1000 {
        match observer.locker.read(&KEY.into()).await.unwrap() {
            Some(_) => free_since = Instant::now(),
            None => longest = longest.max(free_since.elapsed()),
        }
        sleep(milliseconds(5)).await;
    }

    assert!(longest >= delay, "{longest:?}");
}
