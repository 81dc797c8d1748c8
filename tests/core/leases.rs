//! How long a holder may believe in its lock: validity, extensions, loss; on a clock that is paused.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fate, Flaky};
use crate::support::holder::*;
use crate::support::process::*;
use crate::support::takes;
use dist_lock::clock::BootInstant;
use dist_lock::lease::state::Lease;
use dist_lock::lease::table::{End, State};
use dist_lock::lease::{Grant, validity};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Error};
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn a_lease_counts_from_before_the_question_was_sent() {
    let process = Process::new();
    process.store.set([Fate::Late(seconds(4))]);

    let id = process.take(TTL, None).await;

    assert!(about(process.remaining(&id), validity(TTL) - seconds(4)));
}

#[tokio::test(start_paused = true)]
async fn who_hears_of_its_lock_after_the_lease_asks_for_it_once_more() {
    let process = Process::new();
    process.store.set([Fate::Late(seconds(3)), Fate::Answered]);

    let started = Instant::now();
    let id = process.take(seconds(2), None).await;

    assert!(process.has(&id).await);
    assert!(started.elapsed() >= seconds(3));
    assert!(process.remaining(&id) > seconds(1), "the second answer is the one it got");
}

#[tokio::test(start_paused = true)]
async fn who_steals_a_lock_or_wants_several_asks_once_more_too_however_long_the_answer_took() {
    let process = Process::new();
    let late = PATIENCE + seconds(1);
    process.store.set_for("steal", [Fate::Late(late)]);
    process.store.set_for("all", [Fate::Late(late)]);

    let stolen = process.locker.acquire(Acquire { steal: true, ..request(late, None) }).await;
    let keys = vec!["one".into(), "another".into()];
    let several = process.locker.acquire_all(keys, request(late, None)).await;

    assert!(matches!(stolen, Ok(Some(_))), "{stolen:?}");
    assert!(matches!(several, Ok(Some(_))), "{several:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_not_said_to_be_taken_because_all_answers_come_after_the_lease() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::Late(milliseconds(1999)); 6]);
    let schedule = Schedule::new(milliseconds(50), Some(0), None);
    let (key, owner) = (KEY.into(), "".into());
    let request = Acquire::new(key, owner, seconds(2), schedule);

    let answer = process.locker.acquire(request).await;
    sleep(milliseconds(1)).await;

    assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    assert_eq!(process.store.count("abandon"), 1);
    assert!(takes(&process.store, KEY, "other", TTL).await);
}

#[tokio::test(start_paused = true)]
async fn who_was_told_in_time_that_the_lock_is_taken_asks_once_more_after_another_late_answer() {
    let process = Process::with(Flaky::classic());
    let other = process.store.memory().clone().client();
    process.store.set_for("acquire", [Fate::Late(seconds(3))]);
    let waiting = process.asks(seconds(2), None);
    sleep(milliseconds(2500)).await;
    assert!(takes(&other, KEY, "other", TTL).await);
    sleep(seconds(1)).await;

    process.store.set_for("acquire", [Fate::Late(PATIENCE + seconds(1))]);
    other.release(&KEY.into(), &"other".into()).await.unwrap();

    assert!(process.has(&id_of(waiting).await).await);
}

#[tokio::test(start_paused = true)]
async fn a_handle_says_held_only_until_the_lease_is_over_and_that_is_before_the_store_says_so() {
    let process = Process::new();
    let id = process.take(TTL, None).await;

    sleep(validity(TTL) - milliseconds(3)).await;
    assert_eq!(process.state(&id), State::Held);
    sleep(milliseconds(4)).await;

    assert_eq!(process.state(&id), State::Lost);
    assert_eq!(process.remaining(&id), Duration::ZERO);
    assert!(process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_not_renewed_costs_only_the_check_after_subscribing() {
    let process = Process::new();
    process.take(TTL, None).await;

    sleep(seconds(95)).await;

    assert_eq!((process.store.steps().len(), process.store.count("read")), (2, 1));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_had_no_answer_leaves_no_belief_in_the_lock() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set([Fate::ReplyLost]);
    process.store.set_always(Fate::NotSent);

    process.try_release(&id).await.unwrap_err();

    assert_eq!((process.believes(&id), process.has(&id).await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn a_release_that_failed_is_done_in_the_background_when_the_store_is_back() {
    let process = Process::new();
    let id = process.take(seconds(120), None).await;
    process.store.set_always(Fate::NotSent);
    process.try_release(&id).await.unwrap_err();

    process.store.set_always(Fate::Answered);
    sleep(seconds(5)).await;

    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_may_have_been_carried_out_is_not_taken_back_by_a_refusal() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set([Fate::ReplyLost, Fate::Refused]);

    let error = process.try_release(&id).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN");
    assert_eq!((process.believes(&id), process.has(&id).await), (false, false));
}

#[tokio::test(start_paused = true)]
async fn a_release_goes_on_for_as_long_as_the_lock_may_live_after_a_shortening_that_failed() {
    let process = Process::new();
    let id = process.take(seconds(120), None).await;
    process.store.set_for("extend", [Fate::LostUnsent]);
    process.store.set_always(Fate::NotSent);
    process.extend(&id, seconds(2)).await.unwrap_err();
    process.try_release(&id).await.unwrap_err();
    sleep(seconds(5)).await;

    process.store.set_always(Fate::Answered);
    sleep(seconds(5)).await;

    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_release_of_a_lock_that_another_process_acquired_goes_on_after_an_outage() {
    let memory = Arc::default();
    let (first, second) = (Process::on(&memory), Process::on(&memory));
    let id = first.take(TTL, None).await;
    second.store.set_always(Fate::NotSent);
    second.try_release(&id).await.unwrap_err();
    sleep(PATIENCE + seconds(2)).await;

    second.store.set_always(Fate::Answered);
    sleep(seconds(2)).await;

    assert!(!first.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_granted_by_a_message_lives_for_its_ttl_though_its_handle_is_gone() {
    let (_first, second, id) = handed_on().await;

    second.locker.leases().forget(&id);
    sleep(seconds(5)).await;

    assert!(second.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_granted_by_a_message_lives_for_its_ttl_though_its_locker_is_gone() {
    let (first, second, id) = handed_on().await;

    drop(second);
    sleep(seconds(20)).await;

    assert!(first.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_refused_release_brings_back_no_belief_while_an_earlier_one_goes_on() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set_always(Fate::NotSent);
    process.try_release(&id).await.unwrap_err();

    process.store.set_always(Fate::Refused);
    process.try_release(&id).await.unwrap_err();

    assert!(!process.believes(&id));
}

#[tokio::test(start_paused = true)]
async fn of_two_releases_a_refused_one_brings_back_no_belief_while_the_other_is_under_way() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set_for("release", [Fate::Late(seconds(1)), Fate::Refused]);

    let second = async {
        sleep(milliseconds(1)).await;
        process.try_release(&id).await.unwrap_err();
        assert!(!process.believes(&id));
    };
    let (first, ()) = tokio::join!(process.release(&id), second);

    assert!(first);
}

#[tokio::test(start_paused = true)]
async fn an_extension_in_the_last_moment_is_believed_though_the_lease_was_over() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    sleep(validity(TTL) + milliseconds(5)).await;
    process.take_others(200).await;

    assert_eq!(process.extend(&id, TTL).await, Ok(true));

    assert!(process.remaining(&id) > seconds(29));
}

#[tokio::test(start_paused = true)]
async fn whoever_frees_a_lock_by_force_believes_in_its_own_no_more() {
    let process = Process::new();
    let id = process.take(TTL, None).await;

    assert_eq!(process.locker.force_release(&KEY.into()).await, Ok(true));

    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_nobody_waits_for_any_more_goes_on_in_the_background() {
    let process = Process::new();
    let id = process.take(seconds(120), None).await;
    process.store.set_always(Fate::NotSent);
    tokio::time::timeout(seconds(1), process.release(&id)).await.unwrap_err();

    process.store.set_always(Fate::Answered);
    sleep(seconds(5)).await;

    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_nobody_got_is_not_remembered() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;

    process.locker.roll_back(KEY.into(), id.clone(), TTL);

    assert_eq!(process.state(&id), State::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_has_expired_was_not_taken_away_whoever_finds_out_first() {
    let process = Process::new();
    for extends in [true, false] {
        let id = process.take(TTL, None).await;
        sleep(2 * TTL).await;

        let is_held =
            if extends { process.extend(&id, TTL).await } else { process.try_release(&id).await };

        assert_eq!((is_held, process.locker.leases().loss(&id)), (Ok(false), End::Expired));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_whose_lease_was_over_before_its_release_counts_as_lost_whatever_comes_of_that() {
    for fate in [Fate::Answered, Fate::NotSent] {
        let process = Process::new();
        let id = process.take(TTL, None).await;
        // The store still has it.
        sleep(validity(TTL)).await;
        process.store.set_always(fate);

        let released = process.locker.release(&KEY.into(), &id).await;

        assert_eq!(released == Ok(true), matches!(fate, Fate::Answered));
        assert_eq!(process.locker.leases().stats(0).lost, 1, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_renewal_after_which_the_lease_ends_before_the_next_is_the_last() {
    let grant = Grant { token: None, since: BootInstant::now(), ttl: TTL };
    // Its longest hold counts from when its caller got it.
    let mut hold = Lease::new(&grant, Some(grant.since + TTL + milliseconds(10)));

    let renewals = [1, 2].map(|third| hold.renewing(grant.since + TTL / 3 * third).unwrap());

    assert_eq!(renewals.map(|renewal| hold.is_last(renewal)), [false, true]);
}
