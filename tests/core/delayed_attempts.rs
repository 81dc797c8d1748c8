//! Requests that get no reply and are executed after the caller has stopped expecting them.

use std::time::Duration;

use crate::support::flaky::Fault;
use crate::support::holder::seconds;
use crate::support::process::{KEY, Process, TTL, id_of, milliseconds, processes, request};
use dist_lock::backend::{SharedStr, StealFrom};
use dist_lock::{Acquire, Backend};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

const LATE: Duration = Duration::from_millis(200);

impl Process {
    async fn acquire_or_steal(&self, steal: bool) -> SharedStr {
        let request = Acquire { steal: steal.then_some(StealFrom::Anyone), ..request(TTL, None) };
        self.locker
            .acquire(request)
            .await
            .unwrap()
            .expect("an acquire without a timeout returns a lock")
            .id
    }

    /// Counts how often the lock, which is free now, becomes held.
    async fn times_taken(&self) -> usize {
        let (mut times, mut was_free) = (0, true);
        for _ in 0..400 {
            sleep(LATE / 20).await;
            let is_free = self.is_free().await;
            times += usize::from(was_free && !is_free);
            was_free = is_free;
        }
        times
    }

    async fn is_free(&self) -> bool {
        let client = self.backend.memory().clone().client();
        client.read(&KEY.into()).await.unwrap().is_none()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Released,
    Extended,
    RolledBack,
}

#[tokio::test(start_paused = true)]
async fn attempt_executed_after_the_lock_has_ended_is_rolled_back() {
    for (operation, steal) in [("acquire", false), ("steal", true)] {
        for end in [End::Released, End::Extended, End::RolledBack] {
            let process = Process::new();
            process.backend.inject_for(operation, [Fault::ExecutedLate(LATE)]);
            let id = process.acquire_or_steal(steal).await;
            match end {
                End::Released => assert!(process.release(&id).await),
                End::Extended => {
                    assert_eq!(process.locker.extend(&KEY.into(), &id, 0.0).await, Ok(true));
                }
                End::RolledBack => process.locker.roll_back(KEY.into(), id, TTL),
            }
            yield_now().await;
            assert!(process.is_free().await);

            assert_eq!(process.times_taken().await, 1, "the attempt was not executed late");
            assert!(process.is_free().await, "a late {operation} holds the lock that was {end:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_attempts_executed_after_their_call_was_aborted_are_both_rolled_back() {
    let process = Process::new();
    let faults = [Fault::ExecutedLate(LATE), Fault::ExecutedLate(3 * LATE), Fault::Blackholed];
    process.backend.inject_for("acquire", faults);
    assert!(timeout(LATE / 2, process.acquire_or_steal(false)).await.is_err());

    assert_eq!(process.times_taken().await, 2, "the attempts were not executed late");
    assert!(process.is_free().await);
}

#[tokio::test(start_paused = true)]
async fn no_cleanup_is_sent_when_every_request_got_a_reply() {
    let process = Process::new();
    let id = process.acquire_or_steal(false).await;
    assert!(process.release(&id).await);

    sleep(TTL).await;

    assert_eq!(process.backend.requests().len(), 2, "{:?}", process.backend.requests());
}

#[tokio::test(start_paused = true)]
async fn lock_released_before_its_grant_arrives_is_not_held() {
    let process = Process::new();
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(seconds(2))]);
    process.backend.inject_for("release", [Fault::ReplyDelayed(seconds(2))]);
    let calling = process.spawn_waiter();
    sleep(seconds(1)).await;
    let holder = process.backend.read(&KEY.into()).await.unwrap().expect("the lock was granted");

    let is_released = process.release(&holder.id.into()).await;
    let id = id_of(calling).await;

    assert!(is_released);
    assert!(!process.has_valid_lease(&id));
}

#[tokio::test(start_paused = true)]
async fn lock_extended_by_another_process_outlives_the_original_lease() {
    for fault in [Fault::None, Fault::ReplyLost] {
        let [first, second] = processes();
        first.backend.inject_for("acquire", [fault]);
        let id = first.acquire(seconds(1), None).await;
        first.watch(&id);
        assert_eq!(second.extend(&id, TTL).await, Ok(true));

        sleep(milliseconds(1500)).await;
        assert_eq!(first.extend(&id, TTL).await, Ok(false));
        sleep(seconds(1)).await;

        assert!(second.is_holder(&id).await, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn extension_that_replies_too_late_does_not_undo_that_of_another_process() {
    let [first, second] = processes();
    let id = first.acquire(TTL, None).await;
    sleep(TTL - milliseconds(100)).await;
    first.backend.inject_for("extend", [Fault::ReplyDelayed(LATE)]);

    let check = async {
        yield_now().await;
        first.has_valid_lease(&id)
    };
    let result = tokio::join!(first.extend(&id, TTL), check, second.extend(&id, TTL));
    sleep(LATE).await;

    assert_eq!(result, (Ok(false), false, Ok(true)));
    assert!(second.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn scoped_lock_is_released_if_its_extension_replies_too_late() {
    let process = Process::new();
    let id = process.acquire(TTL, process.scoped_renewal(Some(TTL))).await;
    process.watch(&id);
    sleep(TTL - seconds(1)).await;
    process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(2))]);

    assert_eq!(process.extend(&id, 10 * TTL).await, Ok(false));
    sleep(LATE).await;

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn extension_retried_after_the_lease_does_not_undo_that_of_another_process() {
    let [first, second] = processes();
    let id = first.acquire(seconds(1), None).await;
    assert_eq!(second.extend(&id, TTL).await, Ok(true));
    sleep(milliseconds(1500)).await;
    first.backend.inject_for("extend", [Fault::NotSent]);

    first.extend(&id, TTL).await.unwrap();
    sleep(seconds(1)).await;

    assert!(second.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn cleanup_of_a_lost_acquire_request_stops_after_its_ttl() {
    let process = Process::new();
    process.subscribe().await;
    process.backend.inject_for("acquire", [Fault::ResetBeforeExecution, Fault::Blackholed]);
    assert!(process.spawn_acquire(seconds(1), Some(LATE)).await.unwrap().is_err());
    sleep(seconds(3)).await;
    let cleanups = process.backend.count("cancel");

    sleep(TTL).await;

    assert!(cleanups > 1, "the cleanup was not repeated");
    assert_eq!(process.backend.count("cancel"), cleanups);
}

#[tokio::test(start_paused = true)]
async fn refused_rollback_backs_off_even_with_a_short_ttl() {
    let process = Process::new();
    process.subscribe().await;
    process.backend.inject_for("acquire", [Fault::ResetBeforeExecution, Fault::Blackholed]);
    process.backend.inject_for("cancel", [Fault::Refused; 1000]);
    assert!(process.spawn_acquire(milliseconds(100), Some(LATE)).await.unwrap().is_err());

    sleep(seconds(120)).await;

    let sent = process.backend.count("cancel");
    assert!((2..12).contains(&sent), "{sent} requests");
}
