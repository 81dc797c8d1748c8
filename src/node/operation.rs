//! What a call does, as plain data.

use crate::backend::Text;
use crate::locker::Acquire;

/// What a call does.
pub enum Work {
    /// [`Locker::acquire`].
    Acquire(Box<Acquire>),
    /// [`Locker::acquire_all`] or [`Locker::acquire_in_turn`].
    AcquireAll {
        /// The keys of the locks.
        keys: Vec<Text>,
        /// The rest of what is asked for.
        request: Box<Acquire>,
        /// Whether to take one after the other.
        in_turn: bool,
    },
    /// [`Locker::release`].
    Release {
        /// The lock's key.
        key: Text,
        /// The lock's id.
        id: Text,
    },
    /// [`Locker::extend`].
    Extend {
        /// The lock's key.
        key: Text,
        /// The lock's id.
        id: Text,
        /// The new time to live.
        milliseconds: f64,
    },
    /// [`Locker::read`].
    Read {
        /// The lock's key.
        key: Text,
    },
    /// [`Locker::force_release`].
    ForceRelease {
        /// The lock's key.
        key: Text,
    },
    /// [`Locker::list`], for one key.
    List {
        /// The lock's key.
        key: Text,
    },
    /// [`Locker::survey`].
    Query {
        /// What the keys begin with.
        prefix: Text,
    },
    /// [`Locker::mode`].
    Mode,
    /// [`Locker::describe`].
    Describe,
    /// [`Locker::undone`].
    Undone,
}

impl Work {
    /// Whether the call acquires locks.
    pub fn is_acquire(&self) -> bool {
        matches!(self, Work::Acquire(_) | Work::AcquireAll { .. })
    }
}
