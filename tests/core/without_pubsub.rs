//! Processes without a working Pub/Sub subscription, whose callers poll alongside the queue.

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
    /// Counts the queued waiters of all processes.
    async fn count_waiters(&self) -> usize {
        let listings = survey(&self.locker, "").await;
        listings.iter().map(|listing| listing.waiters.len()).sum()
    }

    /// Starts an acquire of another lock that never gets a reply.
    async fn is_busy(&self) {
        self.store.set_for("acquire", [Fate::Silence]);
        self.asks_for(Acquire { key: "another".into(), ..request(TTL, None) });
        sleep(milliseconds(1)).await;
    }
}

/// Starts six callers on these processes that acquire the lock in a loop.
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
async fn new_callers_queue_once_the_queue_is_available_again() {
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
        let id = timeout(milliseconds(1), id_of(waiter)).await.expect("the lock is handed off");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn polling_callers_join_the_queue_once_it_is_available() {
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
async fn free_lock_is_acquired_at_once_by_a_busy_process_without_pubsub() {
    for error in [no_connection(), Error::Unsupported(Cause::new("no messages"))] {
        let [first, second] = processes();
        second.store.refuse_messages(error);
        second.is_busy().await;

        let share = timeout(milliseconds(1), id_of(second.asks_as(SHARED, TTL, None))).await;
        second.release(&share.expect("the lock is free")).await;

        let holder = first.holds(TTL).await;
        let waiters = [EXCLUSIVE, SHARED, EXCLUSIVE].map(|it| second.asks_as(it, TTL, None));
        sleep(DELAY / 2).await;
        first.release(&holder).await;
        for waiter in waiters {
            let id = timeout(DELAY, id_of(waiter)).await.expect("the lock is free");
            second.release(&id).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn released_lock_is_acquired_while_subscribing_hangs() {
    let [first, second] = processes();
    second.store.delay_subscription(Duration::MAX);
    let holder = first.holds(TTL).await;
    let waiter = second.asks(TTL, Some(BEAT));
    sleep(DELAY / 2).await;

    first.release(&holder).await;

    assert!(wait_of(waiter).await <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn busy_lock_is_not_an_error_when_pubsub_fails() {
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
async fn outage_while_joining_the_queue_is_an_error_for_every_waiter() {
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
async fn enqueue_without_a_reply_is_an_error_rather_than_busy() {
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
async fn failed_callers_and_polling_callers_do_not_deadlock() {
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
        let id = timeout(BEAT, id_of(waiter)).await.expect("the lock is free");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn queued_waiter_is_not_overtaken_after_pubsub_fails() {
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
        timeout(DELAY, id_of(later)).await.expect("the lock is free again");
    }
}

#[tokio::test(start_paused = true)]
async fn queued_waiter_is_not_starved_after_pubsub_fails() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let waits = third.queues().await;
    third.store.refuse_messages(no_connection());
    third.store.lose_subscription();
    keep_busy(&[first.clone(), second]);
    sleep(BEAT).await;

    first.release(&holder).await;

    timeout(2 * BEAT, id_of(waits)).await.expect("the caller is not starved");
}

#[tokio::test(start_paused = true)]
async fn waiter_claims_a_handoff_between_two_polls_at_once() {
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

    timeout(2 * BEAT, id_of(waits)).await.expect("a heartbeat hands the lock off");
}

#[tokio::test(start_paused = true)]
async fn grant_counts_while_its_waiter_is_rejoining_the_queue() {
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
async fn polling_callers_all_join_the_queue_as_soon_as_pubsub_works() {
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
async fn try_once_reader_ignores_stale_busy_replies_of_other_readers() {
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
async fn try_once_gets_a_prompt_result_when_the_caller_polling_for_it_leaves() {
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

    let answered = timeout(DELAY, asks_once).await.expect("the next caller polls for it");
    assert_eq!(answered.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn release_wakes_the_next_caller_if_the_first_leaves_at_the_same_time() {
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

    timeout(DELAY, id_of(second)).await.expect("the lock is free");
}

#[tokio::test(start_paused = true)]
async fn subscription_to_a_backend_without_a_queue_does_not_increase_polling() {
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
async fn waiter_reports_busy_once_pubsub_and_its_failed_requests_recover() {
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
async fn aborted_waiter_blocks_nobody_after_pubsub_fails() {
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

    timeout(2 * DELAY, id_of(later)).await.expect("no waiter is ahead of it");
}

#[tokio::test(start_paused = true)]
async fn refused_subscription_is_not_retried_while_nobody_needs_it() {
    let [process] = processes();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    assert!(matches!(process.locker.mode().await, Ok(Mode::Classic(_))));

    process.store.let_messages_through();
    sleep(10 * BEAT).await;

    assert_eq!(process.store.subscriptions(), 0);
}
