//! Shared locks and semaphores. A share is one holder's part of such a lock.
//!
//! This mirrors `lua/shares.lua`, which describes how Redis stores them. The lock lives as long as
//! its longest share, and later operations remove expired shares. `mode: 'shared'` is a semaphore
//! with unlimited permits.
//!
//! **All modes use one queue, so a shared caller never overtakes an exclusive waiter that began
//! before it.** A release grants shares in order, and stops at the first exclusive waiter.
//! Otherwise a stream of readers would starve a writer.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::backend::{LockMode, SharedStr, Token, Waiter};
use crate::error::{Error, Result};

/// Limits the average cost of scans for expired shares, each of which reads all shares.
pub const SHARES_SCANNED_PER_MS: usize = 20;

/// The holders of a shared lock.
#[derive(Debug)]
pub struct Shares {
    /// The maximum number of holders, or 0 for unlimited.
    pub capacity: u32,
    pub by_id: BTreeMap<SharedStr, Share>,
    /// The time before which nobody checks for expired shares (`ends` in Redis).
    pub earliest: Option<Instant>,
}

/// One holder's share.
#[derive(Debug)]
pub struct Share {
    pub expires: Option<Instant>,
    pub token: Token,
    pub owner: SharedStr,
}

impl Share {
    pub fn is_expired(&self) -> bool {
        self.expires.is_some_and(|expires| expires <= Instant::now())
    }
}

impl Shares {
    /// The share of `id`, unless it has expired.
    pub fn of(&self, id: &SharedStr) -> Option<&Share> {
        self.by_id.get(id).filter(|share| !share.is_expired())
    }

    /// Whether there is room for another share.
    pub fn has_room(&self) -> bool {
        self.capacity == 0 || self.by_id.len() < self.capacity as usize
    }
}

/// The `existing` mode, if it differs from the waiter's. That is an error without `mixed_permits`.
pub fn check_capacity(waiter: &Waiter, existing: u32) -> Result<Option<LockMode>> {
    match LockMode::from_capacity(existing) {
        existing if existing == waiter.mode => Ok(None),
        existing if waiter.mixed_permits => Ok(Some(existing)),
        existing => Err(Error::Permits(existing)),
    }
}
