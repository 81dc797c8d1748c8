//! Quorum voting: who wins, split votes, and the rollback of losing votes.

use std::sync::Arc;
use std::time::Duration;

use crate::support::rng::Chance;
use crate::support::flaky::Fate;
use crate::support::network::{Network, Unaudited, Weather};
use crate::support::quorum::*;
use crate::support::takes;
use dist_lock::backend::{Quorum, SharedStr, Ttl};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Backend, Error, Locker};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

#[tokio::test(start_paused = true)]
async fn deciding_vote_is_awaited_only_until_the_node_timeout() {
    let stores = Stores::new(3);
    assert!(takes(&stores.0[0].clone().client(), "k", "another", TTL).await);
    let (ways, process) = stores.process();

    ways[1].set([Fate::Late(NODE_TIMEOUT / 2)]);
    let started = Instant::now();
    let id = hold(&process).await;
    assert_eq!(started.elapsed(), NODE_TIMEOUT / 2);
    process.release(&key(), &id).await.unwrap();

    ways[1].set_always(Fate::Silence);
    let started = Instant::now();
    // With one vote for and one against, nobody has a majority, so the acquire is retried a few
    // times.
    assert_eq!(process.acquire(once()).await, Ok(None));
    let took = started.elapsed();
    assert!((NODE_TIMEOUT..NODE_TIMEOUT * 4).contains(&took), "{took:?}");

    some_time().await;
    assert_eq!(stores.holders().await[2], None);
}

#[tokio::test(start_paused = true)]
async fn attempt_without_a_majority_rolls_back_delayed_grants_too() {
    let stores = Stores::new(5);
    let (ways, process) = stores.process();
    for store in &stores.0[..3] {
        assert!(takes(&store.clone().client(), "k", "another", TTL).await);
    }
    ways[3].set([Fate::Late(NODE_TIMEOUT * 3)]);
    ways[4].set([Fate::LostLate(NODE_TIMEOUT * 3)]);

    assert_eq!(process.acquire(once()).await, Ok(None));
    assert_eq!(stores.held().await, 5, "two nodes have granted it but not replied yet");
    some_time().await;

    assert_eq!(stores.holders().await[3..], [None, None]);
}

#[tokio::test(start_paused = true)]
async fn vote_with_an_unknown_outcome_is_rolled_back_even_if_cast_late() {
    for (fate, cast_after) in
        [(Fate::ReplyLost, Duration::ZERO), (Fate::CarriedOutLate(NODE_TIMEOUT), NODE_TIMEOUT)]
    {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        for store in &stores.0[1..] {
            assert!(takes(&store.clone().client(), "k", "another", TTL).await);
        }
        ways[0].set_for("acquire", [fate]);

        assert_eq!(process.acquire(once()).await, Ok(None));
        sleep(cast_after + Duration::from_millis(1)).await;
        assert_eq!(stores.held().await, 3, "{fate:?}");
        some_time().await;

        assert_eq!(stores.holders().await[0], None, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn rollback_never_frees_the_lock_of_a_later_attempt() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    // All nodes grant the lock but lose the reply, so the rollback runs while the call retries.
    ways.iter().for_each(|way| way.set_for("acquire", [Fate::ReplyLost]));

    let lock = process.acquire(request(None, None)).await.unwrap().expect("a later attempt");
    sleep(TTL - NODE_TIMEOUT - DELAY).await;

    let holders: Vec<_> = stores.holders().await.into_iter().flatten().collect();
    assert!(holders.len() >= 2, "{holders:?}");
    assert!(holders.iter().all(|holder| *holder == *lock.id), "{holders:?}");
    assert_eq!(process.leases().state(&lock.id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_after_the_quorum_is_kept_and_released_with_the_lock() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[2].set([Fate::Late(NODE_TIMEOUT / 2)]);
    let id = hold(&process).await;
    some_time().await;
    assert_eq!(stores.held().await, 3);

    ways[1].set([Fate::NotSent]);
    assert_eq!(process.release(&key(), &id).await, Ok(true));
    some_time().await;

    assert_eq!(stores.held().await, 0, "also where the first try has failed");
}

#[tokio::test(start_paused = true)]
async fn release_returns_a_result_only_if_a_majority_agrees() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    stores.0[0].clear();
    assert_eq!(process.release(&key(), &id).await, Ok(true), "two of three still had it");

    let id = hold(&process).await;
    stores.0[0].clear();
    stores.0[1].clear();
    assert_eq!(process.release(&key(), &id).await, Ok(false), "it was lost before");

    let id = hold(&process).await;
    stores.0[0].clear();
    ways[2].set_always(Fate::NotSent);
    let error = process.release(&key(), &id).await.unwrap_err();
    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN", "one node released it, and one did not have it");
    ways[2].set_always(Fate::Answered);
    some_time().await;
    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn release_executed_on_one_node_while_others_load_has_an_unknown_outcome() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[2].set_for("acquire", [Fate::NotSent]);
    let id = hold(&process).await;
    some_time().await;
    ways[1..].iter().for_each(|way| way.set_for("release", [Fate::Loading]));

    let released = process.release(&key(), &id).await;

    assert!(matches!(released, Err(Error::Unknown(_))), "{released:?}");
    assert_eq!(process.leases().state(&id), State::Released);
}

#[tokio::test(start_paused = true)]
async fn extension_returns_false_only_if_a_majority_lacks_the_lock() {
    let stores = Stores::new(3);
    let (_, process) = stores.process();
    let id = hold(&process).await;
    stores.0[0].clear();
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));

    stores.0[1].clear();
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(false));
    assert_eq!(process.leases().state(&id), State::Lost);
    assert_eq!(stores.held().await, 1, "and nothing was released");
}

#[tokio::test(start_paused = true)]
async fn read_reports_no_holder_without_a_majority() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    assert!(takes(&stores.0[0].clone().client(), "k", "another", TTL).await);
    assert_eq!(process.read(&key()).await, Ok(None));

    // Now the result depends on an unreachable node.
    ways[2].set_always(Fate::NotSent);
    assert_eq!(process.read(&key()).await.unwrap_err().code(), "ERR_LOCK_UNREACHABLE");

    assert!(takes(&stores.0[1].clone().client(), "k", "another", TTL).await);
    assert_eq!(process.read(&key()).await.unwrap().unwrap().id, "another");
}

#[tokio::test(start_paused = true)]
async fn read_reports_the_ttl_that_a_majority_has() {
    let stores = Stores::new(3);
    let (_, process) = stores.process();
    let id = hold(&process).await;
    some_time().await;
    let first = stores.0[0].clone().client();

    first.extend(&key(), &id, Ttl::Exactly(300_000.0)).await.unwrap();

    let left = process.read(&key()).await.unwrap().unwrap().ttl_left.unwrap();
    assert!(left <= TTL, "{left:?}");
}

#[tokio::test(start_paused = true)]
async fn acquire_after_an_abort_finds_the_lock_free() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    for way in &ways {
        way.set([Fate::Late(DELAY)]);
        way.set_for("release", [Fate::Slow(NODE_TIMEOUT / 2); 2]);
    }
    assert!(timeout(DELAY / 2, process.acquire(once())).await.is_err());
    assert_eq!(stores.held().await, 3);

    assert!(process.acquire(once()).await.unwrap().is_some());
}

/// Creates nodes and processes with a random latency for each request.
fn far_away(stores: usize, processes: usize, seed: u64) -> (Vec<Arc<Network>>, Vec<FarAway>) {
    let mut chance = Chance::new(seed);
    let mut network =
        || Network::new(Arc::new(Unaudited), chance.fork(), Weather::FAIR, None, true);
    let networks: Vec<_> = (0..stores).map(|_| network()).collect();
    let process = || {
        let members = networks.iter().map(|network| ("store".into(), network.process()));
        Arc::new(Locker::new(Quorum::new(members.collect(), NODE_TIMEOUT), PATIENCE))
    };
    let processes = (0..processes).map(|_| process()).collect();
    (networks, processes)
}

type FarAway = Arc<Locker<Quorum<crate::support::network::Process>>>;

#[tokio::test(start_paused = true)]
async fn one_of_several_simultaneous_callers_gets_the_lock() {
    for contenders in [2, 3, 5, 9] {
        for is_one_away in [false, true] {
            let mut nobody = 0;
            for seed in 0..100 {
                let (networks, processes) = far_away(3, contenders, seed);
                if is_one_away {
                    networks[1].outage(PATIENCE);
                }
                let started = Instant::now();
                let ask = |process: &FarAway| {
                    let process = process.clone();
                    tokio::spawn(async move { process.acquire(once()).await })
                };
                let callers: Vec<_> = processes.iter().map(ask).collect();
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
    let (networks, processes) = far_away(5, 5, 1);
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
    some_time().await;
    for network in networks {
        assert_eq!(network.process().read(&key()).await, Ok(None));
        network.end();
    }
}

#[tokio::test(start_paused = true)]
async fn votes_of_thousands_of_timed_out_attempts_are_all_rolled_back() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let keys: Vec<SharedStr> = (0..4200).map(|number| number.to_string().into()).collect();
    for way in &ways {
        way.set_for("acquire", vec![Fate::Late(2 * NODE_TIMEOUT); keys.len()]);
        way.set_for("release", vec![Fate::Late(DELAY); keys.len()]);
    }
    let ask = |key: SharedStr| process.acquire(Acquire { key, ..request(None, Some(PATIENCE)) });

    let locks = join_all(keys.into_iter().map(ask)).await;

    assert!(locks.iter().all(|lock| matches!(lock, Ok(Some(_)))));
}

#[tokio::test(start_paused = true)]
async fn call_that_failed_without_a_quorum_soon_stops_sending_requests() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[1..].iter().for_each(|way| way.set_always(Fate::NotSent));
    process.acquire(request(None, Some(DELAY))).await.unwrap_err();
    sleep(NODE_TIMEOUT).await;
    let asked = ways[0].steps().len();

    sleep(TTL).await;

    assert_eq!(ways[0].steps().len(), asked);
}

#[tokio::test(start_paused = true)]
async fn lock_shortened_right_after_an_extension_expires_on_time() {
    let stores = Stores::new(3);
    let (_, process) = stores.process();
    let id = hold(&process).await;
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert_eq!(process.extend(&key(), &id, 2000.0).await, Ok(true));

    sleep(Duration::from_millis(2010)).await;

    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn refused_release_is_retried_with_backoff() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[0].set_always(Fate::Refused);
    let id = hold(&process).await;

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(TTL).await;

    assert!(ways[0].count("release") <= 10, "{:?}", ways[0].steps());
}

#[tokio::test(start_paused = true)]
async fn briefly_refused_release_succeeds_on_a_retry() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[0].set_for("release", [Fate::Refused; 3]);

    assert_eq!(process.release(&key(), &id).await, Ok(true));
    sleep(Duration::from_secs(1)).await;

    assert_eq!(stores.held().await, 0);
}
