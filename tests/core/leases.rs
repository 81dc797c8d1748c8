//! The validity of a lease: its start, its expiry, release and loss.

use std::sync::Arc;
use std::time::Duration;

use crate::support::acquires;
use crate::support::flaky::{Fault, Flaky};
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::backend::StealFrom;
use dist_lock::clock::BootInstant;
use dist_lock::lease::state::Lease;
use dist_lock::lease::table::{End, Expiry, State};
use dist_lock::lease::{Grant, validity};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Error};
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn lease_starts_when_the_request_is_sent() {
    let process = Process::new();
    process.backend.inject([Fault::ReplyDelayed(seconds(4))]);

    let id = process.acquire(TTL, None).await;

    assert!(about(process.remaining(&id), validity(TTL) - seconds(4)));
}

#[tokio::test(start_paused = true)]
async fn acquire_is_retried_when_the_grant_has_expired_on_arrival() {
    let process = Process::new();
    process.backend.inject([Fault::ReplyDelayed(seconds(3)), Fault::None]);

    let started = Instant::now();
    let id = process.acquire(seconds(2), None).await;

    assert!(process.is_holder(&id).await);
    assert!(started.elapsed() >= seconds(3));
    assert!(process.remaining(&id) > seconds(1), "the lease comes from the second reply");
}

#[tokio::test(start_paused = true)]
async fn steal_and_multi_lock_retry_an_expired_grant_even_beyond_the_retry_budget() {
    let process = Process::new();
    let late = RETRY_BUDGET + seconds(1);
    process.backend.inject_for("steal", [Fault::ReplyDelayed(late)]);
    process.backend.inject_for("all", [Fault::ReplyDelayed(late)]);

    let stolen = process
        .locker
        .acquire(Acquire { steal: Some(StealFrom::Anyone), ..request(late, None) })
        .await;
    let keys = vec!["one".into(), "another".into()];
    let multi_lock = process.locker.acquire_all(keys, request(late, None)).await;

    assert!(matches!(stolen, Ok(Some(_))), "{stolen:?}");
    assert!(matches!(multi_lock, Ok(Some(_))), "{multi_lock:?}");
}

#[tokio::test(start_paused = true)]
async fn acquire_fails_instead_of_reporting_busy_when_every_grant_has_expired_on_arrival() {
    let process = Process::new();
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(1999)); 6]);
    let schedule = Schedule::new(milliseconds(50), Some(0), None);
    let (key, owner) = (KEY.into(), "".into());
    let request = Acquire::new(key, owner, seconds(2), schedule);

    let reply = process.locker.acquire(request).await;
    sleep(milliseconds(1)).await;

    assert!(matches!(reply, Err(Error::Unknown(_))), "{reply:?}");
    assert_eq!(process.backend.count("cancel"), 1);
    assert!(acquires(&process.backend, KEY, "other", TTL).await);
}

#[tokio::test(start_paused = true)]
async fn busy_reply_in_time_allows_another_retry_of_an_expired_grant() {
    let process = Process::with(Flaky::without_queue());
    let other = process.backend.memory().clone().client();
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(seconds(3))]);
    let waiting = process.spawn_acquire(seconds(2), None);
    sleep(milliseconds(2500)).await;
    assert!(acquires(&other, KEY, "other", TTL).await);
    sleep(seconds(1)).await;

    process.backend.inject_for("acquire", [Fault::ReplyDelayed(RETRY_BUDGET + seconds(1))]);
    other.release(&KEY.into(), &"other".into()).await.unwrap();

    assert!(process.is_holder(&id_of(waiting).await).await);
}

#[tokio::test(start_paused = true)]
async fn lease_expires_before_the_key_does() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;

    sleep(validity(TTL) - milliseconds(3)).await;
    assert_eq!(process.state(&id), State::Held);
    sleep(milliseconds(4)).await;

    assert_eq!(process.state(&id), State::Lost);
    assert_eq!(process.remaining(&id), Duration::ZERO);
    assert!(process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn lock_without_renewal_costs_only_the_check_after_subscribing() {
    let process = Process::new();
    process.acquire(TTL, None).await;

    sleep(seconds(95)).await;

    assert_eq!((process.backend.requests().len(), process.backend.count("read")), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn release_without_a_reply_invalidates_the_lease() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::ReplyLost]);
    process.backend.inject_always(Fault::NotSent);

    process.try_release(&id).await.unwrap_err();

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn failed_release_completes_in_the_background_after_an_outage() {
    let process = Process::new();
    let id = process.acquire(seconds(120), None).await;
    process.backend.inject_always(Fault::NotSent);
    process.try_release(&id).await.unwrap_err();

    process.backend.inject_always(Fault::None);
    sleep(seconds(5)).await;

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn release_with_an_unknown_outcome_stays_unknown_when_its_retry_is_refused() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::ReplyLost, Fault::Refused]);

    let error = process.try_release(&id).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN");
    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn release_is_retried_for_the_original_ttl_after_a_failed_shortening() {
    let process = Process::new();
    let id = process.acquire(seconds(120), None).await;
    process.backend.inject_for("extend", [Fault::ResetBeforeExecution]);
    process.backend.inject_always(Fault::NotSent);
    process.extend(&id, seconds(2)).await.unwrap_err();
    process.try_release(&id).await.unwrap_err();
    sleep(seconds(5)).await;

    process.backend.inject_always(Fault::None);
    sleep(seconds(5)).await;

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn release_of_a_lock_from_another_process_is_retried_after_an_outage() {
    let memory = Arc::default();
    let (first, second) = (Process::on(&memory), Process::on(&memory));
    let id = first.acquire(TTL, None).await;
    second.backend.inject_always(Fault::NotSent);
    second.try_release(&id).await.unwrap_err();
    sleep(RETRY_BUDGET + seconds(2)).await;

    second.backend.inject_always(Fault::None);
    sleep(seconds(2)).await;

    assert!(!first.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn lock_granted_by_a_message_lasts_its_ttl_after_its_handle_is_dropped() {
    let (_first, second, id) = handed_off().await;

    second.locker.leases().forget(&id);
    sleep(seconds(5)).await;

    assert!(second.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn lock_granted_by_a_message_lasts_its_ttl_after_its_locker_is_dropped() {
    let (first, second, id) = handed_off().await;

    drop(second);
    sleep(seconds(20)).await;

    assert!(first.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn refused_release_does_not_restore_the_lease_while_an_earlier_one_is_retried() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_always(Fault::NotSent);
    process.try_release(&id).await.unwrap_err();

    process.backend.inject_always(Fault::Refused);
    process.try_release(&id).await.unwrap_err();

    assert!(!process.has_valid_lease(&id));
}

#[tokio::test(start_paused = true)]
async fn refused_release_does_not_restore_the_lease_while_another_is_in_flight() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_for("release", [Fault::ReplyDelayed(seconds(1)), Fault::Refused]);

    let second = async {
        sleep(milliseconds(1)).await;
        process.try_release(&id).await.unwrap_err();
        assert!(!process.has_valid_lease(&id));
    };
    let (first, ()) = tokio::join!(process.release(&id), second);

    assert!(first);
}

#[tokio::test(start_paused = true)]
async fn extension_just_after_the_lease_expired_succeeds_if_no_loss_was_reported() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    sleep(validity(TTL) + milliseconds(5)).await;
    process.acquire_others(200).await;

    assert_eq!(process.extend(&id, TTL).await, Ok(true));

    assert!(process.remaining(&id) > seconds(29));
}

#[tokio::test(start_paused = true)]
async fn force_release_marks_the_callers_own_lock_as_lost() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;

    assert_eq!(process.locker.force_release(&KEY.into()).await, Ok(true));

    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn aborted_release_continues_in_the_background() {
    let process = Process::new();
    let id = process.acquire(seconds(120), None).await;
    process.backend.inject_always(Fault::NotSent);
    tokio::time::timeout(seconds(1), process.release(&id)).await.unwrap_err();

    process.backend.inject_always(Fault::None);
    sleep(seconds(5)).await;

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn rolled_back_lock_leaves_no_record() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;

    process.locker.roll_back(KEY.into(), id.clone(), TTL);

    assert_eq!(process.state(&id), State::Unknown);
}

#[tokio::test(start_paused = true)]
async fn expired_lock_is_reported_as_expired_rather_than_revoked() {
    let process = Process::new();
    for extends in [true, false] {
        let id = process.acquire(TTL, None).await;
        sleep(2 * TTL).await;

        let is_held =
            if extends { process.extend(&id, TTL).await } else { process.try_release(&id).await };

        assert_eq!(
            (is_held, process.locker.leases().loss(&id)),
            (Ok(false), End::Expired(Expiry::Ttl))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lease_that_expired_before_its_release_counts_as_lost_whatever_the_outcome() {
    for fault in [Fault::None, Fault::NotSent] {
        let process = Process::new();
        let id = process.acquire(TTL, None).await;
        // The key has not expired yet.
        sleep(validity(TTL)).await;
        process.backend.inject_always(fault);

        let released = process.locker.release(&KEY.into(), &id).await;

        assert_eq!(released == Ok(true), matches!(fault, Fault::None));
        assert_eq!(process.locker.leases().stats(0).lost, 1, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_is_the_last_one_if_max_hold_ends_before_the_next_is_due() {
    let grant = Grant { token: None, since: BootInstant::now(), ttl: TTL };
    // `max_hold` counts from when the caller got the lock.
    let mut hold = Lease::new(&grant, Some(grant.since + TTL + milliseconds(10)));

    let renewals = [1, 2].map(|third| hold.renewing(grant.since + TTL / 3 * third, false).unwrap());

    assert_eq!(renewals.map(|renewal| hold.is_last(renewal)), [false, true]);
}
