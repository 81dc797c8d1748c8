//! Locks that were taken away: by this process itself, or before it knew that it had them.

use std::collections::HashMap;
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use super::{End, Leases};
use crate::backend::{Handoff, SharedStr, Token};
use crate::clock::BootInstant;

/// How long after the message that takes a lock away the answer that grants it may still arrive.
const KEPT: Duration = Duration::from_secs(60);

impl Leases {
    /// A lock was taken away. Its holder may not even know yet that it got the lock.
    pub fn revoke(&self, lock: &Handoff) {
        self.mark_revoked(&lock.id, Some(lock.token));
    }

    /// The same for the lock with this id, whichever token it has if that is not known.
    pub fn mark_revoked(&self, id: &SharedStr, token: Option<Token>) {
        let mut table = self.table();
        // Or else it is about an earlier lock with the same id, or one that is added later.
        if table.by_id.get(id).is_some_and(|entry| token.is_none() || entry.token == token) {
            drop(table);
            self.end(id, End::Revoked);
        } else {
            table.thefts.note(id, token);
        }
    }

    /// The highest token with which `key` is held here.
    pub fn last_token(&self, key: &SharedStr) -> Option<Token> {
        let table = self.table();
        let open = table.by_id.values().filter(|entry| entry.key == *key && entry.hold.is_open());
        open.filter_map(|entry| entry.token).max()
    }

    /// This process has taken `key` from its holders: from those with a token up to `last` for certain. The
    /// others may have got it afterwards, and are looked up.
    pub fn revoke_key(&self, key: &SharedStr, last: Option<Token>) {
        let is_older = |id: &SharedStr| self.token(id).is_some_and(|token| Some(token) <= last);
        let (older, others): (Vec<_>, Vec<_>) =
            self.open(|entry| entry.key == *key).into_iter().partition(|(_, id)| is_older(id));
        for (_, id) in older {
            self.change(&id, |entry, now| entry.hold.not_held(now));
        }
        self.schedule_checks(others);
    }
}

/// The tokens of locks that were taken away, by id, and when this process heard of it.
#[derive(Debug, Default)]
pub struct Revocations {
    by_id: HashMap<SharedStr, (Option<Token>, BootInstant), FxBuildHasher>,
    /// From this many on, old ones are forgotten.
    sweep_above: usize,
}

impl Revocations {
    /// Notes that a lock was taken away that is not held here, or not yet.
    pub fn note(&mut self, id: &SharedStr, token: Option<Token>) {
        let now = BootInstant::now();
        if self.by_id.len() >= self.sweep_above {
            self.by_id.retain(|_, (_, heard)| now - *heard < KEPT);
            self.sweep_above = 2 * self.by_id.len() + 64;
        }
        self.by_id.insert(id.clone(), (token, now));
    }

    /// Whether the lock with this token, which was `asked` for then and is about to be added to the holds, was taken away
    /// already. Forgets what was noted for its id.
    pub fn take_match(&mut self, id: &SharedStr, token: Option<Token>, asked: BootInstant) -> bool {
        self.by_id.remove(id).is_some_and(|(taken, heard)| match taken {
            Some(_) => token == taken,
            None => asked <= heard,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn a_hundred_thousand_thefts_within_a_minute_are_noted_in_no_time() {
        let (mut thefts, began) = (Revocations::default(), Instant::now());

        for token in 0..100_000 {
            thefts.note(&format!("{token}").into(), Some(token));
            // To go through all of them each time takes many minutes.
            assert!(began.elapsed() < Duration::from_secs(20), "only {token}");
        }

        assert!(thefts.take_match(&"0".into(), Some(0), BootInstant::now()));
    }
}
