//! Atomic multi-lock acquisition: the driver for the [state machine](state) that gets all locks or
//! none. `sequential` acquires them one after another instead.

use std::collections::HashMap;
use std::pin::pin;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until, timeout};

use super::attempt::{Attempt, MultiOutcome};
use super::driver::Driver;
use super::state::{AcquireState, GiveUpReason};
use crate::backend::window::Priority;
use crate::backend::{Backend, Mode, SharedStr};
use crate::error::{Error, Result};
use crate::id;
use crate::lease::Grant;
use crate::locker::{Acquire, Lock, Locker};
use crate::retry::MIN_REPLY_TIMEOUT;
use crate::waiters::RollbackDone;
use crate::waiters::local_queue::{RequestKind, Sequence};
use crate::waiters::table::KeyWaiters;
use state::{Action, LockStatus, MultiAcquireState};

mod remainder;
mod sequential;
pub mod state;
mod usage;

impl<B: Backend> Locker<B> {
    /// Acquires the locks of all `keys` atomically, with one fencing token for all. `request`
    /// supplies every option except the key. Returns `None` if the locks were never all available
    /// within its schedule.
    ///
    /// Dropping the future gives up, as with [`Locker::acquire`].
    pub async fn acquire_all(
        &self,
        keys: Vec<SharedStr>,
        request: Acquire,
    ) -> Result<Option<Vec<Lock>>> {
        let attempt = |key| {
            let id = id::for_multi_lock(self.backend().process(), request.manager_id);
            Attempt::new(self.waiters.clone(), key, request.waiter(id), request.schedule.waits())
        };
        let mut sorted_keys = keys.clone();
        sorted_keys.sort();
        let mut attempts: Vec<Attempt<B>> = sorted_keys.into_iter().map(attempt).collect();
        let mut state = MultiAcquireState::new(request.schedule.clone(), self.retry_limit);
        let Some(first) = keys.first() else { return Ok(None) };
        let in_time = {
            let running = pin!(self.run_multi(&mut attempts, &mut state));
            self.within_deadline(first, &request.schedule, running).await
        };
        let granted = match in_time {
            Some(granted) => granted?,
            None => {
                state.on_deadline(self.waiters.grace_period_error(), Instant::now());
                self.run_multi(&mut attempts, &mut state).await?
            }
        };
        Ok(granted.map(|(grant, requests)| {
            let keep = |attempt| self.keep(attempt, &request, grant, requests);
            let mut locks: HashMap<SharedStr, Lock> = attempts
                .into_iter()
                .map(|attempt| (attempt.key().clone(), keep(attempt)))
                .collect();
            keys.iter().filter_map(|key| locks.remove(key)).collect()
        }))
    }

    /// Runs the state machine. Returns the grant and the number of multi-lock requests.
    async fn run_multi(
        &self,
        attempts: &mut [Attempt<B>],
        state: &mut MultiAcquireState,
    ) -> Result<Option<(Grant, u64)>> {
        let mut requests = 1;
        let mut rollbacks = FuturesUnordered::<RollbackDone>::new();
        let mut locks: Vec<LockStatus> = Vec::new();
        while !attempts.is_empty() {
            if locks.is_empty() {
                locks.extend(attempts.iter().map(|attempt| self.lock_status(attempt)));
            }
            match state.next(&locks, Instant::now()) {
                Action::Send => {
                    await_rollbacks(&mut rollbacks).await;
                    match Attempt::acquire_all(attempts, state.schedule()).await {
                        Ok(MultiOutcome::Granted(grant)) => return Ok(Some((grant, requests))),
                        Ok(MultiOutcome::Busy(index)) => {
                            requests += 1;
                            state.on_busy(index, Instant::now());
                        }
                        Err(error) => state.on_error(error, Instant::now(), rand::random()),
                    }
                }
                Action::ReadHolder(index) => {
                    let key = attempts[index].key();
                    let read = || self.backend().read(key);
                    match Box::pin(self.waiters.send(key, Priority::Resumed, read)).await {
                        Err(error) if error.is_transient() => {
                            state.on_error(error, Instant::now(), rand::random());
                        }
                        read => state.on_holder(read, Instant::now()),
                    }
                }
                Action::RollBack(index) => {
                    rollbacks.push(attempts[index].roll_back());
                    // Update only this status. Rereading thousands of them after each rollback
                    // would take seconds.
                    locks[index].may_be_ours = false;
                    continue;
                }
                // A backend in polling mode rejects multi-lock requests, so get that error now
                // instead of waiting in the local queue.
                Action::WaitFor(index)
                    if requests == 1 && self.has_no_queue(attempts[index].key()).await =>
                {
                    state.on_granted(index, false);
                }
                // The backend would also reject keys in different hash slots.
                Action::WaitFor(_) if self.spans_slots(attempts.iter().map(Attempt::key)) => {
                    return Err(Error::CrossSlot);
                }
                Action::WaitFor(index) => {
                    let (attempt, mut schedule) = (&mut attempts[index], state.schedule().clone());
                    schedule.skip_missed(Instant::now());
                    if state.is_busy() {
                        attempt.mark_busy();
                    }
                    let mut single = AcquireState::new(
                        attempt.sequence(),
                        false,
                        schedule,
                        self.retry_limit,
                        false,
                    );
                    let mut driver = Driver::new(self, attempt, &mut single);
                    if Box::pin(driver.run()).await?.is_none() {
                        return Ok(None);
                    }
                    drop(driver);
                    state.on_granted(index, attempts[index].was_contended());
                }
                Action::Sleep(until) => sleep_until(until).await,
                // Finish the rollback first. Otherwise the caller's next try would queue behind
                // this one, be handed only that lock, and so on forever.
                Action::GiveUp(GiveUpReason::Busy) if !state.schedule().waits() => {
                    let held = attempts.iter_mut().filter(|attempt| attempt.needs_rollback());
                    rollbacks.extend(held.map(Attempt::roll_back));
                    await_rollbacks(&mut rollbacks).await;
                    return Ok(None);
                }
                Action::GiveUp(reason) => {
                    return self.busy_or_error(&attempts[0], reason).map(|()| None);
                }
            }
            locks.clear();
        }
        Ok(None)
    }

    fn spans_slots<'k>(&self, keys: impl Iterator<Item = &'k SharedStr>) -> bool {
        let mut slots = keys.map(|key| self.backend().slot_of(key));
        slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }

    /// Whether a request for `key` has no grace period, earlier local call or rollback to wait for.
    fn may_send_at_once(&self, key: &SharedStr, sequence: Sequence) -> bool {
        let is_next = |KeyWaiters { local, .. }: &mut KeyWaiters| {
            local.may_send(sequence, RequestKind::TryOnce) && !local.has_queued_before(sequence)
        };
        self.backend().grace_period().is_none()
            && self.waiters.callers.with_existing(key, is_next).unwrap_or(true)
    }

    async fn has_no_queue(&self, key: &SharedStr) -> bool {
        if !self.waiters.is_subscribed() && !self.waiters.has_no_queue() {
            let mode = self.backend().mode(Some(key)).await;
            self.waiters.set_has_queue(!matches!(mode, Ok(Mode::Classic(_))));
        }
        self.waiters.has_no_queue()
    }

    fn lock_status(&self, attempt: &Attempt<B>) -> LockStatus {
        let may_send = |callers: &mut KeyWaiters| {
            callers.local.may_send(attempt.sequence(), RequestKind::TryOnce)
        };
        let may_send =
            self.waiters.has_no_queue() || self.waiters.callers.with(attempt.key(), may_send);
        LockStatus { may_be_ours: attempt.needs_rollback(), may_send }
    }
}

/// Waits for `rollbacks`, but only briefly: a backend that does not reply to them will not reply to
/// the next request either.
async fn await_rollbacks(rollbacks: &mut FuturesUnordered<RollbackDone>) {
    let _ = timeout(MIN_REPLY_TIMEOUT, async { while rollbacks.next().await.is_some() {} }).await;
}
