//! How a sequential multi-lock saves round trips: one atomic request for the locks after the first,
//! and no final extension.

use std::time::Duration;

use dist_lock::backend::{LockMode, SharedStr};
use dist_lock::{Acquire, Backend, Error, Lock, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::support::acquires;
use crate::support::flaky::Fault;
use crate::support::holder::seconds;
use crate::support::multi_lock::{SHORT_DELAY, holder};
use crate::support::process::*;

const KEYS: [&str; 3] = ["a", "b", "c"];

type PendingList = JoinHandle<Result<Option<Vec<Lock>>>>;

async fn subscribed() -> Process {
    let process = Process::new();
    process.subscribe().await;
    process
}

fn renewed(process: &Process, limit: Option<Duration>) -> Acquire {
    Acquire { renewal: process.renewal(None), ..request(TTL, limit) }
}

fn spawn_list(process: &Process, keys: &[impl AsRef<str>], request: Acquire) -> PendingList {
    let (locker, keys) = (process.locker.clone(), keys.iter().map(|key| key.as_ref().into()));
    let keys: Vec<SharedStr> = keys.collect();
    tokio::spawn(async move { locker.acquire_sequentially(keys, request).await })
}

fn spawn_three(process: &Process, limit: Option<Duration>) -> PendingList {
    spawn_list(process, &KEYS, renewed(process, limit))
}

/// The numbers of single acquires, atomic requests and extensions.
fn sent(process: &Process) -> [usize; 3] {
    ["acquire", "all", "extend"].map(|name| process.backend.count(name))
}

async fn holders(process: &Process) -> Vec<Option<String>> {
    futures_util::future::join_all(KEYS.map(|key| holder(process.backend.memory(), key))).await
}

async fn assert_granted(process: &Process, list: PendingList) -> Vec<Lock> {
    let locks = list.await.unwrap().unwrap().expect("the locks");
    let ids: Vec<_> = locks.iter().map(|lock| Some(lock.id.to_string())).collect();
    assert_eq!(holders(process).await[..ids.len()], ids);
    locks
}

#[tokio::test(start_paused = true)]
async fn two_to_a_hundred_remaining_locks_take_one_request() {
    for (count, expected) in [(2, [2, 0, 0]), (3, [1, 1, 0]), (101, [1, 1, 0]), (102, [102, 0, 0])]
    {
        let process = subscribed().await;
        let keys: Vec<_> = (0..count).map(|number| number.to_string()).collect();

        let list = spawn_list(&process, &keys, renewed(&process, None));

        let locks = list.await.unwrap().unwrap().unwrap();
        assert_eq!((locks.len(), sent(&process)), (count, expected));
        sleep(2 * TTL).await;
        assert!(locks.iter().all(|lock| process.has_valid_lease(&lock.id)));
    }
}

#[tokio::test(start_paused = true)]
async fn the_options_decide_which_round_trips_are_saved() {
    let owner = Process::new();
    let plain = || renewed(&owner, None);
    for (request, expected) in [
        (Acquire { renewal: None, ..plain() }, [1, 1, 3]),
        (Acquire { min_hold: seconds(1), ..plain() }, [1, 1, 3]),
        (Acquire { renewal: owner.renewal(Some(TTL / 2)), ..plain() }, [1, 1, 3]),
        (Acquire { renewal: owner.renewal(Some(TTL)), ..plain() }, [1, 1, 0]),
        (Acquire { mode: LockMode::Shared, ..plain() }, [3, 0, 0]),
    ] {
        let process = subscribed().await;

        spawn_list(&process, &KEYS, request.clone()).await.unwrap().unwrap().unwrap();

        assert_eq!(sent(&process), expected, "{request:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_that_took_a_hundredth_of_its_ttl_is_extended() {
    for (delay, extensions) in [(TTL / 101, 0), (TTL / 100, 3)] {
        let process = subscribed().await;
        process.backend.inject_for("all", [Fault::ReplyDelayed(delay)]);

        assert_granted(&process, spawn_three(&process, None)).await;

        assert_eq!(sent(&process), [1, 1, extensions]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_lock_is_verified_if_a_later_one_waited_or_was_retried() {
    for keys in [&KEYS[..2], &KEYS] {
        for delay in ["busy", "lost reply", "not sent", "rollback"] {
            let process = Process::new();
            let Process { backend, locker, .. } = &process;
            match delay {
                "busy" => assert!(acquires(backend, "b", "x", DELAY).await),
                "lost reply" => backend.inject([Fault::None, Fault::ReplyLost]),
                "not sent" => backend.inject([Fault::None, Fault::NotSent, Fault::NotSent]),
                _ => {
                    backend.inject_for("cancel", [Fault::Slow(DELAY)]);
                    locker.roll_back("b".into(), "x".into(), TTL);
                }
            }
            let list = spawn_list(&process, keys, renewed(&process, None));
            sleep(milliseconds(1)).await;

            backend.inject([]);
            // No message reports a release through the holder's own connection.
            let first = holders(&process).await.remove(0).unwrap();
            backend.release(&"a".into(), &first.into()).await.unwrap();

            assert_granted(&process, list).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_later_lock_is_requested_alone_while_an_earlier_one_is_busy() {
    for (blocker, atomic_requests) in [("none", 1), ("call", 0), ("rollback", 0)] {
        let process = subscribed().await;
        let others = process.backend.memory().clone().client();
        assert!(acquires(&others, "b", "x", seconds(1)).await);
        if blocker == "call" {
            process.backend.inject([Fault::NotSent]);
            process.spawn_request(Acquire { key: "c".into(), ..request(DELAY, None) });
        } else if blocker == "rollback" {
            process.backend.inject([Fault::Slow(DELAY)]);
            process.locker.roll_back("c".into(), "x".into(), TTL);
        }

        let list = spawn_three(&process, None);

        sleep(5 * SHORT_DELAY).await;
        let of_the_blocker = if blocker == "call" { 2 } else { 0 };
        assert_eq!(sent(&process), [2 + of_the_blocker, atomic_requests, 0], "{blocker}");
        assert_eq!(holders(&process).await[2], None);
        assert_granted(&process, list).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_atomic_request_is_followed_by_single_ones() {
    for fault in [Fault::Refused, Fault::Loading, Fault::NotSent] {
        let process = subscribed().await;
        process.backend.inject_for("all", [fault; 2]);

        assert_granted(&process, spawn_three(&process, Some(Duration::ZERO))).await;

        assert_eq!(sent(&process), [3, 1, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_in_a_grace_period_is_rolled_back_and_requested_again_after_it() {
    let (process, started) = (subscribed().await, Instant::now());
    process.backend.inject_for("all", [Fault::ReplyDelayed(DELAY)]);
    let list = spawn_three(&process, None);
    sleep(DELAY / 2).await;

    process.backend.start_promotion(seconds(1));

    sleep(DELAY).await;
    assert_eq!(holders(&process).await[1..], [None, None]);
    assert_granted(&process, list).await;
    assert!(started.elapsed() >= seconds(1));
}

#[tokio::test(start_paused = true)]
async fn a_lost_reply_is_retried_with_the_same_ids() {
    let process = subscribed().await;
    process.backend.inject_for("all", [Fault::ReplyLost, Fault::NotSent]);

    let locks = assert_granted(&process, spawn_three(&process, Some(Duration::ZERO))).await;

    assert_eq!(process.backend.count(&format!("all {} {}", locks[1].id, locks[2].id)), 3);
    assert_eq!(sent(&process), [1, 3, 3]);
}

#[tokio::test(start_paused = true)]
async fn an_outage_fails_the_call_after_one_retry_budget() {
    for falls_back in [false, true] {
        let (process, started) = (subscribed().await, Instant::now());
        process.backend.inject([Fault::None, Fault::ReplyLost]);
        process.backend.inject_always(Fault::NotSent);
        let list = spawn_three(&process, None);
        sleep(RETRY_BUDGET / 2).await;
        if falls_back {
            process.backend.start_promotion(seconds(2));
        }

        assert!(matches!(list.await.unwrap(), Err(Error::Unknown(_))));

        assert_eq!(started.elapsed(), RETRY_BUDGET);
        process.backend.inject_always(Fault::None);
        sleep(seconds(1)).await;
        assert_eq!(holders(&process).await, [None, None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_or_an_abort_rolls_the_atomic_request_back() {
    for limit in [Some(SHORT_DELAY), None] {
        let process = subscribed().await;
        process.backend.inject_for("all", [Fault::NoReply]);
        let list = spawn_three(&process, limit);

        sleep(SHORT_DELAY + milliseconds(1)).await;
        list.abort();

        assert_eq!(matches!(list.await, Ok(Err(Error::Unknown(_)))), limit.is_some());
        sleep(DELAY).await;
        assert_eq!(holders(&process).await, [None, None, None]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_reply_to_the_atomic_request_counts_at_the_deadline() {
    let process = subscribed().await;
    assert!(acquires(&process.backend, "b", "x", TTL).await);
    process.backend.set_service_time(DELAY);

    assert_eq!(spawn_three(&process, Some(DELAY * 5 / 2)).await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_long_lists_puts_a_limited_number_of_locks_ahead_of_renewals() {
    let process = subscribed().await;
    process.backend.inject_for("all", [Fault::NoReply; 30]);

    for list in 0..30 {
        let keys: Vec<_> = (0..101).map(|key| format!("{list}:{key}")).collect();
        spawn_list(&process, &keys, renewed(&process, None));
    }
    sleep(milliseconds(100)).await;

    assert_eq!(process.backend.count("all"), 2048_usize.div_ceil(100));
}
