//! How faults affect waiters: lost messages, replies and subscriptions, unresponsive servers, and
//! data loss.

use std::time::Duration;

use crate::support::acquires;
use crate::support::flaky::Fault;
use crate::support::lock_modes::{EXCLUSIVE, SHARED};
use crate::support::process::{
    HEARTBEAT, KEY, Process, RETRY_BUDGET, TTL, id_of, milliseconds, processes, time_to_acquire,
    time_to_acquire_all,
};
use dist_lock::backend::Waiter;
use dist_lock::{Backend, Error};
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn lost_message_delays_a_waiter_by_at_most_one_heartbeat() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    sleep(HEARTBEAT / 10).await;
    second.backend.drop_messages(true);

    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;
    assert!((milliseconds(1)..=HEARTBEAT).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_message_delays_a_waiter_by_at_most_half_of_a_short_ttl() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.spawn_acquire(milliseconds(400), None);
    sleep(milliseconds(10)).await;
    second.backend.drop_messages(true);

    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= milliseconds(200), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiters_of_a_process_rejoin_the_queue_in_order_after_data_loss() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let mut waiters = Vec::new();
    for _ in 0..5 {
        waiters.push(second.enqueue().await);
    }

    first.backend.memory().clear();
    assert!(acquires(&first.backend, KEY, "another", TTL).await);
    sleep(2 * HEARTBEAT).await;
    first.release(&"another".into()).await;

    for waiter in waiters {
        let id = timeout(HEARTBEAT, id_of(waiter)).await.expect("in order");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_waiter_rejoins_even_if_an_earlier_waiter_is_confirmed_meanwhile() {
    let [first, second] = processes();
    first.hold(TTL).await;
    second.enqueue().await.abort();
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(HEARTBEAT + HEARTBEAT / 2)]);
    let _before = second.enqueue().await;
    let _forgotten = second.enqueue().await;
    let sent = second.backend.requests().pop().unwrap();
    let id = sent.split_once(' ').unwrap().1.into();
    second.backend.cancel(&KEY.into(), &Waiter::with_id(id, TTL)).await.unwrap();
    second.backend.inject_for("heartbeat", [Fault::ReplyDelayed(HEARTBEAT)]);

    sleep(3 * HEARTBEAT).await;

    assert_eq!(second.backend.count(&sent), 2, "{:?}", second.backend.requests());
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_within_one_heartbeat_after_data_loss() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let waiter = second.enqueue().await;

    first.backend.memory().clear();

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= HEARTBEAT, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_with_an_unknown_outcome_at_its_deadline_gets_an_error() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let waiter = second.spawn_acquire(TTL, Some(HEARTBEAT + HEARTBEAT / 2));
    sleep(milliseconds(1)).await;
    second.backend.inject_for("acquire", [Fault::NoReply]);

    first.backend.memory().clear();

    let outcome = waiter.await.unwrap();
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_subscription_is_restored_and_a_heartbeat_finds_the_missed_grant() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    sleep(HEARTBEAT).await;

    second.backend.lose_subscription();
    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= HEARTBEAT, "{waited:?}");
    assert_eq!(second.backend.subscriptions(), 2);
}

#[tokio::test(start_paused = true)]
async fn waiter_keeps_its_position_when_the_subscription_is_lost() {
    let [first, second, third] = processes();
    let holder = first.hold(TTL).await;
    let before = second.enqueue().await;
    let after = third.enqueue().await;

    second.backend.lose_subscription();
    sleep(HEARTBEAT).await;
    first.release(&holder).await;

    let id = timeout(HEARTBEAT, id_of(before)).await.expect("it is first");
    assert!(!after.is_finished());
    second.release(&id).await;
    id_of(after).await;
}

#[tokio::test(start_paused = true)]
async fn waiter_survives_an_outage_shorter_than_the_retry_budget() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    second.backend.inject_always(Fault::NotSent);
    second.backend.drop_messages(true);
    sleep(RETRY_BUDGET / 2).await;
    first.release(&holder).await;

    second.backend.inject_always(Fault::None);

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= HEARTBEAT + milliseconds(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_fails_in_an_outage_longer_than_the_retry_budget() {
    let [first, second] = processes();
    first.hold(2 * TTL).await;
    let waiter = second.enqueue().await;
    second.backend.inject_always(Fault::NotSent);
    let out = Instant::now();

    let failure = waiter.await.unwrap().unwrap_err();

    assert!(matches!(failure, Error::Unknown(_)), "{failure}");
    assert!(out.elapsed() <= RETRY_BUDGET + 2 * HEARTBEAT, "{:?}", out.elapsed());
}

#[tokio::test(start_paused = true)]
async fn past_outage_does_not_turn_a_later_timeout_into_an_error() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let leaving = second.enqueue().await;
    second.backend.inject_always(Fault::NotSent);
    sleep(2 * HEARTBEAT).await;
    leaving.abort();
    sleep(milliseconds(1)).await;

    second.backend.inject_always(Fault::None);

    assert_eq!(second.spawn_acquire(TTL, Some(HEARTBEAT / 4)).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn wait_fails_at_its_deadline_when_the_backend_is_unresponsive() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let began = Instant::now();
    let waiter = second.spawn_acquire(TTL, Some(3 * HEARTBEAT));
    sleep(milliseconds(1)).await;
    second.backend.inject_always(Fault::Blackholed);

    let failure = waiter.await.unwrap().unwrap_err();

    assert!(matches!(failure, Error::Unknown(_)), "{failure}");
    let waited = began.elapsed();
    assert!((3 * HEARTBEAT..=3 * HEARTBEAT + milliseconds(2)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn readers_learn_of_grants_within_one_heartbeat_when_messages_are_lost() {
    let [first, second] = processes();
    second.subscribe().await;
    let writer = first.hold_as(EXCLUSIVE).await;
    let readers: Vec<_> = (0..40).map(|_| second.spawn_acquire_as(SHARED, TTL, None)).collect();
    sleep(2 * HEARTBEAT).await;
    second.backend.drop_messages(true);
    first.release(&writer).await;

    let waited = time_to_acquire_all(readers).await;

    assert!(waited <= HEARTBEAT + milliseconds(100), "{waited:?}");
    assert_eq!(second.backend.count("acquire"), 80, "each reader sends one more acquire");
}

#[tokio::test(start_paused = true)]
async fn readers_learn_of_grants_within_one_heartbeat_when_the_release_gets_no_reply() {
    let [process] = processes();
    let writer = process.hold_as(EXCLUSIVE).await;
    let readers: Vec<_> = (0..40).map(|_| process.spawn_acquire_as(SHARED, TTL, None)).collect();
    sleep(milliseconds(1)).await;
    process.backend.inject_for("release", [Fault::NoReply]);
    let locker = process.locker.clone();
    let _releases = tokio::spawn(async move { locker.release(&KEY.into(), &writer).await });

    let waited = time_to_acquire_all(readers).await;

    assert!(waited <= HEARTBEAT + milliseconds(100), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn reader_with_a_delayed_enqueue_reply_learns_of_a_missed_grant_within_one_heartbeat() {
    let [first, second, third] = processes();
    second.subscribe().await;
    let writer = first.hold_as(EXCLUSIVE).await;
    let other = third.enqueue_as(SHARED).await;
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(100))]);
    let reader = second.enqueue_as(SHARED).await;
    let next = second.enqueue_as(EXCLUSIVE).await;
    sleep(2 * HEARTBEAT).await;
    second.backend.drop_messages(true);
    first.release(&writer).await;
    id_of(other).await;

    let waited = time_to_acquire(reader).await;

    assert!(waited <= HEARTBEAT + milliseconds(5), "{waited:?}");
    assert!(!next.is_finished(), "the readers still hold the lock");
}

/// All sequences of up to two failed attempts.
fn failures() -> Vec<Vec<Fault>> {
    let one = [Fault::NotSent, Fault::ResetBeforeExecution, Fault::ReplyLost];
    let two = one.iter().flat_map(|first| one.map(|second| vec![*first, second]));
    [Vec::new()].into_iter().chain(one.map(|fault| vec![fault])).chain(two).collect()
}

#[tokio::test(start_paused = true)]
async fn acquire_after_a_release_is_never_busy_however_many_attempts_fail() {
    for (release, acquire) in
        failures().iter().flat_map(|one| failures().into_iter().map(move |other| (one, other)))
    {
        let process = Process::new();
        let id = process.hold(TTL).await;
        process.backend.inject_for("release", release.clone());
        process.backend.inject_for("acquire", acquire.clone());

        let releases = process.clone();
        tokio::spawn(async move { releases.try_release(&id).await });
        let sent = process.spawn_acquire(TTL, Some(Duration::ZERO)).await.unwrap();

        assert!(sent.unwrap().is_some(), "{release:?} {acquire:?}");
    }
}
