//! An acquire attempt: the requests that one call sends for one key, and their rollback if the
//! caller does not get the lock.
//!
//! **Requests are idempotent.** An attempt uses one id for all its requests, and the script reports
//! success if the holder already has that id. So a lost reply, a reconnect or a retry never blocks
//! a caller on its own lock. A repeated acquire that executes after an extension does not shorten
//! the lock. A forced release has no id, so it is not repeated when its outcome is unknown: it
//! could hit the next holder.
//!
//! **A failed call leaves no lock behind.** [`Attempt`] tracks whether a request may have been
//! granted. Dropping it (after an error, a deadline, an abort, or the end of a worker thread)
//! releases the id in the background, with the retry policy of [`Rollback`]. So the only way to
//! stop waiting is to drop the future.
//!
//! **A request counts as sent only once the congestion window admits it.** Until then it has no
//! lease, and needs no rollback.
//!
//! **A grant that is expired on arrival counts as no reply.** The attempt sends one more request
//! with the same id, which renews the lock. The lease is the TTL minus 1 % and 2 ms, counted from
//! before the request was sent. A grant can also expire in the completion queue while the event
//! loop is blocked. The lock is then released, and the call tries again at least once.

use std::mem::{replace, take};
use std::slice;
use std::sync::Arc;

use tokio::time::sleep;

use super::schedule::Schedule;
use crate::backend::window::{Permit, Priority};
use crate::backend::{
    AcquireAllReply, AcquireReply, Backend, GracePeriod, SharedStr, StealFrom, Ticket, View, Wait,
    Waiter,
};
use crate::clock::{BootInstant, CLOCK_CHECK_INTERVAL};
use crate::diagnostics::{self, Warning};
use crate::error::{Cause, Error, Result};
use crate::id;
use crate::lease::Grant;
use crate::retry::{MIN_REPLY_TIMEOUT, Requests, Rollback, SplitVoteBackoff};
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;
use crate::waiters::{RollbackDone, Waiters};

/// An attempt to acquire one key under one id. If a request executed but its reply was lost, the
/// next request finds that the lock is ours. A quorum backend rolls requests back itself, so there
/// each request gets a new id.
///
/// Dropping an attempt releases the lock or removes the queue entry that it may have.
#[derive(Debug)]
pub struct Attempt<B: Backend> {
    waiters: Arc<Waiters<B>>,
    key: SharedStr,
    waiter: Waiter,
    sequence: Sequence,
    in_grace_period: GracePeriodPolicy,
    rollback: RollbackState,
    rollback_by: RollbackBy,
    last_reply: LastReply,
    history: History,
    replies: u64,
    /// When the oldest request since the last reply was due.
    awaiting_reply_since: Option<BootInstant>,
}

/// What an attempt does during [`GracePeriod::Settling`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum GracePeriodPolicy {
    Wait,
    Fail,
}

/// Whether an attempt may have left something in the backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RollbackState {
    /// Nothing was sent, or every request was rejected.
    NotNeeded,
    /// A request is in flight, was granted, or created a queue entry.
    Needed,
    /// A request never got a reply, so it may still execute after a rollback.
    MayArriveLate,
}

impl RollbackState {
    /// The state after a request that failed with `error`.
    fn after(self, error: &Error) -> Self {
        match error {
            Error::Unknown(_) => RollbackState::MayArriveLate,
            // The primary granted the lock despite the error.
            Error::NotReplicated { .. } if self == RollbackState::NotNeeded => {
                RollbackState::Needed
            }
            _ => self,
        }
    }
}

/// Which side rolls back the last request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RollbackBy {
    Attempt,
    /// A quorum backend rolls back, now or later, every request that it does not grant.
    Backend,
}

/// What the last reply still says about the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastReply {
    /// Nothing: there was no reply yet, or the lock may be ours by now.
    None,
    /// Another caller holds the lock.
    Busy,
    /// The lock was granted, but the lease had expired on arrival.
    ExpiredGrant,
}

/// Independent facts about earlier requests, which a later reply does not replace.
#[derive(Debug, Default)]
struct History {
    /// The lock was busy at some time during the call.
    was_contended: bool,
    /// The attempt has sent more than one request.
    was_retried: bool,
    /// A request tried to join the backend's queue.
    has_queued: bool,
    /// A request to a quorum failed. Until the backend has rolled it back, it can make the lock
    /// look busy to this very attempt.
    may_block_itself: bool,
}

/// The outcome of [`Attempt::acquire`].
#[derive(Debug)]
pub enum Outcome {
    /// The lock is ours.
    Granted(Grant),
    /// Another caller holds the lock or is ahead in the queue.
    Busy,
    /// The waiter is in the backend's queue with this ticket.
    Queued(View, Ticket),
    /// The waiter polls in the backend's queue at this position.
    Polling(u8),
    /// Another caller holds the lock, and the backend has no queue.
    NoQueue,
}

impl Outcome {
    /// Whether the backend has a queue, if this outcome shows it.
    pub fn has_queue(&self) -> Option<bool> {
        match self {
            Outcome::Granted(Grant { token: None, .. }) => None,
            outcome => Some(!matches!(outcome, Outcome::NoQueue)),
        }
    }
}

/// The outcome of [`Attempt::acquire_all`].
#[derive(Debug)]
pub enum MultiOutcome {
    /// All locks are ours.
    Granted(Grant),
    /// Another caller holds the lock with this index, or is ahead in its queue.
    Busy(usize),
}

/// The result of a single request.
enum Reply {
    Decided(Outcome),
    /// No caller reached a quorum.
    SplitVote,
    /// The lock was granted, but the lease had expired on arrival.
    ExpiredGrant,
}

impl<B: Backend> Attempt<B> {
    /// An attempt for `waiter`, whose id must be new. `waits` means that the caller waits for a
    /// busy lock, and therefore also for the end of a failover grace period.
    pub fn new(waiters: Arc<Waiters<B>>, key: SharedStr, waiter: Waiter, waits: bool) -> Self {
        let policy = if waits { GracePeriodPolicy::Wait } else { GracePeriodPolicy::Fail };
        Attempt::with_sequence(waiters, key, waiter, next_sequence(), policy)
    }

    fn with_sequence(
        waiters: Arc<Waiters<B>>,
        key: SharedStr,
        waiter: Waiter,
        sequence: Sequence,
        in_grace_period: GracePeriodPolicy,
    ) -> Self {
        Attempt {
            waiters,
            key,
            waiter,
            sequence,
            in_grace_period,
            rollback: RollbackState::NotNeeded,
            rollback_by: RollbackBy::Attempt,
            last_reply: LastReply::None,
            history: History::default(),
            replies: 0,
            awaiting_reply_since: None,
        }
    }

    /// The key of the lock.
    pub fn key(&self) -> &SharedStr {
        &self.key
    }

    /// The waiter that represents this attempt in the backend.
    pub fn waiter(&self) -> &Waiter {
        &self.waiter
    }

    /// The attempt's position in the order of this process's calls.
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// How many replies the attempt has received.
    pub fn replies(&self) -> u64 {
        self.replies
    }

    /// Whether the last reply was "busy" and the backend is still responsive.
    pub fn is_busy(&self) -> bool {
        let is_recent = |since| BootInstant::now() - since < MIN_REPLY_TIMEOUT;
        self.last_reply == LastReply::Busy && self.awaiting_reply_since.is_none_or(is_recent)
    }

    /// Records that the backend replied "busy" for another lock of the same multi-lock call.
    pub fn mark_busy(&mut self) {
        self.last_reply = LastReply::Busy;
    }

    /// Discards a "busy" reply, because the lock may have been handed off to this caller since.
    pub fn clear_busy(&mut self) {
        if self.last_reply == LastReply::Busy {
            self.last_reply = LastReply::None;
        }
    }

    /// Whether the lock was busy at any time during the call.
    pub fn was_contended(&self) -> bool {
        self.history.was_contended
    }

    /// Whether the attempt has sent only one request, and never found the lock busy.
    pub fn is_first_try(&self) -> bool {
        !self.history.was_retried && !self.history.was_contended
    }

    /// Records that a request on behalf of the whole local queue found the lock busy.
    pub fn mark_contended(&mut self) {
        self.history.was_contended = true;
    }
}

/// Sending requests.
impl<B: Backend> Attempt<B> {
    /// Sends an acquire request. Repeats it once after an expired grant, and a few times after a
    /// split vote.
    ///
    /// During the failover grace period, it sends nothing and ignores every reply except "queued".
    /// The lock may have a holder that the new primary does not know, and the holder that the new
    /// primary reports may never have learned of its grant.
    pub async fn acquire(&mut self, wait: Wait, priority: Priority) -> Result<Outcome> {
        let mut backoff = SplitVoteBackoff::default();
        loop {
            self.wait_out_grace_period().await?;
            let permit = self.admit(priority).await?;
            let sent_at = BootInstant::now();
            // Boxed, so that a call in the backlog does not reserve memory for this future.
            match Box::pin(self.send(wait, permit, sent_at)).await? {
                Reply::Decided(Outcome::Granted(_) | Outcome::Busy | Outcome::NoQueue)
                    if self.waiters.grace_period_error().is_some() => {}
                Reply::Decided(outcome) => {
                    self.history.was_contended |= !matches!(outcome, Outcome::Granted(_));
                    return Ok(outcome);
                }
                Reply::SplitVote => {
                    let delay = backoff.next_delay(BootInstant::now() - sent_at, rand::random());
                    if backoff.is_at_max() {
                        self.mark_contended();
                        return Ok(Outcome::NoQueue);
                    }
                    sleep(delay).await;
                }
                Reply::ExpiredGrant => {}
            }
        }
    }

    async fn send(&mut self, wait: Wait, permit: Permit, sent_at: BootInstant) -> Result<Reply> {
        if self.rollback_by == RollbackBy::Backend {
            self.rotate_id();
        }
        if self.waiters.backend().is_quorum() {
            self.rollback_by = RollbackBy::Backend;
        }
        self.history.has_queued |= wait.joins_queue();
        let mut before = self.record_request();
        let result = permit.finish(self.waiters.acquire(&self.key, &self.waiter, wait).await);
        // Any reply confirms that the queue entry is gone.
        if wait == Wait::LeaveQueue && before == RollbackState::Needed && result.is_ok() {
            before = RollbackState::NotNeeded;
        }
        self.handle_result(result, before, sent_at)
    }

    /// Takes the lock from its current holder. Handles expired grants and the failover grace period
    /// like [`acquire`](Self::acquire). Returns `None` if `from` does not hold the lock.
    pub async fn steal(&mut self, from: &StealFrom, priority: Priority) -> Result<Option<Grant>> {
        loop {
            self.wait_out_grace_period().await?;
            let permit = self.admit(priority).await?;
            let sent_at = BootInstant::now();
            let before = self.record_request();
            let result =
                permit.finish(self.waiters.backend().steal(&self.key, &self.waiter, from).await);
            if let Reply::Decided(outcome) = self.handle_result(result, before, sent_at)?
                && self.waiters.grace_period_error().is_none()
            {
                return Ok(match outcome {
                    Outcome::Granted(grant) => Some(grant),
                    _ => None,
                });
            }
        }
    }

    /// Acquires the locks of all `attempts` atomically. Handles expired grants and the failover
    /// grace period like [`acquire`](Self::acquire).
    pub async fn acquire_all(attempts: &mut [Self], schedule: &Schedule) -> Result<MultiOutcome> {
        loop {
            let Some(first) = attempts.first() else { return Ok(MultiOutcome::Busy(0)) };
            first.wait_out_grace_period().await?;
            let waiters = first.waiters.clone();
            if let Some(outcome) = Self::send_all(attempts, &waiters, schedule).await? {
                return Ok(outcome);
            }
        }
    }

    /// Sends one multi-lock request. Returns `None` if the grant was expired on arrival, or the reply
    /// came in a failover grace period.
    pub async fn send_all(
        attempts: &mut [Self],
        waiters: &Waiters<B>,
        schedule: &Schedule,
    ) -> Result<Option<MultiOutcome>> {
        let keys: Vec<_> = attempts.iter().map(|attempt| attempt.key.clone()).collect();
        // The attempt that has got furthest speaks for the call.
        let furthest = attempts.iter().max_by_key(|one| (one.needs_rollback(), one.replies));
        let priority = furthest.map_or_else(Priority::call, |one| one.priority(schedule));
        let ttl = furthest.map(|one| one.waiter.ttl);
        attempts.iter_mut().for_each(Self::await_reply);
        let permit = waiters.admit(&keys, priority).await?.for_lease(ttl);
        let locks: Vec<_> =
            keys.into_iter().zip(attempts.iter().map(|attempt| attempt.waiter.clone())).collect();
        let sent_at = BootInstant::now();
        let before: Vec<_> = attempts.iter_mut().map(|attempt| attempt.record_request()).collect();
        let result = permit.finish(waiters.backend().acquire_all(&locks).await);
        if let Ok(reply) = &result {
            let is_busy = !matches!(reply, AcquireAllReply::Held(_));
            attempts.iter_mut().for_each(|attempt| attempt.record_reply(is_busy));
        }
        let is_trusted = waiters.grace_period_error().is_none();
        let result = match result {
            Ok(AcquireAllReply::Held(token)) => {
                let ttl = locks.iter().map(|(_, waiter)| waiter.ttl).min().unwrap_or_default();
                let grant = Grant { token: Some(token), since: sent_at, ttl };
                let Some(first) = attempts.first_mut() else { return Ok(None) };
                return Ok((first.check_grant(&grant)? && is_trusted)
                    .then_some(MultiOutcome::Granted(grant)));
            }
            Ok(AcquireAllReply::Busy(index)) => Ok(is_trusted.then_some(MultiOutcome::Busy(index))),
            Err(error) => Err(error),
        };
        for (attempt, before) in attempts.iter_mut().zip(before) {
            attempt.rollback = match &result {
                Ok(_) => before,
                Err(error) => before.after(error),
            };
        }
        result
    }

    async fn wait_out_grace_period(&self) -> Result<()> {
        while let Some(period) = self.waiters.backend().grace_period() {
            let interval = match (period, self.in_grace_period) {
                (GracePeriod::Promotion(_), _) => GracePeriod::PROMOTION_POLL_INTERVAL,
                (GracePeriod::Settling(_), GracePeriodPolicy::Wait) => CLOCK_CHECK_INTERVAL,
                (GracePeriod::Settling(_), GracePeriodPolicy::Fail) => {
                    return Err(Error::Unreachable(period.cause()));
                }
            };
            sleep(period.end().remaining().min(interval)).await;
        }
        Ok(())
    }

    /// The priority of the next request of a call with this `schedule`.
    pub fn priority(&self, schedule: &Schedule) -> Priority {
        if !self.needs_rollback() {
            schedule.priority(self.replies == 0)
        } else if self.replies > 0 && !self.history.was_contended {
            // Its grants have expired on arrival. Unlimited retries would keep the server that slow.
            Priority::Resumed
        } else {
            Priority::FollowUp
        }
    }

    async fn admit(&mut self, priority: Priority) -> Result<Permit> {
        self.await_reply();
        let permit = self.waiters.admit(slice::from_ref(&self.key), priority).await?;
        Ok(permit.for_lease(Some(self.waiter.ttl)))
    }

    /// Records that a request is due, although it may have to wait for the congestion window.
    fn await_reply(&mut self) {
        self.history.was_retried = self.replies > 0 || self.awaiting_reply_since.is_some();
        self.awaiting_reply_since.get_or_insert_with(BootInstant::now);
    }

    /// Records that a request is being sent. Returns the previous rollback state.
    fn record_request(&mut self) -> RollbackState {
        let before = self.rollback;
        if before == RollbackState::NotNeeded {
            self.rollback = RollbackState::Needed;
        }
        before
    }

    fn record_reply(&mut self, is_busy: bool) {
        self.replies += 1;
        self.awaiting_reply_since = None;
        if is_busy { self.mark_busy() } else { self.clear_busy() }
    }

    /// Applies the result of a request. `before` is the rollback state from before it was sent.
    fn handle_result(
        &mut self,
        result: Result<AcquireReply>,
        before: RollbackState,
        sent_at: BootInstant,
    ) -> Result<Reply> {
        if let Ok(reply) = &result {
            self.record_reply(!matches!(reply, AcquireReply::Held(_)));
        }
        match result {
            Ok(AcquireReply::Held(token)) => {
                // A grant must be released or renewed under the id that it was given to.
                self.rollback_by = RollbackBy::Attempt;
                let grant = Grant { token, since: sent_at, ttl: self.waiter.ttl };
                if !self.check_grant(&grant)? {
                    return Ok(Reply::ExpiredGrant);
                }
                Ok(Reply::Decided(Outcome::Granted(grant)))
            }
            Ok(AcquireReply::Waiting(view, Some(ticket))) => {
                Ok(Reply::Decided(Outcome::Queued(view, ticket)))
            }
            Ok(AcquireReply::Polling(position)) => Ok(Reply::Decided(Outcome::Polling(position))),
            Ok(rejection) => {
                self.rollback = before;
                Ok(match rejection {
                    AcquireReply::SplitVote => Reply::SplitVote,
                    AcquireReply::NoQueue if take(&mut self.history.may_block_itself) => {
                        Reply::SplitVote
                    }
                    AcquireReply::NoQueue => Reply::Decided(Outcome::NoQueue),
                    _ => Reply::Decided(Outcome::Busy),
                })
            }
            Err(error) => {
                (self.rollback, self.history.may_block_itself) = match self.rollback_by {
                    RollbackBy::Attempt => (before.after(&error), false),
                    RollbackBy::Backend => (before, true),
                };
                Err(error)
            }
        }
    }

    /// Returns whether `grant` is still valid. An expired grant does not show who holds the lock
    /// now, but another request renews it. A second expired grant in a row is an error.
    fn check_grant(&mut self, grant: &Grant) -> Result<bool> {
        let previous = replace(&mut self.last_reply, LastReply::None);
        if !grant.valid_until().has_passed() {
            return Ok(true);
        }
        diagnostics::warn(Warning::ShortTtl {
            ttl: grant.ttl,
            took: BootInstant::now() - grant.since,
        });
        if previous == LastReply::ExpiredGrant {
            return Err(expired_grant());
        }
        self.last_reply = LastReply::ExpiredGrant;
        Ok(false)
    }
}

/// The error for a grant whose lease had expired on arrival.
pub fn expired_grant() -> Error {
    let cause = "no reply was read within the ttl; the event loop may have been blocked";
    Error::Unknown(Cause::new(cause))
}

/// Parking.
impl<B: Backend> Attempt<B> {
    /// Whether every request got a reply and the last one created a queue entry. Only then can
    /// [`unparked`](Self::unparked) restore the attempt.
    pub fn can_park(&self) -> bool {
        // No `..`, so that a new field cannot be forgotten here and in `unparked`.
        matches!(
            self,
            Attempt {
                waiters: _,
                key: _,
                waiter: _,
                sequence: _,
                replies: _,
                in_grace_period: GracePeriodPolicy::Wait,
                rollback: RollbackState::Needed,
                rollback_by: RollbackBy::Attempt,
                last_reply: LastReply::Busy,
                history: History {
                    was_contended: true,
                    was_retried: _,
                    has_queued: true,
                    may_block_itself: false
                },
                awaiting_reply_since: None,
            }
        )
    }

    /// Transfers the queue entry to a parked waiter, so that dropping this attempt does nothing.
    pub fn park(&mut self) {
        (self.rollback, self.history.has_queued) = (RollbackState::NotNeeded, false);
    }

    /// Restores an attempt that was [parked](Self::park).
    pub fn unparked(
        waiters: Arc<Waiters<B>>,
        key: SharedStr,
        waiter: Waiter,
        sequence: Sequence,
        replies: u64,
    ) -> Self {
        let mut attempt =
            Attempt::with_sequence(waiters, key, waiter, sequence, GracePeriodPolicy::Wait);
        attempt.replies = replies;
        attempt.rollback = RollbackState::Needed;
        attempt.last_reply = LastReply::Busy;
        attempt.history = History { was_contended: true, has_queued: true, ..History::default() };
        attempt
    }
}

/// Ending the attempt.
impl<B: Backend> Attempt<B> {
    /// Whether the attempt may have the lock or a queue entry.
    pub fn needs_rollback(&self) -> bool {
        self.rollback != RollbackState::NotNeeded
    }

    /// Returns the waiter if one of its requests never got a reply. That request may still execute,
    /// even after the lock is released.
    pub fn unacknowledged_waiter(&self) -> Option<Waiter> {
        (self.rollback == RollbackState::MayArriveLate).then(|| self.waiter.clone())
    }

    /// Ends the attempt without a rollback, because its lock is now in the lease table. Returns the
    /// lock's id.
    pub fn keep(mut self) -> SharedStr {
        (self.rollback, self.history.may_block_itself) = (RollbackState::NotNeeded, false);
        self.waiter.id.clone()
    }

    /// Rolls back in the background, and continues under a new id. The returned future completes
    /// when the rollback is done.
    pub fn roll_back(&mut self) -> RollbackDone {
        let ttl = self.waiter.ttl;
        let requests = match (self.rollback, self.awaiting_reply_since) {
            (RollbackState::MayArriveLate, _) => Requests::Lost,
            (_, Some(_)) => Requests::InFlight,
            (_, None) => Requests::Completed,
        };
        let policy = match self.rollback_by {
            // This only makes later calls wait for one operation that follows the backend's rollback.
            RollbackBy::Backend => Rollback::once(),
            RollbackBy::Attempt if self.history.has_queued => {
                Rollback::for_queue_entry(ttl, requests)
            }
            RollbackBy::Attempt => Rollback::new(ttl, requests),
        };
        self.rollback = RollbackState::NotNeeded;
        // With a new id, this rollback cannot affect a later request.
        let waiter = self.rotate_id();
        self.waiters.roll_back_in_order(self.sequence, &self.key, waiter, policy)
    }

    /// Continues under a new id. Returns the waiter with the old id.
    fn rotate_id(&mut self) -> Waiter {
        self.rollback_by = RollbackBy::Attempt;
        let next = Waiter { id: id::another(&self.waiter.id), ..self.waiter.clone() };
        replace(&mut self.waiter, next)
    }
}

impl<B: Backend> Drop for Attempt<B> {
    fn drop(&mut self) {
        if self.needs_rollback() || self.history.may_block_itself {
            // The lock really was busy for every call that started while this one was queued. Those
            // calls need not wait for this rollback, or they would wait for one after another.
            if self.history.has_queued && self.last_reply == LastReply::Busy {
                self.sequence = next_sequence();
            }
            self.roll_back();
        } else if self.history.has_queued {
            self.waiters.forget(&self.key, &self.waiter.id);
        }
    }
}
