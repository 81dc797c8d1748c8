//! Processes that messages do not reach for a while, so that their callers have to poll beside the
//! queue; on a clock that is paused.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, DELAY, Process, TTL, id_of, milliseconds, processes, request, wait_of,
};
use crate::support::lock_modes::{EXCLUSIVE, SHARED};
use crate::support::survey;
use dist_lock::backend::Mode;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Cause, Error};
use tokio::time::{sleep, timeout};

mod resubscribe;
mod fairness;

impl Process {
    /// How many of all processes stand in the queue.
    async fn count_waiters(&self) -> usize {
        let listings = survey(&self.locker, "").await;
        listings.iter().map(|listing| listing.waiters.len()).sum()
    }

    /// Somebody asks for another lock all the time, and has no answer yet.
    async fn is_busy(&self) {
        self.store.set_for("acquire", [Fate::Silence]);
        self.asks_for(Acquire { key: "another".into(), ..request(TTL, None) });
        sleep(milliseconds(1)).await;
    }
}

/// Six callers of these processes want the lock all the time.
fn keep_busy(processes: &[Process]) {
    for number in 0..6 {
        let process = processes[number % processes.len()].clone();
        tokio::spawn(async move {
            loop {
                let id = process.holds(TTL).await;
                sleep(milliseconds(5)).await;
                process.release(&id).await;
            }
        });
    }
}

fn no_connection() -> Error {
    Error::Unreachable(Cause::new("too many connections"))
}

#[tokio::test(start_paused = true)]
async fn who_polled_because_there_was_no_queue_is_in_it_once_there_is_one() {
    let [first, second] = processes();
    second.store.have_queue(false);
    let holder = first.holds(TTL).await;
    let polls = second.queues().await;
    first.release(&holder).await;
    second.release(&id_of(polls).await).await;

    second.store.have_queue(true);
    let holder = first.holds(TTL).await;
    let waiters = [second.waits(), second.waits()];
    sleep(DELAY).await;

    assert_eq!(first.count_waiters().await, 2);
    first.release(&holder).await;
    for waiter in waiters {
        let id = timeout(milliseconds(1), id_of(waiter)).await.expect("it is handed the lock");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn who_polls_while_there_is_no_queue_is_in_it_once_there_is_one() {
    let [first, second] = processes();
    second.store.have_queue(false);
    first.holds(TTL).await;
    let _waiters = [second.waits(), second.waits(), second.waits()];
    sleep(3 * DELAY).await;

    second.store.have_queue(true);
    sleep(DELAY + milliseconds(1)).await;

    assert_eq!(first.count_waiters().await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_free_lock_is_had_at_once_however_busy_a_process_is_that_messages_do_not_reach() {
    for error in [no_connection(), Error::Unsupported(Cause::new("no messages"))] {
        let [first, second] = processes();
        second.store.refuse_messages(error);
        second.is_busy().await;

        let share = timeout(milliseconds(1), id_of(second.asks_as(SHARED, TTL, None))).await;
        second.release(&share.expect("it is free")).await;

        let holder = first.holds(TTL).await;
        let waiters = [EXCLUSIVE, SHARED, EXCLUSIVE].map(|it| second.asks_as(it, TTL, None));
        sleep(DELAY / 2).await;
        first.release(&holder).await;
        for waiter in waiters {
            let id = timeout(DELAY, id_of(waiter)).await.expect("it is free");
            second.release(&id).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_becomes_free_is_had_though_subscribing_takes_for_ever() {
    let [first, second] = processes();
    second.store.delay_subscription(Duration::MAX);
    let holder = first.holds(TTL).await;
    let waiter = second.asks(TTL, Some(BEAT));
    sleep(DELAY / 2).await;

    first.release(&holder).await;

    assert!(wait_of(waiter).await <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_stays_taken_is_no_error_though_messages_do_not_get_through() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let queues = second.asks(TTL, Some(5 * BEAT));
    sleep(BEAT).await;
    second.store.refuse_messages(no_connection());
    second.store.lose_subscription();
    sleep(BEAT).await;
    let polls = [3 * BEAT, BEAT].map(|limit| second.asks(TTL, Some(limit)));

    assert_eq!(queues.await.unwrap(), Ok(None));
    for polls in polls {
        assert_eq!(polls.await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_while_they_ask_for_their_places_in_the_queue_tells_nobody_that_it_is_taken() {
    let [first, second] = processes();
    first.holds(TTL).await;
    second.store.delay_subscription(DELAY / 2);
    second.store.set_for("acquire", [Fate::Late(milliseconds(1)); 3]);
    let waiters = [4, 2, 3].map(|beats| second.asks(TTL, Some(beats * BEAT)));
    sleep(DELAY / 4).await;

    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 3]);
    second.store.set_always(Fate::NotSent);

    for waiter in waiters {
        let outcome = waiter.await.unwrap();
        assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn who_asks_for_its_place_in_the_queue_in_vain_is_not_told_that_it_is_taken() {
    let [first, second] = processes();
    first.holds(TTL).await;
    second.store.delay_subscription(DELAY / 2);
    let waiter = second.asks(TTL, Some(2 * BEAT));
    sleep(DELAY / 4).await;

    second.store.set_always(Fate::Silence);

    let outcome = waiter.await.unwrap();
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn callers_that_have_failed_and_callers_that_have_polled_do_not_wait_for_each_other() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.store.delay_subscription(DELAY / 2);
    second.store.set_for("acquire", [Fate::Late(BEAT)]);
    second.store.set_always(Fate::NotSent);
    let waiters = [second.waits(), second.waits()];
    sleep(BEAT + milliseconds(1)).await;
    second.store.set_always(Fate::Answered);

    sleep(BEAT).await;
    first.release(&holder).await;

    for waiter in waiters {
        let id = timeout(BEAT, id_of(waiter)).await.expect("it is free");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_a_place_in_the_queue_is_not_passed_by_a_later_caller_once_messages_stop() {
    for error in [no_connection(), Error::Unsupported(Cause::new("no messages"))] {
        let [first, second] = processes();
        second.listens().await;
        let holder = first.holds(TTL).await;
        let earlier = second.queues().await;
        second.store.refuse_messages(error);
        second.store.lose_subscription();
        let later = second.waits();
        sleep(DELAY / 2).await;

        first.release(&holder).await;

        let id = timeout(DELAY, id_of(earlier)).await.expect("it came first");
        assert!(!later.is_finished());
        second.release(&id).await;
        timeout(DELAY, id_of(later)).await.expect("it is free again");
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_a_place_in_the_queue_is_not_starved_by_others_once_messages_stop() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let waits = third.queues().await;
    third.store.refuse_messages(no_connection());
    third.store.lose_subscription();
    keep_busy(&[first.clone(), second]);
    sleep(BEAT).await;

    first.release(&holder).await;

    timeout(2 * BEAT, id_of(waits)).await.expect("it has its turns");
}

#[tokio::test(start_paused = true)]
async fn who_is_handed_the_lock_between_two_tries_asks_for_it_at_once() {
    let [first, second] = processes();
    second.listens().await;
    let holder = first.holds(TTL).await;
    let schedule = Schedule::new(10 * BEAT, None, None);
    let waits = second.asks_for(Acquire { schedule, ..request(TTL, None) });
    sleep(milliseconds(1)).await;
    second.store.refuse_messages(no_connection());
    second.store.lose_subscription();
    sleep(milliseconds(1)).await;

    first.release(&holder).await;

    timeout(2 * BEAT, id_of(waits)).await.expect("a beat has handed it the lock");
}

#[tokio::test(start_paused = true)]
async fn a_grant_counts_that_comes_while_its_waiter_asks_for_the_place_it_has() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.set_for("acquire", [Fate::LostUnsent, Fate::Late(DELAY)]);
    second.store.refuse_messages(no_connection());
    second.store.lose_subscription();
    sleep(milliseconds(1)).await;
    second.store.let_messages_through();
    while second.store.count("acquire") < 4 {
        sleep(milliseconds(1)).await;
    }

    first.release(&holder).await;

    let waited = wait_of(waiter).await;
    assert!(waited <= DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn those_who_polled_are_all_in_the_queue_as_soon_as_messages_get_through() {
    let [first, second] = processes();
    first.holds(TTL).await;
    second.store.refuse_messages(no_connection());
    let _waiters: Vec<_> = (0..100).map(|_| second.waits()).collect();
    sleep(BEAT).await;
    assert_eq!(first.count_waiters().await, 0);

    second.store.let_messages_through();
    while second.store.subscriptions() == 0 {
        sleep(milliseconds(1)).await;
    }
    sleep(milliseconds(1)).await;

    assert_eq!(first.count_waiters().await, 100);
}

#[tokio::test(start_paused = true)]
async fn who_asks_once_is_not_told_what_was_so_before_or_that_others_share_the_lock() {
    let [first, second] = processes();
    second.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    let holder = first.holds(TTL).await;
    let fates = [Fate::Late(2 * DELAY), Fate::LostLate(DELAY / 5), Fate::Late(4 * DELAY)];
    second.store.set_for("acquire", fates);
    let _readers = [SHARED; 2].map(|it| second.asks_as(it, TTL, None));
    sleep(DELAY / 2).await;

    first.release(&holder).await;

    assert!(second.gets_as(SHARED).await);
}

#[tokio::test(start_paused = true)]
async fn who_asks_once_is_answered_at_once_though_the_one_who_asked_for_it_leaves() {
    let [first, second] = processes();
    second.store.have_queue(false);
    second.store.set_for("acquire", [Fate::Late(milliseconds(1)); 2]);
    first.holds(TTL).await;
    let readers = [SHARED; 2].map(|sharing| {
        let schedule = Schedule::new(5 * BEAT, None, None);
        second.asks_for(Acquire { mode: sharing, schedule, ..request(TTL, None) })
    });
    sleep(DELAY).await;
    second.store.set_for("acquire", [Fate::Silence]);
    let asks_once = second.asks_as(SHARED, TTL, Some(Duration::ZERO));
    sleep(DELAY).await;

    readers[0].abort();

    let answered = timeout(DELAY, asks_once).await.expect("another asks for it");
    assert_eq!(answered.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_release_is_not_forgotten_with_the_caller_that_leaves_as_it_hears_of_it() {
    let [process] = processes();
    process.store.have_queue(false);
    let holder = process.holds(TTL).await;
    process.store.set_for("acquire", [Fate::Late(milliseconds(1)); 2]);
    let [first, second] = [SHARED; 2].map(|sharing| {
        let schedule = Schedule::new(5 * BEAT, None, None);
        process.asks_for(Acquire { mode: sharing, schedule, ..request(TTL, None) })
    });
    sleep(DELAY).await;

    first.abort();
    process.release(&holder).await;

    timeout(DELAY, id_of(second)).await.expect("it is free");
}

#[tokio::test(start_paused = true)]
async fn messages_from_a_store_without_a_queue_make_nobody_ask_more_often() {
    let [first, second] = processes();
    second.listens().await;
    second.store.have_queue(false);
    first.holds(TTL).await;

    let _waiter = second.waits();
    sleep(10 * DELAY).await;

    let tries = second.store.count("acquire");
    assert!(tries <= 12, "{tries} tries in ten delays");
}

#[tokio::test(start_paused = true)]
async fn who_has_failed_while_messages_did_not_come_is_told_the_truth_once_they_do() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let waiter = second.asks(TTL, Some(5 * BEAT));
    sleep(BEAT).await;
    second.store.set_for("acquire", [Fate::NotSent; 3]);
    second.store.refuse_messages(no_connection());
    second.store.lose_subscription();
    sleep(milliseconds(1)).await;

    second.store.let_messages_through();

    assert_eq!(waiter.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn who_has_given_up_its_place_in_the_queue_holds_up_nobody_once_messages_stop() {
    let [first, second] = processes();
    second.listens().await;
    let holder = first.holds(TTL).await;
    let leaves = second.queues().await;
    second.store.refuse_messages(no_connection());
    second.store.lose_subscription();
    let later = second.waits();
    sleep(DELAY / 2).await;

    leaves.abort();
    first.release(&holder).await;

    timeout(2 * DELAY, id_of(later)).await.expect("nobody comes before it");
}

#[tokio::test(start_paused = true)]
async fn messages_that_were_refused_are_not_asked_for_again_while_nobody_needs_them() {
    let [process] = processes();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    assert!(matches!(process.locker.mode().await, Ok(Mode::Classic(_))));

    process.store.let_messages_through();
    sleep(10 * BEAT).await;

    assert_eq!(process.store.subscriptions(), 0);
}
