//! A random simulation of locks whose ids are passed on. Several processes acquire, extend and
//! release by id, without renewal. They observe and drop their lock objects, and lose replies.
//!
//! Invariants:
//!
//! - A call by id returns what the backend decides. The only exception here is an extension after
//!   the same process has released the lock within its minimum hold time.
//! - A lock object that was reported lost stays lost, and its extension sends nothing. The backend
//!   decides the extension of one that nobody has observed.
//! - No lock ends earlier than the last call asked for.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::backend::memory::Memory;
use dist_lock::lease::table::{Receiver, State, Via};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker};
use tokio::time::{Instant, sleep};

use super::{seeds, simulate};
use crate::support::flaky::{Fault, Flaky};
use crate::support::process::{DELAY, Process, milliseconds};
use crate::support::quorum::Nodes;
use crate::support::rng::Rng;

const SEEDS: u64 = 40;
const STEPS: usize = 300;
const PROCESSES: usize = 3;
const KEYS: [&str; 2] = ["a", "b"];
const TTL: Duration = Duration::from_millis(700);
const MIN_HOLD: Duration = Duration::from_millis(1500);
/// A lock is checked this long before its expiry at most, because TTLs are whole milliseconds.
const GRANULARITY: Duration = Duration::from_millis(2);

/// A process, and its link to each node.
struct Party<B: Backend> {
    links: Vec<Flaky>,
    locker: Arc<Locker<B>>,
}

/// The latest lock of a key.
struct PassedLock {
    key: SharedStr,
    id: SharedStr,
    acquirer: usize,
    /// The expiry that the last call asked for.
    until: Instant,
    min_hold_until: Instant,
    has_object: bool,
    is_watched: bool,
    is_reported_lost: bool,
    is_released_by_acquirer: bool,
}

struct World<B: Backend> {
    seed: u64,
    rng: Rng,
    nodes: Vec<Arc<Memory>>,
    parties: Vec<Party<B>>,
    /// Stands for the thread that has the lock objects.
    thread: Arc<()>,
    /// The keys that were acquired only to make a process sweep its lease table.
    fillers: usize,
    /// The ids that their acquirer extended by id after it had reported them lost.
    outlived: HashSet<SharedStr>,
}

impl<B: Backend> World<B> {
    /// Whether a majority of the nodes has the lock.
    async fn is_stored(&self, lock: &PassedLock) -> bool {
        let mut count = 0;
        for node in &self.nodes {
            let holder = node.clone().client().read(&lock.key).await.unwrap();
            count += usize::from(holder.is_some_and(|holder| *holder.id == *lock.id));
        }
        count > self.nodes.len() / 2
    }

    fn any_party(&mut self) -> usize {
        self.rng.below(PROCESSES as u64) as usize
    }

    fn maybe_lose_reply(&mut self, party: usize, operation: &'static str) {
        let fault = self.rng.per_mille(200).then_some(Fault::ReplyLost);
        self.parties[party].links.iter().for_each(|link| link.inject_for(operation, fault));
    }

    async fn try_acquire(
        &self,
        party: usize,
        key: SharedStr,
        min_hold: Duration,
    ) -> Option<SharedStr> {
        let request = Acquire::new(key, "".into(), TTL, Schedule::new(DELAY, Some(0), None));
        let receiver = Some(Receiver { thread: Arc::downgrade(&self.thread), stall_limit: None });
        let request = Acquire { min_hold, receiver, ..request };
        Some(self.parties[party].locker.acquire(request).await.unwrap()?.id)
    }

    async fn acquire(&mut self, key: &str) -> Option<PassedLock> {
        let (acquirer, called) = (self.any_party(), Instant::now());
        self.maybe_lose_reply(acquirer, "acquire");
        let min_hold = self.rng.one_of(&[Duration::ZERO, MIN_HOLD]);
        Some(PassedLock {
            id: self.try_acquire(acquirer, key.into(), min_hold).await?,
            key: key.into(),
            acquirer,
            until: called + TTL.max(min_hold),
            min_hold_until: called + min_hold,
            has_object: true,
            is_watched: false,
            is_reported_lost: false,
            is_released_by_acquirer: false,
        })
    }

    async fn extend(&mut self, party: usize, via: Via, lock: &mut PassedLock) {
        self.maybe_lose_reply(party, "extend");
        let (ttl, called) = (self.rng.one_of(&[700, 700, 3000, 20_000]), Instant::now());

        let locker = &self.parties[party].locker;
        let is_extended =
            locker.extend_via(via, &lock.key, &lock.id, ttl as f64).await.unwrap().is_valid();

        let is_acquirer = party == lock.acquirer;
        if is_acquirer && lock.is_released_by_acquirer && !is_extended {
            return;
        }
        assert_eq!(is_extended, self.is_stored(lock).await, "SEED={}: via {via:?}", self.seed);
        if is_extended {
            lock.until = called + milliseconds(ttl);
            if is_acquirer && lock.is_reported_lost {
                self.outlived.insert(lock.id.clone());
            }
        }
    }

    async fn release(&self, party: usize, lock: &mut PassedLock) {
        let (was_stored, called) = (self.is_stored(lock).await, Instant::now());

        let is_released = self.parties[party].locker.release(&lock.key, &lock.id).await.unwrap();

        let is_acquirer = party == lock.acquirer;
        let is_repeated = is_acquirer && std::mem::replace(&mut lock.is_released_by_acquirer, true);
        assert!(is_released == was_stored || is_repeated, "SEED={}: release", self.seed);
        if is_released {
            lock.until = if is_acquirer { lock.min_hold_until } else { called };
        }
    }

    async fn use_object(&mut self, lock: &mut PassedLock) {
        let Party { links, locker } = &self.parties[lock.acquirer];
        match self.rng.below(4) {
            0 => {
                locker.leases().forget(&lock.id);
                lock.has_object = false;
            }
            1 => {
                locker.watch(&lock.id, Box::new(|_| {}));
                lock.is_watched = true;
            }
            _ if lock.is_released_by_acquirer => {}
            _ if lock.is_reported_lost => {
                let sent = links[0].count("extend");
                let result = locker.extend(&lock.key, &lock.id, 20_000.0).await;
                let seen =
                    (result, locker.leases().object_state(&lock.id), links[0].count("extend"));
                assert_eq!(seen, (Ok(false), State::Lost, sent), "SEED={}: lost object", self.seed);
            }
            2 if !lock.is_watched => self.extend(lock.acquirer, Via::LockObject, lock).await,
            _ => lock.is_reported_lost = locker.leases().object_state(&lock.id) == State::Lost,
        }
    }

    async fn sweep(&mut self, party: usize) {
        for _ in 0..70 {
            self.fillers += 1;
            let key = SharedStr::from(self.fillers.to_string());
            let id = self.try_acquire(party, key, Duration::ZERO).await.unwrap();
            self.parties[party].locker.leases().forget(&id);
        }
    }

    /// Returns the number of locks that their acquirer extended by id after it had reported them lost.
    async fn run(seed: u64, nodes: Vec<Arc<Memory>>, parties: Vec<Party<B>>) -> usize {
        let (rng, thread, outlived) = (Rng::new(seed), Arc::default(), HashSet::new());
        let mut world = World { seed, rng, nodes, parties, thread, fillers: 0, outlived };
        let mut locks = KEYS.map(|_| None::<PassedLock>);
        for _ in 0..STEPS {
            let party = world.any_party();
            let index = world.rng.below(KEYS.len() as u64) as usize;
            match (world.rng.below(100), &mut locks[index]) {
                (0..50, Some(lock)) => world.extend(party, Via::Id, lock).await,
                (50..55, Some(lock)) => world.release(party, lock).await,
                (55..57, Some(lock)) => world.sweep(lock.acquirer).await,
                (57..80, Some(lock)) if lock.has_object => world.use_object(lock).await,
                (_, latest) => {
                    if let Some(lock) = world.acquire(KEYS[index]).await {
                        let overlaps =
                            latest.replace(lock).is_some_and(|last| last.must_be_stored());
                        assert!(!overlaps, "SEED={seed}: a lock has two holders");
                    }
                }
            }
            sleep(world.rng.up_to(TTL / 2)).await;
            for lock in locks.iter().flatten().filter(|lock| lock.must_be_stored()) {
                assert!(world.is_stored(lock).await, "SEED={seed}: a lock has ended early");
            }
        }
        world.outlived.len()
    }
}

impl PassedLock {
    fn must_be_stored(&self) -> bool {
        Instant::now() + GRANULARITY < self.until
    }
}

fn check_seeds<F: Future<Output = usize>>(run: impl Fn(u64) -> F) {
    let seeds = seeds(SEEDS);
    let outlived: usize = seeds.clone().map(|seed| simulate(run(seed))).sum();
    assert!(outlived >= seeds.count() / 2, "only {outlived} locks outlived their lease");
}

#[test]
fn one_server_decides_calls_by_id_and_no_lock_ends_early() {
    check_seeds(async |seed| {
        let memory = Arc::<Memory>::default();
        let party = |_| {
            let Process { backend, locker, .. } = Process::on(&memory);
            Party { links: vec![backend], locker }
        };
        World::run(seed, vec![memory.clone()], (0..PROCESSES).map(party).collect()).await
    });
}

#[test]
fn a_quorum_decides_calls_by_id_and_no_lock_ends_early() {
    check_seeds(async |seed| {
        let nodes = Nodes::new(3);
        let party = |_| {
            let (links, locker) = nodes.process();
            Party { links, locker }
        };
        World::run(seed, nodes.0.clone(), (0..PROCESSES).map(party).collect()).await
    });
}
