//! Automatic renewal of leases, and when it stops.

use std::sync::Arc;

use crate::support::flaky::Fault;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::lease::table::{End, Expiry, Renewal, State};
use dist_lock::lease::validity;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn lock_is_renewed_once_per_third_of_its_ttl() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;

    sleep(seconds(95)).await;

    assert_eq!(process.backend.count("extend"), 9);
    assert_eq!(process.state(&id), State::Held);
    assert!(process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn lock_becomes_suspect_when_a_renewal_gets_no_reply() {
    let process = Process::new();
    let id = process.acquire(seconds(3), process.renewal(None)).await;
    process.backend.inject_always(Fault::NoReply);

    sleep(seconds(1) + seconds(1) / 4).await;
    assert_eq!(process.state(&id), State::Held);
    sleep(seconds(1) / 2).await;

    assert_eq!(process.state(&id), State::Suspect);
}

#[tokio::test(start_paused = true)]
async fn lock_is_suspect_while_renewals_fail_and_held_again_after_a_success() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_always(Fault::NotSent);

    sleep(seconds(11)).await;
    assert_eq!(process.state(&id), State::Suspect);
    process.backend.inject_always(Fault::None);
    sleep(seconds(2)).await;

    assert_eq!(process.state(&id), State::Held);
    assert!(process.remaining(&id) > seconds(27));
}

#[tokio::test(start_paused = true)]
async fn failed_renewal_is_retried_with_backoff() {
    let process = Process::new();
    process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_always(Fault::NotSent);

    sleep(seconds(29)).await;

    let tries = process.backend.count("extend");
    assert!((15..=30).contains(&tries), "{tries} tries in 19 s");
}

#[tokio::test(start_paused = true)]
async fn lock_survives_an_outage_that_ends_just_before_its_lease() {
    for ttl in (2..=30).map(seconds) {
        let process = Process::new();
        let id = process.acquire(ttl, process.renewal(None)).await;
        process.backend.inject_always(Fault::NotSent);

        sleep(validity(ttl) - milliseconds(80)).await;
        process.backend.inject_always(Fault::None);
        sleep(seconds(1)).await;

        assert_eq!(process.state(&id), State::Held, "{ttl:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lock_is_lost_exactly_at_lease_expiry_when_renewals_keep_failing() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.acquire(TTL, process.renewal(None)).await;
    let notified = process.watch(&id);
    process.backend.inject_always(Fault::NotSent);

    sleep(TTL).await;

    let notified = notified.lock().unwrap().clone();
    let [(End::Expired(Expiry::Ttl), at)] = notified[..] else { panic!("{notified:?}") };
    assert!(about(at - taken, validity(TTL)));
    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn renewal_with_a_lost_reply_does_not_extend_the_lease() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::ReplyLost]);

    sleep(seconds(10) + milliseconds(20)).await;
    assert_eq!(process.state(&id), State::Suspect);
    assert!(about(process.remaining(&id), validity(TTL) - seconds(10) - milliseconds(20)));
    sleep(milliseconds(100)).await;

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn refused_renewal_makes_the_lock_suspect_rather_than_lost() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::Refused]);

    sleep(seconds(10) + milliseconds(20)).await;
    assert_eq!(process.state(&id), State::Suspect);
    sleep(seconds(1)).await;

    assert_eq!(process.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn renewal_that_finds_the_lock_gone_reports_a_revocation_at_once() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    let notified = process.watch(&id);
    assert!(process.backend.memory().release_as_version_2(&KEY.into(), &id));

    sleep(seconds(10) + milliseconds(5)).await;

    assert_eq!(
        notified.lock().unwrap().iter().map(|(end, _)| *end).collect::<Vec<_>>(),
        [End::Revoked]
    );
    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn renewal_never_reacquires_a_lost_lock() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    // Wait for the check that follows the subscription.
    sleep(seconds(1)).await;
    process.backend.memory().clear();

    sleep(seconds(60)).await;

    assert_eq!(process.backend.count("extend"), 1);
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn max_hold_stops_renewal_and_the_lock_expires() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.acquire(seconds(9), process.renewal(Some(seconds(20)))).await;
    let notified = process.watch(&id);

    sleep(seconds(60)).await;

    let notified = notified.lock().unwrap().clone();
    let [(End::Expired(Expiry::MaxHold), at)] = notified[..] else { panic!("{notified:?}") };
    assert!((seconds(19)..=seconds(20)).contains(&(at - taken)), "{:?}", at - taken);
    assert!(!process.is_holder(&id).await);
    assert_eq!(process.backend.count("extend"), 6, "one for each third of its ttl");
}

#[tokio::test(start_paused = true)]
async fn renewal_resumes_when_an_extension_beyond_max_hold_is_shortened_again() {
    let process = Process::new();
    let id = process.acquire(seconds(3), process.renewal(Some(seconds(20)))).await;
    for milliseconds in [60_000.0, 3000.0] {
        assert_eq!(process.locker.extend(&KEY.into(), &id, milliseconds).await, Ok(true));
    }

    sleep(seconds(19)).await;
    assert!(process.has_valid_lease(&id) && process.is_holder(&id).await);
    sleep(seconds(2)).await;
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn renewal_stops_when_the_handle_is_dropped() {
    let mut process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    sleep(seconds(25)).await;
    let renewals = process.backend.count("extend");

    process.holder = Arc::new(());
    sleep(seconds(26)).await;

    assert_eq!(process.backend.count("extend"), renewals);
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn exiting_holder_releases_only_its_own_scoped_locks() {
    let memory = Arc::default();
    for (is_scoped, is_own, stays) in
        [(true, true, false), (false, true, true), (true, false, true)]
    {
        let process = Process::on(&memory);
        let renewal = process.renewal(None).map(|renewal| Renewal { is_scoped, ..renewal });
        let id = process.acquire(TTL, renewal).await;
        let other = Arc::default();

        process.locker.release_scoped(if is_own { &process.holder } else { &other }).await;

        assert_eq!(process.is_holder(&id).await, stays);
        process.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_stops_when_the_lock_is_forgotten() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;

    process.locker.leases().forget(&id);
    sleep(TTL).await;

    assert_eq!(process.backend.count("extend"), 0);
    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn failed_renewal_is_not_retried_for_a_forgotten_lock() {
    let process = Process::new();
    let id = process.acquire(seconds(9), process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::ReplyLostAfter(seconds(1))]);
    sleep(milliseconds(3500)).await;

    process.locker.leases().forget(&id);
    sleep(seconds(9)).await;

    assert_eq!(process.backend.count("extend"), 1);
}

#[tokio::test(start_paused = true)]
async fn failed_renewal_is_not_retried_during_a_release() {
    let process = Process::new();
    let id = process.acquire(seconds(9), process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::ReplyLostAfter(seconds(1))]);
    process.backend.inject_for("release", [Fault::NotSent; 100]);
    sleep(milliseconds(3500)).await;

    process.try_release(&id).await.unwrap_err();

    assert_eq!(process.backend.count("extend"), 1);
}

#[tokio::test(start_paused = true)]
async fn renewal_stops_after_a_release() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;

    assert!(process.release(&id).await);
    sleep(TTL).await;

    assert_eq!(process.backend.count("extend"), 0);
    assert!(!process.has_valid_lease(&id));
}

#[tokio::test(start_paused = true)]
async fn renewal_stops_when_the_locker_is_dropped() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    sleep(seconds(15)).await;
    let Process { backend, locker, holder: _holder } = process;

    drop(locker);
    sleep(TTL).await;

    assert_eq!(backend.count("extend"), 1);
    assert!(!backend.requests().iter().any(|request| request == &format!("release {id}")));
}

#[tokio::test(start_paused = true)]
async fn watcher_is_notified_of_a_release_exactly_once() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    let (notified, also_notified) = (process.watch(&id), process.watch(&id));

    process.release(&id).await;
    process.release(&id).await;
    sleep(2 * TTL).await;

    for notified in [notified, also_notified] {
        let ends: Vec<End> = notified.lock().unwrap().iter().map(|(end, _)| *end).collect();
        assert_eq!(ends, [End::Released]);
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_renewal_does_not_undo_a_reported_loss() {
    let process = Process::new();
    let id = process.acquire(seconds(9), process.renewal(None)).await;
    let notified = process.watch(&id);
    process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(6))]);

    // The renewal is sent at 3 s. Its reply arrives at 9 s, after the lease has expired.
    sleep(seconds(9) + milliseconds(10)).await;

    assert_eq!(notified.lock().unwrap().len(), 1);
    assert!(!process.has_valid_lease(&id));
}

#[tokio::test(start_paused = true)]
async fn lost_lock_kept_by_a_delayed_renewal_is_released_only_if_scoped() {
    for is_scoped in [true, false] {
        let process = Process::new();
        let renewal = process.renewal(None).map(|renewal| Renewal { is_scoped, ..renewal });
        let id = process.acquire(seconds(9), renewal).await;
        process.watch(&id);
        process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(6))]);
        sleep(seconds(9) + milliseconds(10)).await;
        assert!(!process.has_valid_lease(&id));

        sleep(milliseconds(100)).await;

        // The renewal at 3 s has set the TTL to 9 s.
        assert_eq!(process.is_holder(&id).await, !is_scoped);
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_executed_after_the_release_reports_no_loss() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    let notified = process.watch(&id);
    process.backend.inject_for("extend", [Fault::Slow(milliseconds(10))]);
    process.backend.inject_for("release", [Fault::ReplyDelayed(milliseconds(20))]);
    sleep(seconds(10) + milliseconds(5)).await;

    assert!(process.release(&id).await);

    let ends: Vec<End> = notified.lock().unwrap().iter().map(|(end, _)| *end).collect();
    assert_eq!(ends, [End::Released]);
}

#[tokio::test(start_paused = true)]
async fn lost_lock_is_remembered_while_its_handle_exists() {
    let process = Process::new();
    let id = process.acquire(seconds(9), process.renewal(None)).await;
    process.backend.memory().clear();
    sleep(seconds(30)).await;

    process.acquire_others(200).await;
    assert_eq!(process.state(&id), State::Lost);

    process.locker.leases().forget(&id);
    process.acquire_others(400).await;
    assert_eq!(process.state(&id), State::Unknown);
}

#[tokio::test(start_paused = true)]
async fn max_hold_below_the_ttl_ends_the_lock_on_time() {
    for most in [11, 9] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(Some(seconds(most)))).await;

        sleep(seconds(most) + milliseconds(10)).await;

        assert_eq!(
            (process.has_valid_lease(&id), process.is_holder(&id).await),
            (false, false),
            "{most} s"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn late_attempt_for_a_lost_lock_is_rolled_back() {
    let process = Process::new();
    process.backend.inject_for("acquire", [Fault::ExecutedLate(seconds(5))]);
    let id = process.acquire(seconds(9), process.renewal(None)).await;
    process.backend.memory().clear();
    sleep(seconds(4)).await;
    assert_eq!(process.state(&id), State::Lost);

    sleep(seconds(4)).await;

    assert!(!process.is_holder(&id).await);
}
