//! A random simulation of processes, callers and faults on a paused clock. The guarantees are
//! checked after every operation of the backend.
//!
//! `SEED=7 cargo test simulation -- --include-ignored` repeats one seed. `SEEDS=1000` runs that
//! many new seeds, and `TRACE=1` with `--nocapture` prints every operation. The seed does not cover
//! the product's own randomness (ids and backoff jitter), so a rare failure may take a few runs to
//! reproduce.

mod caller;
mod plan;
mod injected_bugs;

use std::num::NonZeroU32;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::support::rng::Chance;
use crate::support::network::{Network, Process, Thread, Weather};
use crate::support::checker::{Report, Witness};
use dist_lock::Locker;
use dist_lock::backend::{LockMode, SharedStr};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use plan::Plan;

const PATIENCE: Duration = Duration::from_secs(3);
const TTLS: [u64; 5] = [300, 1000, 3000, 5000, 10_000];
const LONGEST_TTL: Duration = Duration::from_secs(10);
const KEYS: [&str; 3] = ["lock:a", "lock:b", "lock:c"];

/// The lock mode of each key, when it is not acquired exclusively.
const SHARING: [LockMode; 3] =
    [LockMode::Shared, LockMode::Permits(NonZeroU32::new(2).unwrap()), LockMode::Exclusive];

/// The number of seeds in `npm run test:checker`, and the minimum number of operations they must
/// produce.
const FIXED_SEEDS: u64 = 24;
const FEWEST_STEPS: usize = 35_000;

/// One run of the simulation.
struct Run {
    plan: Plan,
    network: Arc<Network>,
    witness: Arc<Witness>,
    until: Instant,
    names: AtomicU64,
    living: Mutex<Vec<Living>>,
}

struct Living {
    process: Process,
    locker: Arc<Locker<Process>>,
    threads: Vec<Arc<Thread>>,
    callers: JoinSet<()>,
}

fn simulate(seed: u64, plan: impl FnOnce(&mut Chance) -> Plan) -> Report {
    let mut chance = Chance::new(seed);
    let plan = plan(&mut chance);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let witness = Witness::new(plan.weather);
        let network =
            Network::new(witness.clone(), chance.fork(), plan.weather, plan.lie, plan.has_queue);
        witness.observe(&network.memory);
        if plan.speaks {
            network.speak();
        }
        let run = Run {
            plan,
            network: network.clone(),
            witness: witness.clone(),
            until: Instant::now() + plan.lasts,
            names: AtomicU64::new(0),
            living: Mutex::default(),
        };
        Arc::new(run).go(chance).await;
        let report = witness.report();
        network.end();
        witness.end();
        report
    })
}

impl Run {
    async fn go(self: Arc<Self>, mut chance: Chance) {
        for _ in 0..self.plan.processes {
            self.begin(&mut chance);
        }
        let mut others = JoinSet::new();
        let watcher = self.clone();
        others.spawn(async move { watcher.watch().await });
        if self.plan.version_2 {
            for number in 0..2 {
                let (run, chance) = (self.clone(), chance.fork());
                others.spawn(async move { run.version_2(number, chance).await });
            }
        }
        self.trouble(&mut chance).await;

        // Wind down: the network is reliable from here on, and no new calls start.
        self.network.set_weather(Weather::FAIR);
        let living = std::mem::take(&mut *self.living.lock().unwrap());
        let end = Duration::from_secs(300);
        let mut lockers = Vec::new();
        for mut living in living {
            let ended = timeout(end, async { while living.callers.join_next().await.is_some() {} });
            if ended.await.is_err() {
                self.witness.breaks("12: every call ends", format!("{:?}", living.process));
            }
            lockers.push(living.locker);
        }
        sleep(LONGEST_TTL + Duration::from_secs(11)).await;
        others.shutdown().await;
        self.witness.look(true);
        self.witness.check_nothing_is_left();
    }

    /// Starts a process and its callers.
    fn begin(self: &Arc<Self>, chance: &mut Chance) {
        let process = self.network.process();
        let locker = Arc::new(Locker::new(process.clone(), PATIENCE));
        self.witness.begins(process.number(), locker.clone());
        let first = Thread::start(locker.clone());
        let begins = Instant::now() + chance.up_to(self.until - Instant::now());
        let threads = vec![first.clone(), first.another(begins)];
        let mut callers = JoinSet::new();
        for caller in 0..self.plan.callers {
            let (run, thread) = (self.clone(), threads[caller % threads.len()].clone());
            let mut chance = chance.fork();
            let number = process.number();
            callers.spawn(async move {
                thread.has_time().await;
                while Instant::now() < run.until && !run.witness.has_failed() {
                    sleep(chance.up_to(Duration::from_millis(100))).await;
                    run.call(number, &thread, &mut chance).await;
                }
            });
        }
        self.living.lock().unwrap().push(Living { process, locker, threads, callers });
    }

    /// Periodically checks the invariants that the passage of time alone can violate.
    async fn watch(&self) {
        for count in 0u64.. {
            self.witness.look(count % 4 == 0);
            sleep(Duration::from_millis(37)).await;
        }
    }

    /// Injects faults until the run ends.
    async fn trouble(self: &Arc<Self>, chance: &mut Chance) {
        while Instant::now() < self.until && !self.witness.has_failed() {
            sleep(chance.up_to(Duration::from_secs(3))).await;
            if self.plan.crashes && chance.per_mille(300) {
                self.crash(chance);
                self.begin(chance);
            }
            if !self.plan.trouble {
                continue;
            }
            let (process, thread) = {
                let living = self.living.lock().unwrap();
                let one = &living[chance.below(living.len() as u64) as usize];
                (one.process.clone(), one.threads[0].clone())
            };
            match chance.below(10) {
                0..3 => process.lose_subscription(),
                3..6 => process.stall(chance.up_to(Duration::from_secs(5))),
                6 => self.network.outage(chance.up_to(Duration::from_secs(5))),
                7 => {
                    // The process falls back to polling, which opens barge windows as version 2
                    // does.
                    KEYS.iter().for_each(|key| self.witness.meets_version_2(&(*key).into()));
                    process.deafen(chance.up_to(Duration::from_secs(10)));
                }
                8 => self.network.flush_scripts(),
                9 if self.plan.speaks => {
                    let lasts = chance.up_to(Duration::from_secs(3));
                    process.disturbed(Instant::now() + lasts);
                    thread.is_busy_for(lasts);
                }
                _ => {}
            }
        }
    }

    /// Kills a random process. Its requests in flight may still be executed.
    fn crash(&self, chance: &mut Chance) {
        let mut living = self.living.lock().unwrap();
        let number = chance.below(living.len() as u64) as usize;
        let mut dead = living.swap_remove(number);
        dead.process.die();
        self.witness.dies(dead.process.number());
        dead.callers.abort_all();
    }

    /// Runs a version 2 process, which polls and publishes no messages.
    async fn version_2(&self, number: usize, mut chance: Chance) {
        let memory = &self.network.memory;
        for round in 0u64.. {
            sleep(chance.up_to(Duration::from_secs(4))).await;
            if Instant::now() >= self.until {
                return;
            }
            let key = SharedStr::from(chance.one_of(&KEYS));
            let id = SharedStr::from(format!("old{number}.{round}"));
            self.witness.meets_version_2(&key);
            let gives_up = Instant::now() + Duration::from_secs(10);
            while Instant::now() < gives_up {
                if memory.acquire_as_version_2(&key, &id, Duration::from_secs(3)) {
                    self.witness.look(false);
                    sleep(chance.up_to(Duration::from_millis(500))).await;
                    memory.release_as_version_2(&key, &id);
                    self.witness.look(false);
                    break;
                }
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// The seeds to run: `SEED` if set, else `SEEDS` new seeds, else `fixed` fixed seeds and one new
/// seed.
pub fn seeds(fixed: u64) -> Vec<u64> {
    let number = |name| Some(std::env::var(name).ok()?.parse::<u64>().expect("a number"));
    let new = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    match (number("SEED"), number("SEEDS")) {
        (Some(seed), _) => vec![seed],
        (None, Some(count)) => (new..new + count).collect(),
        (None, None) => (1..=fixed).chain([new]).collect(),
    }
}

/// Runs these seeds, asserts that no guarantee is violated, and returns the number of operations.
fn steps_of(seeds: &[u64]) -> usize {
    let one = |seed: &u64| {
        let report = simulate(*seed, Plan::of);
        assert!(report.broken.is_empty(), "SEED={seed}\n{}", report.broken.join("\n"));
        println!("SEED={seed}: {report:?}");
        report.steps
    };
    seeds.iter().map(one).sum()
}

#[test]
#[ignore = "npm run test:checker"]
fn guarantees_hold_over_real_connections_that_break() {
    let one = |seed: &u64| {
        let report = simulate(*seed, Plan::over_connections);
        assert!(report.broken.is_empty(), "SEED={seed}\n{}", report.broken.join("\n"));
        println!("SEED={seed}: {report:?}");
    };
    seeds(FIXED_SEEDS / 8).iter().for_each(one);
}

#[test]
fn guarantees_hold_under_process_and_network_faults() {
    assert!(steps_of(&seeds(FIXED_SEEDS / 8)) > 0);
}

#[test]
#[ignore = "npm run test:checker"]
fn guarantees_hold_for_many_more_seeds() {
    let seeds = seeds(FIXED_SEEDS);
    // Use two cores.
    let (some, others) = seeds.split_at(seeds.len() / 2);
    let steps = std::thread::scope(|threads| {
        let others = threads.spawn(|| steps_of(others));
        steps_of(some) + others.join().expect("the guarantees hold")
    });
    println!("{steps} steps");
    assert!(steps >= FEWEST_STEPS || seeds.len() < FIXED_SEEDS as usize, "{steps} steps");
}
