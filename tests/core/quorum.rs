//! Quorum (Redlock) locks, which are held on a majority of independent nodes.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::quorum::*;
use crate::support::survey;
use dist_lock::backend::Mode;
use dist_lock::lease::table::{Renewal, State};
use dist_lock::{Acquire, Error, Lock, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

mod extend;

fn start(process: &Process, request: Acquire) -> JoinHandle<Result<Option<Lock>>> {
    let process = process.clone();
    tokio::spawn(async move { process.acquire(request).await })
}

#[tokio::test(start_paused = true)]
async fn quorum_lock_is_exclusive_and_has_no_token() {
    let stores = Stores::new(3);
    let ((_, one), (_, other)) = (stores.process(), stores.process());

    let lock = one.acquire(once()).await.unwrap().unwrap();

    assert_eq!(lock.token, None);
    assert_eq!(other.acquire(once()).await, Ok(None));
    assert_eq!(other.read(&key()).await.unwrap().unwrap().id, *lock.id);
    assert_eq!(one.release(&key(), &lock.id).await, Ok(true));
    assert_eq!(one.release(&key(), &lock.id).await, Ok(false));
    assert_eq!(one.read(&key()).await, Ok(None));
    assert!(other.acquire(once()).await.unwrap().is_some());
    assert!(matches!(one.mode().await, Ok(Mode::Classic(_))));
}

#[tokio::test(start_paused = true)]
async fn one_hung_or_unreachable_node_causes_no_delay() {
    for fate in [Fate::Silence, Fate::NeverSent, Fate::NotSent] {
        let stores = Stores::new(3);
        let ((ways, one), (others, other)) = (stores.process(), stores.process());
        ways[1].set_always(fate);
        others[1].set_always(fate);
        let started = Instant::now();

        let id = hold(&one).await;
        assert_eq!(other.acquire(once()).await, Ok(None));
        assert_eq!(one.extend(&key(), &id, 60_000.0).await, Ok(true));
        assert_eq!(other.read(&key()).await.unwrap().unwrap().id, *id);
        assert_eq!(one.release(&key(), &id).await, Ok(true));
        hold(&other).await;

        assert_eq!(started.elapsed(), Duration::ZERO, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failing_node_is_skipped_until_it_recovers() {
    for fate in [Fate::NotSent, Fate::Loading] {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        ways[0].set_always(fate);
        for _ in 0..1000 {
            let id = hold(&process).await;
            process.release(&key(), &id).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        let asked = ways[0].steps().len();
        assert!(asked < 30, "{fate:?}: {asked} requests in 10 seconds");

        ways[0].set_always(Fate::Answered);
        sleep(Duration::from_secs(1)).await;
        hold(&process).await;

        assert_eq!(stores.held().await, 3, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn release_on_a_read_only_node_is_retried_every_two_seconds() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[0].set_always(Fate::ReadOnly);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(Duration::from_secs(60)).await;

    let asked = ways[0].count("release");
    assert!((30..40).contains(&asked), "{asked} requests");
}

#[tokio::test(start_paused = true)]
async fn slow_key_scan_is_not_treated_as_a_node_failure() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways.iter().for_each(|way| way.set_for("names", [Fate::Late(4 * NODE_TIMEOUT)]));

    let listed = survey(&process, "").await;

    assert_eq!(listed[0].holders[0].id, *id);
    assert_eq!(process.release(&key(), &id).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn missing_quorum_is_an_error_rather_than_busy() {
    for fate in [Fate::NotSent, Fate::Silence, Fate::ReplyLost, Fate::NeverSent] {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        let id = hold(&process).await;
        ways[0].set_always(fate);
        ways[2].set_always(fate);
        let started = Instant::now();

        for error in [
            process.acquire(once()).await.unwrap_err(),
            process.release(&key(), &id).await.unwrap_err(),
            process.extend(&key(), &"c1".into(), 60_000.0).await.unwrap_err(),
            process.read(&key()).await.unwrap_err(),
            process.mode().await.map(|_| ()).err().unwrap_or(Error::Closed),
        ] {
            assert!(error.is_transient() || error == Error::Closed, "{fate:?}: {error}");
        }
        let took = started.elapsed();
        assert!((PATIENCE * 4..PATIENCE * 6).contains(&took), "{fate:?}: {took:?}");
        let steps = ways[0].steps().len();
        assert!(steps < 200, "{fate:?}: {steps} requests in {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_in_their_grace_period_do_not_report_busy() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    hold(&stores.process().1).await;
    for way in &ways {
        way.set_for("acquire", [Fate::Late(DELAY)]);
    }
    let asked = start(&process, once());
    sleep(DELAY / 2).await;
    // Longer than the retry budget.
    ways[..2].iter().for_each(|way| way.settle(2 * PATIENCE));

    let refused = asked.await.unwrap();

    assert!(matches!(refused, Err(Error::Unreachable(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn votes_discarded_in_a_grace_period_are_rolled_back() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways.iter().for_each(|way| way.set_for("acquire", [Fate::Late(DELAY)]));
    let asked = start(&process, once());
    sleep(DELAY / 2).await;

    ways.iter().for_each(|way| way.settle(2 * PATIENCE));

    assert!(asked.await.unwrap().is_err());
    some_time().await;
    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_once_a_majority_is_past_its_grace_period() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let settles = [2 * PATIENCE, 3 * PATIENCE, Duration::ZERO];
    ways.iter().zip(settles).for_each(|(way, time)| way.settle(time));
    let started = Instant::now();

    let lock = process.acquire(request(None, None)).await.unwrap();

    assert!(lock.is_some());
    let took = started.elapsed();
    assert!((settles[0]..settles[0] + DELAY).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn deadline_is_kept_when_no_node_replies() {
    for fate in [Fate::NotSent, Fate::Silence, Fate::ReplyLost] {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        ways.iter().for_each(|way| way.set_always(fate));
        let started = Instant::now();

        let error = process.acquire(request(None, Some(DELAY * 5))).await.unwrap_err();

        assert!(error.is_transient(), "{error}");
        assert_eq!(started.elapsed(), DELAY * 5);
    }
}

#[tokio::test(start_paused = true)]
async fn error_names_each_failed_node_and_its_cause() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[0].set_always(Fate::NotSent);
    ways[2].set_always(Fate::ReplyLost);

    let error = process.acquire(request(None, Some(DELAY))).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN", "two may have granted it");
    let text = error.to_string();
    assert!(text.contains("2 of 3 servers failed: store 0: refused; store 2: "), "{text}");
}

#[tokio::test(start_paused = true)]
async fn error_is_unreachable_and_counts_all_nodes_when_none_is_reached() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways.iter().for_each(|way| way.set_always(Fate::NotSent));

    for error in [
        process.acquire(once()).await.unwrap_err(),
        process.extend(&key(), &id, 60_000.0).await.unwrap_err(),
        process.release(&key(), &id).await.unwrap_err(),
    ] {
        assert_eq!(error.code(), "ERR_LOCK_UNREACHABLE");
        assert!(error.to_string().contains("3 of 3 servers failed"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn redis_errors_that_rule_out_a_quorum_are_not_retried() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[0].set_always(Fate::Refused);
    let id = hold(&process).await;

    ways[1].set_always(Fate::Refused);
    let started = Instant::now();
    let errors = [
        process.acquire(once()).await.unwrap_err(),
        process.extend(&key(), &id, 1000.0).await.unwrap_err(),
        process.release(&key(), &id).await.unwrap_err(),
    ];

    assert_eq!(started.elapsed(), Duration::ZERO);
    for error in errors {
        assert_eq!(error.redis_code(), Some("NOPERM"), "{error}");
        assert!(error.to_string().contains("store 0: NOPERM no; store 1: NOPERM no"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_is_not_blocked_by_its_own_earlier_attempt() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let ttl = Duration::from_secs(1);
    // The first attempt times out after a fifth of the TTL, and its replies arrive before the
    // second's.
    for way in &ways {
        way.set_for("acquire", [Fate::Late(ttl / 4), Fate::Late(DELAY)]);
    }

    let lock = process.acquire(Acquire { ttl, ..once() }).await.unwrap();

    assert!(lock.is_some());
}

#[tokio::test(start_paused = true)]
async fn acquire_is_not_blocked_by_an_earlier_failed_call() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let ttl = Duration::from_secs(1);
    ways.iter().for_each(|way| way.set_for("acquire", [Fate::Late(ttl / 4)]));
    let failing = Acquire { ttl, ..request(None, Some(ttl / 5 + Duration::from_millis(1))) };
    assert!(process.acquire(failing).await.is_err());

    let lock = process.acquire(Acquire { ttl, ..once() }).await.unwrap();

    assert!(lock.is_some());
}

#[tokio::test(start_paused = true)]
async fn aborted_caller_leaves_nothing_behind() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways.iter().for_each(|way| way.set([Fate::Late(DELAY)]));
    let caller = start(&process, request(None, None));
    sleep(DELAY / 2).await;
    assert_eq!(stores.held().await, 3);

    caller.abort();
    some_time().await;

    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn release_reaches_a_node_that_recovers_before_the_key_expires() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = process.acquire(Acquire { ttl: 20 * TTL, ..once() }).await.unwrap().unwrap().id;
    some_time().await;
    ways[2].set_always(Fate::NotSent);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(10 * TTL).await;
    assert_eq!(stores.held().await, 1);
    ways[2].set_always(Fate::Answered);
    some_time().await;

    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn partly_refused_release_invalidates_the_lease() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[2].set_for("acquire", [Fate::NotSent]);
    let id = hold(&process).await;
    some_time().await;
    ways[1..].iter().for_each(|way| way.set_for("release", [Fate::Refused]));

    process.release(&key(), &id).await.unwrap_err();

    assert!(stores.process().1.acquire(once()).await.unwrap().is_some());
    assert_eq!(process.leases().state(&id), State::Released);
}

#[tokio::test(start_paused = true)]
async fn lock_is_renewed_while_a_majority_replies_and_is_lost_in_time_otherwise() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let holder = Arc::new(());
    let renewal =
        Some(Renewal { max_hold: None, holder: Arc::downgrade(&holder), is_scoped: false });
    let lock = process.acquire(Acquire { renewal, ..once() }).await.unwrap().unwrap();
    ways[1].set_always(Fate::Silence);
    sleep(TTL * 10).await;
    assert_eq!(process.leases().state(&lock.id), State::Held);

    // Drop the requests as well, because executed renewals would keep the key alive.
    ways[1..].iter().for_each(|way| way.set_always(Fate::NeverSent));
    sleep(TTL / 3 + Duration::from_secs(2)).await;
    assert_eq!(process.leases().state(&lock.id), State::Suspect);
    sleep(TTL).await;

    assert_eq!(process.leases().state(&lock.id), State::Lost);
    assert_eq!(stores.process().1.read(&key()).await, Ok(None), "the lock has expired on a majority");
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_when_it_expires() {
    let stores = Stores::new(3);
    let ((_, one), (_, other)) = (stores.process(), stores.process());
    hold(&one).await;
    let started = Instant::now();

    assert!(other.acquire(request(None, None)).await.unwrap().is_some());

    assert!((TTL..=TTL + DELAY * 2).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn query_retries_only_the_undecided_names() {
    let stores = Stores::new(1);
    let (ways, process) = stores.process();
    for name in ["a", "b", "c"] {
        process.acquire(Acquire { key: name.into(), ..once() }).await.unwrap().unwrap();
    }
    ways[0].set_for("read", [Fate::Answered, Fate::Answered, Fate::ReplyLost]);

    assert_eq!(survey(&process, "").await.len(), 3);

    let reads = ways[0].count("read");
    assert!(reads < 2 * 3, "{reads} reads");
}
