//! The validity of a lease during an extension, with and without renewal.

use std::sync::Arc;

use crate::support::flaky::Fault;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::lease::table::State;
use dist_lock::lease::validity;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn extension_restarts_the_lease_from_when_it_was_sent() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    sleep(seconds(20)).await;
    process.backend.inject([Fault::ReplyDelayed(seconds(1))]);

    assert_eq!(process.extend(&id, seconds(60)).await, Ok(true));

    assert!(about(process.remaining(&id), validity(seconds(60)) - seconds(1)));
    assert_eq!(process.locker.leases().ttl(&id), Some(seconds(60)));
}

#[tokio::test(start_paused = true)]
async fn extension_of_a_lock_that_is_no_longer_held_fails_and_marks_it_lost() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    assert!(process.backend.memory().release_as_version_2(&KEY.into(), &id));

    assert_eq!(process.extend(&id, TTL).await, Ok(false));

    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn shortened_lease_applies_while_the_reply_is_delayed() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::ReplyDelayed(seconds(5))]);

    let extension = process.extend(&id, milliseconds(100));
    let check = async {
        sleep(milliseconds(200)).await;
        (process.has_valid_lease(&id), process.is_holder(&id).await)
    };
    let (_, (is_valid, is_holder)) = tokio::join!(extension, check);

    assert_eq!((is_valid, is_holder), (false, false));
}

#[tokio::test(start_paused = true)]
async fn shortened_lease_applies_when_the_reply_is_lost() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::ReplyLost]);
    process.backend.inject_always(Fault::NotSent);

    process.extend(&id, milliseconds(100)).await.unwrap_err();

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn failed_extension_to_zero_completes_in_the_background_after_an_outage() {
    let process = Process::new();
    let id = process.acquire(seconds(120), None).await;
    process.backend.inject_always(Fault::NotSent);
    process.locker.extend(&KEY.into(), &id, 0.0).await.unwrap_err();

    process.backend.inject_always(Fault::None);
    sleep(seconds(5)).await;

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn result_of_a_late_extension_matches_the_reported_loss() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    let notified = process.watch(&id);
    sleep(validity(TTL) + milliseconds(5)).await;
    assert_eq!(notified.lock().unwrap().len(), 1);
    assert!(process.is_holder(&id).await, "the key outlives the lease");

    let extended = process.extend(&id, TTL).await.unwrap();

    assert_eq!(extended, process.has_valid_lease(&id));
    sleep(seconds(1)).await;
    assert_eq!(extended, process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn unsent_extension_does_not_shorten_the_lease_while_it_is_retried() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_always(Fault::NotSent);

    process.extend(&id, milliseconds(300)).await.unwrap_err();

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn lock_that_is_being_released_cannot_be_extended() {
    let process = Process::new();
    let id = process.acquire(seconds(120), None).await;
    process.backend.inject_always(Fault::NotSent);
    process.try_release(&id).await.unwrap_err();
    sleep(milliseconds(500)).await;
    process.backend.inject_always(Fault::None);

    assert_eq!(process.extend(&id, seconds(120)).await, Ok(false));

    sleep(seconds(5)).await;
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn delayed_extension_returns_false_for_a_lock_whose_record_was_evicted() {
    let process = Process::new();
    let id = process.acquire(seconds(9), None).await;
    process.watch(&id);
    process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(9))]);
    sleep(seconds(1)).await;

    let others = async {
        sleep(milliseconds(8990)).await;
        process.acquire_others(200).await;
    };
    let (extended, ()) = tokio::join!(process.extend(&id, seconds(60)), others);

    assert_eq!(extended, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn successful_extension_clears_the_suspect_state() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_always(Fault::NotSent);
    sleep(seconds(15)).await;
    assert_eq!(process.state(&id), State::Suspect);
    process.backend.inject_always(Fault::None);

    assert_eq!(process.extend(&id, TTL).await, Ok(true));

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn failed_extension_does_not_delay_the_next_renewal() {
    for faults in [vec![Fault::Refused], vec![Fault::ReplyLost, Fault::Refused, Fault::Refused]] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(None)).await;
        process.backend.inject_always(Fault::NotSent);
        sleep(seconds(21)).await;

        process.backend.inject_for("extend", faults.clone());
        process.extend(&id, TTL).await.unwrap_err();
        process.backend.inject_always(Fault::None);
        sleep(seconds(2)).await;

        assert_eq!(process.state(&id), State::Held, "{faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_continues_with_the_ttl_of_an_extension() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;

    process.extend(&id, seconds(6)).await.unwrap();
    sleep(seconds(9)).await;

    assert_eq!(process.backend.count("extend"), 1 + 4);
    assert!(process.remaining(&id) < seconds(6));
    assert!(process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn extension_to_zero_ends_the_lock() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    let notified = process.watch(&id);

    assert_eq!(process.locker.extend(&KEY.into(), &id, 0.0).await, Ok(true));

    assert_eq!(notified.lock().unwrap().len(), 1);
    assert!(!process.has_valid_lease(&id));
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn extended_lock_is_remembered_as_released_until_its_last_ttl_expires() {
    let process = Process::new();
    let id = process.acquire(seconds(1), None).await;
    assert_eq!(process.extend(&id, TTL).await, Ok(true));
    sleep(seconds(2)).await;

    assert!(process.release(&id).await);
    sleep(TTL - seconds(3)).await;
    process.acquire_others(200).await;

    assert_eq!(process.locker.leases().object_state(&id), State::Released);
    assert_eq!(process.extend(&id, TTL).await, Ok(false));
}

#[tokio::test(start_paused = true)]
async fn extended_lock_released_within_its_first_ttl_leaves_no_record() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    assert_eq!(process.extend(&id, 2 * TTL).await, Ok(true));

    assert!(process.release(&id).await);

    assert_eq!(process.state(&id), State::Unknown);
}

#[tokio::test(start_paused = true)]
async fn shortened_lock_is_remembered_as_lost_until_its_longest_ttl_expires() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    assert_eq!(process.extend(&id, seconds(1)).await, Ok(true));

    sleep(TTL - seconds(1)).await;
    process.acquire_others(200).await;

    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn extension_beyond_max_hold_takes_effect_and_stops_renewal() {
    let process = Process::new();
    let id = process.acquire(seconds(9), process.renewal(Some(seconds(11)))).await;
    process.extend(&id, TTL).await.unwrap();

    sleep(seconds(29)).await;
    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
    sleep(seconds(2)).await;

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (false, false));
    assert_eq!(process.backend.count("extend"), 1);
}

#[tokio::test(start_paused = true)]
async fn extension_sends_no_request_while_a_release_is_retried_in_the_background() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_always(Fault::NotSent);
    process.try_release(&id).await.unwrap_err();

    assert_eq!(process.extend(&id, TTL).await, Ok(false));

    assert_eq!(process.backend.count("extend"), 0);
}

#[tokio::test(start_paused = true)]
async fn aborted_extension_does_not_shorten_the_lease_permanently() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_for("extend", [Fault::Blackholed]);

    assert!(timeout(milliseconds(100), process.extend(&id, seconds(1))).await.is_err());
    sleep(seconds(2)).await;

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn shorter_extension_executed_late_does_not_end_a_valid_lease() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_for("extend", [Fault::ExecutedLate(milliseconds(500))]);
    assert_eq!(process.extend(&id, seconds(5)).await, Ok(true));
    assert_eq!(process.extend(&id, seconds(60)).await, Ok(true));

    sleep(seconds(10)).await;

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn extension_takes_effect_after_a_reconnect_and_a_lost_reply() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    let process = process.reopened();

    process.backend.inject_for("extend", [Fault::ReplyLost]);
    assert_eq!(process.extend(&id, seconds(5)).await, Ok(true));
    assert_eq!(process.extend(&id, seconds(60)).await, Ok(true));
    sleep(seconds(10)).await;

    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn release_retried_after_a_reconnect_does_not_free_the_next_holders_lock() {
    let memory = Arc::default();
    let (one, other) = (Process::on(&memory), Process::on(&memory));
    let id = one.hold(TTL).await;
    one.backend.inject_for("release", [Fault::NotSent; 1000]);
    one.backend.inject_for("cancel", [Fault::NotSent; 3]);
    one.try_release(&id).await.unwrap_err();

    one.backend.inject_for("cancel", [Fault::Slow(milliseconds(300)), Fault::ReplyLost]);
    let one = one.reopened();
    let mine = id_of(one.enqueue().await).await;
    let waiting = other.enqueue().await;
    sleep(TTL / 2).await;

    assert_eq!((one.state(&mine), waiting.is_finished()), (State::Held, false));
}

#[tokio::test(start_paused = true)]
async fn extension_of_a_lost_lock_returns_false_while_its_release_is_in_flight() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    assert!(process.backend.memory().release_as_version_2(&KEY.into(), &id));
    process.backend.inject([Fault::ReplyDelayed(seconds(1)), Fault::ReplyDelayed(seconds(2))]);

    let key = KEY.into();
    let replies = tokio::join!(process.extend(&id, TTL), process.locker.release(&key, &id));

    assert_eq!(replies, (Ok(false), Ok(false)));
}
