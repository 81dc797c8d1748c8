//! End-of-lease notifications: what a watcher receives, and when.

use crate::support::flaky::Fault;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::backend::{Backend, SharedStr, Ttl};
use dist_lock::lease::table::{End, Expiry, Leases, State};
use dist_lock::lease::validity;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn watcher_is_notified_at_lease_expiry_without_any_network() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.acquire(TTL, None).await;
    process.backend.inject_always(Fault::Blackholed);

    let notified = process.watch(&id);
    sleep(TTL).await;

    let notified = notified.lock().unwrap().clone();
    let [(End::Expired(Expiry::Ttl), at)] = notified[..] else { panic!("{notified:?}") };
    assert!(about(at - taken, validity(TTL)));
}

#[tokio::test(start_paused = true)]
async fn watcher_is_notified_at_lease_expiry_while_a_release_awaits_its_reply() {
    let process = Process::new();
    let taken = Instant::now();
    let id = process.acquire(seconds(3), None).await;
    let notified = process.watch(&id);
    process.backend.inject_always(Fault::NoReply);

    let _ = timeout(seconds(5), process.try_release(&id)).await;

    let notified = notified.lock().unwrap().clone();
    let [(_, at)] = notified[..] else { panic!("{notified:?}") };
    assert!(about(at - taken, validity(seconds(3))));
}

#[tokio::test(start_paused = true)]
async fn watcher_of_an_expired_lock_is_notified_at_once() {
    let process = Process::new();
    let id = process.acquire(seconds(1), None).await;
    sleep(seconds(1)).await;

    let notified = process.watch(&id);

    assert_eq!(notified.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn background_release_is_reported_as_released_rather_than_lost() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    let notified = process.watch(&id);
    process.backend.inject_always(Fault::NotSent);

    process.try_release(&id).await.unwrap_err();
    assert_eq!(process.state(&id), State::Released);
    process.backend.inject_always(Fault::None);
    sleep(seconds(1)).await;
    assert!(!process.release(&id).await);
    sleep(TTL).await;

    assert_eq!(process.state(&id), State::Released);
    let ends: Vec<End> = notified.lock().unwrap().iter().map(|(end, _)| *end).collect();
    assert_eq!(ends, [End::Released]);
}

#[tokio::test(start_paused = true)]
async fn lock_reported_as_lost_stays_lost_after_a_late_extension() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.watch(&id);
    sleep(validity(TTL) + milliseconds(5)).await;

    assert_eq!(process.extend(&id, TTL).await, Ok(false));

    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn loss_is_final_once_any_accessor_has_reported_it() {
    let accessors: [fn(&Leases, &SharedStr) -> bool; 4] = [
        |leases, id| leases.loss(id) == End::Expired(Expiry::Ttl),
        |leases, id| leases.state(id) == State::Lost,
        |leases, id| leases.remaining(id).is_zero(),
        |leases, id| leases.ttl(id).is_none(),
    ];
    for reports_loss in accessors {
        let process = Process::new();
        let id = process.acquire(TTL, None).await;
        sleep(validity(TTL) + milliseconds(5)).await;
        assert!(reports_loss(process.locker.leases(), &id));

        assert_eq!(process.extend(&id, TTL).await, Ok(false));

        assert!(!process.has_valid_lease(&id));
    }
}

#[tokio::test(start_paused = true)]
async fn second_release_that_finds_no_lock_reports_no_loss() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    let notified = process.watch(&id);
    process.backend.inject_for("release", [Fault::ReplyLost]);

    let second = async {
        sleep(milliseconds(1)).await;
        process.try_release(&id).await
    };
    let (first, second) = tokio::join!(process.try_release(&id), second);

    assert!(first.is_err());
    assert_eq!(second, Ok(false));
    let ends: Vec<End> = notified.lock().unwrap().iter().map(|(end, _)| *end).collect();
    assert_eq!(ends, [End::Released]);
}

#[tokio::test(start_paused = true)]
async fn watcher_is_notified_after_the_locker_is_dropped() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    let notified = process.watch(&id);

    drop(process);
    sleep(TTL).await;

    assert_eq!(notified.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn handed_off_lock_lasts_its_ttl_after_its_locker_is_dropped() {
    let [first, second, third] = processes();
    let holder = first.hold(TTL).await;
    let releases = async {
        sleep(milliseconds(1)).await;
        first.release(&holder).await
    };
    let (lock, _) = tokio::join!(second.locker.acquire(request(TTL, None)), releases);
    assert!(lock.unwrap().is_some());

    drop(second);
    sleep(3 * HEARTBEAT).await;

    assert_eq!(third.spawn_acquire(TTL, Some(seconds(0))).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn reconnecting_does_not_leak_tasks_for_a_watched_lock() {
    let mut process = Process::new();
    let id = process.acquire(TTL, None).await;
    let notified = process.watch(&id);

    for _ in 0..100 {
        process = process.reopened();
        assert_eq!(process.extend(&id, TTL).await, Ok(true));
        sleep(milliseconds(1)).await;
        process.subscribe().await;
        sleep(milliseconds(1)).await;
    }

    let tasks = Handle::current().metrics().num_alive_tasks();
    assert!(tasks < 20, "{tasks} tasks");
    drop(process);
    sleep(TTL).await;
    assert_eq!(notified.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn lease_is_shortened_if_the_new_primary_missed_an_extension() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    assert_eq!(process.locker.extend(&KEY.into(), &id, 600_000.0).await, Ok(true));
    let notified = process.watch(&id);

    let other = process.backend.memory().clone().client();
    other.extend(&KEY.into(), &id, Ttl::Exactly(5000.0)).await.unwrap();
    process.backend.fail_over();

    sleep(seconds(4)).await;
    assert!(process.has_valid_lease(&id));
    sleep(seconds(1)).await;
    assert!(matches!(notified.lock().unwrap()[..], [(End::Expired(Expiry::Ttl), _)]));
}

#[tokio::test(start_paused = true)]
async fn slow_check_or_one_that_races_with_an_extension_does_not_shorten_the_lease() {
    for (fault, extends) in
        [(Fault::Slow(seconds(3)), false), (Fault::ReplyDelayed(seconds(3)), true)]
    {
        let process = Process::new();
        process.subscribe().await;
        sleep(seconds(1)).await;
        let id = process.acquire(TTL, None).await;
        process.backend.inject_for("read", [fault]);
        process.backend.fail_over();
        sleep(seconds(1)).await;
        if extends {
            assert_eq!(process.locker.extend(&KEY.into(), &id, 600_000.0).await, Ok(true));
        }
        let before = process.locker.leases().remaining(&id);

        sleep(seconds(3)).await;

        assert_eq!(process.backend.count("read"), 1);
        assert_eq!(process.locker.leases().remaining(&id), before - seconds(3), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn missed_extension_beyond_max_hold_resumes_renewal_without_shortening_the_lock() {
    for (left, seconds_held) in [(5000.0, 90), (300_000.0, 290)] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(Some(seconds(100)))).await;
        assert_eq!(process.locker.extend(&KEY.into(), &id, 600_000.0).await, Ok(true));

        let other = process.backend.memory().clone().client();
        other.extend(&KEY.into(), &id, Ttl::Exactly(left)).await.unwrap();
        process.backend.fail_over();

        sleep(seconds(seconds_held)).await;
        assert!(
            process.has_valid_lease(&id) && process.is_holder(&id).await,
            "{left} ms were left"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn loss_is_detected_while_thousands_of_other_locks_are_unreachable() {
    let process = Process::new();
    process.acquire_others(3000).await;
    let id = process.acquire(TTL, None).await;
    process.backend.memory().clone().client().release(&KEY.into(), &id).await.unwrap();
    process.backend.cut_off(" of 3000".into());

    process.backend.fail_over();
    sleep(seconds(1)).await;

    assert_eq!(process.state(&id), State::Lost);
}
