//! Several locks at once, or none of them: carries out what the [rules](crate::locker::acquire::multi::state) say.

use std::collections::HashMap;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use super::attempt::Claim;
use super::attempt::multi::Attempts;
use super::driver::Caller;
use super::schedule::within;
use super::state::{Call, End};
use crate::backend::{Backend, Mode, SharedStr};
use crate::error::{Error, Result};
use crate::id;
use crate::lease::Grant;
use crate::locker::{Acquire, Lock, Locker};
use crate::retry::MIN_REPLY_TIMEOUT;
use crate::waiters::RollbackDone;
use crate::waiters::local_queue::RequestKind;
use crate::waiters::table::KeyWaiters;
use state::{Next, Several, Sight};

mod sequential;
pub mod state;

impl<B: Backend> Locker<B> {
    /// Acquires the locks of all `keys`, waiting for them as the schedule says; `request` says
    /// everything but the keys. All have the same token. Returns `None` if some were taken all that
    /// time.
    ///
    /// Dropping the future gives up, as with [`Locker::acquire`].
    pub async fn acquire_all(
        &self,
        keys: Vec<SharedStr>,
        request: Acquire,
    ) -> Result<Option<Vec<Lock>>> {
        let claim = |key: SharedStr| {
            let waiter = request.waiter(id::unique(self.backend().process(), request.group));
            Claim::new(self.waiters.clone(), key, waiter, request.schedule.waits())
        };
        let mut in_order = keys.clone();
        in_order.sort();
        let mut claims: Vec<Claim<B>> = in_order.into_iter().map(claim).collect();
        let mut several = Several::new(request.schedule.clone(), self.retry_limit);
        let deadline = several.schedule().deadline();
        let granted = match within(deadline, self.granted_all(&mut claims, &mut several)).await {
            Some(granted) => granted?,
            None => {
                several.time_is_over(self.waiters.grace_period_error(), Instant::now());
                self.granted_all(&mut claims, &mut several).await?
            }
        };
        Ok(granted.map(|(grant, attempts)| {
            let keep = |claim| self.keep(claim, &request, grant, attempts);
            let mut locks: HashMap<SharedStr, Lock> =
                claims.into_iter().map(|claim| (claim.key().clone(), keep(claim))).collect();
            keys.iter().filter_map(|key| locks.remove(key)).collect()
        }))
    }

    /// The grant for all locks, and how often all were asked for.
    async fn granted_all(
        &self,
        claims: &mut [Claim<B>],
        several: &mut Several,
    ) -> Result<Option<(Grant, u64)>> {
        let mut attempts = 1;
        let mut given_back = FuturesUnordered::<RollbackDone>::new();
        let mut locks: Vec<Sight> = Vec::new();
        while !claims.is_empty() {
            if locks.is_empty() {
                locks.extend(claims.iter().map(|claim| self.sight(claim)));
            }
            match several.next(&locks, Instant::now()) {
                Next::Ask => {
                    undone(&mut given_back).await;
                    match Claim::attempt_all(claims).await {
                        Ok(Attempts::Held(grant)) => return Ok(Some((grant, attempts))),
                        Ok(Attempts::Taken(number)) => {
                            attempts += 1;
                            several.refused(number, Instant::now());
                        }
                        Err(error) => several.failed(error, Instant::now(), rand::random()),
                    }
                }
                Next::GiveBack(number) => {
                    given_back.push(claims[number].roll_back());
                    // There may be thousands: to look at all of them again for each would take seconds.
                    locks[number].may_be_ours = false;
                    continue;
                }
                // Where there is no queue, the store refuses this at once, whoever else is in line.
                Next::WaitFor(number)
                    if attempts == 1 && self.has_no_queue(claims[number].key()).await =>
                {
                    several.handed(number, false);
                }
                // Nor does it take locks that lie apart.
                Next::WaitFor(_) if self.lie_apart(claims) => return Err(Error::CrossSlot),
                Next::WaitFor(number) => {
                    let (claim, mut schedule) = (&mut claims[number], several.schedule().clone());
                    schedule.skip_missed(Instant::now());
                    if several.is_taken() {
                        claim.was_refused_another();
                    }
                    let mut call =
                        Call::new(claim.order(), false, schedule, self.retry_limit, false);
                    let mut waiter = Caller::new(self, claim, &mut call);
                    if Box::pin(waiter.granted()).await?.is_none() {
                        return Ok(None);
                    }
                    drop(waiter);
                    several.handed(number, claims[number].was_contended());
                }
                Next::Pause(until) => sleep_until(until).await,
                // Or its caller's next try would stand behind this one, be handed that lock alone, and so on for ever.
                Next::End(End::Taken) if !several.schedule().waits() => {
                    let held = claims.iter_mut().filter(|claim| claim.is_open());
                    given_back.extend(held.map(Claim::roll_back));
                    undone(&mut given_back).await;
                    return Ok(None);
                }
                Next::End(end) => return self.tell(&claims[0], end).map(|()| None),
            }
            locks.clear();
        }
        Ok(None)
    }

    fn lie_apart(&self, claims: &[Claim<B>]) -> bool {
        let part = |claim: &Claim<B>| self.backend().slot_of(claim.key());
        claims.windows(2).any(|two| part(&two[0]) != part(&two[1]))
    }

    async fn has_no_queue(&self, key: &SharedStr) -> bool {
        if !self.waiters.is_subscribed() && !self.waiters.has_no_queue() {
            let mode = self.backend().mode(Some(key)).await;
            self.waiters.set_has_queue(!matches!(mode, Ok(Mode::Classic(_))));
        }
        self.waiters.has_no_queue()
    }

    fn sight(&self, claim: &Claim<B>) -> Sight {
        let may_ask =
            |callers: &mut KeyWaiters| callers.local.may_send(claim.order(), RequestKind::TryOnce);
        let may_ask =
            self.waiters.has_no_queue() || self.waiters.callers.with(claim.key(), may_ask);
        Sight { may_be_ours: claim.is_open(), may_ask }
    }
}

/// Waits until these are given back; not for long, since a store that says nothing will answer no question either.
async fn undone(given_back: &mut FuturesUnordered<RollbackDone>) {
    let _ = timeout(MIN_REPLY_TIMEOUT, async { while given_back.next().await.is_some() {} }).await;
}
