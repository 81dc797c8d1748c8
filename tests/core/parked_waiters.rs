//! Calls that wait in the queue are rows, which share what they can: each is still the call that it was.

use dist_lock::backend::LockMode;
use dist_lock::{Acquire, Backend};
use tokio::time::{Instant, sleep};

use crate::support::process::{BEAT, KEY, TTL, id_of, milliseconds, processes, request};

#[tokio::test(start_paused = true)]
async fn waiters_that_differ_in_one_thing_each_get_what_they_asked_for() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.listens().await;
    let plain = request(TTL, None);
    let others = [
        Acquire { owner: "another".into(), ..plain.clone() },
        Acquire { ttl: 2 * TTL, ..plain.clone() },
        Acquire { mode: LockMode::Shared, ..plain.clone() },
    ];
    let mut waiters = Vec::new();
    for request in others.iter().flat_map(|other| [&plain, other]) {
        waiters.push((request, second.asks_for(request.clone())));
        sleep(milliseconds(1)).await;
    }
    // They ask again, with what their rows say.
    second.store.memory().clear();
    first.release(&holder).await;

    for (request, waiter) in waiters {
        let id = id_of(waiter).await;
        let held = second.store.read(&KEY.into()).await.unwrap().unwrap();
        assert_eq!(second.locker.leases().ttl(&id), Some(request.ttl));
        assert_eq!((held.owner.as_deref(), held.mode), (Some(&*request.owner), request.mode));
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_that_are_alike_each_count_their_time_from_their_own_call() {
    let [first, second] = processes();
    first.holds(TTL).await;
    second.listens().await;
    let mut waiters = Vec::new();
    for _ in 0..2 {
        waiters.push((Instant::now(), second.asks(TTL, Some(3 * BEAT))));
        sleep(BEAT).await;
    }

    for (began, waiter) in waiters {
        assert_eq!(waiter.await.unwrap(), Ok(None));
        assert_eq!(began.elapsed(), 3 * BEAT);
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_is_told_all_its_attempts_and_all_its_time() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.listens().await;
    let (began, waiter) = (Instant::now(), second.queues().await);
    sleep(BEAT / 2).await;

    first.release(&holder).await;

    let lock = waiter.await.unwrap().unwrap().unwrap();
    assert_eq!((lock.attempts, lock.was_contended, lock.waited), (2, true, began.elapsed()));
}
