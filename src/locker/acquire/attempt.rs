//! The attempts of one acquire call, and the clean-up if nobody takes their result.
//!
//! **Every step is safe to repeat with the same id.** An acquire call uses one id for all its
//! attempts, and the script answers "ours" when the holder has that id. So no lost reply, reconnect
//! or retry ever locks a caller out by its own lock. If a server carries out a repeated acquire
//! after an extension, the lock does not get shorter. A forced release has no id, so it is not
//! repeated when its outcome is unknown: it could hit the next holder.
//!
//! **A failed call locks nobody out.** `Claim` knows whether an attempt may have been granted.
//! Dropping it (after an error, a deadline, an abort, or the end of a worker) releases the id in
//! the background (`undo.rs` says for how long). So there is only one way to stop waiting: drop the
//! future.
//!
//! **A grant that took longer than its lease counts as no answer.** So the caller asks once more,
//! under the same id, which renews the lock. The lease is the ttl less 1 % and 2 ms, counted from
//! before the attempt was sent. A grant may also wait in the mailbox until its lease is over,
//! because the event loop is blocked. Then the lock is given back, and the call asks again, at least
//! once.

use std::sync::Arc;

use tokio::time::sleep;

use crate::backend::{Acquired, Backend, SharedStr, Ticket, View, Wait, Waiter};
use crate::clock::{BootInstant, CLOCK_CHECK_INTERVAL};
use crate::diagnostics;
use crate::diagnostics::Warning;
use crate::error::{Cause, Error, Result};
use crate::id;
use crate::lease::Grant;
use crate::retry::MIN_REPLY_TIMEOUT;
use crate::retry::Rollback;
use crate::waiters::local_queue::Sequence;
use crate::waiters::table::next_sequence;
use crate::waiters::{RollbackDone, Waiters};

pub mod multi;
mod queued;
mod stake;

use crate::retry::SplitVoteBackoff;
use stake::Stake;

/// Tries to acquire one key under one id, which makes every attempt safe to repeat: if one was
/// carried out but its answer was lost, the next one finds that the lock is ours. Where the store
/// undoes attempts itself, each attempt has its own id.
///
/// Dropping a claim gives back the lock or the place in the queue that it may have. So a caller
/// that stops waiting (a deadline, an abort, a thread that ends) locks nobody out.
#[derive(Debug)]
pub struct Claim<B: Backend> {
    waiting: Arc<Waiters<B>>,
    key: SharedStr,
    waiter: Waiter,
    stake: Stake,
    attempts: u64,
    /// Whether the store said last that others have the lock, and whether it ever did.
    is_taken: bool,
    was_taken: bool,
    /// Since when a question has had no answer.
    asked: Option<BootInstant>,
    order: Sequence,
    /// Whether an attempt asked for a place in the queue.
    has_queued: bool,
    /// Whether to wait, rather than fail, while the store [settles](Backend::settles_until).
    is_patient: bool,
    /// Whether the store undoes the last attempt itself, now or later, unless it was granted.
    is_undone: bool,
    /// Whether an attempt failed that the store undoes: until that is done, others seem to have the lock.
    is_in_own_way: bool,
    /// Whether the last answer was a grant whose lease was over.
    was_stale: bool,
}

/// The outcome of an attempt.
#[derive(Debug)]
pub enum Attempt {
    /// The lock is ours.
    Held(Grant),
    /// Somebody else holds it or comes first.
    Busy,
    /// We are in the queue with this ticket.
    Queued(View, Ticket),
    /// Somebody else holds it, and this server has no queue.
    NoQueue,
}

impl Attempt {
    /// Whether the store has a queue, if this answer says so.
    pub fn has_queue(&self) -> Option<bool> {
        match self {
            Attempt::Held(Grant { token: None, .. }) => None,
            attempt => Some(!matches!(attempt, Attempt::NoQueue)),
        }
    }

    /// Whether the lock is ours or refused, rather than waited for in the queue.
    fn is_final(&self) -> bool {
        !matches!(self, Attempt::Queued(..))
    }
}

/// What a single question came to.
enum Reply {
    Is(Attempt),
    /// Nobody has a majority.
    Tie,
    /// The lock is ours, but its lease was over when we heard of it.
    Stale,
}

impl<B: Backend> Claim<B> {
    /// A claim on `key` for `waiter`, whose id must be new. `is_patient`: the caller would wait for
    /// the lock.
    pub fn new(waiting: Arc<Waiters<B>>, key: SharedStr, waiter: Waiter, is_patient: bool) -> Self {
        Claim::of(waiting, key, waiter, next_sequence(), is_patient)
    }

    fn of(
        waiting: Arc<Waiters<B>>,
        key: SharedStr,
        waiter: Waiter,
        order: Sequence,
        is_patient: bool,
    ) -> Self {
        Claim {
            waiting,
            key,
            waiter,
            stake: Stake::Nothing,
            attempts: 0,
            is_taken: false,
            was_taken: false,
            asked: None,
            order,
            has_queued: false,
            is_patient,
            is_undone: false,
            is_in_own_way: false,
            was_stale: false,
        }
    }

    /// Asks once, but once more after a [stale grant](Self::is_in_time), and a few times in
    /// a tie. While the store settles, it does not ask, and ignores any other answer than a place in
    /// the queue: the lock may have a holder that the store has forgotten, and the holder that the
    /// store names may never have been told.
    pub async fn attempt(&mut self, wait: Wait) -> Result<Attempt> {
        let mut tie = SplitVoteBackoff::default();
        loop {
            self.settled().await?;
            let sent = BootInstant::now();
            match self.ask(wait, sent).await? {
                Reply::Is(attempt)
                    if attempt.is_final() && self.waiting.grace_period_error().is_some() => {}
                Reply::Is(attempt) => {
                    self.was_taken |= !matches!(attempt, Attempt::Held(_));
                    return Ok(attempt);
                }
                Reply::Tie => {
                    let pause = tie.next_delay(BootInstant::now() - sent, rand::random());
                    if tie.is_at_max() {
                        self.was_taken = true;
                        return Ok(Attempt::NoQueue);
                    }
                    sleep(pause).await;
                }
                Reply::Stale => {}
            }
        }
    }

    async fn settled(&self) -> Result<()> {
        while let Some(until) = self.waiting.backend().grace_period_end() {
            match self.waiting.grace_period_error() {
                Some(error) if !self.is_patient => return Err(error),
                _ => sleep(until.remaining().min(CLOCK_CHECK_INTERVAL)).await,
            }
        }
        Ok(())
    }

    async fn ask(&mut self, wait: Wait, sent: BootInstant) -> Result<Reply> {
        if self.is_undone {
            self.renew_id();
        }
        self.is_undone = self.waiting.backend().is_quorum();
        self.has_queued |= wait == Wait::JoinQueue;
        let mut before = self.asks(sent);
        let answer = self.waiting.acquire(&self.key, &self.waiter, wait).await;
        // With an answer, it has left the queue.
        if wait == Wait::LeaveQueue && before == Stake::Pending && answer.is_ok() {
            before = Stake::Nothing;
        }
        self.answered(answer, before, sent)
    }

    /// Asks for the lock, whoever holds it; as often as [`attempt`](Self::attempt) does, and not
    /// while the store settles.
    pub async fn steal(&mut self) -> Result<Grant> {
        loop {
            self.settled().await?;
            let sent = BootInstant::now();
            let before = self.asks(sent);
            let answer = self.waiting.backend().steal(&self.key, &self.waiter).await;
            match self.answered(answer, before, sent)? {
                Reply::Is(Attempt::Held(grant)) if self.waiting.grace_period_error().is_none() => {
                    return Ok(grant);
                }
                _ => {}
            }
        }
    }

    /// Notes that a question is sent now. Returns the stake before.
    fn asks(&mut self, sent: BootInstant) -> Stake {
        self.asked.get_or_insert(sent);
        let before = self.stake;
        if before == Stake::Nothing {
            self.stake = Stake::Pending;
        }
        before
    }

    /// Notes that the store answered.
    fn hears(&mut self, is_taken: bool) {
        self.attempts += 1;
        self.asked = None;
        self.is_taken = is_taken;
        self.was_stale &= !is_taken;
    }

    fn answered(
        &mut self,
        answer: Result<Acquired>,
        before: Stake,
        sent: BootInstant,
    ) -> Result<Reply> {
        if let Ok(answer) = &answer {
            self.hears(!matches!(answer, Acquired::Held(_)));
        }
        match answer {
            Ok(Acquired::Held(token)) => {
                // It has to be undone, or asked for again, under the id that got it.
                self.is_undone = false;
                let grant = Grant { token, since: sent, ttl: self.waiter.ttl };
                if !self.is_in_time(&grant)? {
                    return Ok(Reply::Stale);
                }
                Ok(Reply::Is(Attempt::Held(grant)))
            }
            Ok(Acquired::Waiting(view, Some(ticket))) => {
                Ok(Reply::Is(Attempt::Queued(view, ticket)))
            }
            Ok(answer) => {
                self.stake = before;
                Ok(match answer {
                    Acquired::SplitVote => Reply::Tie,
                    Acquired::NoQueue if std::mem::take(&mut self.is_in_own_way) => Reply::Tie,
                    Acquired::NoQueue => Reply::Is(Attempt::NoQueue),
                    _ => Reply::Is(Attempt::Busy),
                })
            }
            Err(error) => {
                self.is_in_own_way = self.is_undone;
                self.stake = if self.is_undone { before } else { before.after(&error) };
                Err(error)
            }
        }
    }

    /// Whether a grant came before its lease was over. If not, it says nothing of who has the lock
    /// now, but asking once more renews it. If that grant is stale, too, it is an error.
    fn is_in_time(&mut self, grant: &Grant) -> Result<bool> {
        if !grant.valid_until().has_passed() {
            self.was_stale = false;
            return Ok(true);
        }
        diagnostics::warn(Warning::ShortTtl {
            ttl: grant.ttl,
            took: BootInstant::now() - grant.since,
        });
        self.was_stale = !self.was_stale;
        if self.was_stale { Ok(false) } else { Err(expired_grant()) }
    }

    /// The key of the lock.
    pub fn key(&self) -> &SharedStr {
        &self.key
    }

    /// The waiter that asks for it.
    pub fn waiter(&self) -> &Waiter {
        &self.waiter
    }

    /// Its number in the order of the calls of this process.
    pub fn order(&self) -> Sequence {
        self.order
    }

    /// How often the server has answered.
    pub fn attempts(&self) -> u64 {
        self.attempts
    }

    /// Whether others have the lock: the store said so last, and answers still.
    pub fn is_busy(&self) -> bool {
        self.is_taken
            && self.asked.is_none_or(|asked| BootInstant::now() - asked < MIN_REPLY_TIMEOUT)
    }

    /// Notes that one who asked for all in its line was told that the lock is taken.
    pub fn was_refused_with_others(&mut self) {
        self.was_taken = true;
    }

    /// Whether others had the lock at some time since the call began.
    pub fn was_contended(&self) -> bool {
        self.was_taken
    }

    /// The lock may have been handed to this caller, which has to ask.
    pub fn may_be_ours(&mut self) {
        self.is_taken = false;
    }

    /// Whether this claim may have the lock or a place in the queue.
    pub fn is_open(&self) -> bool {
        self.stake != Stake::Nothing
    }

    /// The waiter, if one of its attempts was never answered: that may still be carried out, even
    /// after the lock is released.
    pub fn unanswered(&self) -> Option<Waiter> {
        (self.stake == Stake::Lost).then(|| self.waiter.clone())
    }

    /// Ends the claim without undoing anything, because its lock is now among the holds. Returns
    /// the id.
    pub fn keep(mut self) -> SharedStr {
        (self.stake, self.is_in_own_way) = (Stake::Nothing, false);
        self.waiter.id.clone()
    }

    /// Gives back what it may have, in the background, and continues under a new id. Returns what ends once
    /// that is done.
    pub fn roll_back(&mut self) -> RollbackDone {
        let (ttl, lost) = (self.waiter.ttl, self.stake == Stake::Lost);
        let undo = match (self.is_undone, self.has_queued) {
            // The store sees to it. This only makes later calls wait for one step behind that.
            (true, _) => Rollback::once(),
            (false, true) => Rollback::for_queue_entry(ttl, lost),
            (false, false) => Rollback::new(ttl, lost),
        };
        self.stake = Stake::Nothing;
        // Undoing this attempt must not undo a later one.
        let waiter = self.renew_id();
        self.waiting.roll_back_in_order(self.order, &self.key, waiter, undo)
    }

    /// Continues under a new id. Returns the waiter with the old one.
    fn renew_id(&mut self) -> Waiter {
        self.is_undone = false;
        let next = Waiter { id: id::another(&self.waiter.id), ..self.waiter.clone() };
        std::mem::replace(&mut self.waiter, next)
    }
}

/// The error for a stale grant: a lock that nobody heard of before its lease was over.
pub fn expired_grant() -> Error {
    Error::Unknown(Cause::new("none was read within the ttl; the event loop may have been blocked"))
}

impl<B: Backend> Drop for Claim<B> {
    fn drop(&mut self) {
        if self.is_open() || self.is_in_own_way {
            // For all who called while it queued, the lock was taken. They would wait for one leaver after the other.
            if self.has_queued && self.is_taken {
                self.order = next_sequence();
            }
            self.roll_back();
        } else if self.has_queued {
            self.waiting.forget(&self.key, &self.waiter.id);
        }
    }
}
