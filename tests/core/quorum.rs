//! Quorum (Redlock) locks, which are held on a majority of independent nodes.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::Fault;
use crate::support::list_locks;
use crate::support::quorum::*;
use dist_lock::backend::Mode;
use dist_lock::lease::table::{Renewal, State};
use dist_lock::{Acquire, Error, Lock, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

mod extend;
mod repair;

fn start(process: &Process, request: Acquire) -> JoinHandle<Result<Option<Lock>>> {
    let process = process.clone();
    tokio::spawn(async move { process.acquire(request).await })
}

#[tokio::test(start_paused = true)]
async fn quorum_lock_is_exclusive_and_has_no_token() {
    let nodes = Nodes::new(3);
    let ((_, one), (_, other)) = (nodes.process(), nodes.process());

    let lock = one.acquire(once()).await.unwrap().unwrap();

    assert_eq!(lock.token, None);
    assert_eq!(other.acquire(once()).await, Ok(None));
    assert_eq!(other.read(&key()).await.unwrap().unwrap().id, *lock.id);
    assert_eq!(one.release(&key(), &lock.id).await, Ok(true));
    assert_eq!(one.release(&key(), &lock.id).await, Ok(false));
    assert_eq!(one.read(&key()).await, Ok(None));
    assert!(other.acquire(once()).await.unwrap().is_some());
    assert!(matches!(one.info("").await, Ok(Mode::Classic(_))));
}

#[tokio::test(start_paused = true)]
async fn half_of_an_even_number_of_nodes_is_not_a_majority() {
    for size in [2, 4, 6] {
        let (links, process) = Nodes::new(size).process();
        links[..size / 2].iter().for_each(|link| link.inject_always(Fault::NotSent));

        let result = process.acquire(once()).await;
        assert!(result.is_err(), "{size} nodes: {result:?}");

        links[0].inject_always(Fault::None);
        run_background_tasks().await;
        hold(&process).await;
    }
}

#[tokio::test(start_paused = true)]
async fn one_hung_or_unreachable_node_causes_no_delay() {
    for fault in [Fault::NoReply, Fault::Blackholed, Fault::NotSent] {
        let nodes = Nodes::new(3);
        let ((links, one), (others, other)) = (nodes.process(), nodes.process());
        links[1].inject_always(fault);
        others[1].inject_always(fault);
        let started = Instant::now();

        let id = hold(&one).await;
        assert_eq!(other.acquire(once()).await, Ok(None));
        assert_eq!(one.extend(&key(), &id, 60_000.0).await, Ok(true));
        assert_eq!(other.read(&key()).await.unwrap().unwrap().id, *id);
        assert_eq!(one.release(&key(), &id).await, Ok(true));
        hold(&other).await;

        assert_eq!(started.elapsed(), Duration::ZERO, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn failing_node_is_skipped_until_it_recovers() {
    for fault in [Fault::NotSent, Fault::Loading] {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        links[0].inject_always(fault);
        for _ in 0..1000 {
            let id = hold(&process).await;
            process.release(&key(), &id).await.unwrap();
            sleep(Duration::from_millis(10)).await;
        }
        let sent = links[0].requests().len();
        assert!(sent < 30, "{fault:?}: {sent} requests in 10 seconds");

        links[0].inject_always(Fault::None);
        sleep(Duration::from_secs(1)).await;
        hold(&process).await;

        assert_eq!(nodes.held().await, 3, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn release_on_a_read_only_node_is_retried_every_two_seconds() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links[0].inject_always(Fault::ReadOnly);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(Duration::from_secs(60)).await;

    let sent = links[0].count("release");
    assert!((30..40).contains(&sent), "{sent} requests");
}

#[tokio::test(start_paused = true)]
async fn slow_key_scan_is_not_treated_as_a_node_failure() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links.iter().for_each(|link| link.inject_for("names", [Fault::ReplyDelayed(4 * NODE_TIMEOUT)]));

    let listed = list_locks(&process, "").await;

    assert_eq!(listed[0].holders[0].id, *id);
    assert_eq!(process.release(&key(), &id).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn missing_quorum_is_an_error_rather_than_busy() {
    for fault in [Fault::NotSent, Fault::NoReply, Fault::ReplyLost, Fault::Blackholed] {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        let id = hold(&process).await;
        links[0].inject_always(fault);
        links[2].inject_always(fault);
        let started = Instant::now();

        for error in [
            process.acquire(once()).await.unwrap_err(),
            process.release(&key(), &id).await.unwrap_err(),
            process.extend(&key(), &"c1".into(), 60_000.0).await.unwrap_err(),
            process.read(&key()).await.unwrap_err(),
            process.info("").await.map(|_| ()).err().unwrap_or(Error::Closed),
        ] {
            assert!(error.is_transient() || error == Error::Closed, "{fault:?}: {error}");
        }
        let took = started.elapsed();
        assert!((RETRY_BUDGET * 4..RETRY_BUDGET * 6).contains(&took), "{fault:?}: {took:?}");
        let requests = links[0].requests().len();
        assert!(requests < 200, "{fault:?}: {requests} requests in {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn nodes_in_their_grace_period_do_not_report_busy() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    hold(&nodes.process().1).await;
    for link in &links {
        link.inject_for("acquire", [Fault::ReplyDelayed(DELAY)]);
    }
    let sent = start(&process, once());
    sleep(DELAY / 2).await;
    // Longer than the retry budget.
    links[..2].iter().for_each(|link| link.start_grace_period(2 * RETRY_BUDGET));

    let refused = sent.await.unwrap();

    assert!(matches!(refused, Err(Error::Unreachable(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn votes_discarded_in_a_grace_period_are_rolled_back() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links.iter().for_each(|link| link.inject_for("acquire", [Fault::ReplyDelayed(DELAY)]));
    let sent = start(&process, once());
    sleep(DELAY / 2).await;

    links.iter().for_each(|link| link.start_grace_period(2 * RETRY_BUDGET));

    assert!(sent.await.unwrap().is_err());
    run_background_tasks().await;
    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_once_a_majority_is_past_its_grace_period() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let grace_periods = [2 * RETRY_BUDGET, 3 * RETRY_BUDGET, Duration::ZERO];
    links.iter().zip(grace_periods).for_each(|(link, time)| link.start_grace_period(time));
    let started = Instant::now();

    let lock = process.acquire(request(None, None)).await.unwrap();

    assert!(lock.is_some());
    let took = started.elapsed();
    assert!((grace_periods[0]..grace_periods[0] + DELAY).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn deadline_is_kept_when_no_node_replies() {
    for fault in [Fault::NotSent, Fault::NoReply, Fault::ReplyLost] {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        links.iter().for_each(|link| link.inject_always(fault));
        let started = Instant::now();

        let error = process.acquire(request(None, Some(DELAY * 5))).await.unwrap_err();

        assert!(error.is_transient(), "{error}");
        assert_eq!(started.elapsed(), DELAY * 5);
    }
}

#[tokio::test(start_paused = true)]
async fn error_names_each_failed_node_and_its_cause() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[0].inject_always(Fault::NotSent);
    links[2].inject_always(Fault::ReplyLost);

    let error = process.acquire(request(None, Some(DELAY))).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN", "two may have granted it");
    let text = error.to_string();
    for fact in ["2 of 3", "node 0: refused", "node 2: "] {
        assert!(text.contains(fact), "{text}");
    }
    assert!(!text.contains("node 1"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn error_is_unreachable_and_counts_all_nodes_when_none_is_reached() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links.iter().for_each(|link| link.inject_always(Fault::NotSent));

    for error in [
        process.acquire(once()).await.unwrap_err(),
        process.extend(&key(), &id, 60_000.0).await.unwrap_err(),
        process.release(&key(), &id).await.unwrap_err(),
    ] {
        assert_eq!(error.code(), "ERR_LOCK_UNREACHABLE");
        assert!(error.to_string().contains("3 of 3"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn redis_errors_that_rule_out_a_quorum_are_not_retried() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[0].inject_always(Fault::Refused);
    let id = hold(&process).await;

    links[1].inject_always(Fault::Refused);
    let started = Instant::now();
    let errors = [
        process.acquire(once()).await.unwrap_err(),
        process.extend(&key(), &id, 1000.0).await.unwrap_err(),
        process.release(&key(), &id).await.unwrap_err(),
    ];

    assert_eq!(started.elapsed(), Duration::ZERO);
    for error in errors {
        assert_eq!(error.redis_code(), Some("NOPERM"), "{error}");
        assert!(error.to_string().contains("node 0: NOPERM no; node 1: NOPERM no"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_is_not_blocked_by_its_own_earlier_attempt() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let ttl = Duration::from_secs(1);
    // The first attempt times out after a fifth of the TTL, and its replies arrive before the
    // second's.
    for link in &links {
        link.inject_for("acquire", [Fault::ReplyDelayed(ttl / 4), Fault::ReplyDelayed(DELAY)]);
    }

    let lock = process.acquire(Acquire { ttl, ..once() }).await.unwrap();

    assert!(lock.is_some());
}

#[tokio::test(start_paused = true)]
async fn acquire_is_not_blocked_by_an_earlier_failed_call() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let ttl = Duration::from_secs(1);
    links.iter().for_each(|link| link.inject_for("acquire", [Fault::ReplyDelayed(ttl / 4)]));
    let failing = Acquire { ttl, ..request(None, Some(ttl / 5 + Duration::from_millis(1))) };
    assert!(process.acquire(failing).await.is_err());

    let lock = process.acquire(Acquire { ttl, ..once() }).await.unwrap();

    assert!(lock.is_some());
}

#[tokio::test(start_paused = true)]
async fn aborted_caller_leaves_nothing_behind() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links.iter().for_each(|link| link.inject([Fault::ReplyDelayed(DELAY)]));
    let caller = start(&process, request(None, None));
    sleep(DELAY / 2).await;
    assert_eq!(nodes.held().await, 3);

    caller.abort();
    run_background_tasks().await;

    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn release_reaches_a_node_that_recovers_before_the_key_expires() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = process.acquire(Acquire { ttl: 20 * TTL, ..once() }).await.unwrap().unwrap().id;
    run_background_tasks().await;
    links[2].inject_always(Fault::NotSent);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(10 * TTL).await;
    assert_eq!(nodes.held().await, 1);
    links[2].inject_always(Fault::None);
    run_background_tasks().await;

    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn partly_refused_release_invalidates_the_lease() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[2].inject_for("acquire", [Fault::NotSent]);
    let id = hold(&process).await;
    run_background_tasks().await;
    links[1..].iter().for_each(|link| link.inject_for("release", [Fault::Refused]));

    process.release(&key(), &id).await.unwrap_err();

    assert!(nodes.process().1.acquire(once()).await.unwrap().is_some());
    assert_eq!(process.leases().state(&id), State::Released);
}

#[tokio::test(start_paused = true)]
async fn lock_is_renewed_while_a_majority_replies_and_is_lost_in_time_otherwise() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let holder = Arc::new(());
    let renewal = Some(Renewal::new(Arc::downgrade(&holder)));
    let lock = process.acquire(Acquire { renewal, ..once() }).await.unwrap().unwrap();
    links[1].inject_always(Fault::NoReply);
    sleep(TTL * 10).await;
    assert_eq!(process.leases().state(&lock.id), State::Held);

    // Drop the requests as well, because executed renewals would keep the key alive.
    links[1..].iter().for_each(|link| link.inject_always(Fault::Blackholed));
    sleep(TTL / 3 + Duration::from_secs(2)).await;
    assert_eq!(process.leases().state(&lock.id), State::Suspect);
    sleep(TTL).await;

    assert_eq!(process.leases().state(&lock.id), State::Lost);
    assert_eq!(
        nodes.process().1.read(&key()).await,
        Ok(None),
        "the lock has expired on a majority"
    );
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_when_it_expires() {
    let nodes = Nodes::new(3);
    let ((_, one), (_, other)) = (nodes.process(), nodes.process());
    hold(&one).await;
    let started = Instant::now();

    assert!(other.acquire(request(None, None)).await.unwrap().is_some());

    assert!((TTL..=TTL + DELAY * 2).contains(&started.elapsed()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn query_retries_only_the_undecided_names() {
    let nodes = Nodes::new(1);
    let (links, process) = nodes.process();
    for name in ["a", "b", "c"] {
        process.acquire(Acquire { key: name.into(), ..once() }).await.unwrap().unwrap();
    }
    links[0].inject_for("read", [Fault::None, Fault::None, Fault::ReplyLost]);

    assert_eq!(list_locks(&process, "").await.len(), 3);

    let reads = links[0].count("read");
    assert!(reads < 2 * 3, "{reads} reads");
}
