//! The stored data: the holders and the queue of each key.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

use super::expiry::{after, is_earlier};
use super::queue::Queue;
use super::shares::{SHARES_SCANNED_PER_MS, Share, Shares};
use crate::backend::{Holder, LockMode, SharedStr, Token, Waiter};

/// All data of one backend.
#[derive(Debug)]
pub struct Locks {
    by_key: HashMap<SharedStr, Entry>,
    /// The number of entries at which expired ones are removed.
    sweep_threshold: usize,
    last_number: u64,
    /// The clock starts at the system time, and then follows tokio's clock.
    started: (Instant, Duration),
}

impl Default for Locks {
    fn default() -> Self {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started = (Instant::now(), now);
        Locks { by_key: HashMap::new(), sweep_threshold: 0, last_number: 0, started }
    }
}

/// The lock and the queue of one key.
#[derive(Debug, Default)]
pub struct Entry {
    pub lock: Option<Lock>,
    pub queue: Option<Queue>,
}

/// A held lock.
#[derive(Debug)]
pub struct Lock {
    /// Empty if the lock is shared.
    pub id: SharedStr,
    pub owner: SharedStr,
    /// `None` if a version 2 process holds the lock.
    pub token: Option<Token>,
    /// The number of handoffs since the last barge window. `None` until a waiter queues.
    pub queued: Option<u64>,
    /// `None` if the expiry overflows the clock.
    pub expires: Option<Instant>,
    /// The holders, if the lock is shared.
    pub shares: Option<Shares>,
}

impl Locks {
    /// Deletes all data. The clock keeps running.
    pub fn clear(&mut self) {
        self.by_key.clear();
        self.last_number = 0;
    }

    /// The number of keys.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The keys that begin with `prefix`.
    pub fn names(&mut self, prefix: &str) -> Vec<SharedStr> {
        let live_key = |(key, entry): (&SharedStr, &mut Entry)| entry.prune().then(|| key.clone());
        let names = self.by_key.iter_mut().filter(|(key, _)| key.starts_with(prefix));
        names.filter_map(live_key).collect()
    }

    /// Whether any lock is held.
    pub fn has_live_entry(&self) -> bool {
        self.by_key.values().any(|entry| entry.lock.as_ref().is_some_and(|lock| !lock.is_expired()))
    }

    /// The current time of this backend, since the Unix epoch.
    pub fn time(&self) -> Duration {
        let (started, time) = self.started;
        time + started.elapsed()
    }

    /// Returns a strictly increasing number, for use as a fencing token or a ticket.
    pub fn next_number(&mut self) -> u64 {
        self.last_number = (self.time().as_micros() as u64).max(self.last_number + 1);
        self.last_number
    }

    /// Returns the entry of `key`, after removing its expired parts.
    pub fn entry(&mut self, key: &SharedStr) -> &mut Entry {
        if !self.by_key.contains_key(key) && self.by_key.len() >= self.sweep_threshold {
            self.by_key.retain(|_, entry| entry.prune());
            self.sweep_threshold = 2 * self.by_key.len() + 64;
        }
        let entry = self.by_key.entry(key.clone()).or_default();
        entry.prune();
        entry
    }

    /// Removes a key that has neither a lock nor a queue.
    pub fn delete_if_empty(&mut self, key: &SharedStr) {
        if self.by_key.get(key).is_some_and(|entry| entry.lock.is_none() && entry.queue.is_none()) {
            self.by_key.remove(key);
        }
    }

    /// The holder of `key`. For a shared lock, this is the oldest holder.
    pub fn holder(&mut self, key: &SharedStr) -> Option<Holder> {
        let entry = self.by_key.get_mut(key)?;
        entry.prune();
        entry.lock.as_ref().and_then(|lock| lock.holders().into_iter().next())
    }

    /// Takes `key` if it is free, ignoring the queue.
    pub fn take_as_version_2(&mut self, key: &SharedStr, id: &SharedStr, ttl: Duration) -> bool {
        let entry = self.entry(key);
        if entry.lock.is_some() {
            return false;
        }
        let owner = "".into();
        let expires = after(ttl);
        let id = id.clone();
        entry.lock = Some(Lock { id, owner, token: None, queued: None, expires, shares: None });
        true
    }

    /// Removes the lock of `key`.
    pub fn expire(&mut self, key: &SharedStr) {
        self.entry(key).lock = None;
        self.delete_if_empty(key);
    }

    /// Removes the lock of `key` if `id` holds it, without a handoff.
    pub fn release_as_version_2(&mut self, key: &SharedStr, id: &SharedStr) -> bool {
        let lock = &mut self.entry(key).lock;
        let held = lock.take_if(|lock| lock.id == *id).is_some();
        self.delete_if_empty(key);
        held
    }
}

impl Entry {
    /// Removes the expired parts, and returns whether anything is left.
    fn prune(&mut self) -> bool {
        self.lock.take_if(|lock| lock.remove_expired_shares());
        self.queue.take_if(|queue| queue.expires <= Instant::now());
        self.lock.is_some() || self.queue.is_some()
    }
}

impl Lock {
    /// A new lock that `waiter` holds.
    pub fn held_by(waiter: &Waiter, token: Token, queued: Option<u64>, ttl: Duration) -> Self {
        let Waiter { id, owner, mode, .. } = waiter.clone();
        let expires = after(ttl);
        let mut lock = Lock { id, owner, token: Some(token), queued, expires, shares: None };
        if let Some(capacity) = mode.capacity() {
            (lock.id, lock.owner) = ("".into(), "".into());
            lock.shares = Some(Shares { capacity, by_id: BTreeMap::new(), earliest: None });
            lock.write_share(waiter, token, ttl);
        }
        lock
    }

    /// Writes a new or renewed share. The lock lives at least as long as its longest share.
    pub fn write_share(&mut self, waiter: &Waiter, token: Token, ttl: Duration) {
        let expires = after(ttl);
        self.token = self.token.max(Some(token));
        self.extend_to(expires);
        let Some(shares) = &mut self.shares else { return };
        if shares.by_id.is_empty() || is_earlier(expires, shares.earliest) {
            shares.earliest = expires;
        }
        let share = Share { expires, token, owner: waiter.owner.clone() };
        shares.by_id.insert(waiter.id.clone(), share);
    }

    /// Makes the lock live at least until `expires`.
    pub fn extend_to(&mut self, expires: Option<Instant>) {
        if is_earlier(self.expires, expires) {
            self.expires = expires;
        }
    }

    /// Removes the share of `id`.
    pub fn revoke_grant(&mut self, id: &SharedStr) {
        if let Some(shares) = &mut self.shares {
            shares.by_id.remove(id);
        }
    }

    /// The holders, in the order of their tokens.
    pub fn holders(&self) -> Vec<Holder> {
        let left = |expires: Option<Instant>| expires.map(|expires| expires - Instant::now());
        let Some(Shares { capacity, by_id, .. }) = &self.shares else {
            return vec![Holder {
                id: self.id.to_string(),
                owner: Some(self.owner.to_string()),
                token: self.token,
                ttl_left: left(self.expires),
                mode: LockMode::Exclusive,
            }];
        };
        let mut holders: Vec<Holder> = by_id
            .iter()
            .filter(|(_, share)| !share.is_expired())
            .map(|(id, share)| Holder {
                id: id.to_string(),
                owner: Some(share.owner.to_string()),
                token: Some(share.token),
                ttl_left: left(share.expires),
                mode: LockMode::from_capacity(*capacity),
            })
            .collect();
        holders.sort_by_key(|holder| holder.token);
        holders
    }

    /// Whether there is room for another share.
    pub fn has_room(&self) -> bool {
        self.shares.as_ref().is_some_and(Shares::has_room)
    }

    fn is_expired(&self) -> bool {
        self.expires.is_some_and(|expires| expires <= Instant::now())
    }

    /// Removes expired shares, and returns whether the lock is now free.
    fn remove_expired_shares(&mut self) -> bool {
        let now = Instant::now();
        if let Some(shares) = &mut self.shares
            && shares.earliest.is_some_and(|earliest| earliest <= now)
        {
            shares.by_id.retain(|_, share| !share.is_expired());
            let expires = shares.by_id.values().map(|share| share.expires);
            let interval =
                Duration::from_millis((shares.by_id.len() / SHARES_SCANNED_PER_MS) as u64);
            shares.earliest = expires.flatten().min().map(|earliest| earliest.max(now + interval));
            return shares.by_id.is_empty();
        }
        self.is_expired()
    }
}
