//! A grant between the locker and JavaScript: its delivery, rollback or retry.

use std::iter::{once, zip};
use std::slice;
use std::sync::Arc;

use super::runtime;
use super::subject::KeyHash;
use crate::backend::{AnyBackend, SharedStr};
use crate::clock::BootInstant;
use crate::lease::table::OnEnd;
use crate::locker::{Acquire, Lock, Locker};
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;

/// The locks that an acquire call asks for.
#[derive(Clone)]
pub struct Wanted {
    /// The key of a single lock, and the options of all.
    pub request: Box<Acquire>,
    /// `None` for a single lock.
    pub multi: Option<Box<MultiLock>>,
}

impl Wanted {
    /// Never empty.
    fn keys(&self) -> &[SharedStr] {
        self.multi.as_ref().map_or(slice::from_ref(&self.request.key), |multi| &multi.keys)
    }
}

/// The keys of a multi-lock, and how to acquire them.
#[derive(Clone)]
pub struct MultiLock {
    /// The keys of the locks.
    pub keys: Vec<SharedStr>,
    /// Whether to acquire the locks one after the other.
    pub is_sequential: bool,
}

/// An acquire call. It is repeated if its grant does not reach JavaScript.
#[derive(Clone)]
pub struct AcquireCall {
    /// Where the locks are acquired.
    pub locker: Arc<Locker<AnyBackend>>,
    /// What to acquire.
    pub wanted: Wanted,
}

/// The locks of a grant, in the order of their keys.
pub enum Locks {
    /// A single lock.
    One(Lock),
    /// A multi-lock.
    Many(Vec<Lock>),
}

/// A grant that has not reached JavaScript yet, and may never do so.
pub struct Granted {
    /// The call that it completes.
    pub call: AcquireCall,
    /// The locks. They are not renewed before [`deliver`](Self::deliver).
    pub locks: Locks,
    /// Whether the previous grant of this call expired before JavaScript received it.
    pub follows_expired: bool,
    /// The number under which the end of a single scoped lock is reported, once it is delivered.
    pub watcher: Option<u32>,
    /// Computed on the tokio thread, because reading the key would cost each drain a cache miss.
    pub first_key_hash: KeyHash,
}

impl Granted {
    /// The grant of `locks` to `call`.
    pub fn new(call: AcquireCall, locks: Locks) -> Self {
        let first_key_hash = KeyHash::new(&call.locker, &call.wanted.keys()[0]);
        Granted { call, locks, follows_expired: false, watcher: None, first_key_hash }
    }

    /// The locks, in the order of their keys.
    pub fn locks(&self) -> &[Lock] {
        match &self.locks {
            Locks::One(lock) => slice::from_ref(lock),
            Locks::Many(locks) => locks,
        }
    }

    fn keys(&self) -> &[SharedStr] {
        self.call.wanted.keys()
    }

    /// The hash of each key.
    pub fn key_hashes(&self) -> impl Iterator<Item = KeyHash> {
        let others = self.keys()[1..].iter().map(|key| KeyHash::new(&self.call.locker, key));
        once(self.first_key_hash).chain(others)
    }

    /// Starts renewal, because JavaScript is receiving the locks. A single scoped lock that is still
    /// held is also watched, so that JavaScript learns of a loss without a native call.
    pub fn deliver(&mut self, new_watcher: impl FnOnce() -> (u32, OnEnd)) {
        let Some(renewal) = &self.call.wanted.request.renewal else { return };
        let leases = self.call.locker.leases();
        let mut are_held = true;
        for lock in self.locks() {
            are_held &= leases.deliver(&lock.id, Some(renewal.clone()));
        }
        if let (Locks::One(lock), true) = (&self.locks, renewal.is_scoped && are_held) {
            let (number, on_end) = new_watcher();
            leases.watch(&lock.id, on_end);
            self.watcher = Some(number);
        }
    }

    /// Whether [`Locker::has_expired`] is true for any of the locks.
    pub fn has_expired(&self, now: BootInstant) -> bool {
        self.locks().iter().any(|lock| self.call.locker.has_expired(lock, now))
    }

    /// Rolls the grant back in the background, because no caller will receive it. Later acquires
    /// wait for the rollback instead of finding the lock busy.
    pub fn roll_back(self) {
        let (locker, order) = (&self.call.locker, next_sequence());
        let start_rollback = |key| locker.callers().start_rollback(key, order);
        let rollbacks: Vec<_> = self.keys().iter().map(start_rollback).collect();
        // Remove the leases now, so that neither `stats()` nor `close()` finds them.
        zip(self.keys(), self.locks())
            .for_each(|(key, lock)| locker.leases().rolled_back(key, &lock.id));
        let unsent = locker.callers().unsent_rollbacks().subscribe();
        runtime::spawn(async move {
            self.start_rollback(order);
            drop((rollbacks, unsent));
        });
    }

    /// Starts the rollback with this sequence number. Runs on the tokio thread.
    pub fn start_rollback(&self, order: Sequence) {
        let ttl = self.call.wanted.request.initial_ttl();
        for (key, lock) in zip(self.keys(), self.locks()) {
            self.call.locker.roll_back_in_order(order, key.clone(), lock.id.clone(), ttl);
        }
    }
}
