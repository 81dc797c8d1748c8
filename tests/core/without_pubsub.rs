//! Processes without a working Pub/Sub subscription, whose callers poll alongside the queue.

use std::time::Duration;

use crate::support::flaky::Fault;
use crate::support::list_locks;
use crate::support::lock_modes::{EXCLUSIVE, SHARED};
use crate::support::process::{
    DELAY, HEARTBEAT, Process, TTL, id_of, milliseconds, processes, request, time_to_acquire,
};
use dist_lock::backend::Mode;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Cause, Error};
use tokio::time::{sleep, timeout};

mod fairness;
mod queued_pollers;
mod resubscribe;

impl Process {
    /// Counts the queued waiters of all processes.
    async fn count_waiters(&self) -> usize {
        let listings = list_locks(&self.locker, "").await;
        listings.iter().map(|listing| listing.waiters.len()).sum()
    }

    /// Starts an acquire of another lock that never gets a reply.
    async fn start_hanging_acquire(&self) {
        self.backend.inject_for("acquire", [Fault::NoReply]);
        self.spawn_request(Acquire { key: "another".into(), ..request(TTL, None) });
        sleep(milliseconds(1)).await;
    }
}

/// Starts six callers on these processes that acquire the lock in a loop.
fn keep_busy(processes: &[Process]) {
    for number in 0..6 {
        let process = processes[number % processes.len()].clone();
        tokio::spawn(async move {
            loop {
                let id = process.hold(TTL).await;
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
    second.backend.set_has_queue(false);
    let holder = first.hold(TTL).await;
    let poller = second.enqueue().await;
    first.release(&holder).await;
    second.release(&id_of(poller).await).await;

    second.backend.set_has_queue(true);
    let holder = first.hold(TTL).await;
    let waiters = [second.spawn_waiter(), second.spawn_waiter()];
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
    second.backend.set_has_queue(false);
    first.hold(TTL).await;
    let _waiters = [second.spawn_waiter(), second.spawn_waiter(), second.spawn_waiter()];
    sleep(3 * DELAY).await;

    second.backend.set_has_queue(true);
    sleep(DELAY + milliseconds(1)).await;

    assert_eq!(first.count_waiters().await, 3);
}

#[tokio::test(start_paused = true)]
async fn free_lock_is_acquired_at_once_by_a_busy_process_without_pubsub() {
    for error in [no_connection(), Error::Unsupported(Cause::new("no messages"))] {
        let [first, second] = processes();
        second.backend.refuse_subscriptions(error);
        second.start_hanging_acquire().await;

        let share =
            timeout(milliseconds(1), id_of(second.spawn_acquire_as(SHARED, TTL, None))).await;
        second.release(&share.expect("the lock is free")).await;

        let holder = first.hold(TTL).await;
        let waiters =
            [EXCLUSIVE, SHARED, EXCLUSIVE].map(|it| second.spawn_acquire_as(it, TTL, None));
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
    second.backend.delay_subscription(Duration::MAX);
    let holder = first.hold(TTL).await;
    let waiter = second.spawn_acquire(TTL, Some(HEARTBEAT));
    sleep(DELAY / 2).await;

    first.release(&holder).await;

    assert!(time_to_acquire(waiter).await <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn busy_lock_is_not_an_error_when_pubsub_fails() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let queued = second.spawn_acquire(TTL, Some(5 * HEARTBEAT));
    sleep(HEARTBEAT).await;
    second.backend.refuse_subscriptions(no_connection());
    second.backend.lose_subscription();
    sleep(HEARTBEAT).await;
    let poller = [3 * HEARTBEAT, HEARTBEAT].map(|limit| second.spawn_acquire(TTL, Some(limit)));

    assert_eq!(queued.await.unwrap(), Ok(None));
    for poller in poller {
        assert_eq!(poller.await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn outage_while_joining_the_queue_is_an_error_for_every_waiter() {
    let [first, second] = processes();
    first.hold(TTL).await;
    second.backend.delay_subscription(DELAY / 2);
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(1)); 3]);
    let waiters =
        [4, 2, 3].map(|heartbeats| second.spawn_acquire(TTL, Some(heartbeats * HEARTBEAT)));
    sleep(DELAY / 4).await;

    second.backend.inject_for("acquire", [Fault::ReplyLostAfter(milliseconds(1)); 3]);
    second.backend.inject_always(Fault::NotSent);

    for waiter in waiters {
        let outcome = waiter.await.unwrap();
        assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn enqueue_without_a_reply_is_an_error_rather_than_busy() {
    let [first, second] = processes();
    first.hold(TTL).await;
    second.backend.delay_subscription(DELAY / 2);
    let waiter = second.spawn_acquire(TTL, Some(2 * HEARTBEAT));
    sleep(DELAY / 4).await;

    second.backend.inject_always(Fault::NoReply);

    let outcome = waiter.await.unwrap();
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn failed_callers_and_polling_callers_do_not_deadlock() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    second.backend.delay_subscription(DELAY / 2);
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(HEARTBEAT)]);
    second.backend.inject_always(Fault::NotSent);
    let waiters = [second.spawn_waiter(), second.spawn_waiter()];
    sleep(HEARTBEAT + milliseconds(1)).await;
    second.backend.inject_always(Fault::None);

    sleep(HEARTBEAT).await;
    first.release(&holder).await;

    for waiter in waiters {
        let id = timeout(HEARTBEAT, id_of(waiter)).await.expect("the lock is free");
        second.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn queued_waiter_is_not_overtaken_after_pubsub_fails() {
    for error in [no_connection(), Error::Unsupported(Cause::new("no messages"))] {
        let [first, second] = processes();
        second.subscribe().await;
        let holder = first.hold(TTL).await;
        let earlier = second.enqueue().await;
        second.backend.refuse_subscriptions(error);
        second.backend.lose_subscription();
        let later = second.spawn_waiter();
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
    let holder = first.hold(TTL).await;
    let waiter_task = third.enqueue().await;
    third.backend.refuse_subscriptions(no_connection());
    third.backend.lose_subscription();
    keep_busy(&[first.clone(), second]);
    sleep(HEARTBEAT).await;

    first.release(&holder).await;

    timeout(2 * HEARTBEAT, id_of(waiter_task)).await.expect("the caller is not starved");
}

#[tokio::test(start_paused = true)]
async fn waiter_claims_a_handoff_between_two_polls_at_once() {
    let [first, second] = processes();
    second.subscribe().await;
    let holder = first.hold(TTL).await;
    let schedule = Schedule::new(10 * HEARTBEAT, None, None);
    let waiter_task = second.spawn_request(Acquire { schedule, ..request(TTL, None) });
    sleep(milliseconds(1)).await;
    second.backend.refuse_subscriptions(no_connection());
    second.backend.lose_subscription();
    sleep(milliseconds(1)).await;

    first.release(&holder).await;

    timeout(2 * HEARTBEAT, id_of(waiter_task)).await.expect("a heartbeat hands the lock off");
}

#[tokio::test(start_paused = true)]
async fn grant_counts_while_its_waiter_is_rejoining_the_queue() {
    let [first, second] = processes();
    let holder = first.hold(TTL).await;
    let waiter = second.enqueue().await;
    second.backend.inject_for("acquire", [Fault::ResetBeforeExecution, Fault::ReplyDelayed(DELAY)]);
    second.backend.refuse_subscriptions(no_connection());
    second.backend.lose_subscription();
    sleep(milliseconds(1)).await;
    second.backend.allow_subscriptions();
    while second.backend.count("acquire") < 4 {
        sleep(milliseconds(1)).await;
    }

    first.release(&holder).await;

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn polling_callers_all_join_the_queue_as_soon_as_pubsub_works() {
    let [first, second] = processes();
    first.hold(TTL).await;
    second.backend.refuse_subscriptions(no_connection());
    let _waiters: Vec<_> = (0..100).map(|_| second.spawn_waiter()).collect();
    sleep(HEARTBEAT).await;
    assert_eq!(first.count_waiters().await, 0);

    second.backend.allow_subscriptions();
    while second.backend.subscriptions() == 0 {
        sleep(milliseconds(1)).await;
    }
    sleep(milliseconds(1)).await;

    assert_eq!(first.count_waiters().await, 100);
}

#[tokio::test(start_paused = true)]
async fn try_once_reader_ignores_stale_busy_replies_of_other_readers() {
    let [first, second] = processes();
    second.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    let holder = first.hold(TTL).await;
    let faults = [
        Fault::ReplyDelayed(2 * DELAY),
        Fault::ReplyLostAfter(DELAY / 5),
        Fault::ReplyDelayed(4 * DELAY),
    ];
    second.backend.inject_for("acquire", faults);
    let _readers = [SHARED; 2].map(|it| second.spawn_acquire_as(it, TTL, None));
    sleep(DELAY / 2).await;

    first.release(&holder).await;

    assert!(second.try_acquire_as(SHARED).await);
}

#[tokio::test(start_paused = true)]
async fn try_once_gets_a_prompt_result_when_the_caller_polling_for_it_leaves() {
    let [first, second] = processes();
    second.backend.set_has_queue(false);
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(1)); 2]);
    first.hold(TTL).await;
    let readers = [SHARED; 2].map(|mode| {
        let schedule = Schedule::new(5 * HEARTBEAT, None, None);
        second.spawn_request(Acquire { mode, schedule, ..request(TTL, None) })
    });
    sleep(DELAY).await;
    second.backend.inject_for("acquire", [Fault::NoReply]);
    let try_once = second.spawn_acquire_as(SHARED, TTL, Some(Duration::ZERO));
    sleep(DELAY).await;

    readers[0].abort();

    let result = timeout(DELAY, try_once).await.expect("the next caller polls for it");
    assert_eq!(result.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn release_wakes_the_next_caller_if_the_first_leaves_at_the_same_time() {
    let [process] = processes();
    process.backend.set_has_queue(false);
    let holder = process.hold(TTL).await;
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(1)); 2]);
    let [first, second] = [SHARED; 2].map(|mode| {
        let schedule = Schedule::new(5 * HEARTBEAT, None, None);
        process.spawn_request(Acquire { mode, schedule, ..request(TTL, None) })
    });
    sleep(DELAY).await;

    first.abort();
    process.release(&holder).await;

    timeout(DELAY, id_of(second)).await.expect("the lock is free");
}

#[tokio::test(start_paused = true)]
async fn subscription_to_a_backend_without_a_queue_does_not_increase_polling() {
    let [first, second] = processes();
    second.subscribe().await;
    second.backend.set_has_queue(false);
    first.hold(TTL).await;

    let _waiter = second.spawn_waiter();
    sleep(10 * DELAY).await;

    let tries = second.backend.count("acquire");
    assert!(tries <= 12, "{tries} tries in ten delays");
}

#[tokio::test(start_paused = true)]
async fn waiter_reports_busy_once_pubsub_and_its_failed_requests_recover() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let waiter = second.spawn_acquire(TTL, Some(5 * HEARTBEAT));
    sleep(HEARTBEAT).await;
    second.backend.inject_for("acquire", [Fault::NotSent; 3]);
    second.backend.refuse_subscriptions(no_connection());
    second.backend.lose_subscription();
    sleep(milliseconds(1)).await;

    second.backend.allow_subscriptions();

    assert_eq!(waiter.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn aborted_waiter_blocks_nobody_after_pubsub_fails() {
    let [first, second] = processes();
    second.subscribe().await;
    let holder = first.hold(TTL).await;
    let leaving = second.enqueue().await;
    second.backend.refuse_subscriptions(no_connection());
    second.backend.lose_subscription();
    let later = second.spawn_waiter();
    sleep(DELAY / 2).await;

    leaving.abort();
    first.release(&holder).await;

    timeout(2 * DELAY, id_of(later)).await.expect("no waiter is ahead of it");
}

#[tokio::test(start_paused = true)]
async fn refused_subscription_is_not_retried_while_nobody_needs_it() {
    let [process] = processes();
    process.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    assert!(matches!(process.locker.info("").await, Ok(Mode::Classic(_))));

    process.backend.allow_subscriptions();
    sleep(10 * HEARTBEAT).await;

    assert_eq!(process.backend.subscriptions(), 0);
}
