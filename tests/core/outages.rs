//! Acquires during and after outages, timeouts and failovers.

use std::time::Duration;

use crate::support::flaky::Fault;
use crate::support::lock_modes::SHARED;
use crate::support::process::{
    DELAY, HEARTBEAT, Process, RETRY_BUDGET, TTL, id_of, milliseconds, processes, request,
    time_to_acquire, time_to_acquire_all,
};
use crate::support::{acquires, list_locks};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Error};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};

mod try_once;

/// Starts an acquire that is granted without a reply, and aborts it. `faults` apply to its rollback
/// requests.
async fn abort_acquire(process: &Process, rollback: &'static str, faults: &[Fault]) {
    process.backend.inject_for("acquire", [Fault::NoReply]);
    let aborted = process.enqueue().await;
    process.backend.inject_for(rollback, faults.iter().copied());
    aborted.abort();
    yield_now().await;
}

#[tokio::test(start_paused = true)]
async fn all_callers_retry_as_soon_as_one_gets_a_reply_after_a_failure() {
    let [first, second] = processes();
    second.subscribe().await;
    first.hold(TTL).await;
    second.backend.inject_for("acquire", [Fault::ReplyLostAfter(milliseconds(1)); 1000]);
    second.backend.inject_always(Fault::ReplyDelayed(milliseconds(1)));

    let waiters: Vec<_> = (0..1000).map(|_| second.spawn_acquire(TTL, Some(2 * DELAY))).collect();
    sleep(milliseconds(5)).await;
    second.backend.inject_for("acquire", []);

    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), Ok(None), "the backend recovered long ago");
    }
}

#[tokio::test(start_paused = true)]
async fn all_readers_retry_as_soon_as_one_is_granted_after_a_failure() {
    let process = Process::new();
    process.subscribe().await;
    process.backend.inject_for("acquire", [Fault::NotSent]);
    process.backend.inject_always(Fault::Slow(milliseconds(10)));

    let readers = (0..100).map(|_| process.spawn_acquire_as(SHARED, TTL, None));

    assert!(time_to_acquire_all(readers.collect::<Vec<_>>()).await < milliseconds(100));
}

#[tokio::test(start_paused = true)]
async fn outage_that_ends_at_the_last_retry_of_one_caller_fails_no_later_caller() {
    let process = Process::new();
    process.subscribe().await;
    process.backend.inject_always(Fault::NotSent);
    let callers = [process.spawn_waiter(), process.spawn_waiter()];
    sleep(RETRY_BUDGET - milliseconds(1)).await;

    process.backend.inject_always(Fault::None);

    for caller in callers {
        let id = id_of(caller).await;
        assert!(process.release(&id).await);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_after_an_abort_succeeds_however_often_the_rollback_failed() {
    let cut = Fault::ResetBeforeExecutionAfter(milliseconds(1));
    let failures: [&[Fault]; 4] = [&[], &[Fault::NotSent; 2], &[cut; 9], &[Fault::Loading; 9]];
    for failure in failures {
        for (has_queue, rollback) in [(true, "cancel"), (false, "release")] {
            for limit in [Duration::ZERO, milliseconds(300)] {
                let process = Process::new();
                process.backend.set_has_queue(has_queue);
                process.subscribe().await;
                let before = process.backend.count(rollback);
                abort_acquire(&process, rollback, failure).await;
                while process.backend.count(rollback) < before + failure.len() {
                    sleep(milliseconds(1)).await;
                }

                // The backend has recovered, but the process does not know that yet.
                let next = process.spawn_acquire(TTL, Some(limit)).await.unwrap();

                let what = format!("{failure:?}, limit: {limit:?}, queue: {has_queue}");
                assert!(matches!(next, Ok(Some(_))), "{next:?} after {what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_is_not_reported_while_the_rollback_of_an_abort_awaits_its_reply() {
    for limit in [Duration::ZERO, milliseconds(300)] {
        let process = Process::new();
        process.subscribe().await;
        abort_acquire(&process, "cancel", &[Fault::ResetBeforeExecutionAfter(3 * HEARTBEAT)]).await;
        sleep(2 * HEARTBEAT).await;

        let next = process.spawn_acquire(TTL, Some(limit)).await.unwrap();

        match next {
            Ok(next) => assert!(next.is_some() && limit.is_zero(), "{next:?} within {limit:?}"),
            Err(error) => assert!(matches!(error, Error::Unreachable(_)), "{error:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pending_acquire_waits_for_the_rollback_of_an_earlier_call_that_fails() {
    for limit in [Duration::ZERO, 2 * HEARTBEAT] {
        let process = Process::new();
        process.subscribe().await;
        process.backend.inject_for("acquire", [Fault::NoReply]);
        let first = process.spawn_acquire(TTL, Some(milliseconds(300)));
        sleep(milliseconds(1)).await;
        process.backend.inject_for("acquire", [Fault::NotSent; 5]);
        process.backend.inject_for("cancel", [Fault::NotSent; 4]);

        let second = process.spawn_acquire(TTL, Some(limit)).await.unwrap();

        assert!(first.await.unwrap().is_err());
        assert!(matches!(second, Ok(Some(_))), "{second:?} within {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn finished_rollback_of_one_abort_does_not_count_for_an_earlier_one() {
    let process = Process::new();
    process.subscribe().await;
    process.backend.inject_for("acquire", [Fault::NoReply]);
    let aborted = [process.enqueue().await, process.enqueue().await];
    let (cut, late) =
        (Fault::ResetBeforeExecutionAfter(milliseconds(1)), Fault::ReplyDelayed(milliseconds(2)));
    process.backend.inject_for("cancel", [cut, late]);
    aborted.iter().for_each(JoinHandle::abort);
    sleep(milliseconds(3)).await;

    let next = process.spawn_acquire(TTL, Some(milliseconds(20))).await.unwrap();

    assert!(matches!(next, Err(Error::Unreachable(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_backend_is_reported_on_time_despite_pending_rollbacks() {
    for is_released in [true, false] {
        let process = Process::new();
        if is_released {
            let id = process.hold(TTL).await;
            process.backend.inject_always(Fault::NotSent);
            let releases = process.clone();
            tokio::spawn(async move { releases.try_release(&id).await });
        } else {
            process.backend.inject_for("acquire", [Fault::ResetBeforeExecution]);
            process.backend.inject_always(Fault::NotSent);
            let aborted = process.spawn_waiter();
            sleep(milliseconds(1)).await;
            aborted.abort();
        }
        sleep(milliseconds(1)).await;
        let called = Instant::now();

        let result = process.spawn_waiter().await.unwrap();

        assert!(matches!(result, Err(Error::Unreachable(_))), "{result:?}");
        assert_eq!(called.elapsed(), RETRY_BUDGET, "after a release: {is_released}");
    }
}

#[tokio::test(start_paused = true)]
async fn attempt_sent_after_an_unsent_one_has_an_unknown_outcome() {
    let process = Process::new();
    process.backend.inject_for("acquire", [Fault::NotSent, Fault::NoReply]);

    let result = process.spawn_acquire(TTL, Some(4 * DELAY)).await.unwrap();

    assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn timeout_error_excludes_time_from_before_the_call() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let _waits = second.enqueue().await;
    // From here on, the callers of `second` poll.
    second.backend.set_has_queue(false);
    assert_eq!(second.spawn_acquire(TTL, Some(Duration::ZERO)).await.unwrap(), Ok(None));

    for _ in 0..2 {
        second.backend.inject_for("acquire", [Fault::NoReply]);
        let error = second.spawn_acquire(TTL, Some(DELAY)).await.unwrap().unwrap_err();
        let Error::Unknown(cause) = error else { panic!("{error:?}") };
        assert_eq!(cause.code, Some("ETIMEDOUT"));
        assert!(cause.to_string().contains(&format!(" {} ms", DELAY.as_millis())), "{cause}");
        sleep(HEARTBEAT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_after_a_failover_is_verified_on_the_new_primary() {
    let process = Process::new();
    let held = process.hold(TTL).await;
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(100))]);
    let started_at = process.spawn_request(Acquire { key: "other".into(), ..request(TTL, None) });
    sleep(milliseconds(1)).await;

    process.backend.memory().clear();
    process.backend.fail_over();
    let lock = started_at.await.unwrap().unwrap().expect("the old server has granted it");
    sleep(HEARTBEAT).await;

    assert_eq!(process.state(&lock.id), State::Lost);
    assert_eq!(process.state(&held), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn release_lost_in_a_failover_is_repeated_once_the_next_holder_has_noticed() {
    let [first, second, third] = processes();
    let released = first.hold(TTL).await;
    assert!(first.release(&released).await);
    let next = second.hold(TTL).await;

    // The new primary has missed both the release and the next acquire.
    let memory = first.backend.memory();
    memory.clear();
    assert!(acquires(&memory.clone().client(), "k", &released, TTL).await);
    first.backend.fail_over();
    let waiting = third.spawn_waiter();
    sleep(HEARTBEAT).await;
    second.backend.fail_over();

    assert!(time_to_acquire(waiting).await < TTL / 2);
    assert_eq!(second.state(&next), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn rollback_lost_in_a_failover_is_repeated() {
    let process = Process::new();
    let id = process.hold(TTL).await;
    process.locker.roll_back("k".into(), id.clone(), TTL);
    sleep(milliseconds(1)).await;

    // The new primary has missed the rollback.
    assert!(acquires(&process.backend.memory().clone().client(), "k", &id, TTL).await);
    process.backend.fail_over();

    assert!(time_to_acquire(process.spawn_waiter()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn process_that_only_released_repeats_the_release_after_a_failover() {
    let [holder, other] = processes();
    let id = holder.hold(TTL).await;
    assert!(other.release(&id).await);

    // The new primary has missed the release.
    assert!(acquires(&other.backend.memory().clone().client(), "k", &id, TTL).await);
    other.backend.fail_over();

    assert!(time_to_acquire(other.spawn_waiter()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn release_is_repeated_after_two_failovers_in_quick_succession() {
    let process = Process::new();
    let id = process.hold(TTL).await;
    assert!(process.release(&id).await);
    process.backend.fail_over();
    sleep(milliseconds(3000)).await;

    // The second new primary has missed the release too.
    assert!(acquires(&process.backend.memory().clone().client(), "k", &id, TTL).await);
    process.backend.fail_over();

    assert!(time_to_acquire(process.spawn_waiter()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn old_releases_are_not_repeated_after_a_failover() {
    let process = Process::new();
    for _ in 0..2 {
        sleep(TTL).await;
        let id = process.hold(TTL).await;
        assert!(process.release(&id).await);
    }

    process.backend.fail_over();
    sleep(TTL).await;

    assert_eq!(process.backend.count("cancel"), 1);
}

#[tokio::test(start_paused = true)]
async fn acquire_behind_a_failed_release_does_not_report_busy_before_the_cleanup() {
    let process = Process::new();
    process.subscribe().await;
    let id = process.hold(TTL).await;
    let cut = Fault::ResetBeforeExecutionAfter(milliseconds(1));
    process.backend.inject_for("cancel", [cut; 3]);
    process.backend.inject_always(cut);
    let releases = process.clone();
    let released = tokio::spawn(async move { releases.try_release(&id).await });
    sleep(RETRY_BUDGET / 2).await;
    let next = process.spawn_acquire(TTL, Some(Duration::ZERO));

    assert!(released.await.unwrap().is_err());
    process.backend.inject_always(Fault::None);

    let next = next.await.unwrap();
    assert!(matches!(next, Ok(Some(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn waiter_stops_polling_once_a_busy_server_accepts_the_subscription() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let waiting = async || list_locks(&first.locker, "").await[0].waiters.len();
    let busy = Error::Redis { code: "BUSY".into(), message: "a script takes long".into() };
    second.backend.refuse_subscriptions(busy);
    second.spawn_waiter();
    sleep(2 * HEARTBEAT).await;
    assert_eq!(second.backend.count("heartbeat"), 0);

    second.backend.allow_subscriptions();
    sleep(2 * HEARTBEAT).await;

    let polls = second.backend.count("acquire");
    sleep(10 * HEARTBEAT).await;
    assert_eq!(second.backend.count("acquire"), polls);
    assert_eq!(waiting().await, 1);
}

#[tokio::test(start_paused = true)]
async fn one_caller_probes_a_failing_backend_for_all_callers() {
    let process = Process::new();
    process.backend.inject_always(Fault::NotSent);

    let _once: Vec<_> =
        (0..100).map(|_| process.spawn_acquire(TTL, Some(Duration::ZERO))).collect();
    sleep(HEARTBEAT).await;

    let tries = process.backend.count("acquire");
    assert!(tries <= 120, "{tries} tries of a hundred callers");
}

#[tokio::test(start_paused = true)]
async fn lock_stays_held_when_its_release_is_refused() {
    let process = Process::new();
    let id = process.hold(TTL).await;
    process.backend.inject_for("release", [Fault::Refused]);

    assert!(process.try_release(&id).await.is_err());
    sleep(HEARTBEAT).await;

    assert_eq!(process.state(&id), State::Held);
    assert_eq!(process.backend.count("cancel"), 0);
}

#[tokio::test(start_paused = true)]
async fn acquire_after_a_refused_rollback_gets_the_redis_error_at_once() {
    let process = Process::new();
    process.subscribe().await;
    abort_acquire(&process, "cancel", &[Fault::Refused; 9]).await;
    process.backend.inject_for("acquire", [Fault::Refused]);

    let result = timeout(DELAY, process.spawn_waiter()).await.expect("the acquire is refused too");

    assert!(matches!(result.unwrap(), Err(Error::Redis { .. })));
}

#[tokio::test(start_paused = true)]
async fn query_does_not_wait_for_attempts_that_may_be_executed_late() {
    let process = Process::new();
    process.backend.inject_for("acquire", [Fault::ExecutedLate(HEARTBEAT)]);
    let aborted = process.enqueue().await;
    aborted.abort();
    yield_now().await;
    let started_at = Instant::now();

    list_locks(&process.locker, "").await;

    assert_eq!(started_at.elapsed(), Duration::ZERO);
}
