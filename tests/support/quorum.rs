//! Independent stores, and processes that lock with a majority of them, on a clock that is paused.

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
pub const PATIENCE: Duration = Duration::from_secs(10);
pub const NODE_TIMEOUT: Duration = Duration::from_millis(500);

pub type Process = Arc<Locker<Quorum<Flaky>>>;

/// Stores that know nothing of each other.
pub struct Stores(pub Vec<Arc<Memory>>);

impl Stores {
    pub fn new(count: usize) -> Self {
        Stores((0..count).map(|_| Arc::default()).collect())
    }

    /// One process, and its way to each store.
    pub fn process(&self) -> (Vec<Flaky>, Process) {
        let ways: Vec<_> = self.0.iter().map(Flaky::on).collect();
        let name = |number: usize| format!("store {number}").into();
        let members = ways.iter().cloned().enumerate().map(|(number, way)| (name(number), way));
        let quorum = Quorum::new(members.collect(), NODE_TIMEOUT);
        (ways, Arc::new(Locker::new(quorum, PATIENCE)))
    }

    /// Who holds the key in each store.
    pub async fn holders(&self) -> Vec<Option<String>> {
        let mut holders = Vec::new();
        for store in &self.0 {
            let holder = store.clone().client().read(&key()).await.unwrap();
            holders.push(holder.map(|holder| holder.id));
        }
        holders
    }

    /// How many stores say that somebody holds it.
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
    process.acquire(once()).await.unwrap().expect("it is free").id
}

/// Time for what goes on in the background.
pub async fn some_time() {
    sleep(Duration::from_secs(5)).await;
}
