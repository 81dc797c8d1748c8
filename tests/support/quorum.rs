//! Helpers for quorum (Redlock) tests: independent nodes and their clients, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::memory::Memory;
use dist_lock::backend::{Quorum, SharedStr};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker};
use tokio::time::sleep;

use super::flaky::Flaky;

pub const TTL: Duration = Duration::from_secs(30);
pub const DELAY: Duration = Duration::from_millis(50);
pub const RETRY_BUDGET: Duration = Duration::from_secs(10);
pub const NODE_TIMEOUT: Duration = Duration::from_millis(500);

pub type Process = Arc<Locker<Quorum<Flaky>>>;

/// Independent backends.
pub struct Nodes(pub Vec<Arc<Memory>>);

impl Nodes {
    pub fn new(count: usize) -> Self {
        Nodes((0..count).map(|_| Arc::default()).collect())
    }

    /// Creates a process, and returns it with its link to each node.
    pub fn process(&self) -> (Vec<Flaky>, Process) {
        let links: Vec<_> = self.0.iter().map(Flaky::on).collect();
        let name = |number: usize| format!("node {number}").into();
        let voters = links.iter().cloned().enumerate().map(|(number, link)| (name(number), link));
        let quorum = Quorum::new(voters.collect(), NODE_TIMEOUT);
        (links, Arc::new(Locker::new(quorum, RETRY_BUDGET)))
    }

    /// Returns the holder of the key on each node.
    pub async fn holders(&self) -> Vec<Option<String>> {
        let mut holders = Vec::new();
        for node in &self.0 {
            let holder = node.clone().client().read(&key()).await.unwrap();
            holders.push(holder.map(|holder| holder.id));
        }
        holders
    }

    /// Counts the nodes on which the key is held.
    pub async fn held(&self) -> usize {
        self.holders().await.into_iter().flatten().count()
    }
}

pub fn key() -> SharedStr {
    "k".into()
}

pub fn request(retries: Option<u32>, timeout: Option<Duration>) -> Acquire {
    let schedule = Schedule::new(DELAY, retries, timeout);
    Acquire::new(key(), "".into(), TTL, schedule)
}

pub fn once() -> Acquire {
    request(Some(0), None)
}

pub async fn hold(process: &Process) -> SharedStr {
    process.acquire(once()).await.unwrap().expect("the lock is free").id
}

/// Gives background tasks time to finish.
pub async fn run_background_tasks() {
    sleep(Duration::from_secs(5)).await;
}
