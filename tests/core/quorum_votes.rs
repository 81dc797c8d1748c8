//! Quorum voting: who wins, split votes, and the rollback of losing votes.

use std::sync::Arc;
use std::time::Duration;

use crate::support::acquires;
use crate::support::flaky::Fault;
use crate::support::network::{Conditions, Network, NoAudit};
use crate::support::quorum::*;
use crate::support::rng::Rng;
use dist_lock::backend::{Quorum, SharedStr, Ttl};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Backend, Error, Locker};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn deciding_vote_is_awaited_only_until_the_node_timeout() {
    let nodes = Nodes::new(3);
    assert!(acquires(&nodes.0[0].clone().client(), "k", "another", TTL).await);
    let (links, process) = nodes.process();

    links[1].inject([Fault::ReplyDelayed(NODE_TIMEOUT / 2)]);
    let started = Instant::now();
    let id = hold(&process).await;
    assert_eq!(started.elapsed(), NODE_TIMEOUT / 2);
    process.release(&key(), &id).await.unwrap();

    links[1].inject_always(Fault::NoReply);
    let started = Instant::now();
    // With one vote for and one against, nobody has a majority, so the acquire is retried a few
    // times.
    assert_eq!(process.acquire(once()).await, Ok(None));
    let took = started.elapsed();
    assert!((NODE_TIMEOUT..NODE_TIMEOUT * 4).contains(&took), "{took:?}");

    run_background_tasks().await;
    assert_eq!(nodes.holders().await[2], None);
}

#[tokio::test(start_paused = true)]
async fn attempt_without_a_majority_rolls_back_delayed_grants_too() {
    let nodes = Nodes::new(5);
    let (links, process) = nodes.process();
    for node in &nodes.0[..3] {
        assert!(acquires(&node.clone().client(), "k", "another", TTL).await);
    }
    links[3].inject([Fault::ReplyDelayed(NODE_TIMEOUT * 3)]);
    links[4].inject([Fault::ReplyLostAfter(NODE_TIMEOUT * 3)]);

    assert_eq!(process.acquire(once()).await, Ok(None));
    assert_eq!(nodes.held().await, 5, "two nodes have granted it but not replied yet");
    run_background_tasks().await;

    assert_eq!(nodes.holders().await[3..], [None, None]);
}

#[tokio::test(start_paused = true)]
async fn vote_with_an_unknown_outcome_is_rolled_back_even_if_cast_late() {
    for (fault, cast_after) in
        [(Fault::ReplyLost, Duration::ZERO), (Fault::ExecutedLate(NODE_TIMEOUT), NODE_TIMEOUT)]
    {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        for node in &nodes.0[1..] {
            assert!(acquires(&node.clone().client(), "k", "another", TTL).await);
        }
        links[0].inject_for("acquire", [fault]);

        assert_eq!(process.acquire(once()).await, Ok(None));
        sleep(cast_after + Duration::from_millis(1)).await;
        assert_eq!(nodes.held().await, 3, "{fault:?}");
        run_background_tasks().await;

        assert_eq!(nodes.holders().await[0], None, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_never_frees_the_lock_of_a_later_attempt() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    // All nodes grant the lock but lose the reply, so the rollback runs while the call retries.
    links.iter().for_each(|link| link.inject_for("acquire", [Fault::ReplyLost]));

    let lock = process.acquire(request(None, None)).await.unwrap().expect("a later attempt");
    sleep(TTL - NODE_TIMEOUT - DELAY).await;

    let holders: Vec<_> = nodes.holders().await.into_iter().flatten().collect();
    assert!(holders.len() >= 2, "{holders:?}");
    assert!(holders.iter().all(|holder| *holder == *lock.id), "{holders:?}");
    assert_eq!(process.leases().state(&lock.id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_after_the_quorum_is_kept_and_released_with_the_lock() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[2].inject([Fault::ReplyDelayed(NODE_TIMEOUT / 2)]);
    let id = hold(&process).await;
    run_background_tasks().await;
    assert_eq!(nodes.held().await, 3);

    links[1].inject([Fault::NotSent]);
    assert_eq!(process.release(&key(), &id).await, Ok(true));
    run_background_tasks().await;

    assert_eq!(nodes.held().await, 0, "also where the first try has failed");
}

#[tokio::test(start_paused = true)]
async fn release_returns_a_result_only_if_a_majority_agrees() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    nodes.0[0].clear();
    assert_eq!(process.release(&key(), &id).await, Ok(true), "two of three still had it");

    let id = hold(&process).await;
    nodes.0[0].clear();
    nodes.0[1].clear();
    assert_eq!(process.release(&key(), &id).await, Ok(false), "it was lost before");

    let id = hold(&process).await;
    nodes.0[0].clear();
    links[2].inject_always(Fault::NotSent);
    let error = process.release(&key(), &id).await.unwrap_err();
    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN", "one node released it, and one did not have it");
    links[2].inject_always(Fault::None);
    run_background_tasks().await;
    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn release_executed_on_one_node_while_others_load_has_an_unknown_outcome() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[2].inject_for("acquire", [Fault::NotSent]);
    let id = hold(&process).await;
    run_background_tasks().await;
    links[1..].iter().for_each(|link| link.inject_for("release", [Fault::Loading]));

    let released = process.release(&key(), &id).await;

    assert!(matches!(released, Err(Error::Unknown(_))), "{released:?}");
    assert_eq!(process.leases().state(&id), State::Released);
}

#[tokio::test(start_paused = true)]
async fn extension_returns_false_only_if_a_majority_lacks_the_lock() {
    let nodes = Nodes::new(3);
    let (_, process) = nodes.process();
    let id = hold(&process).await;
    nodes.0[0].clear();
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));

    nodes.0[1].clear();
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(false));
    assert_eq!(process.leases().state(&id), State::Lost);
    assert_eq!(nodes.held().await, 1, "and nothing was released");
}

#[tokio::test(start_paused = true)]
async fn read_reports_no_holder_without_a_majority() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    assert!(acquires(&nodes.0[0].clone().client(), "k", "another", TTL).await);
    assert_eq!(process.read(&key()).await, Ok(None));

    // Now the result depends on an unreachable node.
    links[2].inject_always(Fault::NotSent);
    assert_eq!(process.read(&key()).await.unwrap_err().code(), "ERR_LOCK_UNREACHABLE");

    assert!(acquires(&nodes.0[1].clone().client(), "k", "another", TTL).await);
    assert_eq!(process.read(&key()).await.unwrap().unwrap().id, "another");
}

#[tokio::test(start_paused = true)]
async fn read_reports_the_ttl_that_a_majority_has() {
    let nodes = Nodes::new(3);
    let (_, process) = nodes.process();
    let id = hold(&process).await;
    run_background_tasks().await;
    let first = nodes.0[0].clone().client();

    first.extend(&key(), &id, Ttl::Exactly(300_000.0)).await.unwrap();

    let left = process.read(&key()).await.unwrap().unwrap().ttl_left.unwrap();
    assert!(left <= TTL, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn acquire_after_an_abort_finds_the_lock_free() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    for link in &links {
        link.inject([Fault::ReplyDelayed(DELAY)]);
        link.inject_for("release", [Fault::Slow(NODE_TIMEOUT / 2); 2]);
    }
    assert!(timeout(DELAY / 2, process.acquire(once())).await.is_err());
    assert_eq!(nodes.held().await, 3);

    assert!(process.acquire(once()).await.unwrap().is_some());
}

/// Creates nodes and processes with a random latency for each request.
fn with_latency(
    nodes: usize,
    processes: usize,
    seed: u64,
) -> (Vec<Arc<Network>>, Vec<RemoteLocker>) {
    let mut rng = Rng::new(seed);
    let mut network =
        || Network::new(Arc::new(NoAudit), rng.fork(), Conditions::RELIABLE, None, true);
    let networks: Vec<_> = (0..nodes).map(|_| network()).collect();
    let process = || {
        let voters = networks.iter().map(|network| ("node".into(), network.process()));
        Arc::new(Locker::new(Quorum::new(voters.collect(), NODE_TIMEOUT), RETRY_BUDGET))
    };
    let processes = (0..processes).map(|_| process()).collect();
    (networks, processes)
}

type RemoteLocker = Arc<Locker<Quorum<crate::support::network::Process>>>;

#[tokio::test(start_paused = true)]
async fn one_of_several_simultaneous_callers_gets_the_lock() {
    for contenders in [2, 3, 5, 9] {
        for is_one_away in [false, true] {
            let mut nobody = 0;
            for seed in 0..100 {
                let (networks, processes) = with_latency(3, contenders, seed);
                if is_one_away {
                    networks[1].outage(RETRY_BUDGET);
                }
                let started = Instant::now();
                let acquire = |process: &RemoteLocker| {
                    let process = process.clone();
                    tokio::spawn(async move { process.acquire(once()).await })
                };
                let callers: Vec<_> = processes.iter().map(acquire).collect();
                let mut got = 0;
                for caller in callers {
                    got += usize::from(caller.await.unwrap().unwrap().is_some());
                }
                assert!(got <= 1, "{got} of {contenders} have it");
                assert!(started.elapsed() < DELAY * 20, "{:?}", started.elapsed());
                nobody += 1 - got;
                networks.iter().for_each(|network| network.end());
            }
            assert!(nobody <= 2, "{contenders} contenders: nobody has it in {nobody} of 100 cases");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn five_contending_processes_are_all_served() {
    let (networks, processes) = with_latency(5, 5, 1);
    let started = Instant::now();
    let inside = Arc::new(tokio::sync::Mutex::new(0));
    let mut tasks = Vec::new();
    for process in processes {
        let inside = inside.clone();
        tasks.push(tokio::spawn(async move {
            for _ in 0..40 {
                let id = process.acquire(request(None, None)).await.unwrap().unwrap().id;
                let mut alone = inside.try_lock().expect("nobody else has it");
                *alone += 1;
                sleep(Duration::from_millis(3)).await;
                drop(alone);
                assert_eq!(process.release(&key(), &id).await, Ok(true));
            }
        }));
    }
    for task in tasks {
        task.await.unwrap();
    }

    assert_eq!(*inside.lock().await, 200);
    let each = started.elapsed() / 200;
    assert!(each < DELAY * 2, "{each:?} for each");
    run_background_tasks().await;
    for network in networks {
        assert_eq!(network.process().read(&key()).await, Ok(None));
        network.end();
    }
}

#[tokio::test(start_paused = true)]
async fn votes_of_thousands_of_timed_out_attempts_are_all_rolled_back() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let keys: Vec<SharedStr> = (0..4200).map(|number| number.to_string().into()).collect();
    for link in &links {
        link.inject_for("acquire", vec![Fault::ReplyDelayed(2 * NODE_TIMEOUT); keys.len()]);
        link.inject_for("release", vec![Fault::ReplyDelayed(DELAY); keys.len()]);
    }
    let acquire =
        |key: SharedStr| process.acquire(Acquire { key, ..request(None, Some(RETRY_BUDGET)) });

    let recover = async {
        sleep(NODE_TIMEOUT).await;
        links.iter().for_each(|link| link.inject_for("acquire", []));
    };

    let (locks, ()) = tokio::join!(join_all(keys.into_iter().map(acquire)), recover);

    assert!(locks.iter().all(|lock| matches!(lock, Ok(Some(_)))));
}

#[tokio::test(start_paused = true)]
async fn call_that_failed_without_a_quorum_soon_stops_sending_requests() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[1..].iter().for_each(|link| link.inject_always(Fault::NotSent));
    process.acquire(request(None, Some(DELAY))).await.unwrap_err();
    sleep(NODE_TIMEOUT).await;
    let sent = links[0].requests().len();

    sleep(TTL).await;

    assert_eq!(links[0].requests().len(), sent);
}

#[tokio::test(start_paused = true)]
async fn lock_shortened_right_after_an_extension_expires_on_time() {
    let nodes = Nodes::new(3);
    let (_, process) = nodes.process();
    let id = hold(&process).await;
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert_eq!(process.extend(&key(), &id, 2000.0).await, Ok(true));

    sleep(Duration::from_millis(2010)).await;

    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn refused_release_is_retried_with_backoff() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[0].inject_always(Fault::Refused);
    let id = hold(&process).await;

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(TTL).await;

    assert!(links[0].count("release") <= 10, "{:?}", links[0].requests());
}

#[tokio::test(start_paused = true)]
async fn briefly_refused_release_succeeds_on_a_retry() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links[0].inject_for("release", [Fault::Refused; 3]);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(Duration::from_secs(1)).await;

    assert_eq!(nodes.held().await, 0);
}
