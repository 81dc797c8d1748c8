//! When the lease table overrules the backend's reply to an extension.
//!
//! Invariants:
//!
//! - An expired lease says nothing about the lock, because another process may have its id and have
//!   extended it. So it does not affect a call by id.
//! - A lock object whose loss is final is never extended. Neither is a revoked lock, a lost scoped
//!   lock, or a lock that this process has begun to release.
//! - A final loss outlives a sweep while the lock object exists, and a release while it is retried.

use std::collections::hash_map;
use std::sync::Arc;

use super::{End, Entry, Leases};
use crate::backend::SharedStr;

/// How the caller of an extension names the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via {
    /// By the lock object that an acquire returned, which stays lost once its loss is final.
    LockObject,
    /// By its id, which any process may have.
    Id,
}

impl Leases {
    /// Whether an extension must fail without a request. Does not make an expiry final, so a lease
    /// whose lapse nobody has noticed can still be extended.
    pub fn refuses_extension(&self, id: &SharedStr, via: Via) -> bool {
        let refuses = |entry: &mut Entry, _| {
            entry.lease.ended().is_some_and(|end| !survives(entry, end, via))
        };
        self.change(id, refuses).unwrap_or_else(|| via == Via::LockObject && self.is_loss_final(id))
    }

    /// Whether an extension that the backend has executed still counts. `is_in_time`: its own TTL
    /// has not run out. A release that followed it does not matter.
    pub fn accepts_extension(&self, id: &SharedStr, via: Via, is_in_time: bool) -> bool {
        let accepts = |entry: &mut Entry, now| {
            entry.lease.is_held(now);
            match entry.lease.ended() {
                None | Some(End::Released) => true,
                Some(end) => is_in_time && survives(entry, end, via),
            }
        };
        self.change(id, accepts).unwrap_or_else(|| is_in_time && !self.refuses_extension(id, via))
    }

    /// Whether this process has begun a release that the backend has not rejected.
    pub fn is_releasing(&self, key: &SharedStr, id: &SharedStr) -> bool {
        self.with_lease(key, id, |lease, _| lease.has_release()) == Some(true)
            || self.table().deletions.contains_key(&(key.clone(), id.clone()))
    }

    /// Makes a lock count as being released until the result is dropped, with or without a record.
    pub fn start_deletion(self: &Arc<Self>, key: &SharedStr, id: &SharedStr) -> PendingDeletion {
        let lock = (key.clone(), id.clone());
        *self.table().deletions.entry(lock.clone()).or_default() += 1;
        PendingDeletion { leases: self.clone(), lock }
    }
}

/// Whether a lock can still be extended after this `end` of its lease.
fn survives(entry: &Entry, end: End, via: Via) -> bool {
    matches!(end, End::Expired(_)) && via == Via::Id && !entry.is_scoped()
}

/// A rollback, or a release that is being retried.
pub struct PendingDeletion {
    leases: Arc<Leases>,
    lock: (SharedStr, SharedStr),
}

impl Drop for PendingDeletion {
    fn drop(&mut self) {
        let mut table = self.leases.table();
        if let hash_map::Entry::Occupied(mut count) = table.deletions.entry(self.lock.clone()) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}
