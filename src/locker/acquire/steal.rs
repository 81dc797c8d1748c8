//! Stealing: taking a lock from its current holder. An adoption is a steal that names the holder.
//!
//! Neither counts as contended, so the grant is never [withdrawn](crate::locker::delivery).

use std::pin::pin;

use tokio::time::Instant;

use super::attempt::Attempt;
use super::schedule::Schedule;
use super::state::GiveUpReason;
use crate::backend::{Backend, StealFrom};
use crate::error::Result;
use crate::lease::Grant;
use crate::locker::Locker;

impl<B: Backend> Locker<B> {
    /// Takes the lock of `attempt` from its current holder. Missing the deadline of `schedule` is
    /// always an error and never "busy", because no holder can block a steal. Returns `None`
    /// if `from` does not hold the lock.
    pub(super) async fn steal(
        &self,
        attempt: &mut Attempt<B>,
        from: &StealFrom,
        schedule: &Schedule,
        waits_for_subscription: bool,
    ) -> Result<Option<Grant>> {
        let mut budget = self.retry_budget();
        // A steal never waits for the lock, so a later release must not overtake it.
        let once = schedule.without_retries();
        let key = attempt.key().clone();
        let stolen = async {
            if self.awaits_subscription(waits_for_subscription) {
                self.subscription_ready().await;
            }
            // `RetryBudget::retry` does not fit, because its closure cannot lend out `attempt`
            // mutably.
            let grant = loop {
                let (sent_at, priority) = (Instant::now(), attempt.priority(&once));
                match attempt.steal(from, priority).await {
                    Ok(Some(grant)) => break grant,
                    Ok(None) => return Ok(None),
                    Err(error) => budget.back_off(error, sent_at).await?,
                }
            };
            // A holder in this process must not depend on the message, which may arrive later.
            match from {
                StealFrom::Anyone => self.leases().revoke_key(attempt.key(), grant.token),
                StealFrom::Holder { id, .. } => self.leases().mark_revoked(id, None),
            }
            Ok(Some(grant))
        };
        let in_time = self.within_deadline(&key, schedule, pin!(stolen)).await;
        match in_time {
            Some(stolen) => stolen.map_err(|error| self.waiters.blame_grace_period(error)),
            None => {
                let error = budget.error().or_else(|| self.waiters.grace_period_error());
                let waited = schedule.elapsed();
                self.busy_or_error(attempt, GiveUpReason::at_deadline(error, false, waited))?;
                Err(self.waiters.timeout_error(attempt.key(), attempt.needs_rollback(), waited))
            }
        }
    }
}
