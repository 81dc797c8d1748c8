//! What a call does, as plain data.

use crate::backend::SharedStr;
use crate::locker::Acquire;

/// What a call does.
pub enum NativeOperation {
    /// [`Locker::acquire`].
    Acquire(Box<Acquire>),
    /// [`Locker::acquire_all`] or [`Locker::acquire_in_turn`].
    AcquireAll {
        /// The keys of the locks.
        keys: Vec<SharedStr>,
        /// The rest of what is asked for.
        request: Box<Acquire>,
        /// Whether to take one after the other.
        in_turn: bool,
    },
    /// [`Locker::release`].
    Release {
        /// The lock's key.
        key: SharedStr,
        /// The lock's id.
        id: SharedStr,
    },
    /// [`Locker::extend`].
    Extend {
        /// The lock's key.
        key: SharedStr,
        /// The lock's id.
        id: SharedStr,
        /// The new time to live.
        milliseconds: f64,
    },
    /// [`Locker::read`].
    Read {
        /// The lock's key.
        key: SharedStr,
    },
    /// [`Locker::force_release`].
    ForceRelease {
        /// The lock's key.
        key: SharedStr,
    },
    /// [`Locker::list`], for one key.
    List {
        /// The lock's key.
        key: SharedStr,
    },
    /// [`Locker::survey`].
    Query {
        /// What the keys begin with.
        prefix: SharedStr,
    },
    /// [`Locker::mode`].
    Mode,
    /// [`Locker::describe`].
    Describe,
    /// [`Locker::undone`].
    Undone,
}

impl NativeOperation {
    /// Whether the call acquires locks.
    pub fn is_acquire(&self) -> bool {
        matches!(self, NativeOperation::Acquire(_) | NativeOperation::AcquireAll { .. })
    }
}
