//! Simulated processes that acquire one lock on one backend in background tasks, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::{Memory, Mode, SharedStr};
use dist_lock::lease::table::State;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Lock, Locker, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::flaky::Flaky;

pub const TTL: Duration = Duration::from_secs(30);
pub const DELAY: Duration = Duration::from_millis(50);
pub const PATIENCE: Duration = Duration::from_secs(10);
pub const BEAT: Duration = Duration::from_secs(1);
pub const KEY: &str = "k";

pub fn milliseconds(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// A simulated process.
#[derive(Clone)]
pub struct Process {
    pub store: Flaky,
    pub locker: Arc<Locker<Flaky>>,
    /// Stands for the owner of the lock handles. Renewal stops when it is dropped.
    pub holder: Arc<()>,
}

/// An acquire that runs in a background task.
pub type Waiting = JoinHandle<Result<Option<Lock>>>;

impl Process {
    /// Creates a process with a backend of its own.
    pub fn new() -> Self {
        Process::with(Flaky::default())
    }

    pub fn on(memory: &Arc<Memory>) -> Self {
        Process::with(Flaky::on(memory))
    }

    pub fn with(store: Flaky) -> Self {
        let locker = Arc::new(Locker::new(store.clone(), PATIENCE));
        Process { store, locker, holder: Arc::default() }
    }

    /// Closes the connection and opens it again, keeping the leases.
    pub fn reopened(self) -> Self {
        let Process { store, locker, holder } = self;
        let holds = locker.leases().clone();
        let callers = locker.callers().clone();
        drop(locker);
        let locker = Arc::new(Locker::with(store.clone(), PATIENCE, holds, callers));
        Process { store, locker, holder }
    }

    /// Starts an acquire in the background.
    pub fn asks_for(&self, request: Acquire) -> Waiting {
        let locker = self.locker.clone();
        tokio::spawn(async move { locker.acquire(request).await })
    }

    pub fn asks(&self, ttl: Duration, limit: Option<Duration>) -> Waiting {
        self.asks_for(request(ttl, limit))
    }

    pub fn waits(&self) -> Waiting {
        self.asks(TTL, None)
    }

    /// Starts an acquire, and returns once the waiter is in the queue.
    pub async fn queues(&self) -> Waiting {
        let waiting = self.waits();
        sleep(milliseconds(1)).await;
        waiting
    }

    pub async fn holds(&self, ttl: Duration) -> SharedStr {
        id_of(self.asks(ttl, None)).await
    }

    pub async fn release(&self, id: &SharedStr) -> bool {
        self.try_release(id).await.unwrap()
    }

    pub async fn try_release(&self, id: &SharedStr) -> Result<bool> {
        self.locker.release(&KEY.into(), id).await
    }

    /// Waits until the process is subscribed.
    pub async fn listens(&self) {
        assert!(matches!(self.locker.mode().await, Ok(Mode::Queue)));
    }

    pub fn state(&self, id: &SharedStr) -> State {
        self.locker.leases().state(id)
    }
}

/// A request for the exclusive lock that waits for at most `limit`.
pub fn request(ttl: Duration, limit: Option<Duration>) -> Acquire {
    Acquire::new(KEY.into(), "".into(), ttl, Schedule::new(DELAY, None, limit))
}

/// Creates processes that share one backend.
pub fn processes<const COUNT: usize>() -> [Process; COUNT] {
    let memory = Arc::<Memory>::default();
    std::array::from_fn(|_| Process::on(&memory))
}

pub async fn id_of(waiting: Waiting) -> SharedStr {
    waiting.await.unwrap().unwrap().expect("the lock").id
}

/// Measures how long the waiter takes to get the lock.
pub async fn wait_of(waiting: Waiting) -> Duration {
    wait_of_all([waiting]).await
}

/// Measures how long all the waiters take to get their locks.
pub async fn wait_of_all(waiting: impl IntoIterator<Item = Waiting>) -> Duration {
    let began = Instant::now();
    for waiting in waiting {
        id_of(waiting).await;
    }
    began.elapsed()
}

/// Counts the heartbeats that the process sends during `time`.
pub async fn beats_in(process: &Process, time: Duration) -> usize {
    let before = process.store.count("heartbeat");
    sleep(time).await;
    process.store.count("heartbeat") - before
}

/// Dumps the backend's contents, without expired entries.
pub async fn left_in(memory: &Arc<Memory>) -> String {
    let observer = memory.clone().client();
    observer.release(&KEY.into(), &"nobody".into()).await.unwrap();
    format!("{memory:?}")
}
