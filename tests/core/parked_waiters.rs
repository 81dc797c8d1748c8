//! Parked waiters share their common request data, but each keeps its own parameters.

use dist_lock::backend::LockMode;
use dist_lock::{Acquire, Backend};
use tokio::time::{Instant, sleep};

use crate::support::process::{BEAT, KEY, TTL, id_of, milliseconds, processes, request};

#[tokio::test(start_paused = true)]
async fn parked_waiters_keep_their_own_owner_ttl_and_mode() {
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
    // Data loss makes the waiters retry with their parked parameters.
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
async fn identical_waiters_each_keep_their_own_deadline() {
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
async fn parked_waiter_reports_all_attempts_and_its_total_wait_time() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.listens().await;
    let (began, waiter) = (Instant::now(), second.queues().await);
    sleep(BEAT / 2).await;

    first.release(&holder).await;

    let lock = waiter.await.unwrap().unwrap().unwrap();
    assert_eq!((lock.attempts, lock.was_contended, lock.waited), (2, true, began.elapsed()));
}
