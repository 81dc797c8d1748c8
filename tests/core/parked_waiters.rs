//! Parked waiters share their common request data, but each keeps its own parameters.

use dist_lock::backend::LockMode;
use dist_lock::{Acquire, Backend};
use tokio::time::{Instant, sleep};

use crate::support::process::{HEARTBEAT, KEY, TTL, id_of, milliseconds, processes, request};

#[tokio::test(start_paused = true)]
async fn parked_waiters_keep_their_own_owner_ttl_and_mode() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    second.subscribe().await;
    let plain = request(TTL, None);
    let others = [
        Acquire { owner: "another".into(), ..plain.clone() },
        Acquire { ttl: 2 * TTL, ..plain.clone() },
        Acquire { mode: LockMode::Shared, ..plain.clone() },
    ];
    let mut waiters = Vec::new();
    for request in others.iter().flat_map(|other| [&plain, other]) {
        waiters.push((request, second.spawn_request(request.clone())));
        sleep(milliseconds(1)).await;
    }
    // Data loss makes the waiters retry with their parked parameters.
    second.backend.memory().clear();
    first.release(&holder).await;

    for (request, waiter) in waiters {
        let id = id_of(waiter).await;
        let held = second.backend.read(&KEY.into()).await.unwrap().unwrap();
        assert_eq!(second.locker.leases().ttl(&id), Some(request.ttl));
        assert_eq!((held.owner.as_deref(), held.mode), (Some(&*request.owner), request.mode));
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn identical_waiters_each_keep_their_own_deadline() {
    let [first, second] = processes();
    first.hold(TTL).await;
    second.subscribe().await;
    let mut waiters = Vec::new();
    for _ in 0..2 {
        waiters.push((Instant::now(), second.spawn_acquire(TTL, Some(3 * HEARTBEAT))));
        sleep(HEARTBEAT).await;
    }

    for (began, waiter) in waiters {
        assert_eq!(waiter.await.unwrap(), Ok(None));
        assert_eq!(began.elapsed(), 3 * HEARTBEAT);
    }
}

#[tokio::test(start_paused = true)]
async fn parked_waiter_reports_all_attempts_and_its_total_wait_time() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    second.subscribe().await;
    let (began, waiter) = (Instant::now(), second.enqueue().await);
    sleep(HEARTBEAT / 2).await;

    first.release(&holder).await;

    let lock = waiter.await.unwrap().unwrap().unwrap();
    assert_eq!((lock.attempts, lock.was_contended, lock.waited), (2, true, began.elapsed()));
}
