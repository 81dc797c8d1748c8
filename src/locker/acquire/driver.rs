//! The driver of one acquire: it executes the actions of the [state machine](super::state) and
//! reports the replies back to it.
//!
//! From the outside in: [`AcquireFuture`] is what the caller polls. While the call has work to do,
//! the future runs a `Driver`. While the call only waits in the backend's queue, the future shrinks
//! to a `ParkedWaiter`.
//!
//! **Dropping the future gives up,** whether it is running or parked: the call leaves both queues,
//! and its [`Attempt`] is rolled back.

use std::convert::Infallible;
use std::future::{pending, poll_fn};
use std::ops::Deref;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::attempt::{Attempt, Outcome};
use super::schedule::{Schedule, within};
use super::state::{AcquireState, Action, BackendStatus, GiveUpReason};
use super::{Acquire, Lock};
use crate::backend::{Backend, GracePeriod, SharedStr, Wait};
use crate::error::{Error, Result};
use crate::id;
use crate::lease::Grant;
use crate::locker::Locker;
use crate::retry::RetryBudget;
use crate::task::{Timer, after_first_poll, lock};
use crate::waiters::Waiters;
use crate::waiters::entries::{Queue, WaiterEvent};
use crate::waiters::heartbeat::Interval;
use crate::waiters::local_queue::{RequestKind, Sequence};
use crate::waiters::table::KeyWaiters;

/// The lock, and the request with which to acquire it again. `None` if the lock stayed busy.
type AcquireResult = Result<Option<(Lock, Box<Acquire>)>>;

/// The grant, and the number of requests that it took. `None` if the lock stayed busy.
type GrantResult = Result<Option<(Grant, u64)>>;

/// A borrowed or shared [`Locker`].
pub trait LockerRef: Deref<Target = Locker<Self::Backend>> + Clone + Send + Sync + Unpin {
    /// The locker's backend.
    type Backend: Backend;
}

impl<B: Backend, L: Deref<Target = Locker<B>> + Clone + Send + Sync + Unpin> LockerRef for L {
    type Backend = B;
}

/// The future of [`Locker::acquire`]. Dropping it gives up.
pub struct AcquireFuture<'a, L: LockerRef> {
    locker: L,
    stage: Stage<'a>,
}

enum Stage<'a> {
    Running(BoxFuture<'a, Progress<AcquireResult, ParkedWaiter>>),
    Parked { waiter: ParkedWaiter, _wake_timer: Timer },
    Finished,
}

/// Why a driver stopped running.
enum Progress<T, P> {
    Ready(T),
    /// The call was parked, and must be resumed by the given instant.
    Parked(P, Option<Instant>),
}

impl<'a, L: LockerRef + 'a> AcquireFuture<'a, L> {
    /// Starts a call. Its FIFO position is assigned here, not at the first poll.
    pub fn new(locker: L, request: Box<Acquire>) -> Self {
        let budget = locker.retry_budget();
        Self::with_budget(locker, request, budget)
    }

    /// Like [`new`](Self::new), for a call whose earlier request may have used part of its `budget`.
    pub(super) fn with_budget(locker: L, request: Box<Acquire>, budget: RetryBudget) -> Self {
        let attempt = locker.new_attempt(request.key.clone(), &request);
        let state =
            request.initial_state(attempt.sequence(), locker.retry_limit).with_budget(budget);
        AcquireFuture { stage: Stage::running(locker.clone(), request, state, attempt), locker }
    }

    /// The locker that this call belongs to.
    pub fn locker(&self) -> &L {
        &self.locker
    }
}

impl<'a, L: LockerRef + 'a> Future for AcquireFuture<'a, L> {
    type Output = AcquireResult;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<AcquireResult> {
        let AcquireFuture { locker, stage } = self.get_mut();
        loop {
            // Every wake-up resumes a parked call. The state machine decides what has changed.
            if let Some(parked) = stage.take_parked() {
                let (request, state) = (Box::new(parked.request()), parked.state(locker));
                *stage =
                    Stage::running(locker.clone(), request, state, parked.into_attempt(locker));
            }
            let Stage::Running(running) = stage else { return Poll::Pending };
            match ready!(running.as_mut().poll(context)) {
                Progress::Ready(result) => {
                    *stage = Stage::Finished;
                    return Poll::Ready(result);
                }
                Progress::Parked(waiter, until) => {
                    let mut timer = Timer::default();
                    let is_due = timer.poll(until, context);
                    *stage = Stage::Parked { waiter, _wake_timer: timer };
                    ready!(is_due);
                }
            }
        }
    }
}

impl<L: LockerRef> Drop for AcquireFuture<'_, L> {
    /// Restores a parked call, so that it is cleaned up in the same way as a running one.
    fn drop(&mut self) {
        if let Some(parked) = self.stage.take_parked() {
            let mut state = parked.state(&self.locker);
            let mut attempt = parked.into_attempt(&self.locker);
            drop(Driver::new(&self.locker, &mut attempt, &mut state));
        }
    }
}

impl<'a> Stage<'a> {
    fn running<L: LockerRef + 'a>(
        locker: L,
        mut request: Box<Acquire>,
        mut state: AcquireState,
        mut attempt: Attempt<L::Backend>,
    ) -> Self {
        Stage::Running(Box::pin(async move {
            let granted = if let Some(from) = &request.steal {
                let stolen = locker.steal(
                    &mut attempt,
                    from,
                    state.schedule(),
                    request.waits_for_subscription,
                );
                Box::pin(stolen).await.map(|grant| Some((grant?, 1)))
            } else {
                let park =
                    |state: &_, attempt: &_| ParkedWaiter::new(&locker, &request, state, attempt);
                match Driver::new(&locker, &mut attempt, &mut state).run_or_park(park).await {
                    Progress::Ready(granted) => granted,
                    Progress::Parked(waiter, until) => return Progress::Parked(waiter, until),
                }
            };
            request.schedule = state.schedule().clone();
            let keep = |(grant, count)| (locker.keep(attempt, &request, grant, count), request);
            Progress::Ready(granted.map(|granted| granted.map(keep)))
        }))
    }

    fn take_parked(&mut self) -> Option<ParkedWaiter> {
        match std::mem::replace(self, Stage::Finished) {
            Stage::Parked { waiter, .. } => Some(waiter),
            other => {
                *self = other;
                None
            }
        }
    }
}

/// Runs an [`AcquireState`] against the backend. Dropping it removes the call from both queues.
///
/// It only borrows the attempt, because a multi-lock call uses one attempt for several waits.
pub(super) struct Driver<'a, B: Backend> {
    locker: &'a Locker<B>,
    attempt: &'a mut Attempt<B>,
    state: &'a mut AcquireState,
    timer: Timer,
}

impl<'a, B: Backend> Driver<'a, B> {
    pub fn new(
        locker: &'a Locker<B>,
        attempt: &'a mut Attempt<B>,
        state: &'a mut AcquireState,
    ) -> Self {
        Driver { locker, attempt, state, timer: Timer::default() }
    }

    /// Runs the call to its end, without parking.
    pub async fn run(&mut self) -> GrantResult {
        let Progress::Ready(result) = self.run_or_park(|_, _| None::<Infallible>).await;
        result
    }

    /// Runs the call until it ends, or until it has to wait and `park` returns a parked waiter.
    /// That waiter then owns the queue entry. The next event for it wakes the current task, but the
    /// caller must set the timer.
    async fn run_or_park<P>(
        &mut self,
        park: impl Fn(&AcquireState, &Attempt<B>) -> Option<P>,
    ) -> Progress<GrantResult, P> {
        loop {
            // Boxed, so that a call in the local queue does not reserve memory for these futures.
            let operation: BoxFuture<Option<GrantResult>> =
                match poll_fn(|context| self.poll_action(context, &park)).await {
                    Progress::Parked(waiter, until) => return Progress::Parked(waiter, until),
                    Progress::Ready(Action::Send(kind)) => Box::pin(self.send(kind)),
                    Progress::Ready(Action::AwaitSubscription) => Box::pin(async {
                        within(self.state.schedule().deadline(), self.locker.subscription_ready())
                            .await;
                        None
                    }),
                    Progress::Ready(Action::Wait(_)) => continue,
                    Progress::Ready(Action::Acquired(grant)) => {
                        return Progress::Ready(Ok(Some((grant, self.attempt.replies()))));
                    }
                    Progress::Ready(Action::GiveUp(reason)) => {
                        return Progress::Ready(self.give_up(reason));
                    }
                };
            if let Some(result) = operation.await {
                return Progress::Ready(result);
            }
        }
    }

    /// Polls until there is an action other than waiting, or the call can be parked.
    fn poll_action<P>(
        &mut self,
        context: &mut Context<'_>,
        park: impl Fn(&AcquireState, &Attempt<B>) -> Option<P>,
    ) -> Poll<Progress<Action, P>> {
        loop {
            let until = match self.next_action(context.waker()) {
                Action::Wait(until) => until,
                action => return Poll::Ready(Progress::Ready(action)),
            };
            if let Some(waiter) = park(self.state, self.attempt) {
                self.state.park();
                self.attempt.park();
                return Poll::Ready(Progress::Parked(waiter, until));
            }
            ready!(self.timer.poll(until, context));
        }
    }

    /// Advances the state machine. If the call has to wait, registers `waker` for the next event.
    fn next_action(&mut self, waker: &Waker) -> Action {
        let (waiters, key) = (&self.locker.waiters, self.attempt.key().clone());
        waiters.callers.with(&key, |queues| {
            let action = self.apply_waiter_event(queues).unwrap_or_else(|| {
                let status =
                    LiveStatus { waiters, attempt: self.attempt, entries: &queues.entries };
                self.state.next(&mut queues.local, &status, Instant::now())
            });
            if matches!(action, Action::Wait(_)) && self.state.is_in_any_queue() {
                queues.wakers.insert(self.state.sequence(), waker.clone());
            } else {
                queues.wakers.remove(&self.state.sequence());
            }
            action
        })
    }

    /// Applies the pending event for the call's queue entry, if any. Returns an action if the event
    /// decides the call.
    fn apply_waiter_event(&mut self, queues: &mut KeyWaiters) -> Option<Action> {
        if !self.state.has_entry() {
            return None;
        }
        let event = queues.entries.take_event(&self.attempt.waiter().id)?;
        let must_confirm =
            matches!(&event, WaiterEvent::Granted(grant) if self.must_confirm(grant));
        // A provisional grant just before the deadline does not invalidate the earlier "busy".
        if event != WaiterEvent::Provisional {
            self.attempt.clear_busy();
        }
        self.state.on_waiter_event(event, must_confirm, &mut queues.local)
    }

    /// Whether a handoff is nearly expired, or only counts once a request has confirmed it.
    fn must_confirm(&self, grant: &Grant) -> bool {
        let waiters = &self.locker.waiters;
        grant.is_nearly_expired()
            || waiters.backend().waits_for_replicas()
            || waiters.grace_period_error().is_some()
    }

    /// Sends a request and handles its reply. Returns the result if that ends the call.
    async fn send(&mut self, kind: RequestKind) -> Option<GrantResult> {
        let waiters = &self.locker.waiters;
        let wait = match kind {
            RequestKind::JoinQueue => Wait::JoinQueue,
            RequestKind::LeaveQueue => Wait::LeaveQueue,
            RequestKind::PollInQueue => {
                let max_delay = Interval::max_for(self.attempt.waiter().ttl);
                Wait::PollInQueue(self.state.schedule().retry_delay().min(max_delay))
            }
            // Only a process whose subscription has failed takes turns from queued waiters. One
            // that is about to be subscribed does not.
            RequestKind::TryOnce if waiters.subscription_error().is_some() => {
                Wait::Poll(self.state.schedule().retry_delay())
            }
            RequestKind::PollAhead if waiters.subscription_error().is_some() => {
                let schedule = self.state.schedule();
                Wait::PollAhead { delay: schedule.retry_delay(), waited: schedule.elapsed() }
            }
            RequestKind::TryOnce | RequestKind::PollAhead => Wait::No,
        };
        let (key, state) = (self.attempt.key().clone(), &mut *self.state);
        if wait == Wait::LeaveQueue {
            // A heartbeat must not refer to the entry that this request removes.
            let id = &self.attempt.waiter().id;
            waiters.callers.with(&key, |queues| queues.entries.leave(id));
        }
        let schedule = state.schedule().clone();
        // The next call may send as soon as this request is in flight or in the backlog.
        let on_sent = || {
            if state.is_in_local_queue() {
                waiters.callers.with(&key, |queues| state.on_sent(&mut queues.local));
            }
        };
        let reply = {
            let priority = self.attempt.priority(&schedule);
            let request = pin!(self.attempt.acquire(wait, priority));
            let request = pin!(after_first_poll(request, on_sent));
            self.locker.within_deadline(&key, &schedule, request).await
        };
        match reply {
            Some(Ok(outcome)) => self.on_reply(outcome),
            // The calls behind this one may still be in time, so it leaves before its deadline.
            Some(Err(error)) if error.is_overload() => {
                let result = self.on_deadline_in_flight();
                self.leave_queues();
                within(schedule.deadline(), pending::<()>()).await;
                Some(result)
            }
            Some(Err(error)) => self.on_error(error),
            None => Some(self.on_deadline_in_flight()),
        }
    }

    fn on_reply(&mut self, outcome: Outcome) -> Option<GrantResult> {
        let (waiters, now) = (&self.locker.waiters, Instant::now());
        if let Some(has_queue) = outcome.has_queue() {
            waiters.set_has_queue(has_queue);
        }
        let sequence = self.attempt.sequence();
        match outcome {
            Outcome::Granted(grant) => {
                let counts = waiters.callers.with_existing(self.attempt.key(), |queues| {
                    queues.local.granted(sequence, now);
                    (queues.local.attempts(sequence), queues.local.busy_replies(sequence))
                });
                let (requests, busy_replies) = counts.unwrap_or_default();
                if busy_replies > 0 {
                    self.attempt.mark_contended();
                }
                Some(Ok(Some((grant, requests.max(self.attempt.replies())))))
            }
            Outcome::Queued(view, ticket) => {
                let delay = self.state.schedule().retry_delay();
                let (key, waiter) = (self.attempt.key(), self.attempt.waiter());
                waiters.add_entry(key, sequence, waiter, (&view, ticket), delay);
                self.with_queues(|state, queues| state.on_queued(&mut queues.local, now));
                None
            }
            Outcome::Polling(_) | Outcome::Busy | Outcome::NoQueue => {
                if let Outcome::Polling(position) = outcome {
                    self.state.on_position(position, now);
                }
                let reason =
                    self.with_queues(|state, queues| state.on_busy(&mut queues.local, now));
                if reason.is_none() && !waiters.has_no_queue() {
                    self.locker.subscribe();
                }
                Some(self.give_up(reason?))
            }
        }
    }

    fn on_error(&mut self, error: Error) -> Option<GrantResult> {
        let now = Instant::now();
        let reason = self.with_queues(|state, queues| {
            state.on_error(error, &mut queues.local, now, rand::random())
        });
        Some(self.give_up(reason?))
    }

    /// Gives up at the deadline while a request is in flight. The call does not accept a handoff
    /// that arrived meanwhile: the request may still execute, even after a release, and only
    /// dropping the attempt rolls it back.
    fn on_deadline_in_flight(&self) -> GrantResult {
        let waiters = &self.locker.waiters;
        self.give_up(waiters.callers.with(self.attempt.key(), |queues| {
            let status = LiveStatus { waiters, attempt: self.attempt, entries: &queues.entries };
            self.state.reason_at_deadline(&queues.local, &status, Instant::now())
        }))
    }

    fn give_up(&self, reason: GiveUpReason) -> GrantResult {
        self.locker.busy_or_error(self.attempt, reason).map(|()| None)
    }

    /// Runs `update` with exclusive access to this process's queues for the lock.
    fn with_queues<T>(
        &mut self,
        update: impl FnOnce(&mut AcquireState, &mut KeyWaiters) -> T,
    ) -> T {
        self.locker.waiters.callers.with(self.attempt.key(), |queues| update(self.state, queues))
    }

    fn leave_queues(&mut self) {
        if self.state.is_in_any_queue() {
            let id = self.attempt.waiter().id.clone();
            self.with_queues(|state, queues| {
                state.leave_queues(&mut queues.local);
                queues.entries.leave(&id);
                queues.wakers.remove(&state.sequence());
            });
        }
    }
}

impl<B: Backend> Drop for Driver<'_, B> {
    fn drop(&mut self) {
        self.leave_queues();
    }
}

/// The [`BackendStatus`] of a real backend. Each fact is read only when it is needed.
struct LiveStatus<'a, B: Backend> {
    waiters: &'a Waiters<B>,
    attempt: &'a Attempt<B>,
    entries: &'a Queue,
}

impl<B: Backend> BackendStatus for LiveStatus<'_, B> {
    fn has_queue(&self) -> bool {
        !self.waiters.has_no_queue()
    }

    fn heartbeat_interval(&self) -> Duration {
        Interval::max_for(self.attempt.waiter().ttl)
    }

    fn is_subscribed(&self) -> bool {
        self.waiters.is_subscribed()
    }

    fn is_subscription_pending(&self) -> bool {
        self.waiters.subscription.is_expected()
    }

    fn is_busy(&self) -> bool {
        self.attempt.is_busy()
    }

    fn error(&self) -> Option<Error> {
        // A call without an entry sends its own requests, so it sees failures without the heartbeat.
        let has_entry = self.entries.has(&self.attempt.waiter().id);
        let heartbeat_error = || self.entries.failure(Instant::now()).filter(|_| has_entry);
        match self.waiters.backend().grace_period() {
            Some(period @ GracePeriod::Settling(_)) => Some(Error::Unreachable(period.cause())),
            Some(GracePeriod::Promotion(_)) | None => heartbeat_error(),
        }
    }

    fn is_slow(&self) -> bool {
        self.waiters.is_slow(self.attempt.key())
    }

    fn is_promoting(&self) -> bool {
        matches!(self.waiters.backend().grace_period(), Some(GracePeriod::Promotion(_)))
    }
}

impl<B: Backend> Locker<B> {
    /// A new attempt for `key`, with a new id and the options of `request`.
    pub(super) fn new_attempt(&self, key: SharedStr, request: &Acquire) -> Attempt<B> {
        let waiter = request.waiter(id::unique(self.backend().process(), request.manager_id));
        Attempt::new(self.waiters.clone(), key, waiter, request.schedule.waits())
    }

    /// Awaits a `request` for `key` until the deadline of `schedule`. Returns `None` if that comes first.
    pub(super) async fn within_deadline<F: Future>(
        &self,
        key: &SharedStr,
        schedule: &Schedule,
        mut request: Pin<&mut F>,
    ) -> Option<F::Output> {
        if let Some(reply) = within(schedule.deadline(), &mut request).await {
            return Some(reply);
        }
        let end = schedule
            .extended_deadline()
            .filter(|end| *end > Instant::now() && self.waiters.is_slow(key))?;
        within(Some(end), request).await
    }

    /// Converts `reason` into the caller's result. `Ok` means that the lock is busy.
    pub(super) fn busy_or_error(&self, attempt: &Attempt<B>, reason: GiveUpReason) -> Result<()> {
        let error = match reason {
            GiveUpReason::Busy => return Ok(()),
            // The last request may still be in flight, which makes the outcome unknown.
            GiveUpReason::Failed(Error::Unreachable(cause)) => {
                self.waiters.failure(attempt.needs_rollback(), cause)
            }
            GiveUpReason::Failed(error) => error,
            GiveUpReason::TimedOut(_) if self.is_held_in_memory(attempt) => return Ok(()),
            GiveUpReason::TimedOut(waited) => {
                self.waiters.timeout_error(attempt.key(), attempt.needs_rollback(), waited)
            }
        };
        Err(self.waiters.blame_grace_period(error))
    }

    /// Whether the lock is known to be held, for a call that had no time to send a request. Only
    /// the in-memory backend replies immediately, so this is `false` for every other backend.
    fn is_held_in_memory(&self, attempt: &Attempt<B>) -> bool {
        let read = self.waiters.backend().read(attempt.key());
        !attempt.needs_rollback() && matches!(read.now_or_never(), Some(Ok(Some(_))))
    }
}

/// The compact form of a call that only waits in the backend's queue.
///
/// Calls spend most of their time like this, and there may be a hundred thousand of them. So a
/// parked waiter keeps no future, and shares its key and options with other waiters. It has no
/// `Drop`: only the restored [state](Self::state) and [attempt](Self::into_attempt) remove its entry.
#[derive(Debug)]
struct ParkedWaiter {
    /// A request that differs from this call's only in its key and in the progress of its schedule.
    template: Arc<Acquire>,
    key: SharedStr,
    id: SharedStr,
    sequence: Sequence,
    started: Instant,
    tries: u32,
    replies: u32,
}

impl ParkedWaiter {
    /// Returns `None` if the call could not be restored exactly, for example after a failure.
    fn new<B: Backend>(
        locker: &Locker<B>,
        request: &Acquire,
        state: &AcquireState,
        attempt: &Attempt<B>,
    ) -> Option<Self> {
        if !attempt.can_park() {
            return None;
        }
        let parked = ParkedWaiter {
            template: locker.last_request.template_for(request),
            key: locker.callers().shared(attempt.key()),
            id: attempt.waiter().id.clone(),
            sequence: attempt.sequence(),
            started: state.schedule().started(),
            tries: state.schedule().tries(),
            replies: attempt.replies().try_into().ok()?,
        };
        (parked.state(locker) == *state).then_some(parked)
    }

    fn request(&self) -> Acquire {
        let schedule = self.template.schedule.with_progress(self.started, self.tries);
        Acquire { key: self.key.clone(), schedule, ..Acquire::clone(&self.template) }
    }

    fn state<B: Backend>(&self, locker: &Locker<B>) -> AcquireState {
        self.request().initial_state(self.sequence, locker.retry_limit).unparked()
    }

    fn into_attempt<B: Backend>(self, locker: &Locker<B>) -> Attempt<B> {
        let (waiters, waiter) = (locker.waiters.clone(), self.template.waiter(self.id));
        Attempt::unparked(waiters, self.key, waiter, self.sequence, self.replies.into())
    }
}

/// The request of the most recently parked waiter. The next waiter shares it if the options match.
#[derive(Debug, Default)]
pub struct LastRequest(Mutex<Weak<Acquire>>);

impl LastRequest {
    fn template_for(&self, request: &Acquire) -> Arc<Acquire> {
        let mut last = lock(&self.0);
        let has_same_options = |last: &Arc<Acquire>| {
            let schedule =
                request.schedule.with_progress(last.schedule.started(), last.schedule.tries());
            Acquire { key: last.key.clone(), schedule, ..request.clone() } == **last
        };
        let template =
            last.upgrade().filter(has_same_options).unwrap_or_else(|| Arc::new(request.clone()));
        *last = Arc::downgrade(&template);
        template
    }
}
