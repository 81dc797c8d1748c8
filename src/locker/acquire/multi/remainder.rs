//! The atomic request with which a [sequential](super::sequential) call tries for all locks after
//! its first.
//!
//! It gets all of them or none, and never waits. So the call never holds a later lock while an
//! earlier one is busy, and can always continue with single requests. Those use new ids, because a
//! delayed atomic request would change the fencing token of a lock that its id holds.

use std::ops::RangeInclusive;
use std::pin::pin;

use tokio::time::{Instant, sleep};

use crate::backend::{Backend, LockMode, SharedStr};
use crate::error::{Error, Result};
use crate::locker::acquire::attempt::{Attempt, MultiOutcome};
use crate::locker::acquire::schedule::Schedule;
use crate::locker::acquire::state::GiveUpReason;
use crate::locker::{Acquire, Lock, Locker};
use crate::retry::RetryBudget;

/// The number of locks in the request. A single request can also join the queue, and a larger
/// script would block the server for too long.
const SIZES: RangeInclusive<usize> = 2..=100;

/// The result of [`Locker::try_remainder`].
pub enum Remainder {
    /// The locks, in the order of their keys.
    Granted(Vec<Lock>),
    /// One of the locks is busy.
    Busy,
    /// The request was skipped, refused or rolled back. The next one continues with this budget.
    Undecided(RetryBudget),
}

impl<B: Backend> Locker<B> {
    /// Whether one request can acquire the `keys` that follow the `first` lock of a call.
    pub(super) fn fits_one_request(
        &self,
        first: &Lock,
        keys: &[SharedStr],
        mode: LockMode,
    ) -> bool {
        // Only the queue scripts issue fencing tokens.
        first.token.is_some()
            && mode == LockMode::Exclusive
            && SIZES.contains(&keys.len())
            && !self.spans_slots(keys.iter())
    }

    /// Tries for the locks of all `keys`, without waiting. Whatever it does not return is rolled back.
    pub(super) async fn try_remainder(
        &self,
        keys: &[SharedStr],
        request: &Acquire,
    ) -> Result<Remainder> {
        let mut attempts: Vec<_> =
            keys.iter().map(|key| self.new_attempt(key.clone(), request)).collect();
        let (mut budget, schedule) = (self.retry_budget(), &request.schedule);
        let in_time = {
            let sending = pin!(self.send_until_known(&mut attempts, &mut budget, schedule));
            self.within_deadline(&keys[0], schedule, sending).await
        };
        let reason = match in_time {
            Some(Ok(Some(MultiOutcome::Granted(grant)))) => {
                let keep = |attempt| self.keep(attempt, request, grant, 1);
                return Ok(Remainder::Granted(attempts.into_iter().map(keep).collect()));
            }
            Some(Ok(Some(MultiOutcome::Busy(_)))) => return Ok(Remainder::Busy),
            Some(Ok(None)) => return Ok(Remainder::Undecided(budget)),
            Some(Err(error)) => GiveUpReason::Failed(error),
            None => GiveUpReason::at_deadline(budget.error(), false, request.schedule.elapsed()),
        };
        self.busy_or_error(&attempts[0], reason).map(|()| Remainder::Busy)
    }

    /// Sends the request, and repeats it while its outcome is unknown. Returns `None` if single
    /// requests have to decide.
    async fn send_until_known(
        &self,
        attempts: &mut [Attempt<B>],
        budget: &mut RetryBudget,
        schedule: &Schedule,
    ) -> Result<Option<MultiOutcome>> {
        while attempts.iter().all(|one| self.may_send_at_once(one.key(), one.sequence())) {
            let sent_at = Instant::now();
            match Attempt::send_all(attempts, &self.waiters, schedule).await {
                Ok(outcome) => {
                    *budget = self.retry_budget();
                    return Ok(outcome);
                }
                Err(error @ Error::NotReplicated { .. }) => return Err(error),
                Err(error) if error.is_transient() => {
                    budget.record(error, sent_at, Instant::now())?
                }
                // The server may refuse only lists. Otherwise a single request gets the same error.
                Err(_) => break,
            }
            if !attempts.iter().any(Attempt::needs_rollback) {
                break;
            }
            sleep(budget.next_delay(Instant::now(), schedule.deadline(), rand::random())).await;
        }
        Ok(None)
    }
}
