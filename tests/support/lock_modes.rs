//! Helpers for tests of read-write locks and semaphores.

use std::time::Duration;

use dist_lock::Acquire;
use dist_lock::backend::{LockMode, SharedStr};
use tokio::time::sleep;

use super::process::{PendingAcquire, Process, TTL, id_of, milliseconds, request};

pub const SHARED: LockMode = LockMode::Shared;
pub const EXCLUSIVE: LockMode = LockMode::Exclusive;

pub fn permits(count: u32) -> LockMode {
    LockMode::from_capacity(count)
}

impl Process {
    pub fn spawn_acquire_as(
        &self,
        mode: LockMode,
        ttl: Duration,
        limit: Option<Duration>,
    ) -> PendingAcquire {
        self.spawn_request(Acquire { mode, ..request(ttl, limit) })
    }

    /// Starts an acquire in this mode, and returns once the waiter is in the queue.
    pub async fn enqueue_as(&self, mode: LockMode) -> PendingAcquire {
        let waiting = self.spawn_acquire_as(mode, TTL, None);
        sleep(milliseconds(1)).await;
        waiting
    }

    pub async fn hold_as(&self, mode: LockMode) -> SharedStr {
        id_of(self.spawn_acquire_as(mode, TTL, None)).await
    }

    /// Tries to acquire the lock in this mode without waiting. Returns whether it was granted.
    pub async fn try_acquire_as(&self, mode: LockMode) -> bool {
        self.spawn_acquire_as(mode, TTL, Some(Duration::ZERO)).await.unwrap().unwrap().is_some()
    }
}
