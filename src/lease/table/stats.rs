//! How many locks are held, and how many were lost.

use std::collections::HashMap;

use super::{Entry, Leases, State};
use crate::clock::BootInstant;

/// Counts of the locks of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseStats {
    /// How many are held now.
    pub held: u64,
    /// How many have ended before their holder released them.
    pub lost: u64,
}

/// How many locks of each group were lost and are no longer in the table.
#[derive(Debug, Default)]
pub struct Losses(HashMap<u64, u64>);

impl Losses {
    /// Counts a lock that leaves the table, if it is lost.
    pub fn count(&mut self, entry: &Entry, now: BootInstant) {
        if entry.hold.state(now) == State::Lost {
            *self.0.entry(entry.group).or_default() += 1;
        }
    }
}

/// The group of locks that count for nobody any more.
const NOBODY: u64 = u64::MAX;

impl Leases {
    /// How many locks of a group were lost. They are in no later census: whoever asks keeps the number, and so need
    /// not keep this table.
    pub fn take_lost(&self, group: u64) -> u64 {
        let now = BootInstant::now();
        let mut table = self.table();
        let mut lost = table.lost.0.remove(&group).unwrap_or(0);
        for entry in table.by_id.values_mut() {
            if entry.group == group && entry.hold.state(now) == State::Lost {
                entry.group = NOBODY;
                lost += 1;
            }
        }
        lost
    }

    /// Whether any lock is held now, in whatever group.
    pub fn is_any_held(&self) -> bool {
        let now = BootInstant::now();
        let is_held =
            |entry: &Entry| !matches!(entry.hold.state(now), State::Lost | State::Released);
        self.table().by_id.values().any(|entry| is_held(entry))
    }

    /// Counts the locks of a group.
    pub fn stats(&self, group: u64) -> LeaseStats {
        let now = BootInstant::now();
        let table = self.table();
        let mut census =
            LeaseStats { held: 0, lost: table.lost.0.get(&group).copied().unwrap_or(0) };
        for entry in table.by_id.values().filter(|entry| entry.group == group) {
            match entry.hold.state(now) {
                State::Lost => census.lost += 1,
                state => census.held += u64::from(state != State::Released),
            }
        }
        census
    }
}
