//! How faults affect waiters: lost messages, replies and subscriptions, unresponsive servers, and
//! data loss.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, KEY, PATIENCE, Process, TTL, id_of, milliseconds, processes, wait_of, wait_of_all,
};
use crate::support::lock_modes::{EXCLUSIVE, SHARED};
use crate::support::takes;
use dist_lock::backend::Waiter;
use dist_lock::{Backend, Error};
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn lost_message_delays_a_waiter_by_at_most_one_heartbeat() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    sleep(BEAT / 10).await;
    second.store.lose_messages(true);

    first.release(&holder).await;

    let waited = wait_of(waiter).await;
    assert!((milliseconds(1)..=BEAT).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_message_delays_a_waiter_by_at_most_half_of_a_short_ttl() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.asks(milliseconds(400), None);
    sleep(milliseconds(10)).await;
    second.store.lose_messages(true);

    first.release(&holder).await;

    let waited = wait_of(waiter).await;
    assert!(waited <= milliseconds(200), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiters_of_a_process_rejoin_the_queue_in_order_after_data_loss() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let mut waiters = Vec::new();
    for _ in 0..5 {
        waiters.push(second.queues().await);
    }

    first.store.memory().clear();
    assert!(takes(&first.store, KEY, "another", TTL).await);
    sleep(2 * BEAT).await;
    first.release(&"another".into()).await;

    for waiter in waiters {
        let id = timeout(BEAT, id_of(waiter)).await.expect("in order");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_waiter_rejoins_even_if_an_earlier_waiter_is_confirmed_meanwhile() {
    let [first, second] = processes();
    first.holds(TTL).await;
    second.queues().await.abort();
    second.store.set_for("acquire", [Fate::Late(BEAT + BEAT / 2)]);
    let _before = second.queues().await;
    let _forgotten = second.queues().await;
    let asked = second.store.steps().pop().unwrap();
    let id = asked.split_once(' ').unwrap().1.into();
    second.store.cancel(&KEY.into(), &Waiter::with_id(id, TTL)).await.unwrap();
    second.store.set_for("heartbeat", [Fate::Late(BEAT)]);

    sleep(3 * BEAT).await;

    assert_eq!(second.store.count(&asked), 2, "{:?}", second.store.steps());
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_within_one_heartbeat_after_data_loss() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let waiter = second.queues().await;

    first.store.memory().clear();

    let waited = wait_of(waiter).await;
    assert!(waited <= BEAT, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_with_an_unknown_outcome_at_its_deadline_gets_an_error() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let waiter = second.asks(TTL, Some(BEAT + BEAT / 2));
    sleep(milliseconds(1)).await;
    second.store.set_for("acquire", [Fate::Silence]);

    first.store.memory().clear();

    let outcome = waiter.await.unwrap();
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn lost_subscription_is_restored_and_a_heartbeat_finds_the_missed_grant() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    sleep(BEAT).await;

    second.store.lose_subscription();
    first.release(&holder).await;

    let waited = wait_of(waiter).await;
    assert!(waited <= BEAT, "{waited:?}");
    assert_eq!(second.store.subscriptions(), 2);
}

#[tokio::test(start_paused = true)]
async fn waiter_keeps_its_position_when_the_subscription_is_lost() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let before = second.queues().await;
    let after = third.queues().await;

    second.store.lose_subscription();
    sleep(BEAT).await;
    first.release(&holder).await;

    let id = timeout(BEAT, id_of(before)).await.expect("it is first");
    assert!(!after.is_finished());
    second.release(&id).await;
    id_of(after).await;
}

#[tokio::test(start_paused = true)]
async fn waiter_survives_an_outage_shorter_than_the_retry_budget() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.set_always(Fate::NotSent);
    second.store.lose_messages(true);
    sleep(PATIENCE / 2).await;
    first.release(&holder).await;

    second.store.set_always(Fate::Answered);

    let waited = wait_of(waiter).await;
    assert!(waited <= BEAT + milliseconds(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_fails_in_an_outage_longer_than_the_retry_budget() {
    let [first, second] = processes();
    first.holds(2 * TTL).await;
    let waiter = second.queues().await;
    second.store.set_always(Fate::NotSent);
    let out = Instant::now();

    let failure = waiter.await.unwrap().unwrap_err();

    assert!(matches!(failure, Error::Unknown(_)), "{failure}");
    assert!(out.elapsed() <= PATIENCE + 2 * BEAT, "{:?}", out.elapsed());
}

#[tokio::test(start_paused = true)]
async fn past_outage_does_not_turn_a_later_timeout_into_an_error() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let leaves = second.queues().await;
    second.store.set_always(Fate::NotSent);
    sleep(2 * BEAT).await;
    leaves.abort();
    sleep(milliseconds(1)).await;

    second.store.set_always(Fate::Answered);

    assert_eq!(second.asks(TTL, Some(BEAT / 4)).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn wait_fails_at_its_deadline_when_the_backend_is_unresponsive() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let began = Instant::now();
    let waiter = second.asks(TTL, Some(3 * BEAT));
    sleep(milliseconds(1)).await;
    second.store.set_always(Fate::NeverSent);

    let failure = waiter.await.unwrap().unwrap_err();

    assert!(matches!(failure, Error::Unknown(_)), "{failure}");
    let waited = began.elapsed();
    assert!((3 * BEAT..=3 * BEAT + milliseconds(2)).contains(&waited), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn readers_learn_of_grants_within_one_heartbeat_when_messages_are_lost() {
    let [first, second] = processes();
    second.listens().await;
    let writer = first.holds_as(EXCLUSIVE).await;
    let readers: Vec<_> = (0..40).map(|_| second.asks_as(SHARED, TTL, None)).collect();
    sleep(2 * BEAT).await;
    second.store.lose_messages(true);
    first.release(&writer).await;

    let waited = wait_of_all(readers).await;

    assert!(waited <= BEAT + milliseconds(100), "{waited:?}");
    assert_eq!(second.store.count("acquire"), 80, "each reader sends one more acquire");
}

#[tokio::test(start_paused = true)]
async fn readers_learn_of_grants_within_one_heartbeat_when_the_release_gets_no_reply() {
    let [process] = processes();
    let writer = process.holds_as(EXCLUSIVE).await;
    let readers: Vec<_> = (0..40).map(|_| process.asks_as(SHARED, TTL, None)).collect();
    sleep(milliseconds(1)).await;
    process.store.set_for("release", [Fate::Silence]);
    let locker = process.locker.clone();
    let _releases = tokio::spawn(async move { locker.release(&KEY.into(), &writer).await });

    let waited = wait_of_all(readers).await;

    assert!(waited <= BEAT + milliseconds(100), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn reader_with_a_delayed_enqueue_reply_learns_of_a_missed_grant_within_one_heartbeat()
 {
    let [first, second, third] = processes();
    second.listens().await;
    let writer = first.holds_as(EXCLUSIVE).await;
    let other = third.queues_as(SHARED).await;
    second.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let reader = second.queues_as(SHARED).await;
    let next = second.queues_as(EXCLUSIVE).await;
    sleep(2 * BEAT).await;
    second.store.lose_messages(true);
    first.release(&writer).await;
    id_of(other).await;

    let waited = wait_of(reader).await;

    assert!(waited <= BEAT + milliseconds(5), "{waited:?}");
    assert!(!next.is_finished(), "the readers still hold the lock");
}

/// All sequences of up to two failed attempts.
fn troubles() -> Vec<Vec<Fate>> {
    let one = [Fate::NotSent, Fate::LostUnsent, Fate::ReplyLost];
    let two = one.iter().flat_map(|first| one.map(|second| vec![*first, second]));
    [Vec::new()].into_iter().chain(one.map(|fate| vec![fate])).chain(two).collect()
}

#[tokio::test(start_paused = true)]
async fn acquire_after_a_release_is_never_busy_however_many_attempts_fail() {
    for (release, acquire) in
        troubles().iter().flat_map(|one| troubles().into_iter().map(move |other| (one, other)))
    {
        let process = Process::new();
        let id = process.holds(TTL).await;
        process.store.set_for("release", release.clone());
        process.store.set_for("acquire", acquire.clone());

        let releases = process.clone();
        tokio::spawn(async move { releases.try_release(&id).await });
        let asked = process.asks(TTL, Some(Duration::ZERO)).await.unwrap();

        assert!(asked.unwrap().is_some(), "{release:?} {acquire:?}");
    }
}
