//! Locks whose id was passed on: the backend decides a call by id, and no write in the background
//! undoes another process's extension.

use std::time::Duration;

use dist_lock::Acquire;
use dist_lock::backend::SharedStr;
use dist_lock::lease::table::{State, Via};
use tokio::time::sleep;

use crate::support::flaky::Fault;
use crate::support::holder::*;
use crate::support::process::*;
use crate::support::quorum::{self, Nodes};

const SHORT_TTL: Duration = Duration::from_secs(1);
const LONG_TTL: Duration = Duration::from_secs(300);
const MIN_HOLD: Duration = Duration::from_secs(20);

/// Returns a process that has reported its lock as lost, although another process has extended it.
async fn outlived() -> (Process, SharedStr) {
    let [first, second] = processes();
    let id = first.acquire(SHORT_TTL, None).await;
    assert_eq!(second.extend_by_id(&id, LONG_TTL).await, Ok(true));
    sleep(3 * SHORT_TTL).await;
    assert_eq!(first.state(&id), State::Lost);
    (first, id)
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_succeeds_although_the_lease_ends_during_the_call() {
    for fault in [Fault::ReplyDelayed(seconds(2)), Fault::ReplyLostAfter(seconds(2))] {
        let process = Process::new();
        let id = process.acquire(SHORT_TTL, None).await;
        process.watch(&id);
        process.backend.inject_for("extend", [fault]);

        assert_eq!(process.extend_by_id(&id, TTL).await, Ok(true), "{fault:?}");

        assert_eq!((process.state(&id), process.is_holder(&id).await), (State::Lost, true));
    }
}

#[tokio::test(start_paused = true)]
async fn lock_object_whose_lapse_nobody_has_noticed_is_extended_despite_a_failed_request() {
    let faults =
        [("extend", Fault::NotSent), ("extend", Fault::ReplyLost), ("acquire", Fault::ReplyLost)];
    for (operation, fault) in faults {
        let [first, second] = processes();
        first.backend.inject_for(operation, [fault]);
        let id = first.acquire(SHORT_TTL, None).await;
        assert_eq!(second.extend_by_id(&id, TTL).await, Ok(true));
        sleep(2 * SHORT_TTL).await;

        assert_eq!(first.extend(&id, TTL).await, Ok(true), "{operation}: {fault:?}");

        assert_eq!(first.state(&id), State::Held);
    }
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_of_a_revoked_lock_fails_without_a_request() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.locker.leases().mark_revoked(&id, None);

    assert_eq!(process.extend_by_id(&id, TTL).await, Ok(false));

    assert_eq!(process.backend.count("extend"), 0);
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_fails_while_the_release_of_an_expired_lease_is_in_flight() {
    let (process, id) = outlived().await;
    process.backend.inject_for("release", [Fault::Slow(seconds(1))]);

    let results = tokio::join!(biased; process.try_release(&id), process.extend_by_id(&id, TTL));

    assert_eq!(results, (Ok(true), Ok(false)));
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_fails_while_the_release_of_an_expired_lease_is_retried() {
    // The release is retried by its call for ten seconds, and then in the background.
    for (after, is_swept) in [(1, false), (1, true), (11, false), (11, true)] {
        let (process, id) = outlived().await;
        process.backend.inject_for("release", [Fault::NotSent; 1000]);
        process.backend.inject_for("cancel", [Fault::ReadOnly; 1000]);
        let extension = async {
            sleep(seconds(1)).await;
            process.acquire_others(if is_swept { 200 } else { 0 }).await;
            assert_eq!(process.state(&id) == State::Unknown, is_swept);
            sleep(seconds(after - 1)).await;
            process.extend_by_id(&id, TTL).await
        };

        let (_, extended) = tokio::join!(process.try_release(&id), extension);

        assert_eq!(extended, Ok(false), "after {after} s, swept: {is_swept}");
    }
}

#[tokio::test(start_paused = true)]
async fn extension_by_another_process_fails_while_that_process_retries_a_release() {
    let [first, second] = processes();
    let id = first.acquire(TTL, None).await;
    second.backend.inject_always(Fault::ReadOnly);
    second.try_release(&id).await.unwrap_err();
    second.extend_by_id(&id, TTL).await.unwrap_err();

    second.backend.inject_for("extend", [Fault::None]);

    assert_eq!(second.extend_by_id(&id, TTL).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_succeeds_after_a_rejected_release() {
    let (process, id) = outlived().await;
    process.backend.inject_for("release", [Fault::NotSent, Fault::Refused]);
    process.try_release(&id).await.unwrap_err();

    assert_eq!(process.extend_by_id(&id, TTL).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn extension_by_id_fails_if_its_ttl_runs_out_before_the_reply() {
    for others in [0, 200] {
        let (process, id) = outlived().await;
        process.acquire_others(others).await;
        process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(5))]);

        assert_eq!(process.extend_by_id(&id, seconds(5)).await, Ok(false));
    }
}

/// Shortens a lock, although an earlier and longer extension may still be executed.
async fn shorten_after_a_lost_reply(process: &Process, id: &SharedStr) {
    process.backend.inject_for("extend", [Fault::ReplyLost]);
    assert_eq!(process.extend(id, seconds(60)).await, Ok(true));
    assert_eq!(process.extend(id, seconds(5)).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn resend_does_not_shorten_a_lock_that_is_not_being_renewed() {
    for was_renewed in [false, true] {
        let [first, second] = processes();
        let id = first.acquire(TTL, first.renewal(None).filter(|_| was_renewed)).await;
        shorten_after_a_lost_reply(&first, &id).await;
        first.locker.leases().stop_renewal(&id);

        assert_eq!(second.extend_by_id(&id, LONG_TTL).await, Ok(true));

        sleep(LONG_TTL - seconds(1)).await;
        assert!(second.is_holder(&id).await);
    }
}

#[tokio::test(start_paused = true)]
async fn resend_still_shortens_a_scoped_lock_that_is_no_longer_renewed() {
    let process = Process::new();
    let id = process.acquire(seconds(2), process.scoped_renewal(Some(seconds(3)))).await;
    process.backend.inject_for("extend", [Fault::ExecutedLate(milliseconds(500))]);
    assert_eq!(process.extend(&id, seconds(60)).await, Ok(true));

    assert_eq!(process.extend(&id, seconds(5)).await, Ok(true));

    sleep(seconds(7)).await;
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn resend_on_a_quorum_does_not_shorten_the_lock() {
    let nodes = Nodes::new(3);
    let ((_, first), (_, second)) = (nodes.process(), nodes.process());
    let id = quorum::hold(&first).await;
    for ttl in [10_000.0, 2000.0, 5000.0] {
        assert_eq!(first.extend(&quorum::key(), &id, ttl).await, Ok(true));
    }

    assert!(second.extend_via(Via::Id, &quorum::key(), &id, 300_000.0).await.unwrap().is_valid());

    sleep(seconds(299)).await;
    assert_eq!(nodes.held().await, 3);
}

fn with_min_hold() -> Acquire {
    Acquire { min_hold: MIN_HOLD, ..request(TTL, None) }
}

#[tokio::test(start_paused = true)]
async fn cleanup_of_an_acquire_without_a_reply_spares_a_lock_that_was_released_early() {
    // The second reply arrives after the minimum hold time.
    for fault in [Fault::None, Fault::ReplyDelayed(MIN_HOLD + milliseconds(10))] {
        let [first, second] = processes();
        first.backend.inject_for("acquire", [Fault::ReplyLost]);
        let id = id_of(first.spawn_request(with_min_hold())).await;
        first.backend.inject_for("extend", [fault]);

        let results = tokio::join!(biased; first.release(&id), second.extend_by_id(&id, LONG_TTL));

        assert_eq!(results, (true, Ok(true)));
        sleep(5 * MIN_HOLD).await;
        assert!(second.is_holder(&id).await, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_granted_message_spares_a_lock_that_was_released_early() {
    let [first, second] = processes();
    let held = first.hold(TTL).await;
    second.backend.delay_messages(seconds(5));
    let waiter = second.spawn_request(with_min_hold());
    sleep(milliseconds(500)).await;
    first.release(&held).await;
    let id = id_of(waiter).await;
    assert!(second.release(&id).await);

    assert_eq!(first.extend_by_id(&id, LONG_TTL).await, Ok(true));

    sleep(5 * MIN_HOLD).await;
    assert!(first.is_holder(&id).await);
}
