//! Stealing: taking a lock from its current holder.

use tokio::time::Instant;

use super::attempt::Attempt;
use super::schedule::{Schedule, within};
use super::state::GiveUpReason;
use crate::backend::Backend;
use crate::error::Result;
use crate::lease::Grant;
use crate::locker::Locker;

impl<B: Backend> Locker<B> {
    /// Takes the lock of `attempt` from its current holder. Missing the deadline of `schedule` is
    /// always an error and never "busy", because no holder can block a steal.
    pub(super) async fn steal(
        &self,
        attempt: &mut Attempt<B>,
        schedule: &Schedule,
        waits_for_subscription: bool,
    ) -> Result<Grant> {
        let mut budget = self.retry_budget();
        let stolen = async {
            if self.awaits_subscription(waits_for_subscription) {
                self.subscription_ready().await;
            }
            // `RetryBudget::retry` does not fit, because its closure cannot lend out `attempt`
            // mutably.
            let grant = loop {
                let sent_at = Instant::now();
                match attempt.steal().await {
                    Ok(grant) => break grant,
                    Err(error) => budget.back_off(error, sent_at).await?,
                }
            };
            self.leases().revoke_key(attempt.key(), grant.token);
            Ok(grant)
        };
        match within(schedule.deadline(), stolen).await {
            Some(stolen) => stolen,
            None => {
                let error = budget.error().or_else(|| self.waiters.grace_period_error());
                let waited = schedule.elapsed();
                self.busy_or_error(attempt, GiveUpReason::at_deadline(error, false, waited))?;
                Err(self.waiters.timeout_error(attempt.needs_rollback(), waited))
            }
        }
    }
}
