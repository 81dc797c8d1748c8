//! Fairness between polling callers and queued waiters.

use std::sync::Arc;

use super::*;
use crate::support::multi_lock::process_on;
use crate::support::process::KEY;
use crate::support::{acquires, waiter};
use dist_lock::Backend;
use dist_lock::backend::Wait;

#[tokio::test(start_paused = true)]
async fn polling_caller_is_not_starved_by_queued_waiters() {
    let [first, second, poller] = processes();
    keep_busy(&[first, second]);
    poller.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    sleep(HEARTBEAT).await;

    for _ in 0..10 {
        let id = timeout(HEARTBEAT, poller.hold(TTL)).await.expect("the caller is not starved");
        poller.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn slowly_polling_caller_is_not_starved_by_queued_waiters() {
    let [first, second, poller] = processes();
    keep_busy(&[first, second]);
    poller.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    sleep(HEARTBEAT).await;

    for _ in 0..5 {
        let schedule = Schedule::new(HEARTBEAT, None, None);
        let waiter_task = poller.spawn_request(Acquire { schedule, ..request(TTL, None) });
        let id =
            timeout(5 * HEARTBEAT, id_of(waiter_task)).await.expect("the caller is not starved");
        poller.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn short_retry_delay_applies_behind_a_caller_with_a_long_one() {
    for is_subscribed in [false, true] {
        let [first, second] = processes();
        if is_subscribed {
            second.subscribe().await;
        }
        second.backend.set_has_queue(false);
        let holder = first.hold(TTL).await;
        let schedule = Schedule::new(100 * DELAY, None, None);
        let slow = second.spawn_request(Acquire { schedule, ..request(TTL, None) });
        sleep(milliseconds(1)).await;
        let fast = second.spawn_waiter();
        sleep(DELAY).await;

        first.release(&holder).await;

        let id = timeout(2 * DELAY, id_of(slow)).await.expect("the lock is free");
        second.release(&id).await;
        timeout(2 * DELAY, id_of(fast)).await.expect("the lock is free again");
    }
}

#[tokio::test(start_paused = true)]
async fn short_retry_delay_stops_applying_when_its_caller_leaves() {
    let [first, second] = processes();
    second.backend.set_has_queue(false);
    first.hold(TTL).await;
    let schedule = Schedule::new(HEARTBEAT, None, None);
    let _slow = second.spawn_request(Acquire { schedule, ..request(TTL, None) });
    sleep(milliseconds(1)).await;
    assert_eq!(second.spawn_acquire(TTL, Some(4 * DELAY)).await.unwrap(), Ok(None));
    let before = second.backend.count("acquire");

    sleep(10 * HEARTBEAT).await;

    let tries = second.backend.count("acquire") - before;
    assert!(tries <= 11, "{tries} tries in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn departed_slow_poller_costs_queued_waiters_less_than_half_their_throughput() {
    let [first, second, poller] = processes();
    keep_busy(&[first.clone(), second]);
    poller.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    sleep(HEARTBEAT).await;
    let schedule = Schedule::new(HEARTBEAT, None, None);
    let id = id_of(poller.spawn_request(Acquire { schedule, ..request(TTL, None) })).await;
    poller.release(&id).await;

    let before = first.backend.count("release");
    sleep(10 * HEARTBEAT).await;
    let turns = first.backend.count("release") - before;

    assert!(turns > 500, "{turns} turns instead of 1000");
}

#[tokio::test(start_paused = true)]
async fn polling_caller_joins_the_queue_as_soon_as_its_node_is_subscribed() {
    let [first, second] = processes();
    second.subscribe().await;
    second.backend.set_has_queue(false);
    first.hold(TTL).await;
    let schedule = Schedule::new(10 * HEARTBEAT, None, None);
    let _polls = second.spawn_request(Acquire { schedule, ..request(TTL, None) });
    sleep(DELAY).await;

    second.backend.set_has_queue(true);
    second.backend.restore_node_subscription();

    sleep(DELAY).await;
    assert_eq!(first.count_waiters().await, 1);
}

/// Uses the real clock, because a due timer takes no time on a paused one.
#[tokio::test]
async fn multi_lock_behind_other_callers_does_not_report_busy_on_an_unresponsive_backend() {
    let memory = Arc::default();
    let (backend, locker) = process_on(&memory);
    backend.refuse_subscriptions(Error::Settings("no channels".into()));
    assert!(acquires(&memory.client(), "a", "x", TTL).await);
    // The delay makes both callers see a busy reply before either joins the local queue.
    backend.inject_always(Fault::ReplyDelayed(milliseconds(10)));
    let both = |limit| {
        let schedule = Schedule::new(DELAY, None, Some(milliseconds(limit)));
        let request = Acquire::new("".into(), "".into(), TTL, schedule);
        locker.acquire_all(vec!["a".into(), "b".into()], request)
    };
    let falls_silent = async {
        sleep(milliseconds(200)).await;
        backend.inject_always(Fault::NoReply);
    };

    let (first, second, ()) = tokio::join!(both(2200), both(2000), falls_silent);

    assert!(first.is_err() && second.is_err(), "{first:?}, {second:?}");
}

#[tokio::test(start_paused = true)]
async fn single_poll_does_not_leave_the_lock_idle_for_long() {
    let [first, second, poller] = processes();
    keep_busy(&[first, second]);
    sleep(HEARTBEAT).await;

    poller
        .backend
        .acquire(&KEY.into(), &waiter("polls", TTL), Wait::Poll(HEARTBEAT))
        .await
        .unwrap();

    sleep(10 * HEARTBEAT).await;
    for _ in 0..200 {
        assert!(
            poller.backend.read(&KEY.into()).await.unwrap().is_some(),
            "the lock was left idle"
        );
        sleep(HEARTBEAT / 5).await;
    }
}
