//! A random simulation of quorum locks on a paused clock. The networks drop, delay and reorder
//! requests, and nodes restart without their data.
//!
//! Invariants: no two processes have a valid lease at the same time, every call ends on time, and
//! nothing is left at the end.
//!
//! `SEED=7 cargo test simulation::quorum -- --include-ignored` repeats one seed, and `SEEDS=1000`
//! runs that many.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::{seeds, simulate};
use crate::support::network::{Conditions, Network, NoAudit, Process};
use crate::support::rng::Rng;
use dist_lock::backend::memory::Memory;
use dist_lock::backend::{Quorum, SharedStr};
use dist_lock::lease::table::Renewal;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

mod repair;

const SEEDS: u64 = 8;
const DURATION: Duration = Duration::from_secs(30);
const RETRY_BUDGET: Duration = Duration::from_secs(3);
const NODE_TIMEOUT: Duration = Duration::from_millis(250);
const LONGEST_TTL: Duration = Duration::from_secs(3);

type Locks = Arc<Locker<Quorum<Process>>>;

/// The leases of all processes.
#[derive(Default)]
struct Leases {
    held: Mutex<Vec<(Locks, SharedStr)>>,
    grants: AtomicUsize,
    failures: AtomicUsize,
}

impl Leases {
    /// The number of leases that are valid now.
    fn count(&self) -> usize {
        let held = self.held.lock().unwrap();
        held.iter().filter(|(locks, id)| !locks.leases().remaining(id).is_zero()).count()
    }

    fn check(&self, when: &str) {
        let count = self.count();
        assert!(count <= 1, "{count} processes have a valid lease {when}");
    }

    fn begin(&self, locks: &Locks, id: &SharedStr) {
        self.held.lock().unwrap().push((locks.clone(), id.clone()));
        self.grants.fetch_add(1, Ordering::Relaxed);
    }

    fn end(&self, id: &SharedStr) {
        self.held.lock().unwrap().retain(|(_, held)| held != id);
    }
}

fn faulty(rng: &mut Rng) -> Conditions {
    Conditions {
        delay: Duration::from_millis(rng.one_of(&[0, 1, 5, 30])),
        refused: rng.one_of(&[0, 5, 100]),
        broken: rng.one_of(&[0, 5, 50]),
        silent: rng.one_of(&[0, 1, 20]),
        ..Conditions::RELIABLE
    }
}

/// Acquires, holds, extends and releases in a loop.
async fn work(locks: Locks, leases: Arc<Leases>, mut rng: Rng, until: Instant) {
    while Instant::now() < until {
        let ttl = Duration::from_millis(rng.one_of(&[300, 1000, 3000]));
        let limit = Duration::from_millis(rng.one_of(&[0, 100, 2000]));
        let schedule = Schedule::new(Duration::from_millis(20), None, Some(limit));
        let holder = Arc::new(());
        let renewal = Renewal::new(Arc::downgrade(&holder));
        let renewal = rng.per_mille(300).then_some(renewal);
        // Long enough for a restarted node to leave its grace period and be repaired.
        let longest_hold = if renewal.is_some() { 2 * LONGEST_TTL } else { ttl };
        let (key, owner): (SharedStr, SharedStr) = ("k".into(), "".into());
        let request = Acquire { renewal, ..Acquire::new(key.clone(), owner, ttl, schedule) };

        // A single attempt is bounded by the retry budget.
        let most = if limit.is_zero() { RETRY_BUDGET * 2 } else { limit };
        let started = Instant::now();
        let acquired = if rng.per_mille(50) {
            match timeout(limit / 2, locks.acquire(request)).await {
                Ok(acquired) => acquired,
                Err(_) => continue,
            }
        } else {
            locks.acquire(request).await
        };
        assert!(started.elapsed() <= most, "{:?} for {limit:?}", started.elapsed());
        let lock = match acquired {
            Ok(Some(lock)) => lock,
            Ok(None) => continue,
            Err(_) => {
                leases.failures.fetch_add(1, Ordering::Relaxed);
                continue;
            }
        };
        leases.begin(&locks, &lock.id);
        leases.check("after a grant");
        sleep(rng.up_to(longest_hold)).await;
        let extensions = if rng.per_mille(300) { 1 + rng.below(4) } else { 0 };
        for _ in 0..extensions {
            let time = rng.one_of(&[200, 1000, 3000]);
            let _ = locks.extend(&key, &lock.id, time as f64).await;
            leases.check("after an extension");
            sleep(rng.up_to(Duration::from_millis(time) / 2)).await;
        }
        leases.check("before a release");
        if rng.per_mille(900) {
            drop(locks.release(&key, &lock.id).await)
        } else {
            sleep(LONGEST_TTL).await
        }
        leases.end(&lock.id);
    }
}

async fn run(seed: u64) -> (usize, usize) {
    let mut rng = Rng::new(seed);
    let nodes = rng.one_of(&[3, 3, 5]);
    let networks: Vec<_> = (0..nodes)
        .map(|_| {
            let (conditions, has_queue) = (faulty(&mut rng), rng.per_mille(500));
            let network = Network::new(Arc::new(NoAudit), rng.fork(), conditions, None, has_queue);
            network.delay_extensions();
            network
        })
        .collect();
    let leases = Arc::<Leases>::default();
    let until = Instant::now() + DURATION;
    let mut tasks = JoinSet::new();
    for _ in 0..4 {
        let name = |number: usize| format!("node {number}").into();
        let voters = networks.iter().enumerate();
        let voters = voters.map(|(number, network)| {
            (name(number), network.process().with_grace_period(LONGEST_TTL))
        });
        let locks =
            Arc::new(Locker::new(Quorum::new(voters.collect(), NODE_TIMEOUT), RETRY_BUDGET));
        tasks.spawn(work(locks, leases.clone(), rng.fork(), until));
    }
    tasks.spawn({
        let (networks, mut rng) = (networks.clone(), rng.fork());
        async move {
            while Instant::now() < until {
                sleep(rng.up_to(Duration::from_secs(4))).await;
                let hit = rng.below(nodes) as usize;
                match rng.below(4) {
                    0 => networks[hit].set_conditions(faulty(&mut rng)),
                    1 => networks[hit].restart(rng.up_to(Duration::from_secs(1))),
                    _ => networks[hit].outage(rng.up_to(Duration::from_secs(5))),
                }
            }
        }
    });
    tasks.spawn({
        let leases = leases.clone();
        async move {
            while Instant::now() < until {
                sleep(Duration::from_millis(7)).await;
                leases.check("at a periodic check");
            }
        }
    });
    while let Some(ended) = tasks.join_next().await {
        ended.unwrap();
    }

    networks.iter().for_each(|network| network.set_conditions(Conditions::RELIABLE));
    // Wait for requests on hung connections, then for the TTL and for pending rollbacks.
    sleep(LONGEST_TTL * 2 + Duration::from_secs(4)).await;
    for network in &networks {
        let memory: Arc<Memory> = network.memory.clone();
        assert_eq!(memory.client().read(&"k".into()).await, Ok(None), "something is left");
        network.end();
    }
    let of = |count: &AtomicUsize| count.load(Ordering::Relaxed);
    (of(&leases.grants), of(&leases.failures))
}

#[test]
#[ignore = "npm run test:checker"]
fn no_two_processes_have_a_valid_lease_under_any_network_faults() {
    let seeds = seeds(SEEDS);
    let (mut grants, mut failures) = (0, 0);
    // Use all cores. Each thread is named after its seed, so that a panic shows the seed.
    std::thread::scope(|threads| {
        let start = |seed| {
            let thread = std::thread::Builder::new().name(format!("SEED={seed}"));
            thread.spawn_scoped(threads, move || simulate(run(seed))).unwrap()
        };
        let running: Vec<_> = seeds.clone().map(start).collect();
        for thread in running {
            let counts = thread.join().unwrap();
            grants += counts.0;
            failures += counts.1;
        }
    });
    println!("{grants} grants and {failures} failed calls");
    assert!(grants as u64 > 10 * (seeds.end - seeds.start), "only {grants} grants");
}
