//! Revocation: ends the leases of locks that were stolen, force-released or released by id.
//!
//! A revocation can arrive before the grant that it revokes. It is then stored, and applied when
//! the lease is added.

use std::collections::HashMap;
use std::time::Duration;

use rustc_hash::FxBuildHasher;

use super::{End, Leases};
use crate::backend::{Handoff, SharedStr, Token};
use crate::clock::BootInstant;

/// How long a revocation is stored for a grant that may still arrive.
const RETENTION: Duration = Duration::from_secs(60);

impl Leases {
    /// Marks a lease as revoked. Its grant may not have arrived yet.
    pub fn revoke(&self, lock: &Handoff) {
        self.mark_revoked(&lock.id, Some(lock.token));
    }

    /// Marks the lease with this id as revoked. `None` matches any fencing token.
    pub fn mark_revoked(&self, id: &SharedStr, token: Option<Token>) {
        let mut table = self.table();
        // Without a match, the revocation concerns an earlier lock with this id, or one not yet
        // added.
        if table.by_id.get(id).is_some_and(|entry| token.is_none() || entry.token == token) {
            drop(table);
            self.end(id, End::Revoked);
        } else {
            table.revocations.record(id, token);
        }
    }

    /// The highest fencing token with which this process holds `key`.
    pub fn last_token(&self, key: &SharedStr) -> Option<Token> {
        let table = self.table();
        let open = table.by_id.values().filter(|entry| entry.key == *key && entry.lease.is_open());
        open.filter_map(|entry| entry.token).max()
    }

    /// Applies a forced release of `key` by this process. Leases with a token up to `last` are
    /// revoked. The others may have been granted afterwards, so they get a holder check.
    pub fn revoke_key(&self, key: &SharedStr, last: Option<Token>) {
        let is_older = |id: &SharedStr| self.token(id).is_some_and(|token| Some(token) <= last);
        let (older, others): (Vec<_>, Vec<_>) =
            self.open(|entry| entry.key == *key).into_iter().partition(|(_, id)| is_older(id));
        for (_, id) in older {
            self.change(&id, |entry, now| entry.lease.not_held(now));
        }
        self.schedule_checks(others);
    }
}

/// Revocations without a matching lease: the fencing token and the time of receipt, by lock id.
#[derive(Debug, Default)]
pub struct Revocations {
    by_id: HashMap<SharedStr, (Option<Token>, BootInstant), FxBuildHasher>,
    /// The number of entries at which old ones are swept.
    sweep_above: usize,
}

impl Revocations {
    /// Stores the revocation of a lock that is not in the table, or not yet.
    pub fn record(&mut self, id: &SharedStr, token: Option<Token>) {
        let now = BootInstant::now();
        if self.by_id.len() >= self.sweep_above {
            self.by_id.retain(|_, (_, received_at)| now - *received_at < RETENTION);
            self.sweep_above = 2 * self.by_id.len() + 64;
        }
        self.by_id.insert(id.clone(), (token, now));
    }

    /// Removes the revocation stored for `id`, and returns whether it matches a new lease with this
    /// `token` that was requested at `requested_at`.
    pub fn take_match(
        &mut self,
        id: &SharedStr,
        token: Option<Token>,
        requested_at: BootInstant,
    ) -> bool {
        self.by_id.remove(id).is_some_and(|(revoked, received_at)| match revoked {
            Some(_) => token == revoked,
            None => requested_at <= received_at,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn recording_a_hundred_thousand_revocations_is_fast() {
        let (mut revocations, began) = (Revocations::default(), Instant::now());

        for token in 0..100_000 {
            revocations.record(&format!("{token}").into(), Some(token));
            // Scanning all entries on each insertion would take many minutes.
            assert!(began.elapsed() < Duration::from_secs(20), "only {token}");
        }

        assert!(revocations.take_match(&"0".into(), Some(0), BootInstant::now()));
    }
}
