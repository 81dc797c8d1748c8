//! The state machine of one acquire: when it sends a request, how long it waits, and what it
//! returns. It does no I/O. [`driver`](super::driver) runs it, and `tests/model/acquire.rs`
//! model-checks it.
//!
//! A call can wait in two queues: the *local queue* of its process, for its turn to send, and the
//! *backend's queue*, where its entry waits for a handoff.
//!
//! **"Busy" requires a reply.** At its deadline, a call returns "busy" only if the backend said so
//! during the call and is not failing now; otherwise it returns an error. A request that has been
//! in flight for a second counts as a failure. A reply from before a possible handoff to this call
//! does not count. The call also fails during the failover grace period, because the holder on the
//! new primary may be a caller that never learned of its grant.
//!
//! **A promotion only delays calls.** While Sentinel promotes a replica, calls wait in the local
//! queue, so they keep their order. A call in the backend's queue still returns "busy", unless its
//! heartbeat fails. Any other call whose wait ends then fails.
//!
//! **Only the head of the local queue polls.** In polling mode, a thousand callers in one process
//! cost one request per `retryDelay`. A release in the same process makes the head try at once.
//! That try is unscheduled, so `maxRetries` keeps its meaning. A schedule with a retry limit keeps
//! to multiples of `retryDelay` from the start of the call, so it ends on time. Its last reply is
//! awaited for up to one more second, or a slow but healthy Redis would turn version 2's `N + 1`
//! tries into errors.
//!
//! **A process without Pub/Sub polls too,** because the backend would skip its waiters. Once the
//! subscription is active, all calls in the local queue join the backend's queue in order. If the
//! subscription is lost, calls with an entry return to the local queue ahead of later calls, and
//! keep the entry for when it is back. A missing subscription does not turn "busy" into an error,
//! since requests still get replies.
//!
//! **After a second without a grant, the polling head also joins the backend's queue.** Otherwise
//! overlapping readers, or a process with a backlog, would starve it. It stays the head, and its
//! polls serve as heartbeats: they keep the entry alive and find a handoff before it expires. The
//! lock is idle from a handoff until that poll, so a call polls faster near the front of a queue that
//! is moving.
//!
//! **Shared calls that poll together are served together.** Only the head has an entry, so its share
//! starts a turn of one second for the calls behind it. They go ahead of the waiters that joined
//! after they began, as if they had queued themselves.
//!
//! **A waiter withdraws about one round trip before its deadline.** The operation that removes its
//! entry also takes the lock if that was just handed off to it. Otherwise, under overload, the head
//! of the queue would always be about to give up, and the lock would pass from one departed waiter
//! to the next. For the same reason, a polling call sends no request whose reply would be too late.
//!
//! **With a retry limit, the withdrawal is the last try,** which finds a lock that became free without
//! a message. It is sent even after the wait has ended, because a nearby backend's round trip is below
//! the timer's resolution. A slow backend gets no overdue try, which would delay its recovery.

use std::mem::{replace, take};
use std::time::Duration;

use tokio::time::Instant;

use super::schedule::Schedule;
use crate::backend::GracePeriod;
use crate::error::{Cause, Error};
use crate::lease::Grant;
use crate::retry::{MIN_REPLY_TIMEOUT, RetryBudget};
use crate::waiters::entries::WaiterEvent;
use crate::waiters::local_queue::{LocalQueue, RequestKind, Rule, Sequence};

/// How often an overdue call checks whether a failover grace period has begun.
const OVERDUE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// A call withdraws at most this long before its deadline. A longer measured round trip may have
/// been caused by a blocked event loop, unless the backend is known to be slow.
const MAX_WITHDRAWAL_MARGIN: Duration = Duration::from_millis(100);
const MAX_SLOW_WITHDRAWAL_MARGIN: Duration = Duration::from_secs(1);

/// How long a local queue polls before its head joins the backend's queue. A handoff to a poller
/// leaves the lock idle until its next poll, so joining at once would cost throughput.
const POLL_TIME_BEFORE_QUEUEING: Duration = Duration::from_secs(1);

/// The shortest delay between the polls of the first waiter in the backend's queue.
const MIN_QUEUED_POLL_DELAY: Duration = Duration::from_millis(2);

/// The facts about the backend that the state machine reads.
pub trait BackendStatus {
    /// Whether the backend has a queue.
    fn has_queue(&self) -> bool;

    /// Whether a call can wait in the backend's queue without polling.
    fn can_queue(&self) -> bool {
        self.is_subscribed() && self.has_queue()
    }

    /// The longest time for which this call's queue entry may go unchecked.
    fn heartbeat_interval(&self) -> Duration;

    /// Whether this process receives Pub/Sub messages.
    fn is_subscribed(&self) -> bool;

    /// Whether the subscription is not active yet, but is expected shortly.
    fn is_subscription_pending(&self) -> bool;

    /// Whether the last reply to this call was "busy" and the backend is still responsive.
    fn is_busy(&self) -> bool;

    /// The error that keeps the backend from granting the lock or from notifying us, if any. A
    /// promotion is not an error.
    fn error(&self) -> Option<Error>;

    /// Whether requests wait in the process for a backend that keeps replying.
    fn is_slow(&self) -> bool;

    /// Whether a replica is being promoted; see [`GracePeriod::Promotion`].
    fn is_promoting(&self) -> bool;
}

/// What the driver must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Send this request.
    Send(RequestKind),
    /// Wait for a wake-up, at most until the given instant.
    Wait(Option<Instant>),
    /// Wait until the subscription is active or takes longer than expected.
    AwaitSubscription,
    /// Return the lock.
    Acquired(Grant),
    /// Return without the lock.
    GiveUp(GiveUpReason),
}

/// Why a call ends without the lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum GiveUpReason {
    /// Another caller holds the lock.
    Busy,
    /// The backend failed.
    Failed(Error),
    /// The backend has not replied for this long.
    TimedOut(Duration),
}

impl GiveUpReason {
    /// The reason for a call that has `waited` until its deadline. `is_busy` means that the backend
    /// replied "busy" during the call and is still responsive.
    pub fn at_deadline(error: Option<Error>, is_busy: bool, waited: Duration) -> Self {
        match error {
            Some(error) => GiveUpReason::Failed(error),
            None if is_busy => GiveUpReason::Busy,
            None => GiveUpReason::TimedOut(waited),
        }
    }
}

/// The state of one call that acquires one lock.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AcquireState {
    sequence: Sequence,
    /// Whether other callers may hold the lock at the same time.
    is_shared: bool,
    /// Whether the call sends nothing until the subscription is active.
    waits_for_subscription: bool,
    schedule: Schedule,
    budget: RetryBudget,
    phase: Phase,
    withdrawal: Withdrawal,
    is_in_local_queue: bool,
    entry: QueueEntry,
    /// The last reported position of a polled entry, and since when it has had it.
    position: Option<(u8, Instant)>,
    /// Whether the call has waited behind other calls since its last request.
    has_waited: bool,
    /// Whether the call has just learned of a handoff that it must confirm with a request.
    must_confirm_grant: bool,
}

/// Where a call is in its cycle of requests and retries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// Waiting for its turn to send.
    Ready,
    /// A request is in flight.
    InFlight {
        since: Instant,
        /// The request was made for another call, so it does not count as a scheduled try.
        is_unscheduled: bool,
        /// The request is on behalf of the whole local queue, which it blocks until the reply.
        for_all: bool,
    },
    /// The lock was busy. The next try is due at this instant, or as soon as the call can queue.
    RetryAt(Instant),
    /// A request failed. The call backs off until this instant.
    BackoffUntil(Instant),
    /// The wait ended before the call's turn came. Until this instant, a reply to any call of the
    /// local queue decides its result.
    Overdue(Instant),
}

/// A call's entry in the backend's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum QueueEntry {
    None,
    /// The call may have an entry, which only its own polls check. The last was sent then.
    Polled(Instant),
    /// The call has an entry that heartbeats and messages report on, or an unread event for it.
    Watched,
}

/// How far a call has withdrawn ahead of its deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Withdrawal {
    NotStarted,
    /// The call is making its last request, which removes its queue entry.
    Started,
    /// The lock was busy. The call sends nothing more and only waits for its deadline.
    Done,
}

impl AcquireState {
    /// The initial state. `is_shared` means that other callers may hold the lock at the same time.
    /// Transient errors are retried for up to `retry_limit`.
    pub fn new(
        sequence: Sequence,
        is_shared: bool,
        schedule: Schedule,
        retry_limit: Duration,
        waits_for_subscription: bool,
    ) -> Self {
        AcquireState {
            sequence,
            is_shared,
            waits_for_subscription,
            schedule,
            budget: RetryBudget::new(retry_limit),
            phase: Phase::Ready,
            withdrawal: Withdrawal::NotStarted,
            is_in_local_queue: false,
            entry: QueueEntry::None,
            position: None,
            has_waited: false,
            must_confirm_grant: false,
        }
    }

    /// Continues with the retry budget of an earlier request of the same call.
    pub fn with_budget(self, budget: RetryBudget) -> Self {
        AcquireState { budget, ..self }
    }

    /// The call's position in the order of this process's calls.
    pub fn sequence(&self) -> Sequence {
        self.sequence
    }

    /// The call's retry times and deadline.
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// Whether the call is in the local queue.
    pub fn is_in_local_queue(&self) -> bool {
        self.is_in_local_queue
    }

    /// Whether the call has an entry in the backend's queue that gets events, or an unread event.
    pub fn has_entry(&self) -> bool {
        self.entry == QueueEntry::Watched
    }

    /// Whether the call is in either queue, so that other calls can affect it.
    pub fn is_in_any_queue(&self) -> bool {
        self.is_in_local_queue || self.has_entry()
    }
}

/// Choosing the next action.
impl AcquireState {
    /// Advances the state machine. No wait that it returns goes past the deadline.
    pub fn next(
        &mut self,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        let action = self.transition(local, status, now);
        let deadline = self.schedule.deadline();
        match action {
            Action::Wait(_) | Action::AwaitSubscription
                if deadline.is_some_and(|end| end <= now) =>
            {
                Action::GiveUp(self.reason_at_deadline(local, status, now))
            }
            Action::Wait(until) => Action::Wait([until, deadline].into_iter().flatten().min()),
            action => action,
        }
    }

    fn transition(
        &mut self,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        if self.withdrawal == Withdrawal::Done {
            return self.wait_or_give_up(self.schedule.wait_end(), local, status, now);
        }
        // After a failure, the call must send a request to learn whether it still has its entry.
        if self.has_entry() && status.is_subscribed() && self.budget.failure().is_none() {
            return self.wait_for_handoff(local, status, now);
        }
        // Confirming a grant overtakes no other call, and the backend does not reserve the lock
        // until the next scheduled try.
        if take(&mut self.must_confirm_grant) && !status.is_subscribed() {
            return self.send(RequestKind::TryOnce, true, local, now);
        }
        match self.phase {
            Phase::InFlight { .. } => Action::Wait(None),
            Phase::BackoffUntil(until) if now < until => Action::Wait(Some(until)),
            Phase::RetryAt(scheduled) => self.retry_when_due(scheduled, local, status, now),
            Phase::Ready | Phase::BackoffUntil(_) | Phase::Overdue(_) => {
                self.send_in_order(false, local, status, now)
            }
        }
    }

    /// Waits in the backend's queue, and withdraws when the wait is about to end or has just ended.
    fn wait_for_handoff(
        &mut self,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        self.leave_local_queue(local);
        // While the backend fails, the call stays: without an entry it would no longer see the error.
        // During a promotion, it could not send the request that removes the entry.
        let must_stay = status.error().is_some() || status.is_promoting();
        let end = self.schedule.wait_end();
        let leave_at = if must_stay { end } else { self.withdrawal_time(end, local, status) };
        // Only a retry limit leaves time between the end of the wait and the deadline.
        let may_try_late =
            || self.schedule.deadline() > Some(now) && !must_stay && !status.is_slow();
        if leave_at.is_some_and(|at| at <= now) && (end > Some(now) || may_try_late()) {
            self.remove_entry(local);
            self.withdrawal = Withdrawal::Started;
            return self.send(RequestKind::LeaveQueue, false, local, now);
        }
        self.wait_or_give_up(leave_at, local, status, now)
    }

    /// Retries at the `scheduled` time, or earlier if another call needs a try or queueing has
    /// become possible.
    fn retry_when_due(
        &mut self,
        scheduled: Instant,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        let due = local.next_try(scheduled);
        let due = self.next_poll_in_queue(local, status).map_or(due, |at| at.min(due));
        if now < due && !local.is_attempt_requested(self.sequence) && !status.can_queue() {
            return Action::Wait(Some(due));
        }
        self.send_in_order(now < scheduled, local, status, now)
    }

    /// Sends a request if no earlier call comes first. Otherwise waits in the local queue.
    fn send_in_order(
        &mut self,
        is_unscheduled: bool,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        let kind = self.request_kind(local, status, now);
        // An earlier call may have entered the local queue since. This call must not wait for it,
        // because the backend may hand the lock to this one first.
        if matches!(self.entry, QueueEntry::Polled(_)) {
            return self.send(kind, is_unscheduled, local, now);
        }
        let awaits_subscription =
            self.waits_for_subscription && !self.has_entry() && status.is_subscription_pending();
        let would_overtake = !status.is_subscribed() && local.has_queued_before(self.sequence);
        // After a failure, the head blocks the other calls anyway, and they must inherit that failure.
        let is_paused = status.is_promoting() && local.failure().is_none();
        let may_have_to_wait =
            awaits_subscription || is_paused || would_overtake || !local.is_empty();
        if may_have_to_wait || self.sends_for_all(kind, local) {
            self.join_local_queue(local);
        }
        if awaits_subscription {
            return Action::AwaitSubscription;
        }
        if is_paused {
            return Action::Wait(Some(now + GracePeriod::PROMOTION_POLL_INTERVAL));
        }
        if would_overtake || !local.may_send(self.sequence, kind) {
            return self.wait_for_turn(local, status, now);
        }
        // A call with an entry keeps polling. It keeps the entry, so others would overtake it.
        let may_stop =
            matches!(kind, RequestKind::TryOnce | RequestKind::PollAhead) && !self.has_entry();
        let stop_at = self.withdrawal_time(self.schedule.deadline(), local, status);
        if may_stop && stop_at.is_some_and(|at| at <= now) {
            return self.stop_polling(local, status, now);
        }
        self.send(kind, is_unscheduled, local, now)
    }

    /// Skips a poll whose reply would arrive after the deadline. A grant in that reply would have
    /// to be rolled back before the next call could try.
    fn stop_polling(
        &mut self,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        let reason = self.reason_at_deadline(local, status, now);
        self.leave_local_queue(local);
        if reason != GiveUpReason::Busy {
            return Action::GiveUp(reason);
        }
        self.withdrawal = Withdrawal::Done;
        self.wait_or_give_up(self.schedule.deadline(), local, status, now)
    }

    /// Waits in the local queue behind earlier calls and their rollbacks.
    fn wait_for_turn(
        &mut self,
        local: &mut LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        if !replace(&mut self.has_waited, true) && self.schedule.deadline().is_some() {
            // The head of the local queue makes this call's first try on its behalf.
            local.request_attempt();
        }
        if let Some(failure) = local.blocking_failure(self.sequence).cloned() {
            return match self.budget.inherit(failure, self.schedule.started(), now) {
                Ok(()) => Action::Wait(Some(now + self.budget.remaining(now))),
                Err(error) => Action::GiveUp(GiveUpReason::Failed(error)),
            };
        }
        match (self.phase, self.schedule.wait_end()) {
            (Phase::Overdue(until), _) => self.wait_for_any_reply(until, local, status, now),
            (_, Some(end)) if end <= now => {
                local.await_any_reply(self.sequence);
                self.phase = Phase::Overdue(now + self.budget.limit());
                Action::Wait(Some(now + OVERDUE_CHECK_INTERVAL))
            }
            (_, end) => Action::Wait(end),
        }
    }

    /// Lets an overdue call wait, at most `until`, for a reply to any call of the local queue.
    fn wait_for_any_reply(
        &mut self,
        until: Instant,
        local: &LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        // A reply to another call does not reveal the outcome of this call's own failed request.
        // Its turn to resend comes soon, unless the calls ahead of it poll indefinitely.
        let has_failed = self.budget.failure().is_some();
        let will_resend = has_failed && (status.can_queue() || !status.is_subscribed());
        let has_reply = local.busy_replies(self.sequence) > 0;
        // During the failover grace period, the head of the local queue gets no reply either.
        let is_failing = status.error().is_some();
        let until = if has_reply && !will_resend || is_failing {
            now
        } else if has_reply {
            until.min(now + MIN_REPLY_TIMEOUT)
        } else if status.is_slow() {
            now + self.budget.limit()
        } else {
            until
        };
        self.phase = Phase::Overdue(until);
        self.wait_or_give_up(Some(until.min(now + OVERDUE_CHECK_INTERVAL)), local, status, now)
    }

    /// Starts a request, unless failures of the calls ahead have used up the retry budget.
    fn send(
        &mut self,
        kind: RequestKind,
        is_unscheduled: bool,
        local: &mut LocalQueue,
        now: Instant,
    ) -> Action {
        if take(&mut self.has_waited) {
            self.schedule.skip_missed(now);
            if let Some(failure) = local.failure().cloned()
                && let Err(error) = self.budget.inherit(failure, self.schedule.started(), now)
            {
                return Action::GiveUp(GiveUpReason::Failed(error));
            }
        }
        if self.entry == QueueEntry::None {
            local.forget_ended_turn(now);
        }
        if kind == RequestKind::PollInQueue {
            self.entry = QueueEntry::Polled(now);
        }
        let for_all = self.sends_for_all(kind, local);
        self.phase = Phase::InFlight { since: now, is_unscheduled, for_all };
        Action::Send(kind)
    }

    /// Waits until `end`, or gives up if `end` has passed.
    fn wait_or_give_up(
        &self,
        end: Option<Instant>,
        local: &LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> Action {
        match end {
            Some(end) if end <= now => Action::GiveUp(self.reason_at_deadline(local, status, now)),
            end => Action::Wait(end),
        }
    }

    /// The result of a call whose time has run out.
    pub fn reason_at_deadline(
        &self,
        local: &LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> GiveUpReason {
        let inherited = local.failure().map(|failure| failure.error.clone().for_unsent());
        let was_queued_to_the_end = self.has_entry() || self.withdrawal != Withdrawal::NotStarted;
        let promotion = (status.is_promoting() && !was_queued_to_the_end)
            .then(|| Error::Unreachable(Cause::promotion()));
        // The backend's error comes first: nothing is sent during the failover grace period, so the
        // error of the last request may be long out of date.
        let error = status.error().or(promotion).or_else(|| self.budget.error()).or(inherited);
        let in_flight = local.in_flight_since().map(|since| now - since);
        let stalled = in_flight.filter(|in_flight| *in_flight >= MIN_REPLY_TIMEOUT);
        let has_busy_reply = self.withdrawal == Withdrawal::Done
            || status.is_busy()
            || local.busy_replies(self.sequence) > 0;
        let waited = stalled.unwrap_or(now - self.schedule.started());
        GiveUpReason::at_deadline(error, has_busy_reply && stalled.is_none(), waited)
    }

    /// When a polling call must join the backend's queue or check its entry, whatever its retry
    /// delay. `None` if it may not join.
    fn next_poll_in_queue(
        &self,
        local: &LocalQueue,
        status: &impl BackendStatus,
    ) -> Option<Instant> {
        let due = match self.entry {
            QueueEntry::None => local.polling_since(self.sequence)? + POLL_TIME_BEFORE_QUEUEING,
            QueueEntry::Polled(last) => {
                last + self.queued_poll_delay(last).min(status.heartbeat_interval())
            }
            QueueEntry::Watched => return None,
        };
        let keeps_waiting = self.schedule.waits() && self.withdrawal == Withdrawal::NotStarted;
        (keeps_waiting && status.has_queue()).then_some(due)
    }

    /// A fraction of the expected wait after the poll at `last`. Each turn is assumed to take as long
    /// as the queue has stood still, so the delay grows exponentially behind a long job.
    fn queued_poll_delay(&self, last: Instant) -> Duration {
        self.position.map_or(Duration::MAX, |(position, since)| {
            let per_turn = (last.saturating_duration_since(since) / 4).max(MIN_QUEUED_POLL_DELAY);
            per_turn * (u32::from(position) + 1)
        })
    }

    fn request_kind(
        &self,
        local: &LocalQueue,
        status: &impl BackendStatus,
        now: Instant,
    ) -> RequestKind {
        let polls_in_queue = matches!(self.entry, QueueEntry::Polled(_))
            || self.next_poll_in_queue(local, status).is_some_and(|at| at <= now);
        let may_follow = self.is_shared && self.schedule.waits() && !self.has_entry();
        match self.schedule.waits() && status.can_queue() {
            true if self.withdrawal == Withdrawal::NotStarted => RequestKind::JoinQueue,
            true => RequestKind::LeaveQueue,
            false if polls_in_queue => RequestKind::PollInQueue,
            false if may_follow && local.has_shared_turn(now) => RequestKind::PollAhead,
            false => RequestKind::TryOnce,
        }
    }

    /// Whether the call stays in the local queue during a request, and blocks the calls behind it.
    fn sends_for_all(&self, kind: RequestKind, local: &LocalQueue) -> bool {
        let polls = self.schedule.waits() && kind.is_poll();
        (polls && local.keeps(Rule::OneForAll))
            || (local.failure().is_some() && local.keeps(Rule::Failure))
    }

    /// When to withdraw from a wait that lasts until `end`.
    fn withdrawal_time(
        &self,
        end: Option<Instant>,
        local: &LocalQueue,
        status: &impl BackendStatus,
    ) -> Option<Instant> {
        let end = end?;
        let margin = (2 * local.round_trip()).min((end - self.schedule.started()) / 4);
        let is_slow = margin > MAX_WITHDRAWAL_MARGIN && status.is_slow();
        Some(
            end - margin.min(if is_slow {
                MAX_SLOW_WITHDRAWAL_MARGIN
            } else {
                MAX_WITHDRAWAL_MARGIN
            }),
        )
    }
}

/// Events that the driver reports.
impl AcquireState {
    /// The request was sent. The next call may now send, unless this request is on behalf of all.
    pub fn on_sent(&mut self, local: &mut LocalQueue) {
        match self.phase {
            Phase::InFlight { since, for_all: true, .. } => {
                local.sent_for_all(self.sequence, since)
            }
            _ => self.leave_local_queue(local),
        }
    }

    /// The backend added an entry for this call to its queue.
    pub fn on_queued(&mut self, local: &mut LocalQueue, now: Instant) {
        self.record_busy_reply(local, now);
        local.queued(self.sequence);
        self.position = None;
        (self.entry, self.has_waited, self.phase) = (QueueEntry::Watched, true, Phase::Ready);
    }

    /// A poll found the call's entry at this position in the backend's queue.
    pub fn on_position(&mut self, position: u8, now: Instant) {
        self.entry = QueueEntry::Polled(self.sent_at().unwrap_or(now));
        if self.position.is_none_or(|(previous, _)| previous != position) {
            self.position = Some((position, now));
        }
    }

    /// The backend replied "busy". Returns the call's result if that was its last try.
    pub fn on_busy(&mut self, local: &mut LocalQueue, now: Instant) -> Option<GiveUpReason> {
        self.record_busy_reply(local, now);
        if self.withdrawal != Withdrawal::NotStarted {
            // The caller gets the result only when its wait ends.
            self.leave_local_queue(local);
            self.withdrawal = Withdrawal::Done;
            return None;
        }
        let is_unscheduled = matches!(self.phase, Phase::InFlight { is_unscheduled: true, .. });
        if !is_unscheduled && self.schedule.record_try() {
            return Some(GiveUpReason::Busy);
        }
        self.join_local_queue(local);
        local.keeps_polling(now);
        self.phase = Phase::RetryAt(self.schedule.next_try(local.last_reply().unwrap_or(now)));
        None
    }

    /// The request failed. Returns the call's result if it must not retry. From now on, this
    /// process sends one request for the lock at a time, until one of them gets a reply.
    pub fn on_error(
        &mut self,
        error: Error,
        local: &mut LocalQueue,
        now: Instant,
        jitter: f64,
    ) -> Option<GiveUpReason> {
        let recorded = self.budget.record(error, self.sent_at().unwrap_or(now), now);
        self.join_local_queue(local);
        local.failed(self.sequence, self.budget.failure().cloned());
        let delay = self.budget.next_delay(now, self.schedule.deadline(), jitter);
        self.phase = Phase::BackoffUntil(now + delay);
        recorded.err().map(GiveUpReason::Failed)
    }

    /// An event has ended the call's entry in the backend's queue. Returns an action if the event
    /// decides the call.
    ///
    /// `must_confirm` means that a grant is nearly expired or not yet safe to use. The call then
    /// sends another request, which renews the lock if the call still owns it.
    pub fn on_waiter_event(
        &mut self,
        event: WaiterEvent,
        must_confirm: bool,
        local: &mut LocalQueue,
    ) -> Option<Action> {
        self.remove_entry(local);
        match event {
            WaiterEvent::Granted(grant) if !must_confirm => Some(Action::Acquired(grant)),
            WaiterEvent::Granted(_) | WaiterEvent::Provisional => {
                self.must_confirm_grant = true;
                None
            }
            WaiterEvent::Requeue => None,
            WaiterEvent::Failed(error) => Some(Action::GiveUp(GiveUpReason::Failed(error))),
        }
    }

    fn record_busy_reply(&mut self, local: &mut LocalQueue, now: Instant) {
        self.budget.reset();
        let round_trip = now - self.sent_at().unwrap_or(now);
        local.found_busy(self.sequence, self.schedule.waits(), round_trip, now);
    }

    fn sent_at(&self) -> Option<Instant> {
        if let Phase::InFlight { since, .. } = self.phase { Some(since) } else { None }
    }
}

/// Queue membership.
impl AcquireState {
    /// Leaves both queues, because the call has the lock or has given up.
    pub fn leave_queues(&mut self, local: &mut LocalQueue) {
        self.leave_local_queue(local);
        self.remove_entry(local);
    }

    /// Transfers the queue entry to a parked waiter, so that ending this state does not remove it.
    pub fn park(&mut self) {
        self.entry = QueueEntry::None;
    }

    /// Turns an initial state into that of a call that only waits in the backend's queue.
    pub fn unparked(mut self) -> Self {
        self.budget.reset();
        (self.entry, self.has_waited) = (QueueEntry::Watched, true);
        self
    }

    fn join_local_queue(&mut self, local: &mut LocalQueue) {
        if !replace(&mut self.is_in_local_queue, true) {
            local.join(self.sequence, self.is_shared, self.schedule.retry_delay());
        }
    }

    fn leave_local_queue(&mut self, local: &mut LocalQueue) {
        if take(&mut self.is_in_local_queue) {
            local.leave(self.sequence);
        }
    }

    fn remove_entry(&mut self, local: &mut LocalQueue) {
        if replace(&mut self.entry, QueueEntry::None) == QueueEntry::Watched {
            local.unqueued(self.sequence);
        }
    }
}
