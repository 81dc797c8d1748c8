//! Extending locks: `Locker::extend`, and the TTL update that extensions and renewals share.

use std::sync::Arc;
use std::time::Duration;

use super::Locker;
use crate::backend::{Backend, RepairTerms, SharedStr, Ttl, UpdateReply, Waiter, is_valid_ttl};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::MIN_TTL;
use crate::lease::expiry::TtlUpdate;
use crate::lease::state::{Lease, State, UpdateOutcome};
use crate::lease::table::Leases;
use crate::waiters::Waiters;

impl<B: Backend> Locker<B> {
    /// Sets the TTL of a lock to `milliseconds` from now. A value below the minimum TTL
    /// [releases](Self::release) the lock, because it would leave no lease. Returns `false` if `id`
    /// does not hold the lock.
    pub async fn extend(&self, key: &SharedStr, id: &SharedStr, milliseconds: f64) -> Result<bool> {
        // The backend will reject such a number, so the lease stays unchanged.
        let is_rejected = !is_valid_ttl(milliseconds);
        if milliseconds < MIN_TTL.as_millis() as f64 && !is_rejected {
            return self.release(key, id).await;
        }
        // The end of a lease is final.
        if self.leases().with_lease(key, id, |lease, _| lease.ended()).flatten().is_some() {
            return Ok(false);
        }
        // The lock may come from an earlier connection, and needs the renewal task if a reply is
        // lost.
        self.start_renewal_task();
        let new_ttl = Ttl::Exactly(milliseconds);
        let ttl = new_ttl.duration().unwrap_or_default();
        // Each attempt is recorded separately, so that the lease is renewed between attempts.
        let attempt = || async move {
            if self.leases().with_lease(key, id, |lease, now| lease.state(now))
                == Some(State::Released)
            {
                return Ok(false);
            }
            let start = |lease: &mut Lease, now| lease.extending(ttl, now);
            let update = if is_rejected { None } else { self.leases().with_lease(key, id, start) };
            let extending =
                PendingExtend { waiters: &self.waiters, leases: self.leases(), key, id, update };
            extending.execute(new_ttl).await
        };
        self.retry_budget().retry(attempt).await
    }
}

/// A TTL update in flight. Dropping it records the outcome as unknown.
pub struct PendingExtend<'a, B: Backend> {
    pub waiters: &'a Arc<Waiters<B>>,
    pub leases: &'a Arc<Leases>,
    pub key: &'a SharedStr,
    pub id: &'a SharedStr,
    /// `None` if this process does not hold the lock, or the backend will reject the TTL.
    pub update: Option<TtlUpdate>,
}

impl<B: Backend> PendingExtend<'_, B> {
    /// Sends the update. Returns whether it was executed and the lease is still valid.
    pub async fn execute(mut self, new_ttl: Ttl) -> Result<bool> {
        let (sent, new_ttl) = match self.update {
            Some(TtlUpdate { sent_at, .. }) => {
                (sent_at, new_ttl.at_least(self.leases.min_ttl(self.id, sent_at)))
            }
            None => (BootInstant::now(), new_ttl),
        };
        // If the holder was given the id, another process may rely on its own extension of the lock.
        let rolls_back = self.leases.is_scoped(self.id);
        let result = match self.repair_terms(new_ttl) {
            Some(terms) => {
                let extend =
                    self.waiters.backend().extend_and_repair(self.key, self.id, new_ttl, terms);
                extend.await.map(|extended| extended != UpdateReply::NotHeld)
            }
            None => self.waiters.extend(self.key, self.id, new_ttl, sent).await,
        };
        let is_held = self.record(self.waiters.outcome_of(&result));
        let is_done = result?;
        if is_done && !is_held && rolls_back {
            // The lock has already been reported as lost to its holder.
            let ttl = new_ttl.duration().unwrap_or_default();
            self.waiters.roll_back(self.key, Waiter::with_id(self.id.clone(), ttl), false);
        }
        Ok(is_done && is_held)
    }

    /// The terms on which a quorum may repair the lock after this update, which sets `ttl`.
    fn repair_terms(&self, ttl: Ttl) -> Option<RepairTerms> {
        let update = self.update.filter(|_| self.waiters.backend().is_quorum())?;
        let (leases, key, id) = (self.leases.clone(), self.key.clone(), self.id.clone());
        let ttl = Duration::from_millis(ttl.milliseconds() as u64);
        // A confirmation is in time only within the lease that it renews.
        let deadline = leases.with_lease(&key, &id, |lease, _| lease.valid_until())?;
        Some(Box::new(move || {
            let allows = |lease: &mut Lease, now| now < deadline && lease.allows_repair(update);
            let waiter = Waiter { ttl, ..leases.waiter(&id)? };
            leases.with_lease(&key, &id, allows)?.then_some(waiter)
        }))
    }

    /// Applies the outcome to the lease. Returns whether the lock is held, as far as this process
    /// knows.
    fn record(&mut self, outcome: UpdateOutcome) -> bool {
        let Some(update) = self.update.take() else { return true };
        let finish = |lease: &mut Lease, now| lease.update_finished(update, outcome, now);
        self.leases.with_lease(self.key, self.id, finish).unwrap_or(false)
    }
}

impl<B: Backend> Drop for PendingExtend<'_, B> {
    fn drop(&mut self) {
        self.record(UpdateOutcome::Unknown);
    }
}
