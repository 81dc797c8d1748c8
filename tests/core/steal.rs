//! Revocation of a lock by a steal, a forced release, or a release from another process.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, KEY, Process, TTL, Waiting, id_of, milliseconds, processes, request, wait_of, wait_of_all,
};
use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
use dist_lock::backend::{LockMode, SharedStr};
use dist_lock::lease::table::{End, State};
use dist_lock::{Acquire, Cause, Error};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

impl Process {
    fn steals(&self) -> Waiting {
        self.asks_for(Acquire { steal: true, ..request(TTL, None) })
    }

    async fn holds_another(&self, sharing: LockMode) -> SharedStr {
        let key = "another".into();
        id_of(self.asks_for(Acquire { key, mode: sharing, ..request(TTL, None) })).await
    }
}

#[tokio::test(start_paused = true)]
async fn steal_revokes_all_readers_at_once() {
    let [first, second, thief] = processes();
    let readers = [first.holds_as(SHARED).await, second.holds_as(SHARED).await];
    second.locker.watch(&readers[1], Box::new(|_| {}));
    let waiter = first.queues_as(EXCLUSIVE).await;

    let stolen = id_of(thief.steals()).await;
    sleep(milliseconds(1)).await;

    assert_eq!(first.state(&readers[0]), State::Lost);
    assert_eq!(second.state(&readers[1]), State::Lost);
    assert!(!waiter.is_finished(), "the waiter stays queued");
    thief.release(&stolen).await;
    assert_eq!(wait_of(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn release_by_another_process_marks_the_lock_lost_at_once() {
    for sharing in [EXCLUSIVE, SHARED] {
        for is_waited_for in [false, true] {
            let [first, other] = processes();
            first.listens().await;
            let id = first.holds_as(sharing).await;
            let waiter = if is_waited_for { Some(other.queues().await) } else { None };

            assert!(other.release(&id).await);
            sleep(milliseconds(1)).await;

            assert_eq!(first.state(&id), State::Lost);
            waiter.into_iter().for_each(|waiter| waiter.abort());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn watcher_learns_of_a_steal_from_before_the_subscription() {
    for (sharing, hears_before) in [(SHARED, false), (SHARED, true), (EXCLUSIVE, true)] {
        let [first, thief] = processes();
        let (stolen, other) = (first.holds_as(sharing).await, first.holds_another(sharing).await);
        let (tell, told) = oneshot::channel();
        sleep(milliseconds(1)).await;
        id_of(thief.steals()).await;
        if hears_before {
            // The process subscribes for another lock, before anybody watches this one.
            first.listens().await;
        }
        first.locker.watch(&stolen, Box::new(|end| tell.send(end).unwrap()));
        first.locker.watch(&other, Box::new(|_| {}));

        let told = timeout(milliseconds(100), told).await;

        assert_eq!(told, Ok(Ok(End::Revoked)));
        assert_eq!(first.state(&other), State::Held);
    }
}

#[tokio::test(start_paused = true)]
async fn revocation_that_arrives_before_the_grant_marks_the_lock_lost() {
    let [first, thief] = processes();
    first.listens().await;
    first.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let acquiring = first.asks_as(EXCLUSIVE, TTL, None);
    sleep(milliseconds(10)).await;

    let stolen = id_of(thief.steals()).await;
    let lost = id_of(acquiring).await;

    assert_eq!(first.state(&lost), State::Lost);
    assert_eq!(thief.state(&stolen), State::Held);
}

#[tokio::test(start_paused = true)]
async fn revocation_missed_while_the_grant_was_in_flight_is_detected() {
    let [first, thief] = processes();
    first.take_others(1).await;
    first.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let acquiring = first.asks_as(EXCLUSIVE, TTL, None);
    sleep(milliseconds(10)).await;
    id_of(thief.steals()).await;
    first.listens().await;

    let lost = id_of(acquiring).await;
    sleep(milliseconds(1)).await;

    assert_eq!(first.state(&lost), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn force_release_with_an_unknown_outcome_is_not_retried() {
    let [first, second, third] = processes();
    let holder = first.holds_as(EXCLUSIVE).await;
    first.locker.watch(&holder, Box::new(|_| {}));
    let next = second.queues_as(EXCLUSIVE).await;
    third.store.set_for("force", [Fate::ReplyLost]);

    let answer = third.locker.force_release(&KEY.into()).await;

    assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    let next = id_of(next).await;
    sleep(BEAT).await;
    assert_eq!(first.state(&holder), State::Lost);
    assert_eq!(second.state(&next), State::Held, "the next holder is not revoked");
}

#[tokio::test(start_paused = true)]
async fn force_release_hands_the_lock_off() {
    let [first, second, third] = processes();
    for _ in 0..3 {
        first.holds_as(permits(3)).await;
    }
    let waiters = [second.queues_as(permits(3)).await, second.queues_as(permits(3)).await];

    assert_eq!(third.locker.force_release(&KEY.into()).await, Ok(true));

    assert_eq!(wait_of_all(waiters).await, Duration::ZERO);
    assert_eq!(third.locker.force_release(&"another".into()).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn steal_with_an_impossibly_short_ttl_fails_without_blocking_the_thread() {
    let [thief] = processes();
    let ttl = milliseconds(2);
    let stealing = Acquire { steal: true, ..request(ttl, Some(milliseconds(300))) };

    let stolen = thief.locker.acquire(stealing).await;

    assert!(stolen.is_err(), "{stolen:?}");
}

#[tokio::test(start_paused = true)]
async fn steal_revokes_a_local_holder_without_pubsub() {
    let [process] = processes();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    let robbed = process.holds(TTL).await;

    let stealing = Acquire { steal: true, ..request(TTL, None) };
    let stolen = process.locker.acquire(stealing).await.unwrap().unwrap().id;

    assert_eq!((process.state(&robbed), process.state(&stolen)), (State::Lost, State::Held));
}

#[tokio::test(start_paused = true)]
async fn steal_with_a_delayed_reply_does_not_revoke_a_later_steal() {
    let [process] = processes();
    process.store.set_for("steal", [Fate::Late(milliseconds(100))]);
    let first = process.steals();
    sleep(milliseconds(10)).await;

    let second = id_of(process.steals()).await;
    id_of(first).await;

    assert_eq!(process.state(&second), State::Held);
}
