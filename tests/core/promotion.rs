//! The pause while Sentinel promotes a replica: it delays grants, but changes neither the order of
//! calls nor the result of a queued one.

use std::time::Duration;

use dist_lock::Error;
use tokio::time::sleep;

use crate::support::flaky::{Fault, Flaky};
use crate::support::holder::seconds;
use crate::support::process::*;

const PAUSE: Duration = Duration::from_secs(2);

/// Returns a process with a call that is queued behind a holder, and waits for `timeout`.
async fn queued(timeout: Duration) -> (Process, PendingAcquire) {
    let [holder, process] = processes();
    holder.hold(TTL).await;
    process.subscribe().await;
    // The call withdraws two round trips before its deadline.
    process.backend.set_service_time(milliseconds(10));
    let waiter = process.spawn_acquire(TTL, Some(timeout));
    sleep(DELAY).await;
    (process, waiter)
}

#[tokio::test(start_paused = true)]
async fn calls_made_during_the_pause_are_granted_in_call_order() {
    let subscribed = Process::new();
    subscribed.subscribe().await;
    for process in [subscribed, Process::with(Flaky::without_queue())] {
        process.backend.start_promotion(PAUSE);
        let mut calls = Vec::new();
        for number in 0..15 {
            if number == 12 {
                assert_eq!(process.backend.count("acquire"), 0);
                process.backend.start_promotion(Duration::ZERO);
            }
            calls.push(process.spawn_acquire(TTL, Some(2 * PAUSE)));
            sleep(milliseconds(7)).await;
        }

        for call in calls {
            assert!(process.release(&id_of(call).await).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_of_several_single_tries_gets_the_lock_after_the_pause() {
    let process = Process::new();
    process.backend.start_promotion(PAUSE);
    let mut calls = Vec::new();
    for _ in 0..3 {
        calls.push(process.spawn_acquire(TTL, Some(Duration::ZERO)));
        sleep(milliseconds(20)).await;
    }

    process.backend.start_promotion(Duration::ZERO);

    for (call, is_granted) in calls.into_iter().zip([true, false, false]) {
        assert_eq!(call.await.unwrap().unwrap().is_some(), is_granted);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_call_whose_wait_ends_in_the_pause_reports_busy() {
    // The pause begins before, during and after the request with which the call withdraws.
    for (left, requests) in [(500, 1), (15, 2), (5, 2)] {
        let (process, waiter) = queued(seconds(1)).await;
        sleep(seconds(1) - DELAY - milliseconds(left)).await;

        process.backend.start_promotion(PAUSE);

        assert_eq!(waiter.await.unwrap(), Ok(None), "{left} ms before the deadline");
        assert_eq!(process.backend.count("acquire"), requests);
    }
}

#[tokio::test(start_paused = true)]
async fn a_queued_call_reports_a_heartbeat_that_fails_in_the_pause() {
    // The heartbeat fails just after the time at which the call would otherwise withdraw.
    let (process, waiter) = queued(HEARTBEAT + milliseconds(20)).await;

    process.backend.start_promotion(PAUSE);
    process.backend.inject_always(Fault::Loading);

    assert_eq!(waiter.await.unwrap().unwrap_err().redis_code(), Some("LOADING"));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_only_the_pause_keeps_from_its_lock_fails() {
    let [holder, other, late] = processes();
    let id = holder.hold(TTL).await;
    let handed_off = other.spawn_acquire(TTL, Some(seconds(1)));
    sleep(DELAY).await;

    other.backend.start_promotion(PAUSE);
    late.backend.start_promotion(PAUSE);
    holder.release(&id).await;
    let unsent = late.spawn_acquire(TTL, Some(seconds(1)));

    assert!(handed_off.await.unwrap().unwrap_err().to_string().contains("Sentinel"));
    assert!(matches!(unsent.await.unwrap(), Err(Error::Unreachable(_))));
}
