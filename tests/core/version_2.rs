//! Interoperation of polling version 2 processes with queued waiters.

use std::time::Duration;

use crate::support::process::{
    BEAT, DELAY, KEY, Process, TTL, beats_in, id_of, milliseconds, processes, request, wait_of,
};
use dist_lock::Acquire;
use dist_lock::backend::SharedStr;
use dist_lock::locker::acquire::schedule::Schedule;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn one_waiter_per_process_polls_while_version_2_holds_the_lock() {
    let [process] = processes();
    let memory = process.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let first = process.queues().await;
    let _second = process.queues().await;
    let beats = beats_in(&process, 10 * DELAY).await;
    assert!((10..=20).contains(&beats), "{beats} heartbeats");

    memory.release_as_version_2(&KEY.into(), &"old".into());

    let waited = wait_of(first).await;
    assert!(waited <= DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn polling_of_a_version_2_holder_slows_down_when_the_fastest_waiter_leaves() {
    let [process] = processes();
    let memory = process.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let _waiter = process.queues().await;
    let schedule = Schedule::new(milliseconds(5), None, Some(10 * DELAY));
    let hasty = process.asks_for(Acquire { schedule, ..request(TTL, None) });
    assert_eq!(hasty.await.unwrap(), Ok(None));
    let before = process.store.count("heartbeat");
    assert!(before > 50, "{before} heartbeats for a delay of 5 ms");

    let beats = beats_in(&process, 10 * DELAY).await;

    assert!((10..=21).contains(&beats), "{beats} heartbeats");
}

#[tokio::test(start_paused = true)]
async fn barge_window_is_capped_at_about_a_second_however_long_the_retry_delay() {
    let [process] = processes();
    let memory = process.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let waiters: Vec<_> = (0..12)
        .map(|_| {
            let schedule = Schedule::new(60 * BEAT, None, None);
            process.asks_for(Acquire { schedule, ..request(TTL, None) })
        })
        .collect();
    sleep(BEAT + DELAY).await;
    memory.release_as_version_2(&KEY.into(), &"old".into());

    for waiter in waiters {
        let began = Instant::now();
        let id = id_of(waiter).await;
        assert!(began.elapsed() <= BEAT * 3 / 2, "{:?}", began.elapsed());
        sleep(BEAT / 2).await;
        process.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn version_2_is_not_starved_by_queued_waiters() {
    assert_is_not_starved_by_waiters_with(DELAY, DELAY).await;
}

#[tokio::test(start_paused = true)]
async fn long_version_2_job_does_not_lock_out_other_version_2_processes_as_long() {
    assert_is_not_starved_by_waiters_with(DELAY, 60 * BEAT).await;
}

#[tokio::test(start_paused = true)]
async fn version_2_is_not_starved_by_waiters_with_a_shorter_retry_delay() {
    assert_is_not_starved_by_waiters_with(milliseconds(5), DELAY).await;
}

/// Acquires the lock in a loop with this retry `delay`, and holds it for `work` each time.
async fn takes_turns(process: Process, delay: Duration, work: Duration) {
    loop {
        let schedule = Schedule::new(delay, None, None);
        let id = id_of(process.asks_for(Acquire { schedule, ..request(TTL, None) })).await;
        sleep(work).await;
        process.release(&id).await;
    }
}

/// Asserts that version 2 gets the lock soon, after another version 2 process has had it for
/// `held`.
async fn assert_is_not_starved_by_waiters_with(delay: Duration, held: Duration) {
    let processes: [Process; 3] = processes();
    let memory = processes[0].store.memory().clone();
    let key = SharedStr::from(KEY);
    assert!(memory.acquire_as_version_2(&key, &"old".into(), 2 * held));
    for process in processes {
        for _ in 0..3 {
            tokio::spawn(takes_turns(process.clone(), delay, milliseconds(5)));
        }
    }
    sleep(held).await;
    memory.release_as_version_2(&key, &"old".into());
    sleep(milliseconds(60)).await;

    let began = Instant::now();
    while !memory.acquire_as_version_2(&key, &"old".into(), TTL) {
        sleep(DELAY).await;
    }

    assert!(began.elapsed() <= 4 * BEAT, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn barge_window_lasts_at_least_the_retry_delay_of_the_queued_waiters() {
    let delay = 10 * DELAY;
    let processes: [Process; 2] = processes();
    let looks = processes[0].clone();
    let memory = looks.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    for process in processes {
        tokio::spawn(takes_turns(process, delay, milliseconds(30)));
    }
    sleep(milliseconds(30)).await;
    memory.release_as_version_2(&KEY.into(), &"old".into());

    let (mut free_since, mut longest) = (Instant::now(), Duration::ZERO);
    for _ in 0..1000 {
        match looks.locker.read(&KEY.into()).await.unwrap() {
            Some(_) => free_since = Instant::now(),
            None => longest = longest.max(free_since.elapsed()),
        }
        sleep(milliseconds(5)).await;
    }

    assert!(longest >= delay, "{longest:?}");
}
