//! What the tests share: a private Redis, a store whose answers go astray, processes that use it, and a network.
#![allow(dead_code, unused_imports, reason = "each test file uses its part")]

pub mod rng;
pub mod explore;
pub mod flaky;
pub mod holder;
pub mod known;
pub mod network;
pub mod process;
pub mod server;
pub mod multi_lock;
pub mod lock_modes;
pub mod quorum;
pub mod checker;
pub mod world;

use std::time::Duration;

use dist_lock::backend::{Acquired, Listing, Wait, Waiter};
use dist_lock::{Backend, Locker};

/// Somebody who asks for a lock.
pub fn waiter(id: &str, ttl: Duration) -> Waiter {
    Waiter::with_id(id.into(), ttl)
}

/// Asks for a lock without waiting. Says whether it was granted.
pub async fn takes(store: &impl Backend, key: &str, id: &str, ttl: Duration) -> bool {
    let acquired = store.acquire(&key.into(), &waiter(id, ttl), Wait::No).await.unwrap();
    matches!(acquired, Acquired::Held(_))
}

/// Who holds and who waits for all keys that begin with `prefix`.
pub async fn survey<B: Backend>(locker: &Locker<B>, prefix: &str) -> Vec<Listing> {
    let mut all = Vec::new();
    locker.query(prefix, |some| all.extend(some)).await.unwrap();
    all
}
