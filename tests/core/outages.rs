//! Acquires during and after outages, timeouts and failovers.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, DELAY, PATIENCE, Process, TTL, id_of, milliseconds, processes, request, wait_of,
    wait_of_all,
};
use crate::support::lock_modes::SHARED;
use crate::support::{survey, takes};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Cause, Error};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};

mod try_once;

/// Starts an acquire that is granted without a reply, and aborts it. `faults` apply to its rollback
/// requests.
async fn aborts(process: &Process, undoing: &'static str, fates: &[Fate]) {
    process.store.set_for("acquire", [Fate::Silence]);
    let aborted = process.queues().await;
    process.store.set_for(undoing, fates.iter().copied());
    aborted.abort();
    yield_now().await;
}

#[tokio::test(start_paused = true)]
async fn all_callers_retry_as_soon_as_one_gets_a_reply_after_a_failure() {
    let [first, second] = processes();
    second.listens().await;
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 1000]);
    second.store.set_always(Fate::Late(milliseconds(1)));

    let waiters: Vec<_> = (0..1000).map(|_| second.asks(TTL, Some(2 * DELAY))).collect();

    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), Ok(None), "the backend recovered long ago");
    }
}

#[tokio::test(start_paused = true)]
async fn all_readers_retry_as_soon_as_one_is_granted_after_a_failure() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::NotSent]);
    process.store.set_always(Fate::Slow(milliseconds(10)));

    let readers = (0..100).map(|_| process.asks_as(SHARED, TTL, None));

    assert!(wait_of_all(readers.collect::<Vec<_>>()).await < milliseconds(100));
}

#[tokio::test(start_paused = true)]
async fn outage_that_ends_at_the_last_retry_of_one_caller_fails_no_later_caller() {
    let process = Process::new();
    process.listens().await;
    process.store.set_always(Fate::NotSent);
    let callers = [process.waits(), process.waits()];
    sleep(PATIENCE - milliseconds(1)).await;

    process.store.set_always(Fate::Answered);

    for caller in callers {
        let id = id_of(caller).await;
        assert!(process.release(&id).await);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_after_an_abort_succeeds_however_often_the_rollback_failed() {
    let cut = Fate::LostUnsentLate(milliseconds(1));
    let troubles: [&[Fate]; 4] = [&[], &[Fate::NotSent; 2], &[cut; 9], &[Fate::Loading; 9]];
    for trouble in troubles {
        for (has_queue, undoing) in [(true, "cancel"), (false, "release")] {
            for limit in [Duration::ZERO, milliseconds(300)] {
                let process = Process::new();
                process.store.have_queue(has_queue);
                process.listens().await;
                let before = process.store.count(undoing);
                aborts(&process, undoing, trouble).await;
                while process.store.count(undoing) < before + trouble.len() {
                    sleep(milliseconds(1)).await;
                }

                // The backend has recovered, but the process does not know that yet.
                let next = process.asks(TTL, Some(limit)).await.unwrap();

                let what = format!("{trouble:?}, limit: {limit:?}, queue: {has_queue}");
                assert!(matches!(next, Ok(Some(_))), "{next:?} after {what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_is_not_reported_while_the_rollback_of_an_abort_awaits_its_reply() {
    for limit in [Duration::ZERO, milliseconds(300)] {
        let process = Process::new();
        process.listens().await;
        aborts(&process, "cancel", &[Fate::LostUnsentLate(3 * BEAT)]).await;
        sleep(2 * BEAT).await;

        let next = process.asks(TTL, Some(limit)).await.unwrap();

        match next {
            Ok(next) => assert!(next.is_some() && limit.is_zero(), "{next:?} within {limit:?}"),
            Err(error) => assert!(matches!(error, Error::Unreachable(_)), "{error:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pending_acquire_waits_for_the_rollback_of_an_earlier_call_that_fails() {
    for limit in [Duration::ZERO, 2 * BEAT] {
        let process = Process::new();
        process.listens().await;
        process.store.set_for("acquire", [Fate::Silence]);
        let first = process.asks(TTL, Some(milliseconds(300)));
        sleep(milliseconds(1)).await;
        process.store.set_for("acquire", [Fate::NotSent; 5]);
        process.store.set_for("cancel", [Fate::NotSent; 4]);

        let second = process.asks(TTL, Some(limit)).await.unwrap();

        assert!(first.await.unwrap().is_err());
        assert!(matches!(second, Ok(Some(_))), "{second:?} within {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn finished_rollback_of_one_abort_does_not_count_for_an_earlier_one() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::Silence]);
    let aborted = [process.queues().await, process.queues().await];
    let (cut, late) = (Fate::LostUnsentLate(milliseconds(1)), Fate::Late(milliseconds(2)));
    process.store.set_for("cancel", [cut, late]);
    aborted.iter().for_each(JoinHandle::abort);
    sleep(milliseconds(3)).await;

    let next = process.asks(TTL, Some(milliseconds(20))).await.unwrap();

    assert!(matches!(next, Err(Error::Unreachable(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_backend_is_reported_on_time_despite_pending_rollbacks() {
    for is_released in [true, false] {
        let process = Process::new();
        if is_released {
            let id = process.holds(TTL).await;
            process.store.set_always(Fate::NotSent);
            let releases = process.clone();
            tokio::spawn(async move { releases.try_release(&id).await });
        } else {
            process.store.set_for("acquire", [Fate::LostUnsent]);
            process.store.set_always(Fate::NotSent);
            let aborted = process.waits();
            sleep(milliseconds(1)).await;
            aborted.abort();
        }
        sleep(milliseconds(1)).await;
        let called = Instant::now();

        let told = process.waits().await.unwrap();

        assert!(matches!(told, Err(Error::Unreachable(_))), "{told:?}");
        assert_eq!(called.elapsed(), PATIENCE, "after a release: {is_released}");
    }
}

#[tokio::test(start_paused = true)]
async fn attempt_sent_after_an_unsent_one_has_an_unknown_outcome() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::NotSent, Fate::Silence]);

    let told = process.asks(TTL, Some(4 * DELAY)).await.unwrap();

    assert!(matches!(told, Err(Error::Unknown(_))), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn timeout_error_excludes_time_from_before_the_call() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let _waits = second.queues().await;
    // From here on, the callers of `second` poll.
    second.store.have_queue(false);
    assert_eq!(second.asks(TTL, Some(Duration::ZERO)).await.unwrap(), Ok(None));

    for _ in 0..2 {
        second.store.set_for("acquire", [Fate::Silence]);
        let error = second.asks(TTL, Some(DELAY)).await.unwrap().unwrap_err();
        assert_eq!(error, Error::Unknown(Cause::timeout("no answer", DELAY)));
        sleep(BEAT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_after_a_failover_is_verified_on_the_new_primary() {
    let process = Process::new();
    let held = process.holds(TTL).await;
    process.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let asked = process.asks_for(Acquire { key: "other".into(), ..request(TTL, None) });
    sleep(milliseconds(1)).await;

    process.store.memory().clear();
    process.store.moves();
    let lock = asked.await.unwrap().unwrap().expect("the old server has granted it");
    sleep(BEAT).await;

    assert_eq!(process.state(&lock.id), State::Lost);
    assert_eq!(process.state(&held), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn release_lost_in_a_failover_is_repeated_once_the_next_holder_has_noticed()
 {
    let [first, second, third] = processes();
    let released = first.holds(TTL).await;
    assert!(first.release(&released).await);
    let next = second.holds(TTL).await;

    // The new primary has missed both the release and the next acquire.
    let memory = first.store.memory();
    memory.clear();
    assert!(takes(&memory.clone().client(), "k", &released, TTL).await);
    first.store.moves();
    let waiting = third.waits();
    sleep(BEAT).await;
    second.store.moves();

    assert!(wait_of(waiting).await < TTL / 2);
    assert_eq!(second.state(&next), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn rollback_lost_in_a_failover_is_repeated() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    process.locker.roll_back("k".into(), id.clone(), TTL);
    sleep(milliseconds(1)).await;

    // The new primary has missed the rollback.
    assert!(takes(&process.store.memory().clone().client(), "k", &id, TTL).await);
    process.store.moves();

    assert!(wait_of(process.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn process_that_only_released_repeats_the_release_after_a_failover() {
    let [holder, other] = processes();
    let id = holder.holds(TTL).await;
    assert!(other.release(&id).await);

    // The new primary has missed the release.
    assert!(takes(&other.store.memory().clone().client(), "k", &id, TTL).await);
    other.store.moves();

    assert!(wait_of(other.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn release_is_repeated_after_two_failovers_in_quick_succession() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    assert!(process.release(&id).await);
    process.store.moves();
    sleep(milliseconds(3000)).await;

    // The second new primary has missed the release too.
    assert!(takes(&process.store.memory().clone().client(), "k", &id, TTL).await);
    process.store.moves();

    assert!(wait_of(process.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn old_releases_are_not_repeated_after_a_failover() {
    let process = Process::new();
    for _ in 0..2 {
        sleep(TTL).await;
        let id = process.holds(TTL).await;
        assert!(process.release(&id).await);
    }

    process.store.moves();
    sleep(TTL).await;

    assert_eq!(process.store.count("cancel"), 1);
}

#[tokio::test(start_paused = true)]
async fn acquire_behind_a_failed_release_does_not_report_busy_before_the_cleanup() {
    let process = Process::new();
    process.listens().await;
    let id = process.holds(TTL).await;
    let cut = Fate::LostUnsentLate(milliseconds(1));
    process.store.set_for("cancel", [cut; 3]);
    process.store.set_always(cut);
    let releases = process.clone();
    let released = tokio::spawn(async move { releases.try_release(&id).await });
    sleep(PATIENCE / 2).await;
    let next = process.asks(TTL, Some(Duration::ZERO));

    assert!(released.await.unwrap().is_err());
    process.store.set_always(Fate::Answered);

    let next = next.await.unwrap();
    assert!(matches!(next, Ok(Some(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_joins_the_queue_once_a_busy_server_accepts_the_subscription() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let waiting = async || survey(&first.locker, "").await[0].waiters.len();
    let busy = Error::Redis { code: "BUSY".into(), message: "a script takes long".into() };
    second.store.refuse_messages(busy);
    second.waits();
    sleep(2 * BEAT).await;
    assert_eq!(waiting().await, 0);

    second.store.let_messages_through();
    sleep(2 * BEAT).await;

    assert_eq!(waiting().await, 1);
}

#[tokio::test(start_paused = true)]
async fn one_caller_probes_a_failing_backend_for_all_callers() {
    let process = Process::new();
    process.store.set_always(Fate::NotSent);

    let _once: Vec<_> = (0..100).map(|_| process.asks(TTL, Some(Duration::ZERO))).collect();
    sleep(BEAT).await;

    let tries = process.store.count("acquire");
    assert!(tries <= 120, "{tries} tries of a hundred callers");
}

#[tokio::test(start_paused = true)]
async fn lock_stays_held_when_its_release_is_refused() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    process.store.set_for("release", [Fate::Refused]);

    assert!(process.try_release(&id).await.is_err());
    sleep(BEAT).await;

    assert_eq!(process.state(&id), State::Held);
    assert_eq!(process.store.count("cancel"), 0);
}

#[tokio::test(start_paused = true)]
async fn acquire_after_a_refused_rollback_gets_the_redis_error_at_once() {
    let process = Process::new();
    process.listens().await;
    aborts(&process, "cancel", &[Fate::Refused; 9]).await;
    process.store.set_for("acquire", [Fate::Refused]);

    let told = timeout(DELAY, process.waits()).await.expect("the acquire is refused too");

    assert!(matches!(told.unwrap(), Err(Error::Redis { .. })));
}

#[tokio::test(start_paused = true)]
async fn query_does_not_wait_for_attempts_that_may_be_executed_late() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::CarriedOutLate(BEAT)]);
    let aborted = process.queues().await;
    aborted.abort();
    yield_now().await;
    let asked = Instant::now();

    survey(&process.locker, "").await;

    assert_eq!(asked.elapsed(), Duration::ZERO);
}
