//! Flow control must cost nothing while the server has capacity to spare. Each seed picks a service and
//! a disturbance, and runs them with and without the congestion window, over real sockets and on a
//! paused clock.
//!
//! `SEED` and `SEEDS` work as in `contended.rs`.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::lease::table::{Renewal, State};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker};
use futures_util::future::join_all;
use tokio::time::{Instant, advance, sleep, timeout};

use super::{seeds, simulate_with_sockets};
use crate::support::network::{Conditions, Network, NoAudit, Process};
use crate::support::process::{DELAY, RETRY_BUDGET, TTL, milliseconds};
use crate::support::rng::Rng;

/// About 25,000 calls per second.
const BYTES_PER_SECOND: u32 = 5_000_000;
const WARM_UP: Duration = Duration::from_secs(1);
const DURATION: Duration = Duration::from_secs(8);
const HELD_TTL: Duration = Duration::from_secs(5);
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Debug, Clone, Copy)]
enum Disturbance {
    Stall,
    RepeatedStalls,
    /// Another client's commands keep the server busy.
    SlowCommands,
    /// The round trip grows for good.
    Distance,
    /// The round trip grows for a while.
    Detour,
    Jitter,
    /// The process is stopped for a while.
    Pause,
    Outage,
    /// With `minReplicas`, the replica begins to lag, within `replicaTimeout`.
    ReplicaLag,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CallKind {
    Timeout,
    /// Every fourth call has a [`SHORT_TIMEOUT`].
    MixedTimeouts,
    Signal,
    MaxRetries,
    /// An `inTurn` list of two names.
    List,
}

#[derive(Debug, Clone, Copy)]
struct Scenario {
    seed: u64,
    disturbance: Disturbance,
    strength: u64,
    kind: CallKind,
    calls_per_second: u64,
    time_limit: Duration,
    round_trip: Duration,
    held_locks: u64,
}

/// What a disturbance has cost.
#[derive(Debug)]
struct Losses {
    failed_calls: u64,
    lost_locks: usize,
    /// The locks that are left in the backend after their calls have ended.
    orphaned_locks: usize,
}

impl Scenario {
    fn new(disturbance: Disturbance, seed: u64) -> Self {
        use CallKind::*;
        let mut rng = Rng::new(seed << 8 | disturbance as u64);
        Scenario {
            seed,
            disturbance,
            strength: rng.one_of(&[1, 2, 3, 3]),
            kind: rng.one_of(&[Timeout, MixedTimeouts, Signal, MaxRetries, List]),
            calls_per_second: rng.one_of(&[100, 400, 700]),
            time_limit: milliseconds(rng.one_of(&[500, 1000, 2000])),
            round_trip: milliseconds(rng.one_of(&[0, 0, 30])),
            held_locks: rng.one_of(&[1, 500, 1000]),
        }
    }

    fn calls_within(&self, time: Duration) -> u64 {
        self.calls_per_second * time.as_millis() as u64 / 1000
    }

    async fn run(self, configure: fn(Process) -> Process) -> Losses {
        let rng = Rng::new(self.seed);
        let network = Network::new(Arc::new(NoAudit), rng, Conditions::RELIABLE, None, true);
        network.use_redis_protocol();
        network.limit_speed(BYTES_PER_SECOND);
        network.set_round_trip(self.round_trip);
        if matches!(self.disturbance, Disturbance::ReplicaLag) {
            network.set_replica_lag(Duration::ZERO);
        }
        let locker = Arc::new(Locker::new(configure(network.process()), RETRY_BUDGET));
        locker.info("").await.unwrap();
        let holder = Arc::new(());
        let hold = async |number| {
            let (key, schedule) = (format!("held {number}"), Schedule::new(DELAY, None, None));
            let request = Acquire::new(key.into(), "".into(), HELD_TTL, schedule);
            let renewal = Some(Renewal::new(Arc::downgrade(&holder)));
            locker.acquire(Acquire { renewal, ..request }).await.unwrap().unwrap().id
        };
        let held = join_all((0..self.held_locks).map(hold)).await;

        let (failed_calls, ()) = tokio::join!(self.make_calls(&locker), self.disturb(&network));

        // Time for the last rollbacks.
        sleep(milliseconds(1000)).await;
        let is_held = |id| matches!(locker.leases().state(id), State::Held | State::Suspect);
        let lost_locks = held.iter().filter(|id| !is_held(id)).count();
        let orphaned_locks = network.memory.clone().client().names("call").await.unwrap().len();
        network.end();
        Losses { failed_calls, lost_locks, orphaned_locks }
    }

    async fn disturb(&self, network: &Network) {
        let scaled = |base| milliseconds(base * self.strength);
        let stall_repeatedly = async |stall, interval| {
            let end = Instant::now() + HELD_TTL;
            while Instant::now() < end {
                network.stall(stall);
                sleep(stall).await;
                sleep(network.backlog() + interval).await;
            }
        };
        sleep(WARM_UP).await;
        match self.disturbance {
            Disturbance::Stall => network.stall(scaled(800)),
            Disturbance::RepeatedStalls => stall_repeatedly(scaled(300), milliseconds(1000)).await,
            Disturbance::SlowCommands => stall_repeatedly(scaled(200), Duration::ZERO).await,
            Disturbance::Distance => network.set_round_trip(scaled(130)),
            Disturbance::Detour => {
                network.set_round_trip(scaled(250));
                sleep(milliseconds(3000)).await;
                network.set_round_trip(self.round_trip);
            }
            Disturbance::Jitter => {
                network.set_conditions(Conditions { delay: scaled(70), ..Conditions::RELIABLE });
            }
            Disturbance::Pause => advance(scaled(800)).await,
            Disturbance::Outage => network.outage(scaled(800)),
            Disturbance::ReplicaLag => network.set_replica_lag(scaled(300)),
        }
    }

    /// Starts calls at a constant rate, and returns how many have failed.
    async fn make_calls(self, locker: &Arc<Locker<Process>>) -> u64 {
        let (began, mut calls) = (Instant::now(), Vec::new());
        while began.elapsed() < DURATION {
            sleep(milliseconds(10)).await;
            let due = calls.len() as u64..self.calls_within(began.elapsed());
            calls.extend(due.map(|number| tokio::spawn(self.call(locker.clone(), number))));
        }
        join_all(calls).await.into_iter().map(|call| u64::from(call.unwrap().is_none())).sum()
    }

    /// Acquires uncontended locks and releases them. Returns `None` if the acquire has failed.
    async fn call(self, locker: Arc<Locker<Process>>, number: u64) -> Option<()> {
        let keys = ["a", "b"].map(|suffix| SharedStr::from(format!("call {number}{suffix}")));
        let limit = self.time_limit;
        let (max_retries, call_timeout) = match self.kind {
            CallKind::Signal => (None, None),
            CallKind::MaxRetries => (Some(limit.div_duration_f64(DELAY) as u32), None),
            CallKind::MixedTimeouts if number.is_multiple_of(4) => (None, Some(SHORT_TIMEOUT)),
            _ => (None, Some(limit)),
        };
        let schedule = Schedule::new(DELAY, max_retries, call_timeout);
        let request = Acquire::new(keys[0].clone(), "".into(), TTL, schedule);
        let locks = match self.kind {
            CallKind::List => locker.acquire_sequentially(keys.to_vec(), request).await.ok()??,
            CallKind::Signal => vec![timeout(limit, locker.acquire(request)).await.ok()?.ok()??],
            _ => vec![locker.acquire(request).await.ok()??],
        };
        join_all(keys.iter().zip(&locks).map(|(key, lock)| locker.release(key, &lock.id))).await;
        Some(())
    }
}

fn assert_window_costs_nothing(disturbance: Disturbance) {
    for seed in seeds(1) {
        let scenario = Scenario::new(disturbance, seed);

        let without = simulate_with_sockets(scenario.run(Process::without_window));
        let with = simulate_with_sockets(scenario.run(|process| process));

        // Network delays and backoffs are random, so the runs differ slightly.
        let noise = without.failed_calls / 10 + scenario.calls_within(milliseconds(100));
        assert!(
            with.failed_calls <= without.failed_calls + noise
                && with.lost_locks <= without.lost_locks
                && with.orphaned_locks <= without.orphaned_locks,
            "SEED={seed}: {with:?}, but {without:?} without the window, in {scenario:?}"
        );
    }
}

#[test]
fn the_window_costs_nothing_in_a_stall() {
    assert_window_costs_nothing(Disturbance::Stall);
}

#[test]
fn the_window_costs_nothing_in_repeated_stalls() {
    assert_window_costs_nothing(Disturbance::RepeatedStalls);
}

#[test]
fn the_window_costs_nothing_beside_slow_commands() {
    assert_window_costs_nothing(Disturbance::SlowCommands);
}

#[test]
fn the_window_costs_nothing_when_the_server_moves_away() {
    assert_window_costs_nothing(Disturbance::Distance);
}

#[test]
fn the_window_costs_nothing_during_a_detour() {
    assert_window_costs_nothing(Disturbance::Detour);
}

#[test]
fn the_window_costs_nothing_under_jitter() {
    assert_window_costs_nothing(Disturbance::Jitter);
}

#[test]
fn the_window_costs_nothing_after_a_pause() {
    assert_window_costs_nothing(Disturbance::Pause);
}

#[test]
fn the_window_costs_nothing_in_an_outage() {
    assert_window_costs_nothing(Disturbance::Outage);
}

#[test]
fn the_window_costs_nothing_when_a_replica_lags() {
    assert_window_costs_nothing(Disturbance::ReplicaLag);
}

#[test]
fn a_replica_that_lags_by_up_to_900_ms_fails_no_call() {
    for (strength, calls_per_second) in [(2, 300), (3, 20), (3, 100)] {
        let (kind, time_limit) = (CallKind::Timeout, milliseconds(3000));
        let base = Scenario::new(Disturbance::ReplicaLag, 0);
        let scenario = Scenario { strength, calls_per_second, kind, time_limit, ..base };

        let losses = simulate_with_sockets(scenario.run(|process| process));

        assert_eq!((losses.failed_calls, losses.lost_locks), (0, 0), "{scenario:?}");
    }
}
