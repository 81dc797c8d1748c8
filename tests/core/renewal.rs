//! How locks are kept alive, and when that ends; on a clock that is paused.

use std::sync::Arc;

use crate::support::flaky::Fate;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::lease::table::{End, Renewal, State};
use dist_lock::lease::validity;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn a_lock_is_renewed_at_each_third_of_its_ttl_and_no_more_often() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;

    sleep(seconds(95)).await;

    assert_eq!(process.store.count("extend"), 9);
    assert_eq!(process.state(&id), State::Held);
    assert!(process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_suspect_in_time_while_its_renewal_has_no_answer() {
    let process = Process::new();
    let id = process.take(seconds(3), process.renewal(None)).await;
    process.store.set_always(Fate::Silence);

    sleep(seconds(1) + seconds(1) / 4).await;
    assert_eq!(process.state(&id), State::Held);
    sleep(seconds(1) / 2).await;

    assert_eq!(process.state(&id), State::Suspect);
}

#[tokio::test(start_paused = true)]
async fn while_renewals_fail_a_lock_is_suspect_and_it_is_held_again_when_one_succeeds() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    process.store.set_always(Fate::NotSent);

    sleep(seconds(11)).await;
    assert_eq!(process.state(&id), State::Suspect);
    process.store.set_always(Fate::Answered);
    sleep(seconds(2)).await;

    assert_eq!(process.state(&id), State::Held);
    assert!(process.remaining(&id) > seconds(27));
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_fails_is_tried_again_less_and_less_often() {
    let process = Process::new();
    process.take(TTL, process.renewal(None)).await;
    process.store.set_always(Fate::NotSent);

    sleep(seconds(29)).await;

    let tries = process.store.count("extend");
    assert!((15..=30).contains(&tries), "{tries} tries in 19 s");
}

#[tokio::test(start_paused = true)]
async fn a_lock_survives_an_outage_that_ends_just_before_its_lease() {
    for ttl in (2..=30).map(seconds) {
        let process = Process::new();
        let id = process.take(ttl, process.renewal(None)).await;
        process.store.set_always(Fate::NotSent);

        sleep(validity(ttl) - milliseconds(80)).await;
        process.store.set_always(Fate::Answered);
        sleep(seconds(1)).await;

        assert_eq!(process.state(&id), State::Held, "{ttl:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn renewals_that_fail_until_the_lease_is_over_end_it_then_and_not_later() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.take(TTL, process.renewal(None)).await;
    let told = process.watch(&id);
    process.store.set_always(Fate::NotSent);

    sleep(TTL).await;

    let told = told.lock().unwrap().clone();
    let [(End::Expired, at)] = told[..] else { panic!("{told:?}") };
    assert!(about(at - taken, validity(TTL)));
    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_whose_answer_is_lost_counts_for_nothing_until_the_next_is_answered() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    process.store.set_for("extend", [Fate::ReplyLost]);

    sleep(seconds(10) + milliseconds(20)).await;
    assert_eq!(process.state(&id), State::Suspect);
    assert!(about(process.remaining(&id), validity(TTL) - seconds(10) - milliseconds(20)));
    sleep(milliseconds(100)).await;

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn a_refused_renewal_is_trouble_and_not_the_end() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    process.store.set_for("extend", [Fate::Refused]);

    sleep(seconds(10) + milliseconds(20)).await;
    assert_eq!(process.state(&id), State::Suspect);
    sleep(seconds(1)).await;

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_hears_not_ours_ends_the_lock_at_once() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    let told = process.watch(&id);
    assert!(process.store.memory().release_as_version_2(&KEY.into(), &id));

    sleep(seconds(10) + milliseconds(5)).await;

    assert_eq!(
        told.lock().unwrap().iter().map(|(end, _)| *end).collect::<Vec<_>>(),
        [End::Revoked]
    );
    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn renewal_never_takes_a_lost_lock_again() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    // After the check that follows the subscription.
    sleep(seconds(1)).await;
    process.store.memory().clear();

    sleep(seconds(60)).await;

    assert_eq!(process.store.count("extend"), 1);
    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn the_longest_hold_ends_renewal_and_with_it_the_lock() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.take(seconds(9), process.renewal(Some(seconds(20)))).await;
    let told = process.watch(&id);

    sleep(seconds(60)).await;

    let told = told.lock().unwrap().clone();
    let [(End::Expired, at)] = told[..] else { panic!("{told:?}") };
    assert!((seconds(19)..=seconds(20)).contains(&(at - taken)), "{:?}", at - taken);
    assert!(!process.has(&id).await);
    assert_eq!(process.store.count("extend"), 6, "one for each third of its ttl");
}

#[tokio::test(start_paused = true)]
async fn renewal_goes_on_once_an_extension_beyond_the_longest_hold_is_taken_back() {
    let process = Process::new();
    let id = process.take(seconds(3), process.renewal(Some(seconds(20)))).await;
    for milliseconds in [60_000.0, 3000.0] {
        assert_eq!(process.locker.extend(&KEY.into(), &id, milliseconds).await, Ok(true));
    }

    sleep(seconds(19)).await;
    assert!(process.believes(&id) && process.has(&id).await);
    sleep(seconds(2)).await;
    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_whose_handle_is_gone_is_renewed_no_more() {
    let mut process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    sleep(seconds(25)).await;
    let renewals = process.store.count("extend");

    process.holder = Arc::new(());
    sleep(seconds(26)).await;

    assert_eq!(process.store.count("extend"), renewals);
    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_ends_releases_only_what_nobody_else_could() {
    let memory = Arc::default();
    for (is_scoped, is_its, stays) in
        [(true, true, false), (false, true, true), (true, false, true)]
    {
        let process = Process::on(&memory);
        let renewal = process.renewal(None).map(|renewal| Renewal { is_scoped, ..renewal });
        let id = process.take(TTL, renewal).await;
        let other = Arc::default();

        process.locker.release_scoped(if is_its { &process.holder } else { &other }).await;

        assert_eq!(process.has(&id).await, stays);
        process.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_forgotten_is_renewed_no_more() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;

    process.locker.leases().forget(&id);
    sleep(TTL).await;

    assert_eq!(process.store.count("extend"), 0);
    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_under_way_that_fails_is_not_tried_again_for_a_forgotten_lock() {
    let process = Process::new();
    let id = process.take(seconds(9), process.renewal(None)).await;
    process.store.set_for("extend", [Fate::LostLate(seconds(1))]);
    sleep(milliseconds(3500)).await;

    process.locker.leases().forget(&id);
    sleep(seconds(9)).await;

    assert_eq!(process.store.count("extend"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_renewal_under_way_that_fails_is_not_tried_again_while_the_lock_is_released() {
    let process = Process::new();
    let id = process.take(seconds(9), process.renewal(None)).await;
    process.store.set_for("extend", [Fate::LostLate(seconds(1))]);
    process.store.set_for("release", [Fate::NotSent; 100]);
    sleep(milliseconds(3500)).await;

    process.try_release(&id).await.unwrap_err();

    assert_eq!(process.store.count("extend"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_released_lock_is_renewed_no_more() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;

    assert!(process.release(&id).await);
    sleep(TTL).await;

    assert_eq!(process.store.count("extend"), 0);
    assert!(!process.believes(&id));
}

#[tokio::test(start_paused = true)]
async fn a_locker_that_is_dropped_renews_no_more() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    sleep(seconds(15)).await;
    let Process { store, locker, holder: _holder } = process;

    drop(locker);
    sleep(TTL).await;

    assert_eq!(store.count("extend"), 1);
    assert!(!store.steps().iter().any(|step| step == &format!("release {id}")));
}

#[tokio::test(start_paused = true)]
async fn a_watch_is_told_of_a_release_once_and_of_nothing_after() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    let (told, told_too) = (process.watch(&id), process.watch(&id));

    process.release(&id).await;
    process.release(&id).await;
    sleep(2 * TTL).await;

    for told in [told, told_too] {
        let ends: Vec<End> = told.lock().unwrap().iter().map(|(end, _)| *end).collect();
        assert_eq!(ends, [End::Released]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_was_told_is_not_taken_back_by_a_late_renewal() {
    let process = Process::new();
    let id = process.take(seconds(9), process.renewal(None)).await;
    let told = process.watch(&id);
    process.store.set_for("extend", [Fate::Late(seconds(6))]);

    // Sent at 3 s, answered at 9 s, when the lease of 9 s is over.
    sleep(seconds(9) + milliseconds(10)).await;

    assert_eq!(told.lock().unwrap().len(), 1);
    assert!(!process.believes(&id));
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_that_a_late_renewal_kept_is_given_back_unless_its_id_was_given_out() {
    for is_scoped in [true, false] {
        let process = Process::new();
        let renewal = process.renewal(None).map(|renewal| Renewal { is_scoped, ..renewal });
        let id = process.take(seconds(9), renewal).await;
        process.watch(&id);
        process.store.set_for("extend", [Fate::Late(seconds(6))]);
        sleep(seconds(9) + milliseconds(10)).await;
        assert!(!process.believes(&id));

        sleep(milliseconds(100)).await;

        // It was set to 9 s at the third second.
        assert_eq!(process.has(&id).await, !is_scoped);
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_comes_after_the_release_tells_of_no_loss() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    let told = process.watch(&id);
    process.store.set_for("extend", [Fate::Slow(milliseconds(10))]);
    process.store.set_for("release", [Fate::Late(milliseconds(20))]);
    sleep(seconds(10) + milliseconds(5)).await;

    assert!(process.release(&id).await);

    let ends: Vec<End> = told.lock().unwrap().iter().map(|(end, _)| *end).collect();
    assert_eq!(ends, [End::Released]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_is_remembered_for_as_long_as_somebody_has_its_handle() {
    let process = Process::new();
    let id = process.take(seconds(9), process.renewal(None)).await;
    process.store.memory().clear();
    sleep(seconds(30)).await;

    process.take_others(200).await;
    assert_eq!(process.state(&id), State::Lost);

    process.locker.leases().forget(&id);
    process.take_others(400).await;
    assert_eq!(process.state(&id), State::Unknown);
}

#[tokio::test(start_paused = true)]
async fn a_longest_hold_below_the_ttl_ends_the_lock_in_time() {
    for most in [11, 9] {
        let process = Process::new();
        let id = process.take(TTL, process.renewal(Some(seconds(most)))).await;

        sleep(seconds(most) + milliseconds(10)).await;

        assert_eq!((process.believes(&id), process.has(&id).await), (false, false), "{most} s");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_attempt_for_a_lock_that_was_lost_is_undone() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::CarriedOutLate(seconds(5))]);
    let id = process.take(seconds(9), process.renewal(None)).await;
    process.store.memory().clear();
    sleep(seconds(4)).await;
    assert_eq!(process.state(&id), State::Lost);

    sleep(seconds(4)).await;

    assert!(!process.has(&id).await);
}
