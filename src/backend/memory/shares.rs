//! A lock that several hold at once, and who they are.
//!
//! **Shares are fields of the lock's hash.** A lock that is shared or has permits has no `id`, but
//! one field per holder, with the end of its share, its token and its owner. So one look at one key
//! still tells who has the lock, version 2 sees a key that exists, and the key lives as long as the
//! longest share. A share that is over is removed by whoever looks next. A shared lock (`mode:
//! 'shared'`) is one with any number of permits.
//!
//! **All modes share one queue, so a shared caller never passes an exclusive waiter.** Shares are
//! granted at once only while nobody waits. A release grants them to the waiters in order, up to
//! the first for whom there is no room. Otherwise readers who keep coming would starve a writer.

use std::collections::BTreeMap;

use tokio::time::Instant;

use crate::backend::{LockMode, SharedStr, Token};
use crate::error::{Error, Result};

/// On average, no more than this many shares are checked per millisecond.
pub const PACE: usize = 20;

/// Who holds a lock that several hold at once.
#[derive(Debug)]
pub struct Shares {
    /// How many may hold it; 0 for any number.
    pub capacity: u32,
    pub by_id: BTreeMap<SharedStr, Share>,
    /// Nobody looks for ended shares before this.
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
        self.expires.is_some_and(|ends| ends <= Instant::now())
    }
}

impl Shares {
    /// The share of `id`, if it has one that is not over.
    pub fn of(&self, id: &SharedStr) -> Option<&Share> {
        self.by_id.get(id).filter(|share| !share.is_expired())
    }

    /// Whether there is room for another share.
    pub fn has_room(&self) -> bool {
        self.capacity == 0 || self.by_id.len() < self.capacity as usize
    }
}

/// Fails unless the two are equal: all who share a lock must agree on how many may.
pub fn must_agree(capacity: u32, other: u32) -> Result<()> {
    if capacity == other { Ok(()) } else { Err(Error::Permits(LockMode::from_capacity(other))) }
}
