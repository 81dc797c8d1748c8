//! Taking a lock away from whoever holds it.

use tokio::time::Instant;

use super::attempt::Claim;
use super::schedule::{Schedule, within};
use super::state::told;
use crate::backend::Backend;
use crate::error::Result;
use crate::lease::Grant;
use crate::locker::Locker;

impl<B: Backend> Locker<B> {
    /// Takes the lock of `claim` from whoever holds it. If that does not succeed by the deadline of
    /// `schedule`, it is an error, since no holder can be in the way.
    pub(crate) async fn steal(
        &self,
        claim: &mut Claim<B>,
        schedule: &Schedule,
        lines_up: bool,
    ) -> Result<Grant> {
        let mut budget = self.retry_budget();
        let stolen = async {
            if self.awaits_subscription(lines_up) {
                self.subscription_ready().await;
            }
            // Not `RetryBudget::retry`, whose attempts cannot borrow mutably.
            let grant = loop {
                let sent_at = Instant::now();
                match claim.steal().await {
                    Ok(grant) => break grant,
                    Err(error) => budget.back_off(error, sent_at).await?,
                }
            };
            self.leases().revoke_key(claim.key(), grant.token);
            Ok(grant)
        };
        match within(schedule.deadline(), stolen).await {
            Some(stolen) => stolen,
            None => {
                let trouble = budget.error().or_else(|| self.waiters.grace_period_error());
                let waited = schedule.elapsed();
                self.tell(claim, told(trouble, false, waited))?;
                Err(self.waiters.timeout_error(claim.is_open(), waited))
            }
        }
    }
}
