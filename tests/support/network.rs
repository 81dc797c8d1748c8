//! A simulated network between several processes and one memory backend.
//!
//! The network drops, delays and duplicates traffic. Every operation that the backend executes is
//! reported to an [`Audit`].

mod audit;
mod backend;
mod commands;
mod conditions;
mod connection;
mod operations;
mod process;
mod replies;
mod thread;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use dist_lock::backend::memory::Memory;
use dist_lock::backend::{Handoff, Message};
use tempfile::TempDir;
use tokio::time::{Instant, sleep};

use super::rng::Rng;
pub use audit::{Audit, Effects, NoAudit, Operation};
use commands::Scripts;
pub use conditions::{Bug, Conditions};
pub use process::Process;
pub use thread::Thread;

/// The paused clock jumps to the next timer while data crosses a socket, so a timer must always be
/// due soon.
pub const TICK: Duration = Duration::from_millis(1);

/// The network and the backend behind it.
pub struct Network {
    pub memory: Arc<Memory>,
    audit: Arc<dyn Audit>,
    rng: Mutex<Rng>,
    conditions: Mutex<Conditions>,
    bug: Option<Bug>,
    /// Whether the backend supports a wait queue.
    has_queue: bool,
    processes: Mutex<Vec<Process>>,
    /// Whether extensions can also be reordered behind later requests.
    delays_extensions: AtomicBool,
    /// Whether new processes may neither publish nor subscribe.
    denies_pubsub: AtomicBool,
    /// The end of the current outage.
    down_until: Mutex<Option<Instant>>,
    /// The time that the server needs per byte of Redis protocol, and when it has worked off its backlog.
    speed: Mutex<(Duration, Instant)>,
    /// The time by which every reply in the Redis protocol is delayed.
    round_trip: Mutex<Duration>,
    /// How long `WAIT` blocks, if new processes require a replica's acknowledgement.
    replica_lag: Mutex<Option<Duration>>,
    /// The number of restarts with data loss.
    restarts: AtomicU64,
    /// The directory of the Unix sockets, if processes connect over the Redis protocol.
    sockets: OnceLock<TempDir>,
    scripts: Mutex<Scripts>,
    began: Instant,
}

impl Network {
    pub fn new(
        audit: Arc<dyn Audit>,
        rng: Rng,
        conditions: Conditions,
        bug: Option<Bug>,
        has_queue: bool,
    ) -> Arc<Self> {
        Arc::new(Network {
            has_queue,
            memory: Arc::default(),
            audit,
            rng: Mutex::new(rng),
            conditions: Mutex::new(conditions),
            bug,
            processes: Mutex::default(),
            delays_extensions: AtomicBool::new(false),
            denies_pubsub: AtomicBool::new(false),
            down_until: Mutex::default(),
            speed: Mutex::new((Duration::ZERO, Instant::now())),
            round_trip: Mutex::default(),
            replica_lag: Mutex::default(),
            restarts: AtomicU64::default(),
            sockets: OnceLock::new(),
            scripts: Mutex::default(),
            began: Instant::now(),
        })
    }

    /// Makes new processes connect over real sockets with the Redis protocol.
    pub fn use_redis_protocol(&self) {
        self.sockets.get_or_init(|| tempfile::tempdir().expect("a temporary directory"));
        tokio::spawn(async {
            loop {
                sleep(TICK).await;
            }
        });
    }

    /// Denies Pub/Sub to new processes.
    pub fn deny_pubsub(&self) {
        self.denies_pubsub.store(true, Ordering::Relaxed);
    }

    /// Empties the backend's script cache.
    pub fn flush_scripts(&self) {
        lock(&self.scripts).flush();
    }

    /// Starts a new process.
    pub fn process(self: &Arc<Self>) -> Process {
        let mut processes = lock(&self.processes);
        let process = Process::new(self, processes.len());
        processes.push(process.clone());
        process
    }

    pub fn set_conditions(&self, conditions: Conditions) {
        *lock(&self.conditions) = conditions;
    }

    /// Allows extensions to be reordered behind later requests too.
    pub fn delay_extensions(&self) {
        self.delays_extensions.store(true, Ordering::Relaxed);
    }

    /// Limits the speed at which the server reads the Redis protocol, from all connections together.
    pub fn limit_speed(&self, bytes_per_second: u32) {
        lock(&self.speed).0 = Duration::from_secs(1) / bytes_per_second;
    }

    /// Moves the server to this distance, for processes that use the Redis protocol.
    pub fn set_round_trip(&self, round_trip: Duration) {
        *lock(&self.round_trip) = round_trip;
    }

    /// Sets the lag of a replica, whose acknowledgement new processes then require.
    pub fn set_replica_lag(&self, lag: Duration) {
        *lock(&self.replica_lag) = Some(lag);
    }

    /// Makes the server read nothing for a while.
    pub fn stall(&self, duration: Duration) {
        let done = &mut lock(&self.speed).1;
        *done = Instant::now().max(*done) + duration;
    }

    /// How long the server needs for what it has received so far.
    pub fn backlog(&self) -> Duration {
        lock(&self.speed).1.saturating_duration_since(Instant::now())
    }

    /// Splits `bytes` into the parts that the server reads at once, each with the time when it has.
    fn schedule(&self, bytes: &[u8]) -> Vec<(Instant, Vec<u8>)> {
        let (per_byte, done) = &mut *lock(&self.speed);
        let size = if per_byte.is_zero() { usize::MAX } else { 512 };
        let read = |part: &[u8]| {
            *done = Instant::now().max(*done) + *per_byte * part.len() as u32;
            (*done, part.to_vec())
        };
        bytes.chunks(size).map(read).collect()
    }

    /// Breaks all connections and makes the backend unreachable for a while.
    pub fn outage(&self, duration: Duration) {
        let until = Instant::now() + duration;
        *lock(&self.down_until) = Some(until);
        for process in lock(&self.processes).iter() {
            process.disturbed(until);
            process.break_connection();
            process.lose_subscription();
        }
    }

    /// Restarts the backend without its data.
    pub fn restart(&self, takes: Duration) {
        self.outage(takes);
        self.memory.clear();
        self.restarts.fetch_add(1, Ordering::Relaxed);
    }

    /// Drops the processes, whose references would keep the network alive.
    pub fn end(&self) {
        lock(&self.processes).clear();
    }

    fn conditions(&self) -> Conditions {
        *lock(&self.conditions)
    }

    fn rng<T>(&self, draw: impl FnOnce(&mut Rng) -> T) -> T {
        draw(&mut lock(&self.rng))
    }

    fn is_down(&self) -> bool {
        lock(&self.down_until).is_some_and(|until| Instant::now() < until)
    }

    /// Routes the messages that the backend has just published to their subscribers.
    fn deliver(&self, effects: &mut Effects) {
        let processes = lock(&self.processes).clone();
        for process in processes {
            while let Some(message) = process.next_published() {
                if let Message::Granted(_, Handoff { id, token }) = &message {
                    effects.tokens.push((id.clone(), *token));
                }
                let is_hidden = self.bug == Some(Bug::SilentRevocation)
                    && matches!(message, Message::Revoked(_));
                if !is_hidden {
                    process.deliver(message);
                }
            }
        }
    }
}

fn no_earlier(at: Instant, than: &mut Option<Instant>) -> Instant {
    let at = than.map_or(at, |than| at.max(than));
    *than = Some(at);
    at
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}
