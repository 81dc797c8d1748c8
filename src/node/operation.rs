//! The operations that JavaScript can submit, as plain data.

use super::grant::Wanted;
use crate::backend::{SharedStr, Token};
use crate::lease::table::Via;

/// A decoded call. Each variant names the method of `Locker` that executes it.
pub enum NativeOperation {
    /// `Locker::acquire`, `Locker::acquire_all` or `Locker::acquire_sequentially`.
    Acquire(Wanted),
    /// `Locker::release`.
    Release {
        /// The lock's key.
        key: SharedStr,
        /// The lock's id.
        id: SharedStr,
    },
    /// `Locker::release_unused`.
    ReleaseUnused {
        /// The lock's key.
        key: SharedStr,
        /// The lock's id.
        id: SharedStr,
    },
    /// `Locker::extend_via`.
    Extend {
        /// How the caller names the lock.
        via: Via,
        /// The lock's key.
        key: SharedStr,
        /// The lock's id.
        id: SharedStr,
        /// The new time to live.
        milliseconds: f64,
    },
    /// `Locker::read`.
    Read {
        /// The lock's key.
        key: SharedStr,
    },
    /// `Locker::force_release`.
    ForceRelease {
        /// The lock's key.
        key: SharedStr,
    },
    /// `Locker::revoke_holder`.
    RevokeHolder {
        /// The lock's key.
        key: SharedStr,
        /// The holder's fencing token.
        token: Token,
    },
    /// `Locker::list`, for one key.
    List {
        /// The lock's key.
        key: SharedStr,
    },
    /// `Locker::query`.
    Query {
        /// The prefix of the keys to list.
        prefix: SharedStr,
    },
    /// `Locker::info`.
    Mode {
        /// The prefix of the manager's keys.
        prefix: SharedStr,
    },
    /// `Locker::describe`.
    Describe,
    /// `Locker::client_list`.
    ClientList,
    /// `Locker::probe_scan`.
    ProbeScan,
    /// `Locker::rollbacks_sent`.
    AwaitRollbacks,
}

impl NativeOperation {
    /// Whether the call acquires locks.
    pub fn is_acquire(&self) -> bool {
        matches!(self, NativeOperation::Acquire(_))
    }
}
