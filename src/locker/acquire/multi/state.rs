//! The state machine of an atomic multi-lock acquire: when it sends a request, which lock it waits
//! for, what it rolls back, and what it returns. It does no I/O. `tests/model/multi_lock.rs`
//! model-checks it with all [rules](Rule), and again without each of them.
//!
//! **No hold and wait.** While one lock is busy, the call waits in that lock's queue like any other
//! waiter, and holds nothing. After the handoff it tries for all locks again. If another one is
//! busy then, the first goes to its next waiter. So two calls that need the same locks cannot
//! deadlock.
//!
//! **The earlier lock breaks ties.** Calls that were each handed one lock could swap them forever,
//! with none getting all. So all calls use the same lock order. A call that holds an earlier lock
//! than the busy one retries a few times before it releases that lock. Other calls release theirs
//! at once.
//!
//! **A call that gives up an earlier lock restarts, unless the later one is in use.** If it always
//! queued for the later lock, both queues could stay full, and every handoff would be wasted. So
//! while [handoffs are wasted](super::usage), it starts again and waits for its earliest busy lock,
//! and the later queue drains. If it always restarted, calls would keep the earlier lock busy for
//! each other, and never reach the queue of a lock that is hot or has a long holder.
//!
//! **Restarts are bounded.** Any probe of the later lock can be wrong, and can be wrong every time.
//! So after `MAX_PROBES` of them, whatever they reported, a call queues for the later lock without
//! one. The count then starts again, because calls that had stopped restarting for good could keep
//! both queues full.
//!
//! **A multi-lock call has no priority.** When every release is a handoff, two contended locks are
//! never free at the same time. Bounding the wait would mean reserving one lock while the other is
//! busy, which blocks other callers on an unused lock. So the wait is documented as unbounded.
//! `inTurn` avoids this, because it keeps the locks that it has.

use std::time::Duration;

use tokio::time::Instant;

use super::usage::{Usage, UsageProbe};
use crate::backend::Holder;
use crate::error::{Error, Result};
use crate::locker::acquire::schedule::Schedule;
use crate::locker::acquire::state::GiveUpReason;
use crate::retry::{MIN_REPLY_TIMEOUT, RetryBudget};
use crate::rules::Rules;

/// How often a call checks, after a failure, whether it may send again.
const RECHECK_INTERVAL: Duration = Duration::from_millis(10);

/// How often a call retries while it holds an earlier lock than the busy one. Meanwhile, calls that
/// hold only the later lock release it. A retry after a round trip above `MIN_TIE_BREAK_DELAY` counts
/// twice, because it keeps the earlier lock from others for longer.
const TIE_BREAK_RETRIES: u32 = 4;

/// Bounds for the delay before each of the `TIE_BREAK_RETRIES`, which is one round trip.
const MIN_TIE_BREAK_DELAY: Duration = Duration::from_millis(1);
const MAX_TIE_BREAK_DELAY: Duration = Duration::from_millis(10);

/// How often in a row a call probes a later lock, and so how often it can restart before it queues
/// for that lock. A lower limit serves fewer calls after a backlog. A higher one prolongs the wait of
/// a call whose probes are wrong.
const MAX_PROBES: u32 = 8;

/// The rules that keep multi-lock calls from harming other calls. Tests disable them one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// A call sends nothing while an earlier call is in the local queue of one of its locks.
    Order,
    /// While a call waits for one lock, it holds none of the others.
    NoHoldAndWait,
    /// A call returns "busy" only if the backend replied so.
    BusyNeedsReply,
    /// A call that gives up an earlier lock does not queue for one whose handoffs are wasted, until
    /// it reaches `MAX_PROBES`.
    Restart,
}

/// The status of one of a call's locks.
#[derive(Debug, Clone, Copy)]
pub struct LockStatus {
    /// The call may have this lock or an entry in its queue.
    pub may_be_ours: bool,
    /// No earlier call is in this lock's local queue.
    pub may_send: bool,
}

/// What the driver must do next. Locks are identified by their index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Request all locks atomically. Wait for the call's own rollbacks first, or a lock that it is
    /// still releasing would look busy.
    Send,
    /// Read the holder of this lock.
    ReadHolder(usize),
    /// Roll back the attempt for this lock.
    RollBack(usize),
    /// Wait for this lock like a single-lock call.
    WaitFor(usize),
    /// Sleep until this instant.
    Sleep(Instant),
    /// Return without the locks.
    GiveUp(GiveUpReason),
}

/// The state of one call that acquires several locks atomically.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct MultiAcquireState {
    schedule: Schedule,
    budget: RetryBudget,
    phase: Phase,
    /// The lock that the call waited for and got, and the retries left before it releases that
    /// lock.
    held_lock: Option<(usize, u32)>,
    /// The probes begun since the call last queued for a later lock without one.
    probes: u32,
    /// When the oldest request since the last reply was sent.
    awaiting_reply_since: Option<Instant>,
    /// Whether the backend has replied "busy" for any of the locks.
    is_busy: bool,
    rules: Rules<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    /// About to request all locks, unless an earlier call comes first.
    Ready,
    /// Waiting for the busy lock with this index.
    WaitingFor(usize),
    /// Giving up the `earlier` lock, and finding out why the `later` one is busy.
    Probing {
        earlier: usize,
        later: usize,
        probe: Box<UsageProbe>,
    },
    /// About to start again, after giving up the lock with this index.
    Restarting(usize),
    /// Waiting to retry at this instant.
    RetryAt(Instant),
    Finished(GiveUpReason),
}

impl MultiAcquireState {
    /// The initial state. Transient errors are retried for up to `retry_limit`.
    pub fn new(schedule: Schedule, retry_limit: Duration) -> Self {
        let budget = RetryBudget::new(retry_limit);
        MultiAcquireState {
            schedule,
            budget,
            phase: Phase::Ready,
            held_lock: None,
            probes: 0,
            awaiting_reply_since: None,
            is_busy: false,
            rules: Rules::default(),
        }
    }

    /// Disables one rule, for the model checker.
    #[cfg(feature = "model-checking")]
    pub fn without(self, rule: Option<Rule>) -> Self {
        MultiAcquireState { rules: Rules::without(rule), ..self }
    }

    fn keeps(&self, rule: Rule) -> bool {
        self.rules.contains(rule)
    }

    /// Advances the state machine. `locks` must be in the lock order that all calls share.
    pub fn next(&mut self, locks: &[LockStatus], now: Instant) -> Action {
        if matches!(self.phase, Phase::RetryAt(until) if until <= now) {
            self.phase = Phase::Ready;
        }
        let is_behind = |lock: &LockStatus| !lock.may_be_ours && !lock.may_send;
        if self.phase == Phase::Ready
            && let Some(index) = locks.iter().position(is_behind)
            && self.keeps(Rule::Order)
        {
            self.phase = self.phase_when_busy(index, Duration::ZERO, now);
        }
        // An earlier rollback may have failed together with this request, and is being retried.
        // Until it succeeds, the backend would wrongly reply "busy".
        let left = self.budget.remaining(now);
        let may_get_false_busy = self.budget.failure().is_some()
            && !left.is_zero()
            && locks.iter().any(|lock| !lock.may_send);
        match &self.phase {
            Phase::Ready if may_get_false_busy => Action::Sleep(now + RECHECK_INTERVAL.min(left)),
            Phase::Ready => {
                self.awaiting_reply_since.get_or_insert(now);
                Action::Send
            }
            Phase::WaitingFor(busy) => {
                // Another lock may be ours through a handoff, or through a request that got no
                // reply.
                let mut others = (0..locks.len()).filter(|index| index != busy);
                let held = others.find(|index| locks[*index].may_be_ours);
                held.filter(|_| self.keeps(Rule::NoHoldAndWait))
                    .map_or(Action::WaitFor(*busy), Action::RollBack)
            }
            Phase::Probing { later, .. } => match locks.iter().position(|lock| lock.may_be_ours) {
                Some(index) => Action::RollBack(index),
                None => {
                    self.awaiting_reply_since.get_or_insert(now);
                    Action::ReadHolder(*later)
                }
            },
            Phase::Restarting(released) => {
                // A call that may not send cannot find its earliest busy lock, so it assumes that
                // the released one went to another waiter.
                let busy = locks.iter().position(is_behind).map(|index| index.min(*released));
                self.phase = busy.map_or(Phase::Ready, Phase::WaitingFor);
                self.next(locks, now)
            }
            Phase::RetryAt(until) => Action::Sleep(*until),
            Phase::Finished(reason) => Action::GiveUp(reason.clone()),
        }
    }

    /// The call got the lock that it waited for, and now needs the others. `was_busy` means that
    /// the backend replied "busy" during that wait.
    pub fn on_granted(&mut self, index: usize, was_busy: bool) {
        self.budget.reset();
        self.is_busy |= was_busy;
        (self.awaiting_reply_since, self.phase) = (None, Phase::Ready);
        self.held_lock = Some((index, TIE_BREAK_RETRIES));
    }

    /// The backend replied that the lock with this index is busy.
    pub fn on_busy(&mut self, index: usize, now: Instant) {
        self.budget.reset();
        let round_trip = now - self.awaiting_reply_since.take().unwrap_or(now);
        self.is_busy = true;
        self.phase = match self.schedule.waits() {
            true => self.phase_when_busy(index, round_trip, now),
            false => Phase::Finished(GiveUpReason::Busy),
        };
    }

    /// The next phase when the lock with this index is unavailable.
    fn phase_when_busy(&mut self, index: usize, round_trip: Duration, now: Instant) -> Phase {
        match self.held_lock.take().filter(|(held, _)| *held < index) {
            Some((held, tries @ 1..)) => {
                let cost = if round_trip > MIN_TIE_BREAK_DELAY { 2 } else { 1 };
                self.held_lock = Some((held, tries.saturating_sub(cost)));
                Phase::RetryAt(now + round_trip.clamp(MIN_TIE_BREAK_DELAY, MAX_TIE_BREAK_DELAY))
            }
            Some((earlier, 0)) if self.probes < MAX_PROBES && self.may_restart(now) => {
                self.probes += 1;
                Phase::Probing { earlier, later: index, probe: Box::default() }
            }
            Some(_) => {
                self.probes = 0;
                Phase::WaitingFor(index)
            }
            None => Phase::WaitingFor(index),
        }
    }

    /// A call whose wait has ended joins no queue, and makes its last try for the busy lock instead.
    fn may_restart(&self, now: Instant) -> bool {
        self.schedule.wait_end().is_none_or(|end| now < end) && self.keeps(Rule::Restart)
    }

    /// The result of [`Action::ReadHolder`], unless it was a transient error.
    pub fn on_holder(&mut self, read: Result<Option<Holder>>, now: Instant) {
        let may_restart = self.may_restart(now);
        let Phase::Probing { earlier, later, probe } = &mut self.phase else { return };
        self.awaiting_reply_since = None;
        match probe.record(read) {
            None if may_restart => {}
            Some(Usage::WastedHandoffs) if may_restart => self.phase = Phase::Restarting(*earlier),
            Some(Usage::Free) => self.phase = Phase::Ready,
            _ => self.phase = Phase::WaitingFor(*later),
        }
    }

    /// A multi-lock request or a read failed.
    pub fn on_error(&mut self, error: Error, now: Instant, jitter: f64) {
        self.phase = match self.budget.record(error, self.awaiting_reply_since.unwrap_or(now), now)
        {
            Ok(()) => {
                Phase::RetryAt(now + self.budget.next_delay(now, self.schedule.deadline(), jitter))
            }
            Err(error) => Phase::Finished(GiveUpReason::Failed(error)),
        };
    }

    /// The deadline has passed. `error` is what keeps the backend from granting locks, if anything.
    pub fn on_deadline(&mut self, error: Option<Error>, now: Instant) {
        let is_stalled = self
            .awaiting_reply_since
            .is_some_and(|awaiting_reply_since| now - awaiting_reply_since >= MIN_REPLY_TIMEOUT);
        let is_busy = (self.is_busy && !is_stalled) || !self.keeps(Rule::BusyNeedsReply);
        let error = self.budget.error().or(error);
        self.phase = Phase::Finished(GiveUpReason::at_deadline(
            error,
            is_busy,
            now - self.schedule.started(),
        ));
    }

    /// Whether the backend has replied "busy" for any of the locks. That reply still counts while
    /// the call waits for a single lock.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// The call's retry times and deadline.
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }
}
