//! Helpers for tests of read-write locks and semaphores.

use std::time::Duration;

use dist_lock::Acquire;
use dist_lock::backend::{LockMode, SharedStr};
use tokio::time::sleep;

use super::process::{Process, TTL, Waiting, id_of, milliseconds, request};

pub const SHARED: LockMode = LockMode::Shared;
pub const EXCLUSIVE: LockMode = LockMode::Exclusive;

pub fn permits(count: u32) -> LockMode {
    LockMode::from_capacity(count)
}

impl Process {
    pub fn asks_as(&self, sharing: LockMode, ttl: Duration, limit: Option<Duration>) -> Waiting {
        self.asks_for(Acquire { mode: sharing, ..request(ttl, limit) })
    }

    /// Starts an acquire in this mode, and returns once the waiter is in the queue.
    pub async fn queues_as(&self, sharing: LockMode) -> Waiting {
        let waiting = self.asks_as(sharing, TTL, None);
        sleep(milliseconds(1)).await;
        waiting
    }

    pub async fn holds_as(&self, sharing: LockMode) -> SharedStr {
        id_of(self.asks_as(sharing, TTL, None)).await
    }

    /// Tries to acquire the lock in this mode without waiting. Returns whether it was granted.
    pub async fn gets_as(&self, sharing: LockMode) -> bool {
        self.asks_as(sharing, TTL, Some(Duration::ZERO)).await.unwrap().unwrap().is_some()
    }
}
