//! The congestion window: the order of waiting requests, and what it costs on servers that are not
//! overloaded. `simulation/slow_server.rs` tests overload and recovery, and
//! `simulation/below_capacity.rs` random disturbances.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::window::{DELAYS, Priority, Window};
use dist_lock::backend::{SharedStr, StealFrom};
use dist_lock::lease::table::{Renewal, State};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Cause, Error};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::support::flaky::Fault;
use crate::support::lock_modes::permits;
use crate::support::process::{
    DELAY, KEY, PendingAcquire, Process, TTL, id_of, milliseconds, request, time_to_acquire_all,
};
use crate::support::quorum::Nodes;

const SERVICE_TIME: Duration = Duration::from_millis(1);
const TOLERATED_DELAY: Duration = Duration::from_millis(800);
const ONCE: Option<Duration> = Some(Duration::ZERO);

/// Starts `count` calls like `request`, for different names.
fn burst(process: &Process, count: usize, request: &Acquire) -> Vec<PendingAcquire> {
    let key = |number| format!("{:?} {number}", Instant::now()).into();
    let call = |number| process.spawn_request(Acquire { key: key(number), ..request.clone() });
    (0..count).map(call).collect()
}

fn renewed(process: &Process, ttl: Duration) -> Acquire {
    Acquire { renewal: Some(Renewal::new(Arc::downgrade(&process.holder))), ..request(ttl, None) }
}

/// Gives the process a backlog of `seconds`, and waits until its window has adapted.
async fn overload(process: &Process, seconds: usize) {
    process.backend.set_service_time(SERVICE_TIME);
    burst(process, 1000 * (seconds + 1), &request(TTL, None));
    sleep(milliseconds(1000)).await;
}

async fn subscribed() -> Process {
    let process = Process::new();
    process.subscribe().await;
    // Locks that are granted at the instant of the subscription would be checked.
    sleep(milliseconds(1)).await;
    process
}

#[tokio::test(start_paused = true)]
async fn a_lease_starts_when_its_acquire_is_sent() {
    let process = subscribed().await;
    overload(&process, 3).await;

    let id = process.hold(milliseconds(2000)).await;

    assert!(process.locker.leases().remaining(&id) > milliseconds(1900) - TOLERATED_DELAY);
    assert_eq!(process.backend.count(&format!("acquire {id}")), 1);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_times_out_in_the_backlog_reports_overload_and_sends_nothing() {
    let process = subscribed().await;
    overload(&process, 3).await;
    let began = Instant::now();

    let error = process.spawn_acquire(TTL, Some(milliseconds(500))).await.unwrap().unwrap_err();

    assert_eq!((error.code(), began.elapsed()), ("ERR_LOCK_UNREACHABLE", milliseconds(500)));
    assert!(error.to_string().starts_with("Redis is overloaded"), "{error}");
    sleep(milliseconds(5000)).await;
    assert_eq!((process.backend.count("acquire"), process.backend.count("cancel")), (4000, 0));
}

#[tokio::test(start_paused = true)]
async fn calls_for_one_name_keep_their_order_in_the_backlog() {
    let process = subscribed().await;
    let (id, key, locker) = (process.hold(TTL).await, SharedStr::from(KEY), &process.locker);
    overload(&process, 3).await;
    let steal = Acquire { steal: Some(StealFrom::Anyone), ..request(TTL, None) };

    let (before, holder, released, extended, after, stolen, last) = tokio::join!(
        biased;
        locker.acquire(request(TTL, ONCE)),
        locker.read(&key),
        locker.release(&key, &id),
        locker.extend(&key, &id, 1000.0),
        locker.acquire(request(TTL, ONCE)),
        locker.acquire(steal),
        locker.query_key(key.clone()),
    );

    assert_eq!((before, released, extended), (Ok(None), Ok(true), Ok(false)));
    assert_eq!(*holder.unwrap().unwrap().id, *id);
    assert!(after.unwrap().is_some());
    assert_eq!(*last.unwrap()[0].holders[0].id, *stolen.unwrap().unwrap().id);
}

#[tokio::test(start_paused = true)]
async fn a_later_lock_of_a_list_does_not_overtake_an_earlier_request_for_its_name() {
    let (window, key) = (Window::new(DELAYS), [SharedStr::from(KEY)]);
    let admit = |priority| Box::pin(window.clone().admit(&key, priority));
    let full = join_all((0..512).map(|_| admit(Priority::call()))).await;
    let (mut earlier, mut later) = (admit(Priority::call()), admit(Priority::Resumed));

    assert!((&mut earlier).now_or_never().is_none());
    assert!((&mut later).now_or_never().is_none());

    assert!(earlier.now_or_never().is_some());
    drop(full);
    assert!(later.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_query_includes_the_calls_that_were_in_the_backlog() {
    let process = subscribed().await;
    overload(&process, 2).await;
    let mut count = 0;

    process.locker.query("", |listings| count += listings.len()).await.unwrap();

    assert_eq!(count, 3000);
}

#[tokio::test(start_paused = true)]
async fn an_extension_and_a_release_overtake_the_waiters_of_their_lock() {
    let process = subscribed().await;
    let permit = Acquire { mode: permits(2), ..request(TTL, None) };
    let id = id_of(process.spawn_request(permit.clone())).await;
    process.backend.set_service_time(SERVICE_TIME);
    (0..5000).for_each(|_| drop(process.spawn_request(permit.clone())));
    sleep(milliseconds(1000)).await;
    let began = Instant::now();

    assert_eq!(process.locker.extend(&KEY.into(), &id, 5000.0).await, Ok(true));
    assert!(process.release(&id).await);

    assert!(began.elapsed() < 2 * TOLERATED_DELAY + DELAY, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_release_overtakes_the_backlog_before_its_lock_expires() {
    let process = subscribed().await;
    let id = process.hold(milliseconds(4000)).await;
    overload(&process, 6).await;

    assert!(process.release(&id).await);
}

#[tokio::test(start_paused = true)]
async fn releases_do_not_make_a_burst_miss_its_timeout() {
    let process = subscribed().await;
    process.backend.set_service_time(SERVICE_TIME);
    let call = async |number: usize| {
        let key: SharedStr = number.to_string().into();
        let request = Acquire { key: key.clone(), ..request(TTL, Some(milliseconds(2000))) };
        let lock = process.locker.acquire(request).await?.expect("the lock is uncontended");
        process.locker.release(&key, &lock.id).await
    };

    let results = join_all((0..1600).map(call)).await;

    assert!(results.iter().all(|released| *released == Ok(true)));
}

#[tokio::test(start_paused = true)]
async fn an_urgent_renewal_overtakes_the_renewals_of_longer_leases() {
    let process = subscribed().await;
    let renewed = |ttl| renewed(&process, ttl);
    let long = join_all(burst(&process, 16_000, &renewed(TTL)).into_iter().map(id_of)).await;
    let short = id_of(process.spawn_request(renewed(milliseconds(4000)))).await;
    // Too slow to renew each lock on time, but fast enough to keep all.
    process.backend.set_service_time(SERVICE_TIME * 3 / 4);

    sleep(TTL).await;

    assert!(long.iter().chain([&short]).all(|id| process.state(id) != State::Lost));
}

#[tokio::test(start_paused = true)]
async fn a_try_once_behind_a_slow_poller_waits_longer_than_its_retry_budget() {
    let process = Process::new();
    overload(&process, 12).await;

    let (first, second) = (process.spawn_waiter(), process.spawn_acquire(TTL, ONCE));

    id_of(first).await;
    assert_eq!(second.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_flush_sends_all_releases_at_once() {
    let process = subscribed().await;
    process.backend.inject_always(Fault::ReplyDelayed(TTL));
    for number in 0..3000 {
        let locker = process.locker.clone();
        tokio::spawn(async move { locker.release(&number.to_string().into(), &"id".into()).await });
    }
    sleep(milliseconds(1)).await;
    assert_eq!(process.backend.count("release"), 512);

    process.locker.flush(milliseconds(100));
    sleep(milliseconds(1)).await;

    assert_eq!(process.backend.count("release"), 3000);
}

#[tokio::test(start_paused = true)]
async fn a_burst_to_a_distant_server_takes_one_more_round_trip_only_if_the_distance_is_unknown() {
    for (latency, earlier_calls, round_trips) in
        [(200, 0, 2), (200, 2, 1), (800, 0, 2), (800, 2, 1)]
    {
        let process = subscribed().await;
        process.backend.inject_always(Fault::ReplyDelayed(milliseconds(latency)));
        for _ in 0..earlier_calls {
            process.locker.read(&KEY.into()).await.unwrap();
        }

        let took = time_to_acquire_all(burst(&process, 10_000, &request(TTL, None))).await;

        assert_eq!(took, milliseconds(latency * round_trips));
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_with_max_retries_has_time_for_its_second_round_trip() {
    for steal in [None, Some(StealFrom::Anyone)] {
        let process = subscribed().await;
        process.backend.inject_always(Fault::ReplyDelayed(milliseconds(600)));
        let schedule = Schedule::new(DELAY, Some(1), None);
        let request = Acquire { schedule, steal, ..request(TTL, None) };

        let results = join_all(burst(&process, 3000, &request)).await;

        assert!(results.into_iter().all(|result| matches!(result, Ok(Ok(Some(_))))));
    }
}

#[tokio::test(start_paused = true)]
async fn late_replies_that_arrive_together_do_not_shrink_the_window() {
    let process = subscribed().await;
    process.hold(TTL).await;
    // As a process sees them that runs only every 300 ms.
    process.backend.inject_always(Fault::ReplyDelayed(milliseconds(300)));

    let took = time_to_acquire_all(burst(&process, 10_000, &request(TTL, None))).await;

    assert!(took < milliseconds(2000), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn waiting_calls_are_admitted_in_batches() {
    let window = Window::new(DELAYS);
    let keys: Vec<_> = (0..600).map(|number| [SharedStr::from(format!("{number}"))]).collect();
    let mut calls = keys.iter().map(|key| Box::pin(window.clone().admit(key, Priority::call())));
    let full = join_all(calls.by_ref().take(512)).await;
    let (mut waiting, mut admitted) = (calls.collect::<Vec<_>>(), Vec::new());
    let mut count_admitted = || {
        waiting.retain_mut(|call| call.now_or_never().map(|it| admitted.push(it)).is_none());
        admitted.len()
    };
    let mut permits = full.into_iter().flatten();

    for permit in permits.by_ref().take(32) {
        assert_eq!(count_admitted(), 0);
        permit.return_unused();
    }

    assert_eq!(count_admitted(), 32);
}

#[tokio::test(start_paused = true)]
async fn a_new_call_does_not_overtake_one_that_was_admitted_and_has_not_run_yet() {
    let window = Window::new(DELAYS);
    let keys: Vec<_> = (0..514).map(|number| [SharedStr::from(format!("{number}"))]).collect();
    let mut calls = keys.iter().map(|key| Box::pin(window.clone().admit(key, Priority::call())));
    let full = join_all(calls.by_ref().take(512)).await;
    let (mut earlier, mut later) = (calls.next().unwrap(), calls.next().unwrap());
    assert!((&mut earlier).now_or_never().is_none());

    full.into_iter().flatten().for_each(|permit| permit.return_unused());

    assert!((&mut later).now_or_never().is_none());
    assert!(earlier.await.is_ok() && later.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_saturated_window_shrinks_to_its_target_only_once_requests_or_leases_are_wasted() {
    let (short, target) = (milliseconds(400), milliseconds(150));
    for (limit, ttl, expected) in
        [(TTL, TTL, TOLERATED_DELAY), (short, TTL, target), (TTL, short, target)]
    {
        let process = subscribed().await;
        let id = process.hold(TTL).await;
        process.backend.set_service_time(SERVICE_TIME);
        for number in 0..14_000 {
            let (locker, key) = (process.locker.clone(), number.to_string().into());
            let request = Acquire { key, ..request(ttl, None) };
            tokio::spawn(async move { timeout(limit, locker.acquire(request)).await });
            if number % 20 == 0 {
                sleep(milliseconds(10)).await;
            }
        }
        let began = Instant::now();

        process.locker.extend(&KEY.into(), &id, 5000.0).await.unwrap();

        assert!(began.elapsed().abs_diff(expected) < DELAY, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_window_holds_back_no_renewal_extension_or_rollback() {
    let process = subscribed().await;
    join_all(burst(&process, 1000, &renewed(&process, TTL))).await;
    let id = process.hold(TTL).await;
    process.backend.inject_always(Fault::NoReply);
    for _ in 0..50 {
        burst(&process, 100, &request(TTL, Some(milliseconds(500))));
        sleep(milliseconds(1)).await;
    }
    let key = KEY.into();

    let extensions = join_all((0..100).map(|_| process.locker.extend(&key, &id, 60_000.0)));
    timeout(TTL / 2, extensions).await.unwrap_err();

    let attempts = process.backend.count("acquire") - 1001;
    assert!(attempts < 5000, "the window was not full");
    assert_eq!(process.backend.count("cancel"), attempts);
    assert_eq!(process.backend.count("extend"), 1100);
}

#[tokio::test(start_paused = true)]
async fn renewals_that_come_due_during_a_reconnect_need_no_second_round_trip() {
    let process = subscribed().await;
    join_all(burst(&process, 5000, &renewed(&process, milliseconds(3000)))).await;
    process.backend.inject_always(Fault::Blackholed);

    sleep(milliseconds(1100)).await;

    assert_eq!(process.backend.count("extend"), 5000);
}

#[tokio::test(start_paused = true)]
async fn waiting_renewals_keep_their_turn_when_the_connection_fails() {
    let (window, key) = (Window::new(DELAYS), [SharedStr::from(KEY)]);
    let admit = || Box::pin(window.clone().admit(&key, Priority::Renewal(Instant::now())));
    let mut in_flight: Vec<_> = std::iter::from_fn(|| admit().now_or_never()).collect();
    let mut waiting = admit();
    assert!((&mut waiting).now_or_never().is_none());

    let refused = Err::<(), _>(Error::Unreachable(Cause::new("refused")));
    in_flight.remove(0).unwrap().finish(refused).unwrap_err();

    assert!(waiting.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_locker_sends_all_rollbacks_at_once() {
    let Process { backend, locker, .. } = subscribed().await;
    backend.inject_always(Fault::NoReply);
    (0..3000).for_each(|number| locker.roll_back(number.to_string().into(), "id".into(), TTL));

    drop(locker);
    sleep(milliseconds(1)).await;

    assert_eq!(backend.count("cancel"), 3000);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_lists_with_max_retries_acquires_before_it_extends() {
    let process = subscribed().await;
    // The acquires alone take one second, which is just within their deadline.
    process.backend.set_service_time(SERVICE_TIME / 8);
    let request = Acquire { schedule: Schedule::new(DELAY, Some(3), None), ..request(TTL, None) };
    let list = |number| {
        let keys = ["a", "b", "c"].map(|prefix| format!("{prefix}{number}").into());
        let (locker, request) = (process.locker.clone(), request.clone());
        tokio::spawn(async move { locker.acquire_sequentially(keys.into(), request).await })
    };

    let results = join_all((0..4000).map(list)).await;

    assert_eq!(results.iter().filter(|result| matches!(result, Ok(Ok(Some(_))))).count(), 4000);
}

#[tokio::test(start_paused = true)]
async fn a_quorum_whose_majority_moves_away_fails_no_call() {
    let ((links, locker), mut calls) = (Nodes::new(3).process(), Vec::new());
    for number in 0..5000 {
        if number == 1000 {
            links[0].inject_always(Fault::ReplyDelayed(milliseconds(350)));
            links[1].inject_always(Fault::ReplyDelayed(milliseconds(350)));
        }
        let (locker, key) = (locker.clone(), number.to_string().into());
        let request = Acquire { key, ..request(TTL, Some(milliseconds(500))) };
        calls.push(tokio::spawn(async move { locker.acquire(request).await }));
        sleep(milliseconds(1)).await;
    }

    let results = join_all(calls).await;

    assert_eq!(results.iter().filter(|result| matches!(result, Ok(Ok(Some(_))))).count(), 5000);
}

#[tokio::test(start_paused = true)]
async fn the_backlog_fails_with_the_requests_in_flight() {
    let process = subscribed().await;
    process.backend.inject_always(Fault::ResetBeforeExecutionAfter(milliseconds(5000)));
    let began = Instant::now();

    let results = join_all(burst(&process, 3000, &request(TTL, None))).await;

    assert!(began.elapsed() <= milliseconds(10_100), "{:?}", began.elapsed());
    let is_unsent = |result: &&_| matches!(result, Ok(Err(Error::Unreachable(_))));
    assert!(results.iter().all(|result| matches!(result, Ok(Err(_)))));
    assert!(results.iter().filter(is_unsent).count() >= 2400);
}

#[tokio::test(start_paused = true)]
async fn a_release_that_failed_in_an_outage_is_repeated_only_until_it_has_a_reply() {
    let process = subscribed().await;
    let id = process.hold(TTL).await;
    process.backend.inject_always(Fault::NotSent);
    process.try_release(&id).await.unwrap_err();
    sleep(milliseconds(1000)).await;
    let before = process.backend.count("cancel");

    process.backend.inject_always(Fault::None);
    sleep(TTL).await;

    assert_eq!(process.backend.count("cancel"), before + 1);
}

#[tokio::test(start_paused = true)]
async fn later_calls_overtake_a_check_for_a_delayed_attempt_only_for_a_while() {
    let process = subscribed().await;
    process.backend.inject_for("acquire", [Fault::ResetBeforeExecution]);
    let id = process.hold(TTL).await;
    assert!(process.release(&id).await);
    overload(&process, 2).await;
    let before = process.backend.count("cancel");

    id_of(burst(&process, 8000, &request(TTL, None)).remove(0)).await;
    assert_eq!(process.backend.count("cancel"), before);

    sleep(milliseconds(3000)).await;
    id_of(burst(&process, 3000, &request(TTL, None)).remove(0)).await;
    assert_eq!(process.backend.count("cancel"), before + 1);
}
