//! Which lock a call concerns. That decides which releases its result has to follow.

use std::hash::BuildHasher;
use std::sync::Arc;

use rustc_hash::FxBuildHasher;

use crate::backend::AnyBackend;
use crate::locker::Locker;

/// Identifies a key of one locker. A collision only makes a result follow an unrelated release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct KeyHash(u64);

impl KeyHash {
    /// The hash of `key` in `locker`.
    pub fn new(locker: &Arc<Locker<AnyBackend>>, key: &str) -> Self {
        KeyHash(FxBuildHasher.hash_one((Arc::as_ptr(locker), key)))
    }
}

/// One holder of a lock, or all of them.
#[derive(Debug, Clone, Copy)]
pub struct Holders(Option<u32>);

impl Holders {
    /// Whoever holds the lock.
    pub const ALL: Self = Holders(None);

    /// The holder with this lock id.
    pub fn with_id(id: &str) -> Self {
        Holders(Some(FxBuildHasher.hash_one(id) as u32))
    }

    /// Whether a holder may be in both sets.
    pub fn overlap(self, other: Self) -> bool {
        self.0.zip(other.0).is_none_or(|(one, other)| one == other)
    }
}

/// What a call does to which lock.
#[derive(Debug, Clone, Copy)]
pub enum Subject {
    /// It acquires locks, whose keys are in its grant.
    Acquire,
    /// It releases a lock.
    Release(KeyHash, Holders),
    /// It reads or extends a lock.
    Lock(KeyHash, Holders),
    /// It lists all locks.
    AllLocks,
    /// No release affects it, and no code of the program follows it as a release.
    Unrelated,
}
