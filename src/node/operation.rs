//! The operations that JavaScript can submit, as plain data.

use std::sync::Arc;

use super::grant::Wanted;
use super::subject::{Holders, KeyHash, Subject};
use crate::backend::{AnyBackend, SharedStr, Token};
use crate::lease::table::Via;
use crate::locker::{Locker, is_release_ttl};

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
    /// What the call does to which lock of `locker`.
    pub fn subject(&self, locker: &Arc<Locker<AnyBackend>>) -> Subject {
        let hash = |key| KeyHash::new(locker, key);
        match self {
            Self::Acquire(_) => Subject::Acquire,
            Self::Release { key, id } => Subject::Release(hash(key), Holders::with_id(id)),
            Self::Extend { key, id, milliseconds, .. } if is_release_ttl(*milliseconds) => {
                Subject::Release(hash(key), Holders::with_id(id))
            }
            Self::ForceRelease { key } | Self::RevokeHolder { key, .. } => {
                Subject::Release(hash(key), Holders::ALL)
            }
            Self::Extend { key, id, .. } => Subject::Lock(hash(key), Holders::with_id(id)),
            Self::Read { key } | Self::List { key } => Subject::Lock(hash(key), Holders::ALL),
            Self::Query { .. } => Subject::AllLocks,
            Self::ReleaseUnused { .. }
            | Self::Mode { .. }
            | Self::Describe
            | Self::ClientList
            | Self::ProbeScan
            | Self::AwaitRollbacks => Subject::Unrelated,
        }
    }
}
