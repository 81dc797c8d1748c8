//! Processes of version 2, which poll, beside those that queue; on a clock that is paused.

use std::time::Duration;

use crate::support::process::{
    BEAT, DELAY, KEY, Process, TTL, beats_in, id_of, milliseconds, processes, request, wait_of,
};
use dist_lock::Acquire;
use dist_lock::backend::SharedStr;
use dist_lock::locker::acquire::schedule::Schedule;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn while_a_version_2_process_holds_the_lock_one_waiter_per_process_looks_each_delay() {
    let [process] = processes();
    let memory = process.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let first = process.queues().await;
    let _second = process.queues().await;
    let beats = beats_in(&process, 10 * DELAY).await;
    assert!((10..=20).contains(&beats), "{beats} beats");

    memory.release_as_version_2(&KEY.into(), &"old".into());

    let waited = wait_of(first).await;
    assert!(waited <= DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_version_2_process_is_looked_at_no_more_often_than_those_ask_for_who_still_wait() {
    let [process] = processes();
    let memory = process.store.memory().clone();
    assert!(memory.acquire_as_version_2(&KEY.into(), &"old".into(), TTL));
    let _waiter = process.queues().await;
    let schedule = Schedule::new(milliseconds(5), None, Some(10 * DELAY));
    let hasty = process.asks_for(Acquire { schedule, ..request(TTL, None) });
    assert_eq!(hasty.await.unwrap(), Ok(None));
    let before = process.store.count("beat");
    assert!(before > 50, "{before} beats for a delay of 5 ms");

    let beats = beats_in(&process, 10 * DELAY).await;

    assert!((10..=21).contains(&beats), "{beats} beats");
}

#[tokio::test(start_paused = true)]
async fn the_lock_is_left_to_version_2_for_little_more_than_a_second_however_seldom_others_try() {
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
async fn a_version_2_process_that_polls_is_not_starved_by_those_who_queue() {
    assert_is_not_starved_by_waiters_with(DELAY, DELAY).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_job_of_one_version_2_process_shuts_no_other_out_for_as_long() {
    assert_is_not_starved_by_waiters_with(DELAY, 60 * BEAT).await;
}

#[tokio::test(start_paused = true)]
async fn a_version_2_process_that_polls_is_not_starved_by_those_who_would_poll_faster() {
    assert_is_not_starved_by_waiters_with(milliseconds(5), DELAY).await;
}

/// Wants the lock all the time, would poll every `delay`, and works for so long under it.
async fn takes_turns(process: Process, delay: Duration, work: Duration) {
    loop {
        let schedule = Schedule::new(delay, None, None);
        let id = id_of(process.asks_for(Acquire { schedule, ..request(TTL, None) })).await;
        sleep(work).await;
        process.release(&id).await;
    }
}

/// Another process of version 2 held the lock for so long.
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
async fn the_lock_is_left_to_version_2_for_as_long_as_those_who_queue_would_take_to_try_again() {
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
