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
pub const RETRY_BUDGET: Duration = Duration::from_secs(10);
pub const HEARTBEAT: Duration = Duration::from_secs(1);
pub const KEY: &str = "k";

pub fn milliseconds(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

/// A simulated process.
#[derive(Clone)]
pub struct Process {
    pub backend: Flaky,
    pub locker: Arc<Locker<Flaky>>,
    /// Stands for the owner of the lock handles. Renewal stops when it is dropped.
    pub holder: Arc<()>,
}

/// An acquire that runs in a background task.
pub type PendingAcquire = JoinHandle<Result<Option<Lock>>>;

impl Process {
    /// Creates a process with a backend of its own.
    pub fn new() -> Self {
        Process::with(Flaky::default())
    }

    pub fn on(memory: &Arc<Memory>) -> Self {
        Process::with(Flaky::on(memory))
    }

    pub fn with(backend: Flaky) -> Self {
        let locker = Arc::new(Locker::new(backend.clone(), RETRY_BUDGET));
        Process { backend, locker, holder: Arc::default() }
    }

    /// Closes the connection and opens it again, keeping the leases.
    pub fn reopened(self) -> Self {
        let Process { backend, locker, holder } = self;
        let leases = locker.leases().clone();
        let callers = locker.callers().clone();
        drop(locker);
        let locker = Arc::new(Locker::with(backend.clone(), RETRY_BUDGET, leases, callers));
        Process { backend, locker, holder }
    }

    /// Starts an acquire in the background.
    pub fn spawn_request(&self, request: Acquire) -> PendingAcquire {
        let locker = self.locker.clone();
        tokio::spawn(async move { locker.acquire(request).await })
    }

    pub fn spawn_acquire(&self, ttl: Duration, limit: Option<Duration>) -> PendingAcquire {
        self.spawn_request(request(ttl, limit))
    }

    pub fn spawn_waiter(&self) -> PendingAcquire {
        self.spawn_acquire(TTL, None)
    }

    /// Starts an acquire, and returns once the waiter is in the queue.
    pub async fn enqueue(&self) -> PendingAcquire {
        let waiting = self.spawn_waiter();
        sleep(milliseconds(1)).await;
        waiting
    }

    pub async fn hold(&self, ttl: Duration) -> SharedStr {
        id_of(self.spawn_acquire(ttl, None)).await
    }

    pub async fn release(&self, id: &SharedStr) -> bool {
        self.try_release(id).await.unwrap()
    }

    pub async fn try_release(&self, id: &SharedStr) -> Result<bool> {
        self.locker.release(&KEY.into(), id).await
    }

    /// Waits until the process is subscribed.
    pub async fn subscribe(&self) {
        assert!(matches!(self.locker.info("").await, Ok(Mode::Queue)));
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

pub async fn id_of(waiting: PendingAcquire) -> SharedStr {
    waiting.await.unwrap().unwrap().expect("the lock").id
}

/// Measures how long the waiter takes to get the lock.
pub async fn time_to_acquire(waiting: PendingAcquire) -> Duration {
    time_to_acquire_all([waiting]).await
}

/// Measures how long all the waiters take to get their locks.
pub async fn time_to_acquire_all(waiting: impl IntoIterator<Item = PendingAcquire>) -> Duration {
    let began = Instant::now();
    for waiting in waiting {
        id_of(waiting).await;
    }
    began.elapsed()
}

/// Counts the heartbeats that the process sends during `time`.
pub async fn heartbeats_in(process: &Process, time: Duration) -> usize {
    let before = process.backend.count("heartbeat");
    sleep(time).await;
    process.backend.count("heartbeat") - before
}

/// Dumps the backend's contents, without expired entries.
pub async fn dump(memory: &Arc<Memory>) -> String {
    let observer = memory.clone().client();
    observer.release(&KEY.into(), &"nobody".into()).await.unwrap();
    format!("{memory:?}")
}
