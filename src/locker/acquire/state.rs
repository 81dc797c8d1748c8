//! One call that wants a lock: when it asks, how long it waits, and what it is told.
//!
//! **"Taken" needs an answer.** At its deadline, a call says "taken" only if the store said so since
//! the call began and is not failing now; otherwise the call fails. A question that has been open for
//! a second is a failure, too. And what the store said before the caller may have been handed the
//! lock does not count. The call also fails while a server that took over is settling: the holder
//! there may be a caller who was never told about the lock.
//!
//! **Only the first of a line polls.** Where there is no queue, a thousand callers in one process
//! cost one try per `retryDelay`. A release in the same process makes the first of the line try at
//! once; that try is outside the schedule, so `maxRetries` keeps its meaning. A schedule with a
//! limit keeps to multiples of `retryDelay` from the start of the call, so it ends on time; its
//! last answer is awaited for up to a second more, or a slow but healthy Redis would turn the `N +
//! 1` tries of version 2 into errors.
//!
//! **A process that messages do not reach polls, too.** The server would pass its waiters over. As
//! soon as messages do reach it, all who stand in line join the queue, in their order. Once messages stop,
//! those who have a place there stand in line again, before all later callers, and keep their place for when
//! messages come back. That none come is no reason to call a lock that is taken an error, since the answers
//! to other steps still do.

use std::time::Duration;

use tokio::time::Instant;

use super::leaving::{Leaving, begins_at};
pub use super::outcome::{End, told};
use super::schedule::Schedule;
use super::sight::Sight;
use super::standing::Standing;
use crate::error::Error;
use crate::lease::Grant;
use crate::retry::{Failure, MIN_REPLY_TIMEOUT, RetryBudget};
use crate::waiters::entries::WaiterEvent;
use crate::waiters::local_queue::{LocalQueue, RequestKind, Rule, Sequence};

/// How often a caller whose time is over looks whether the store settles.
const LOOK: Duration = Duration::from_millis(100);

/// What a call does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// It puts this question.
    Ask(RequestKind),
    /// It waits until somebody wakes it, or until then.
    Wait(Option<Instant>),
    /// It waits until messages reach this process, or that takes longer than expected.
    Listen,
    /// It has the lock.
    Hold(Grant),
    /// It ends without the lock.
    End(End),
}

/// One call that wants a lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Call {
    /// Where its caller stands.
    pub standing: Standing,
    schedule: Schedule,
    patience: RetryBudget,
    /// Whether it asks for nothing before messages reach this process.
    lines_up: bool,
    doing: Doing,
    /// Whether others had their turn before it since it last asked.
    has_stood: bool,
    /// Whether it has just heard that the store has handed it the lock.
    is_handed: bool,
    leaving: Leaving,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Doing {
    /// It waits for its turn to ask.
    Stands,
    /// Its time is over: until then, an answer to anybody's question is enough for it.
    Listens(Instant),
    /// It has asked.
    Asks {
        since: Instant,
        /// It was called, so this question comes on top of its schedule.
        is_called: bool,
        /// It stays in line until there is an answer.
        for_all: bool,
    },
    /// The lock was taken; its next try is due then, or once it can have a place in the queue.
    Rests(Instant),
    /// It has failed, and tries again then.
    Pauses(Instant),
}

impl Call {
    /// The call with this number. `shares`: others may hold the lock at the same time. `lines_up`: it asks
    /// for nothing before messages reach this process.
    pub fn new(
        order: Sequence,
        shares: bool,
        schedule: Schedule,
        patience: Duration,
        lines_up: bool,
    ) -> Self {
        Call {
            standing: Standing::new(order, shares),
            schedule,
            patience: RetryBudget::new(patience),
            lines_up,
            doing: Doing::Stands,
            has_stood: false,
            is_handed: false,
            leaving: Leaving::default(),
        }
    }

    /// The same call once it was given a place in the store's queue, and has stepped out of line.
    pub fn with_place(mut self) -> Self {
        self.patience.reset();
        (self.standing.has_place, self.has_stood) = (true, true);
        self
    }

    /// What it does now.
    pub fn next(&mut self, line: &mut LocalQueue, sight: &impl Sight, now: Instant) -> Next {
        let next = self.look(line, sight, now);
        let deadline = self.schedule.deadline();
        match next {
            Next::Wait(_) | Next::Listen if deadline.is_some_and(|end| end <= now) => {
                Next::End(self.told(line, sight, now))
            }
            Next::Wait(until) => Next::Wait([until, deadline].into_iter().flatten().min()),
            next => next,
        }
    }

    fn look(&mut self, line: &mut LocalQueue, sight: &impl Sight, now: Instant) -> Next {
        if self.leaving.is_done {
            return self.waits_until(self.schedule.wait_end(), line, sight, now);
        }
        // After trouble, it asks whether it still has its place.
        if self.standing.has_place && sight.hears() && self.patience.failure().is_none() {
            self.standing.step_out(line);
            // Whoever has left hears no more of the store's silence.
            let is_silent = sight.trouble().is_some();
            let end = self.schedule.wait_end();
            let leaves = if is_silent { end } else { self.makes_way_at(end, line) };
            if leaves.is_some_and(|at| at <= now) && end > Some(now) {
                self.standing.give_up_place(line);
                self.leaving.has_begun = true;
                return self.ask(RequestKind::LeaveQueue, false, line, now);
            }
            return self.waits_until(leaves, line, sight, now);
        }
        // It passes nobody, and the lock is not kept for it until its next try.
        if std::mem::take(&mut self.is_handed) && !sight.hears() {
            return self.ask(RequestKind::TryOnce, true, line, now);
        }
        // Whether it tries for others, outside its schedule.
        let mut is_called = false;
        match self.doing {
            Doing::Asks { .. } => return Next::Wait(None),
            Doing::Pauses(until) if now < until => return Next::Wait(Some(until)),
            Doing::Rests(own) => {
                let due = line.next_try(own);
                if now < due
                    && !line.is_attempt_requested(self.standing.order)
                    && !sight.has_queue()
                {
                    return Next::Wait(Some(due));
                }
                is_called = now < own;
            }
            _ => {}
        }
        let question = self.question(sight);
        let waits_for_messages =
            self.lines_up && !self.standing.has_place && sight.expects_messages();
        let would_pass = !sight.hears() && line.has_queued_before(self.standing.order);
        let waits = waits_for_messages || would_pass || !line.is_empty();
        if waits || self.asks_for_all(question, line) {
            self.stand(line);
        }
        if waits_for_messages {
            return Next::Listen;
        }
        if line.may_send(self.standing.order, question) && !would_pass {
            let end = self.makes_way_at(self.schedule.deadline(), line);
            // Who has a place keeps it, so others would pass it there.
            let polls = question == RequestKind::TryOnce && !self.standing.has_place;
            if polls && end.is_some_and(|end| end <= now) {
                // It would be gone before the answer, and what that brings would have to be undone first.
                let told = self.told(line, sight, now);
                self.standing.step_out(line);
                if told != End::Taken {
                    return Next::End(told);
                }
                self.leaving.is_done = true;
                return self.waits_until(self.schedule.deadline(), line, sight, now);
            }
            return self.ask(question, is_called, line, now);
        }
        if !std::mem::replace(&mut self.has_stood, true) && self.schedule.deadline().is_some() {
            // Its first try, which another makes for it.
            line.request_attempt();
        }
        if let Some(trouble) = line.blocking_failure(self.standing.order).cloned() {
            return match self.patience.inherit(trouble, self.schedule.started(), now) {
                Ok(()) => Next::Wait(Some(now + self.patience.remaining(now))),
                Err(error) => Next::End(End::Failed(error)),
            };
        }
        match (self.doing, self.schedule.wait_end()) {
            (Doing::Listens(end), _) => {
                // What others are told does not say what became of its own question, if that was lost. Its turn
                // to ask again comes soon, unless those before it poll for good.
                let is_lost = self.patience.failure().is_some();
                let asks_again = is_lost && (sight.has_queue() || !sight.hears());
                let is_answered = line.busy_replies(self.standing.order) > 0;
                // Whoever asks for all has no answer while the store settles.
                let end = if is_answered && !asks_again || sight.trouble().is_some() {
                    now
                } else if is_answered {
                    end.min(now + MIN_REPLY_TIMEOUT)
                } else {
                    end
                };
                self.doing = Doing::Listens(end);
                match self.waits_until(Some(end), line, sight, now) {
                    Next::Wait(_) => Next::Wait(Some(end.min(now + LOOK))),
                    next => next,
                }
            }
            (_, Some(end)) if end <= now => {
                line.await_any_reply(self.standing.order);
                self.doing = Doing::Listens(now + self.patience.limit());
                Next::Wait(Some(now + LOOK))
            }
            (_, end) => Next::Wait(end),
        }
    }

    /// When it [makes way](super::leaving) if its time is over at `end`.
    fn makes_way_at(&self, end: Option<Instant>, line: &LocalQueue) -> Option<Instant> {
        Some(begins_at(self.schedule.started(), end?, line.round_trip()))
    }

    fn question(&self, sight: &impl Sight) -> RequestKind {
        match self.schedule.waits() && sight.has_queue() {
            true if self.leaving.has_begun => RequestKind::LeaveQueue,
            true => RequestKind::JoinQueue,
            false => RequestKind::TryOnce,
        }
    }

    /// Whether it stays in line while it asks, and holds up all behind it.
    fn asks_for_all(&self, question: RequestKind, line: &LocalQueue) -> bool {
        let polls = self.schedule.waits() && question == RequestKind::TryOnce;
        (polls && line.keeps(Rule::OneForAll))
            || (line.failure().is_some() && line.keeps(Rule::Failure))
    }

    fn ask(
        &mut self,
        question: RequestKind,
        is_called: bool,
        line: &mut LocalQueue,
        now: Instant,
    ) -> Next {
        if std::mem::take(&mut self.has_stood) {
            self.schedule.skip_missed(now);
            let began = self.schedule.started();
            if let Some(trouble) = line.failure().cloned()
                && let Err(error) = self.patience.inherit(trouble, began, now)
            {
                return Next::End(End::Failed(error));
            }
        }
        let for_all = self.asks_for_all(question, line);
        self.doing = Doing::Asks { since: now, is_called, for_all };
        Next::Ask(question)
    }

    /// Waits until `end`, if there is one, and then is told.
    fn waits_until(
        &self,
        end: Option<Instant>,
        line: &LocalQueue,
        sight: &impl Sight,
        now: Instant,
    ) -> Next {
        match end {
            Some(end) if end <= now => Next::End(self.told(line, sight, now)),
            end => Next::Wait(end),
        }
    }

    /// Its question is on its way: the next caller may ask, unless this one asks for all.
    pub fn sent(&mut self, line: &mut LocalQueue) {
        match self.doing {
            Doing::Asks { since, for_all: true, .. } => {
                line.sent_for_all(self.standing.order, since)
            }
            _ => self.standing.step_out(line),
        }
    }

    /// It has a place in the store's queue.
    pub fn queued(&mut self, line: &mut LocalQueue, now: Instant) {
        self.is_answered(line, now);
        self.standing.take_place(line);
        (self.has_stood, self.doing) = (true, Doing::Stands);
    }

    /// It was told that the lock is taken. Returns what its caller is told, if that was its last try.
    pub fn refused(&mut self, line: &mut LocalQueue, now: Instant) -> Option<End> {
        self.is_answered(line, now);
        let is_called = matches!(self.doing, Doing::Asks { is_called: true, .. });
        if self.leaving.has_begun {
            // Its caller is told so only when its time is over.
            self.standing.step_out(line);
            self.leaving.is_done = true;
            return None;
        }
        if !is_called && self.schedule.tried() {
            return Some(End::Taken);
        }
        self.stand(line);
        self.doing = Doing::Rests(self.schedule.next_try(line.last_reply().unwrap_or(now)));
        None
    }

    fn is_answered(&mut self, line: &mut LocalQueue, now: Instant) {
        self.patience.reset();
        line.found_busy(self.standing.order, self.schedule.waits(), now - self.asked(now), now);
    }

    /// When it asked, if it did.
    fn asked(&self, now: Instant) -> Instant {
        if let Doing::Asks { since, .. } = self.doing { since } else { now }
    }

    /// Its question has failed. Returns what its caller is told, if another try is useless. From now on the
    /// callers of this process try one after the other, until one is answered.
    pub fn failed(
        &mut self,
        error: Error,
        line: &mut LocalQueue,
        now: Instant,
        jitter: f64,
    ) -> Option<End> {
        let borne = self.patience.record(error, self.asked(now), now);
        self.stand(line);
        line.failed(self.standing.order, self.patience.failure().cloned());
        self.doing =
            Doing::Pauses(now + self.patience.next_delay(now, self.schedule.deadline(), jitter));
        borne.err().map(End::Failed)
    }

    /// There is news from the queue, where it has no place any more. `must_ask`: too little is left of the
    /// grant, or it is not proven. Then the caller asks again, which renews the lock if it is still its own.
    pub fn hears(
        &mut self,
        news: WaiterEvent,
        must_ask: bool,
        line: &mut LocalQueue,
    ) -> Option<Next> {
        self.standing.give_up_place(line);
        match news {
            WaiterEvent::Granted(grant) if !must_ask => Some(Next::Hold(grant)),
            WaiterEvent::Granted(_) | WaiterEvent::Provisional => {
                self.is_handed = true;
                None
            }
            WaiterEvent::Requeue => None,
            WaiterEvent::Failed(error) => Some(Next::End(End::Failed(error))),
        }
    }

    /// What its caller is told now that its time is over.
    pub fn told(&self, line: &LocalQueue, sight: &impl Sight, now: Instant) -> End {
        let of_another = line.failure().cloned().map(Failure::into_shared_error);
        // Nobody asks while the store settles, so what went wrong with the last question may be long past.
        let trouble = sight.trouble().or_else(|| self.patience.error()).or(of_another);
        let silence = line.in_flight_since().map(|since| now - since);
        let silence = silence.filter(|silence| *silence >= MIN_REPLY_TIMEOUT);
        let is_told =
            self.leaving.is_done || sight.is_taken() || line.busy_replies(self.standing.order) > 0;
        let is_taken = is_told && silence.is_none();
        told(trouble, is_taken, silence.unwrap_or(now - self.schedule.started()))
    }

    fn stand(&mut self, line: &mut LocalQueue) {
        self.standing.join(line, self.schedule.retry_delay());
    }

    /// When it tries, and when it ends.
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }
}
