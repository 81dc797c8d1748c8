//! A random simulation of progress without faults: a load well below a lock's capacity leaves no
//! growing backlog. Calls keep arriving whether or not earlier ones were served, so a backlog shows
//! as a wait that grows with the length of the run.
//!
//! Mixed permits have equal hold times and at most 30 permits. They can fall behind otherwise,
//! because a turn lasts as long as its slowest holder, and is opened by a single script call.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::{LockMode, Memory};
use dist_lock::{Acquire, Cause, Error};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{seeds, simulate};
use crate::support::flaky::{Fault, Flaky};
use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
use crate::support::process::{Process, TTL, milliseconds, request};
use crate::support::rng::Rng;

const SEEDS: u64 = 2;
const DURATION: Duration = Duration::from_secs(60);
/// Several times as long as one turn of every process.
const MAX_WAIT: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy)]
enum PubSub {
    Available,
    WithoutPublish,
    WithoutSubscribe,
}

/// The calls of one process.
#[derive(Debug, Clone, Copy)]
struct Load {
    mode: LockMode,
    hold: Duration,
    arrivals: Arrivals,
}

#[derive(Debug, Clone, Copy)]
enum Arrivals {
    /// At random times, with this mean interval.
    Every(Duration),
    /// Each as soon as the previous one has ended, which uses up all spare capacity.
    BackToBack,
}

/// A load that has `holders` holders on average.
fn steady(mode: LockMode, hold: Duration, holders: f64) -> Load {
    Load { mode, hold, arrivals: Arrivals::Every(hold.div_f64(holders)) }
}

fn busy_writers(count: u64, rng: &mut Rng) -> Vec<Load> {
    let hold = milliseconds(600 + rng.below(300));
    vec![Load { mode: EXCLUSIVE, hold, arrivals: Arrivals::BackToBack }; count as usize]
}

fn connect(memory: &Arc<Memory>, pubsub: PubSub, rng: &mut Rng) -> Process {
    let backend = match pubsub {
        PubSub::WithoutPublish => Flaky::without_pubsub(memory),
        PubSub::Available | PubSub::WithoutSubscribe => Flaky::on(memory),
    };
    if matches!(pubsub, PubSub::WithoutSubscribe) {
        backend.refuse_subscriptions(Error::Unsupported(Cause::new("no SUBSCRIBE")));
    }
    backend.inject_always(Fault::ReplyDelayed(milliseconds(1 + rng.below(2))));
    Process::with(backend)
}

/// Returns whether the call was served within [`MAX_WAIT`].
async fn call(process: Process, Load { mode, hold, .. }: Load) -> bool {
    let request = Acquire { mode, mixed_permits: true, ..request(TTL, Some(MAX_WAIT)) };
    let Some(lock) = process.locker.acquire(request).await.unwrap() else { return false };
    sleep(hold).await;
    assert!(process.release(&lock.id).await);
    true
}

/// Returns for each call whether it was served.
async fn generate(process: Process, load: Load, mut rng: Rng) -> Vec<bool> {
    let (end, mut calls, mut served) = (Instant::now() + DURATION, JoinSet::new(), Vec::new());
    while Instant::now() < end {
        match load.arrivals {
            Arrivals::Every(interval) => {
                sleep(rng.up_to(2 * interval)).await;
                calls.spawn(call(process.clone(), load));
            }
            Arrivals::BackToBack => served.push(call(process.clone(), load).await),
        }
    }
    served.extend(calls.join_all().await);
    served
}

fn assert_no_backlog(plan: impl Fn(&mut Rng) -> Vec<Load>) {
    let mut failures = Vec::new();
    for pubsub in [PubSub::Available, PubSub::WithoutPublish, PubSub::WithoutSubscribe] {
        for seed in seeds(SEEDS) {
            let (mut rng, memory) = (Rng::new(seed), Arc::default());
            let served = simulate(async {
                let mut processes = JoinSet::new();
                for load in plan(&mut rng) {
                    processes.spawn(generate(connect(&memory, pubsub, &mut rng), load, rng.fork()));
                }
                processes.join_all().await.concat()
            });
            let (late, all) = (served.iter().filter(|served| !**served).count(), served.len());
            if late > 0 {
                failures.push(format!("SEED={seed}, {pubsub:?}: {late} of {all} calls timed out"));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
#[ignore = "npm run test:checker"]
fn overlapping_readers_and_occasional_writers_keep_up() {
    assert_no_backlog(|rng| {
        let hold = milliseconds(100 + rng.below(200));
        [steady(SHARED, hold, 1.5), steady(EXCLUSIVE, hold, 0.03)].repeat(1 + rng.below(3) as usize)
    });
}

#[test]
#[ignore = "npm run test:checker"]
fn a_semaphore_keeps_up() {
    assert_no_backlog(|rng| {
        let (size, count) = (1 + rng.below(30) as u32, 2 + rng.below(3) as u32);
        let holders = 0.4 * f64::from(size) / f64::from(count);
        let load = |_| steady(permits(size), milliseconds(200 + rng.below(800)), holders);
        (0..count).map(load).collect()
    });
}

#[test]
#[ignore = "npm run test:checker"]
fn an_occasional_writer_keeps_up_beside_a_busy_one() {
    assert_no_backlog(|rng| {
        [busy_writers(1, rng), vec![steady(EXCLUSIVE, milliseconds(50), 0.01)]].concat()
    });
}

#[test]
#[ignore = "npm run test:checker"]
fn readers_keep_up_beside_busy_writers() {
    assert_no_backlog(|rng| {
        let load = steady(SHARED, milliseconds(10 + rng.below(40)), 0.2);
        [busy_writers(3, rng), vec![load; 1 + rng.below(2) as usize]].concat()
    });
}

#[test]
#[ignore = "npm run test:checker"]
fn a_semaphore_keeps_up_beside_busy_writers() {
    assert_no_backlog(|rng| {
        let load = steady(permits(2 + rng.below(8) as u32), milliseconds(20), 0.1);
        [busy_writers(3, rng), vec![load; 1 + rng.below(2) as usize]].concat()
    });
}

#[test]
#[ignore = "npm run test:checker"]
fn mixed_permits_keep_up() {
    assert_no_backlog(|rng| {
        let (size, pairs) = (10 + rng.below(11) as u32, 1 + rng.below(3) as u32);
        let hold = milliseconds(200 + rng.below(400));
        let holders = 0.3 * f64::from(size) / f64::from(2 * pairs);
        [size, size + 10].map(|size| steady(permits(size), hold, holders)).repeat(pairs as usize)
    });
}
