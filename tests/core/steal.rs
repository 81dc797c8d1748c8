//! Locks that are taken away from whoever holds them, on a clock that is paused.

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
async fn a_lock_that_is_stolen_is_lost_to_all_who_shared_it_at_once() {
    let [first, second, thief] = processes();
    let readers = [first.holds_as(SHARED).await, second.holds_as(SHARED).await];
    second.locker.watch(&readers[1], Box::new(|_| {}));
    let waiter = first.queues_as(EXCLUSIVE).await;

    let stolen = id_of(thief.steals()).await;
    sleep(milliseconds(1)).await;

    assert_eq!(first.state(&readers[0]), State::Lost);
    assert_eq!(second.state(&readers[1]), State::Lost);
    assert!(!waiter.is_finished(), "it keeps its place");
    thief.release(&stolen).await;
    assert_eq!(wait_of(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_process_releases_is_lost_at_once() {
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
async fn whoever_watches_a_lock_hears_that_it_was_stolen_before_messages_reached_it() {
    for (sharing, hears_before) in [(SHARED, false), (SHARED, true), (EXCLUSIVE, true)] {
        let [first, thief] = processes();
        let (stolen, other) = (first.holds_as(sharing).await, first.holds_another(sharing).await);
        let (tell, told) = oneshot::channel();
        sleep(milliseconds(1)).await;
        id_of(thief.steals()).await;
        if hears_before {
            // Of another lock; nobody watches this one yet.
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
async fn who_hears_that_its_lock_was_stolen_before_it_hears_that_it_had_it_does_not_believe_it() {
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
async fn a_theft_is_found_whose_message_was_missed_while_the_grant_was_on_its_way() {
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
async fn a_forced_release_whose_outcome_is_unknown_is_not_made_twice() {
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
    assert_eq!(second.state(&next), State::Held, "it has done nothing wrong");
}

#[tokio::test(start_paused = true)]
async fn a_forced_release_hands_the_lock_on() {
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
async fn a_theft_that_cannot_succeed_in_its_ttl_leaves_the_thread_to_others() {
    let [thief] = processes();
    let ttl = milliseconds(2);
    let stealing = Acquire { steal: true, ..request(ttl, Some(milliseconds(300))) };

    let stolen = thief.locker.acquire(stealing).await;

    assert!(stolen.is_err(), "{stolen:?}");
}

#[tokio::test(start_paused = true)]
async fn a_thief_robs_its_own_process_though_messages_do_not_get_through() {
    let [process] = processes();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    let robbed = process.holds(TTL).await;

    let stealing = Acquire { steal: true, ..request(TTL, None) };
    let stolen = process.locker.acquire(stealing).await.unwrap().unwrap().id;

    assert_eq!((process.state(&robbed), process.state(&stolen)), (State::Lost, State::Held));
}

#[tokio::test(start_paused = true)]
async fn a_thief_whose_answer_is_late_takes_nothing_from_a_later_one() {
    let [process] = processes();
    process.store.set_for("steal", [Fate::Late(milliseconds(100))]);
    let first = process.steals();
    sleep(milliseconds(10)).await;

    let second = id_of(process.steals()).await;
    id_of(first).await;

    assert_eq!(process.state(&second), State::Held);
}
