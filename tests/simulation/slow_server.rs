//! A random simulation of a server of limited speed, over real sockets and on a paused clock. Calls
//! keep arriving whether or not earlier ones were served, and the checker verifies the guarantees
//! meanwhile.
//!
//! `SEED` and `SEEDS` work as in `contended.rs`.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::{LockMode, SharedStr};
use dist_lock::lease::table::{Renewal, State};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Error, Lock, Locker, Result};
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::{seeds, simulate_with_sockets};
use crate::support::checker::Checker;
use crate::support::network::{Audit, Conditions, Effects, Network, Operation, Process};
use crate::support::process::{DELAY, TTL, milliseconds};
use crate::support::rng::Rng;

const SEEDS: u64 = 1;
/// About 250 calls per second, each with its release.
const BYTES_PER_SECOND: u32 = 50_000;
const CAPACITY: f64 = 250.0;
const TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BUDGET: Duration = Duration::from_secs(3);
const RECOVERY: Duration = Duration::from_secs(5);
const LEADER_TTL: Duration = Duration::from_secs(5);

/// What limits the time of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TimeLimit {
    None,
    Timeout,
    /// The call is dropped, so the locker does not know its limit in advance.
    Signal,
}

/// Passes each operation to the checker, and records its name and key.
struct Log {
    checker: Arc<Checker>,
    operations: Mutex<Vec<(&'static str, SharedStr)>>,
}

impl Audit for Log {
    fn before(&self, key: &SharedStr) {
        self.checker.before(key);
    }

    fn after(&self, operation: &Operation, effects: &Effects) {
        self.operations.lock().unwrap().push((operation.name, operation.key.clone()));
        self.checker.after(operation, effects);
    }

    fn disturbed(&self, process: usize, until: Instant) {
        self.checker.disturbed(process, until);
    }
}

/// One process that locks a new name in each call.
struct Service {
    network: Arc<Network>,
    locker: Arc<Locker<Process>>,
    log: Arc<Log>,
    rng: Mutex<Rng>,
    calls: AtomicUsize,
    served: AtomicUsize,
    holder: Arc<()>,
}

type Call = JoinHandle<Result<()>>;

fn simulate(scenario: impl AsyncFn(&Arc<Service>)) {
    simulate_on(|_| {}, scenario);
}

fn simulate_on(configure: fn(&Network), scenario: impl AsyncFn(&Arc<Service>)) {
    for seed in seeds(SEEDS) {
        println!("SEED={seed}");
        simulate_with_sockets(async {
            let service = Service::start(Rng::new(seed), configure).await;
            scenario(&service).await;
            service.end().await;
        });
    }
}

impl Service {
    async fn start(mut rng: Rng, configure: fn(&Network)) -> Arc<Self> {
        let checker = Checker::new(Conditions::RELIABLE);
        let log = Arc::new(Log { checker, operations: Mutex::default() });
        let network = Network::new(log.clone(), rng.fork(), Conditions::RELIABLE, None, true);
        log.checker.observe(&network.memory);
        network.use_redis_protocol();
        configure(&network);
        let process = network.process();
        let locker = Arc::new(Locker::new(process.clone(), RETRY_BUDGET));
        log.checker.record_start(process.number(), locker.clone());
        // The checker's bounds on latency assume a fast server.
        process.disturbed(Instant::now() + Duration::from_secs(3600));
        locker.info("").await.unwrap();
        network.limit_speed(BYTES_PER_SECOND);
        let (rng, (calls, served, holder)) = (Mutex::new(rng), Default::default());
        Arc::new(Service { network, locker, log, rng, calls, served, holder })
    }

    /// Checks that nothing is left, long before any lock expires.
    async fn end(&self) {
        sleep(RECOVERY).await;
        let checker = &self.log.checker;
        checker.check(true);
        checker.check_nothing_is_left();
        assert_eq!(checker.report().violations, [""; 0]);
        self.network.end();
        checker.end();
    }

    async fn acquire(&self, request: Acquire) -> Result<Lock> {
        let (checker, key) = (&self.log.checker, request.key.clone());
        let call = checker.record_call(0, &request.owner, request.ttl, LockMode::Exclusive);
        let lock = self.locker.acquire(request).await?.expect("the lock is uncontended");
        checker.record_grant(call, &key, &lock);
        Ok(lock)
    }

    async fn release(&self, key: &SharedStr, lock: &Lock) -> Result<bool> {
        self.log.checker.record_release(&lock.id);
        self.locker.release(key, &lock.id).await
    }

    /// Holds a renewed lock during `work`. Returns the least that remained of its lease.
    async fn lead(&self, work: impl Future<Output = ()>) -> Duration {
        let (key, schedule) = (SharedStr::from("leader"), Schedule::new(DELAY, None, None));
        let renewal = Some(Renewal::new(Arc::downgrade(&self.holder)));
        let request = Acquire::new(key.clone(), key.clone(), LEADER_TTL, schedule);
        let lock = self.acquire(Acquire { renewal, ..request }).await.unwrap();
        let mut least = Duration::MAX;
        let watch = async {
            loop {
                least = least.min(self.locker.leases().remaining(&lock.id));
                sleep(milliseconds(10)).await;
            }
        };
        tokio::select! {
            () = work => {}
            () = watch => {}
        }
        assert_eq!(self.locker.leases().state(&lock.id), State::Held);
        assert_eq!(self.release(&key, &lock).await, Ok(true));
        least
    }

    /// Starts a call that acquires a lock and releases it.
    fn call(self: &Arc<Self>, limit: TimeLimit) -> Call {
        let key: SharedStr = format!("{:06}", self.calls.fetch_add(1, Ordering::Relaxed)).into();
        let schedule = Schedule::new(DELAY, None, (limit == TimeLimit::Timeout).then_some(TIMEOUT));
        let service = self.clone();
        tokio::spawn(async move {
            let acquiring = service.acquire(Acquire::new(key.clone(), "".into(), TTL, schedule));
            let abort_after = if limit == TimeLimit::Signal { TIMEOUT } else { Duration::MAX };
            let lock = timeout(abort_after, acquiring).await.map_err(|_| Error::Closed)??;
            service.served.fetch_add(1, Ordering::Relaxed);
            assert!(service.release(&key, &lock).await?, "the lock has expired");
            Ok(())
        })
    }

    /// Starts calls for `duration`, at `load` times the capacity.
    async fn offer(self: &Arc<Self>, load: f64, duration: Duration, limit: TimeLimit) -> Vec<Call> {
        let (began, mut calls) = (Instant::now(), Vec::new());
        while began.elapsed() < duration {
            let interval = self.rng.lock().unwrap().up_to(milliseconds(80));
            sleep(interval).await;
            let due = (began.elapsed().as_secs_f64() * load * CAPACITY) as usize;
            calls.extend((calls.len()..due).map(|_| self.call(limit)));
        }
        calls
    }

    /// Overloads the server, checks its useful rate meanwhile, and returns the calls.
    async fn assert_serves_its_capacity(self: &Arc<Self>, limit: TimeLimit) -> Vec<Call> {
        let served = self.served.load(Ordering::Relaxed);
        let calls = self.offer(3.0, RECOVERY, limit).await;
        let rate = (self.served.load(Ordering::Relaxed) - served) as f64 / RECOVERY.as_secs_f64();
        assert!(rate >= 0.7 * CAPACITY, "{rate} calls per second");
        calls
    }

    /// Checks that all calls succeed again after the recovery time.
    async fn assert_recovers(self: &Arc<Self>, load: f64, limit: TimeLimit) {
        self.offer(load, RECOVERY, limit).await;
        assert_eq!(failures(self.offer(load, TIMEOUT, limit).await).await, []);
    }

    /// The keys of the operations with this name that the server has executed.
    fn executed(&self, name: &str) -> Vec<SharedStr> {
        let operations = self.log.operations.lock().unwrap();
        let is_of_call =
            |(executed, key): &&(_, SharedStr)| *executed == name && &**key != "leader";
        operations.iter().filter(is_of_call).map(|(_, key)| key.clone()).collect()
    }
}

async fn failures(calls: Vec<Call>) -> Vec<Error> {
    join_all(calls).await.into_iter().filter_map(|result| result.unwrap().err()).collect()
}

fn assert_serves_its_capacity_under_overload(limit: TimeLimit) {
    simulate(async |service| {
        let overload = async {
            service.offer(3.0, 3 * TIMEOUT, limit).await;
            let rollbacks = service.executed("abandon").len();

            let calls = service.assert_serves_its_capacity(limit).await;

            assert!(service.network.backlog() < milliseconds(1600));
            assert_eq!(service.executed("abandon").len(), rollbacks);
            service.assert_recovers(0.3, limit).await;
            let failures = failures(calls).await;
            let is_expected = |error: &Error| error.is_overload() || limit == TimeLimit::Signal;
            assert!(!failures.is_empty() && failures.iter().all(is_expected), "{failures:?}");
        };

        assert!(service.lead(overload).await > LEADER_TTL / 3);
        assert!(limit == TimeLimit::Signal || service.executed("acquire").is_sorted());
    });
}

#[test]
fn an_overloaded_server_serves_calls_with_a_timeout_and_keeps_a_held_lock() {
    assert_serves_its_capacity_under_overload(TimeLimit::Timeout);
}

#[test]
fn an_overloaded_server_serves_calls_with_a_signal_and_keeps_a_held_lock() {
    assert_serves_its_capacity_under_overload(TimeLimit::Signal);
}

#[test]
fn an_overloaded_server_serves_calls_with_min_replicas_and_recovers_from_a_stall() {
    let add_replica = |network: &Network| network.set_replica_lag(Duration::ZERO);
    simulate_on(add_replica, async |service| {
        let (limit, stall) = (TimeLimit::Timeout, 3 * TIMEOUT);
        // Requests also wait for the previous `WAIT`, so the window takes longer to adapt.
        service.offer(3.0, 2 * RECOVERY, limit).await;

        service.assert_serves_its_capacity(limit).await;

        service.network.stall(stall);
        service.offer(0.7, stall, limit).await;
        service.assert_recovers(0.7, limit).await;
    });
}

#[test]
fn calls_succeed_soon_after_an_overload_of_a_server_that_has_moved_away() {
    simulate(async |service| {
        service.offer(0.6, TIMEOUT, TimeLimit::Timeout).await;
        service.network.set_round_trip(milliseconds(300));

        service.offer(3.0, 3 * TIMEOUT, TimeLimit::Timeout).await;

        service.offer(0.6, RECOVERY, TimeLimit::Timeout).await;
        service.assert_recovers(0.6, TimeLimit::Timeout).await;
    });
}

#[test]
fn calls_succeed_soon_after_a_stall_and_at_most_one_window_needs_a_rollback() {
    for (limit, seconds) in [(TimeLimit::Timeout, 6), (TimeLimit::Signal, 20)] {
        simulate(async |service| {
            let stall = Duration::from_secs(seconds);
            service.offer(0.5, TIMEOUT, limit).await;

            service.network.stall(stall);
            service.offer(0.5, stall, limit).await;

            service.assert_recovers(0.5, limit).await;
            let mut rolled_back = service.executed("abandon");
            rolled_back.sort();
            rolled_back.dedup();
            assert!(rolled_back.len() <= 512, "{} attempts", rolled_back.len());
        });
    }
}

#[test]
fn a_burst_without_time_limits_succeeds_in_call_order_and_keeps_a_held_lock() {
    simulate(async |service| {
        let (began, count) = (Instant::now(), 4000);
        let burst = async {
            let calls = (0..count).map(|_| service.call(TimeLimit::None)).collect();
            assert_eq!(failures(calls).await, []);
        };

        assert!(service.lead(burst).await > LEADER_TTL / 3);

        assert!(began.elapsed() > 4 * RETRY_BUDGET, "the server is too fast for this test");
        let acquired = service.executed("acquire");
        assert!(acquired.len() == count && acquired.is_sorted());
    });
}

#[test]
fn acquires_survive_a_reset_although_they_have_waited_longer_than_their_retry_budget() {
    simulate(async |service| {
        let schedule = Schedule::new(DELAY, None, None);
        let keys: Vec<SharedStr> = (0..3000).map(|number| format!("{number:06}").into()).collect();
        let acquire = |key: &SharedStr| {
            service.acquire(Acquire::new(key.clone(), "".into(), TTL, schedule.clone()))
        };
        let reset = async {
            sleep(RETRY_BUDGET * 3 / 2).await;
            assert!(service.executed("acquire").len() < keys.len() - 100);
            service.network.outage(Duration::ZERO);
        };

        let (locks, ()) = tokio::join!(join_all(keys.iter().map(acquire)), reset);

        let locks: Vec<_> = locks.into_iter().map(Result::unwrap).collect();
        let releases = keys.iter().zip(&locks).map(|(key, lock)| service.release(key, lock));
        assert!(join_all(releases).await.iter().all(|released| *released == Ok(true)));
    });
}
