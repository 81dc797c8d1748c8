//! One step that sets the ttl of a lock, for a caller or for a renewal.

use std::sync::Arc;

use crate::backend::{Backend, SharedStr, Ttl, Waiter};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::expiry::TtlUpdate;
use crate::lease::state::{Lease, UpdateOutcome};
use crate::lease::table::Leases;
use crate::waiters::Waiters;

/// A step under way that sets the ttl of a lock. If this is dropped, nobody knows whether it was carried out.
pub struct PendingExtend<'a, B: Backend> {
    pub waiters: &'a Arc<Waiters<B>>,
    pub leases: &'a Leases,
    pub key: &'a SharedStr,
    pub id: &'a SharedStr,
    /// `None`: the lock is not held here, or the store will refuse.
    pub update: Option<TtlUpdate>,
}

impl<B: Backend> PendingExtend<'_, B> {
    /// Sets it. Returns whether that was done, and the lock is held.
    pub async fn execute(mut self, lasts: Ttl) -> Result<bool> {
        let sent = self.update.map_or_else(BootInstant::now, |step| step.sent_at);
        // Another process that has the id may have extended it, too, and rely on that.
        let gives_back = self.leases.is_scoped(self.id);
        let answer = self.waiters.extend(self.key, self.id, lasts, sent).await;
        let is_held = self.hears(self.waiters.outcome_of(&answer));
        let is_done = answer?;
        if is_done && !is_held && gives_back {
            // Its holder was already told that it is lost.
            let ttl = lasts.duration().unwrap_or_default();
            self.waiters.roll_back(self.key, Waiter::with_id(self.id.clone(), ttl), false);
        }
        Ok(is_done && is_held)
    }

    /// Returns whether the lock is held, as far as is known here.
    fn hears(&mut self, answer: UpdateOutcome) -> bool {
        let Some(step) = self.update.take() else { return true };
        let answered = |hold: &mut Lease, now| hold.update_finished(step, answer, now);
        self.leases.with_lease(self.key, self.id, answered).unwrap_or(false)
    }
}

impl<B: Backend> Drop for PendingExtend<'_, B> {
    fn drop(&mut self) {
        self.hears(UpdateOutcome::Unknown);
    }
}
