//! "Taken" or an error: how callers are told what the [rules](crate::locker::acquire::state) say.

use futures_util::FutureExt;

use super::attempt::Claim;
use super::state::End;
use crate::backend::Backend;
use crate::error::{Error, Result};
use crate::locker::Locker;

impl<B: Backend> Locker<B> {
    /// `Ok`: others have the lock.
    pub(crate) fn tell(&self, claim: &Claim<B>, end: End) -> Result<()> {
        match end {
            End::Taken => Ok(()),
            // Its last question may be on its way still.
            End::Failed(Error::Unreachable(cause)) => {
                Err(self.waiters.failure(claim.is_open(), cause))
            }
            End::Failed(error) => Err(error),
            End::Silent(_) if self.has_holder(claim) => Ok(()),
            End::Silent(waited) => Err(self.waiters.timeout_error(claim.is_open(), waited)),
        }
    }

    /// Whether a store in this process, the only one that answers at once, says that the lock is held;
    /// for a caller that had no time to ask.
    fn has_holder(&self, claim: &Claim<B>) -> bool {
        let read = self.waiters.backend().read(claim.key());
        !claim.is_open() && matches!(read.now_or_never(), Some(Ok(Some(_))))
    }
}
