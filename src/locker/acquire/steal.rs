//! Taking a lock away from whoever holds it.

use tokio::time::Instant;

use super::attempt::Claim;
use super::schedule::{Schedule, within};
use super::state::told;
use crate::backend::Backend;
use crate::error::Result;
use crate::lease::Grant;
use crate::locker::Locker;
use crate::retry::Patience;

impl<B: Backend> Locker<B> {
    /// Takes the lock of `claim` from whoever holds it. If that does not succeed by the deadline of
    /// `schedule`, it is an error, since no holder can be in the way.
    pub(crate) async fn steal(
        &self,
        claim: &mut Claim<B>,
        schedule: &Schedule,
        lines_up: bool,
    ) -> Result<Grant> {
        let mut patience = Patience::new(self.patience);
        let stolen = async {
            if self.waits_for_messages(lines_up) {
                self.messages_come().await;
            }
            loop {
                let asked = Instant::now();
                match claim.steal().await {
                    Ok(grant) => {
                        self.holds().robbed(claim.key(), grant.token);
                        return Ok(grant);
                    }
                    Err(error) => patience.bear(error, asked).await?,
                }
            }
        };
        match within(schedule.deadline(), stolen).await {
            Some(stolen) => stolen,
            None => {
                let trouble = patience.error().or_else(|| self.waiting.settling());
                let waited = schedule.elapsed();
                self.tell(claim, told(trouble, false, waited))?;
                Err(self.waiting.silence(claim.is_open(), waited))
            }
        }
    }
}
