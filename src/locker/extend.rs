//! Extending locks: `Locker::extend`, and the TTL update that extensions and renewals share.

use std::slice;
use std::sync::Arc;
use std::time::Duration;

use super::Locker;
use crate::backend::window::{Permit, Priority};
use crate::backend::{Backend, RepairTerms, SharedStr, Ttl, UpdateReply, Waiter, is_valid_ttl};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::lease::expiry::TtlUpdate;
use crate::lease::state::{Lease, UpdateOutcome};
use crate::lease::table::{Leases, Via};
use crate::lease::{MIN_TTL, validity};
use crate::retry::Requests;
use crate::waiters::Waiters;

impl<B: Backend> Locker<B> {
    /// Sets the TTL of a lock to `milliseconds` from now, for its lock object. A value below the
    /// minimum TTL [releases](Self::release) the lock, because it would leave no lease. Returns
    /// `false` if `id` does not hold the lock, or its lease has ended.
    pub async fn extend(&self, key: &SharedStr, id: &SharedStr, milliseconds: f64) -> Result<bool> {
        Ok(self.extend_via(Via::LockObject, key, id, milliseconds).await?.is_valid())
    }

    /// Like [`extend`](Self::extend), but also for a call by id, whose result does not depend on a
    /// lease that has merely expired. The caller may receive the result some time after the reply.
    pub async fn extend_via(
        &self,
        via: Via,
        key: &SharedStr,
        id: &SharedStr,
        milliseconds: f64,
    ) -> Result<Extension> {
        self.extend_with_priority(via, key, id, milliseconds, Priority::Extension).await
    }

    pub(super) async fn extend_with_priority(
        &self,
        via: Via,
        key: &SharedStr,
        id: &SharedStr,
        milliseconds: f64,
        priority: Priority,
    ) -> Result<Extension> {
        let leases = self.leases();
        if is_release_ttl(milliseconds) {
            let is_lost = via == Via::LockObject && leases.is_loss_final(id);
            let is_released = self.release(key, id).await?;
            return Ok(if is_released && !is_lost {
                Extension::Released
            } else {
                Extension::Refused
            });
        }
        if leases.refuses_extension(id, via) {
            return Ok(Extension::Refused);
        }
        // The lock may come from an earlier connection, and needs the renewal task if a reply is
        // lost.
        self.start_renewal_task();
        // The backend will reject such a number, so the lease stays unchanged.
        let is_rejected = !is_valid_ttl(milliseconds);
        let new_ttl = Ttl::Exactly(milliseconds);
        let ttl = new_ttl.duration().unwrap_or_default();
        let is_acquirer = id.starts_with(&**self.backend().process());
        // Each attempt is recorded separately, so that the lease is renewed between attempts.
        let attempt = || async move {
            // Other processes send the request, so that an outage fails the call as in version 2.
            if is_acquirer && leases.is_releasing(key, id) {
                return Ok(Extension::Releasing(BootInstant::now()));
            }
            let valid_until = is_acquirer.then(|| BootInstant::now() + validity(ttl));
            let start = |lease: &mut Lease, now| lease.extending(ttl, now);
            let update = if is_rejected { None } else { leases.with_lease(key, id, start) };
            let extending = PendingExtend { waiters: &self.waiters, leases, key, id, update };
            let permit = self.waiters.admit(slice::from_ref(key), priority).await;
            let is_executed = extending.execute(new_ttl, permit).await?;
            // Without a record, an earlier release shows only once its first attempt has failed.
            if !is_executed || update.is_none() && leases.is_releasing(key, id) {
                return Ok(Extension::Refused);
            }
            Ok(Extension::Executed { leases: leases.clone(), id: id.clone(), via, valid_until })
        };
        self.retry_budget().retry(attempt).await
    }
}

/// Whether an extension to this TTL releases the lock, because it would leave no lease.
pub fn is_release_ttl(milliseconds: f64) -> bool {
    milliseconds < MIN_TTL.as_millis() as f64 && is_valid_ttl(milliseconds)
}

/// The result of an extension.
pub enum Extension {
    /// The id does not hold the lock, or this process refuses to extend it.
    Refused,
    /// Nothing was sent, because this process had begun to release the lock by this time.
    Releasing(BootInstant),
    /// The TTL was below the minimum, and the lock was released.
    Released,
    /// The backend has set the TTL.
    Executed {
        /// The leases of this process.
        leases: Arc<Leases>,
        /// The lock's id.
        id: SharedStr,
        /// How the caller named the lock.
        via: Via,
        /// When the new TTL runs out. `None` if another process has acquired the lock.
        valid_until: Option<BootInstant>,
    },
}

impl Extension {
    /// Whether the call counts as successful if its caller receives the result now. A slow reply or a blocked event
    /// loop can use up the new TTL.
    pub fn is_valid(&self) -> bool {
        match self {
            Extension::Refused | Extension::Releasing(_) => false,
            Extension::Released => true,
            Extension::Executed { leases, id, via, valid_until } => {
                let is_in_time = valid_until.is_none_or(|until| !until.has_passed());
                leases.accepts_extension(id, *via, is_in_time)
            }
        }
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
    /// Sends the update, if it has a `permit`. Returns whether the backend executed it.
    pub async fn execute(mut self, new_ttl: Ttl, permit: Result<Permit>) -> Result<bool> {
        let permit = permit.inspect_err(|_| _ = self.record(UpdateOutcome::NotExecuted))?;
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
        let result = permit.for_lease(new_ttl.duration()).finish(result);
        let is_held = self.record(self.waiters.outcome_of(&result));
        let is_done = result?;
        if is_done && !is_held && rolls_back {
            // The lock has already been reported as lost to its holder.
            let ttl = new_ttl.duration().unwrap_or_default();
            self.waiters.roll_back(
                self.key,
                Waiter::with_id(self.id.clone(), ttl),
                Requests::InFlight,
            );
        }
        Ok(is_done)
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
