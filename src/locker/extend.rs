//! One step that sets the ttl of a lock, for a caller or for a renewal.

use std::sync::Arc;

use super::Locker;
use crate::backend::{Backend, SharedStr, Ttl, Waiter, is_valid_ttl};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::SHORTEST_TTL;
use crate::lease::expiry::TtlUpdate;
use crate::lease::state::{Lease, State, UpdateOutcome};
use crate::lease::table::Leases;
use crate::waiters::Waiters;

impl<B: Backend> Locker<B> {
    /// Sets the ttl of a lock to `milliseconds` from now. Less than any lock can have [releases](Self::release)
    /// it: nobody could rely on the rest. Returns `false` if `id` does not hold it (any more).
    pub async fn extend(&self, key: &SharedStr, id: &SharedStr, milliseconds: f64) -> Result<bool> {
        // The store will refuse such a number, so the hold stays as it is.
        let is_refused = !is_valid_ttl(milliseconds);
        if milliseconds < SHORTEST_TTL.as_millis() as f64 && !is_refused {
            return self.release(key, id).await;
        }
        // What its holder was told stays true.
        if self.holds.with_lease(key, id, |hold, _| hold.ended()).flatten().is_some() {
            return Ok(false);
        }
        // It may have been acquired over an earlier connection, and has to be renewed if an answer is lost.
        self.look_after_holds();
        let lasts = Ttl::Exactly(milliseconds);
        let ttl = lasts.duration().unwrap_or_default();
        // Each attempt is recorded separately, so that the lease is renewed between attempts.
        let attempt = || async move {
            if self.holds.with_lease(key, id, |hold, now| hold.state(now)) == Some(State::Released)
            {
                return Ok(false);
            }
            let sets = |hold: &mut Lease, now| hold.extending(ttl, now);
            let step = if is_refused { None } else { self.holds.with_lease(key, id, sets) };
            let extending = PendingExtend {
                waiters: &self.waiters,
                leases: &self.holds,
                key,
                id,
                update: step,
            };
            extending.execute(lasts).await
        };
        self.retry_budget().retry(attempt).await
    }
}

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
