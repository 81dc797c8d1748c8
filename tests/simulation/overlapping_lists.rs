//! A random simulation of atomic multi-locks whose lists overlap, on a network without faults. Calls
//! keep arriving whether or not earlier ones were served.
//!
//! `SEED` and `SEEDS` work as in `contended.rs`.

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::{Acquire, Backend, Locker};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{seeds, simulate};
use crate::support::network::{Conditions, Network, NoAudit, Process};
use crate::support::process::{RETRY_BUDGET, TTL, milliseconds, request};
use crate::support::rng::Rng;

const ONE_WAY: Duration = Duration::from_millis(3);
const WORK: Duration = Duration::from_millis(2);
const SLOW_WORK: Duration = Duration::from_secs(3);
/// The mean time between two calls.
const INTERVAL: Duration = Duration::from_millis(20);
/// Enough to waste one handoff on each call that has arrived during [`SLOW_WORK`].
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);

/// Processes that share one backend.
struct Fleet {
    network: Arc<Network>,
    lockers: Vec<Locker<Process>>,
    activity: Mutex<Activity>,
}

#[derive(Default)]
struct Activity {
    calls: usize,
    waiting_lists: usize,
    held: HashSet<SharedStr>,
    /// How long lists have waited while no caller held a lock, since a list was last served.
    idle_time: Duration,
}

fn simulate_fleets(count: u64, scenario: impl AsyncFn(&Arc<Fleet>, Rng)) {
    for seed in seeds(count) {
        println!("SEED={seed}");
        simulate(async {
            let mut rng = Rng::new(seed);
            let conditions = Conditions { delay: ONE_WAY, ..Conditions::RELIABLE };
            let network = Network::new(Arc::new(NoAudit), rng.fork(), conditions, None, true);
            let processes = 0..[1, 4, 20][seed as usize % 3];
            let lockers = processes.map(|_| Locker::new(network.process(), RETRY_BUDGET)).collect();
            let fleet = Arc::new(Fleet { network, lockers, activity: Mutex::default() });
            scenario(&fleet, rng).await;
            fleet.network.end();
        });
    }
}

impl Fleet {
    fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap()
    }

    /// Starts a call in the next process, which holds `names` for the time of `work`.
    fn call(self: &Arc<Self>, names: &[impl AsRef<str>], work: Duration) -> JoinHandle<()> {
        let keys: Vec<SharedStr> = names.iter().map(|name| name.as_ref().into()).collect();
        self.activity().calls += 1;
        let (fleet, process) = (self.clone(), self.activity().calls % self.lockers.len());
        tokio::spawn(async move {
            let locker = &fleet.lockers[process];
            let request = Acquire { key: keys[0].clone(), ..request(TTL, None) };
            let locks = if keys.len() == 1 {
                vec![locker.acquire(request).await.unwrap().unwrap()]
            } else {
                fleet.activity().waiting_lists += 1;
                let locks = locker.acquire_all(keys.clone(), request).await.unwrap().unwrap();
                fleet.activity().waiting_lists -= 1;
                fleet.activity().idle_time = Duration::ZERO;
                locks
            };
            assert!(
                keys.iter().all(|key| fleet.activity().held.insert(key.clone())),
                "two holders"
            );
            sleep(work).await;
            fleet.activity().held.retain(|key| !keys.contains(key));
            join_all(keys.iter().zip(&locks).map(|(key, lock)| locker.release(key, &lock.id)))
                .await;
        })
    }

    /// Returns once the idle time exceeds [`MAX_IDLE_TIME`].
    async fn livelock(&self) {
        while self.activity().idle_time <= MAX_IDLE_TIME {
            sleep(WORK).await;
            let mut activity = self.activity();
            if activity.waiting_lists > 0 && activity.held.is_empty() {
                activity.idle_time += WORK;
            }
        }
    }

    /// Starts `count` lists that first have to wait for their account, and returns when it is released.
    async fn queue_transfers(self: &Arc<Self>, count: u32) -> Vec<JoinHandle<()>> {
        let holder = self.call(&["account"], milliseconds(1000));
        sleep(milliseconds(100)).await;
        let transfers = (0..count).map(|_| self.call(&["account", "ledger"], WORK)).collect();
        holder.await.unwrap();
        transfers
    }
}

async fn assert_served(calls: Vec<JoinHandle<()>>, limit: Duration) {
    let results = timeout(limit, join_all(calls)).await.expect("all calls are served");
    results.into_iter().for_each(Result::unwrap);
}

/// Checks progress after one slow call. Each list has the `common` name, if any, and random accounts.
fn assert_progress_after_a_backlog(common: Option<&str>) {
    simulate_fleets(6, async |fleet, mut rng| {
        let accounts = 3 + rng.below(2);
        let (singles, triples) = (rng.one_of(&[20, 200]), rng.one_of(&[0, 100, 500]));
        let load = async {
            let mut calls = Vec::new();
            for number in 0..400 {
                let is_single = number > 0 && rng.per_mille(singles);
                let size = if is_single { 1 } else { 2 + usize::from(rng.per_mille(triples)) };
                let has_common = !is_single || rng.below(accounts) == 0;
                let mut names =
                    BTreeSet::from_iter(common.filter(|_| has_common).map(String::from));
                while names.len() < size {
                    names.insert(format!("account:{}", rng.below(accounts)));
                }
                let work = if number == 0 { SLOW_WORK } else { WORK };
                calls.push(fleet.call(&Vec::from_iter(names), work));
                sleep(rng.up_to(2 * INTERVAL)).await;
            }
            assert_served(calls, TTL / 2).await;
        };

        tokio::select! {
            () = load => {}
            () = fleet.livelock() => panic!("no list is served, although no caller holds a lock"),
        }
    });
}

#[test]
fn lists_that_share_their_last_name_make_progress_after_a_backlog() {
    assert_progress_after_a_backlog(Some("ledger"));
}

#[test]
fn lists_that_share_a_middle_name_make_progress_after_a_backlog() {
    assert_progress_after_a_backlog(Some("account:1:owner"));
}

#[test]
fn lists_without_a_common_name_make_progress_after_a_backlog() {
    assert_progress_after_a_backlog(None);
}

#[test]
fn many_lists_behind_a_long_holder_queue_for_its_lock_and_leave_the_other_free() {
    const COUNT: u32 = 200;
    for held in [&["ledger"][..], &["ledger", "report"]] {
        simulate_fleets(3, async |fleet, _| {
            fleet.call(held, TTL / 2);
            let transfers = fleet.queue_transfers(COUNT).await;

            sleep(12 * ONE_WAY * COUNT).await;

            let backend = fleet.network.memory.clone().client();
            assert_eq!(backend.read(&"account".into()).await, Ok(None));
            let ledger = backend.list(&["ledger".into()]).await.unwrap();
            assert_eq!(ledger[0].waiters.len(), COUNT as usize);
            assert_served(transfers, TTL / 2).await;
        });
    }
}

#[test]
fn lists_get_their_turn_in_the_queue_of_a_lock_that_is_never_free() {
    for (size, work) in [(1, WORK), (2, WORK), (2, 10 * WORK)] {
        simulate_fleets(3, async |fleet, _| {
            for worker in 0..60 {
                let (fleet, names) =
                    (fleet.clone(), ["ledger".into(), format!("account:{worker}")]);
                tokio::spawn(
                    async move { while fleet.call(&names[..size], work).await.is_ok() {} },
                );
            }

            let transfers = fleet.queue_transfers(10).await;

            assert_served(transfers, milliseconds(3000)).await;
        });
    }
}
