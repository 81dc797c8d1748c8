//! One call of `acquire` on its way to the lock: carries out what the [rules](crate::locker::acquire::state) say.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker, ready};

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::attempt::{Attempt, Claim};
use super::schedule::within;
use super::sight::Sight;
use super::state::{Call, End, Next};
use crate::backend::{Backend, Wait};
use crate::error::{Error, Result};
use crate::lease::Grant;
use crate::locker::Locker;
use crate::task::{Timer, then};
use crate::waiters::Waiters;
use crate::waiters::entries::{Queue, WaiterEvent};
use crate::waiters::local_queue::RequestKind;
use crate::waiters::table::KeyWaiters;

/// The grant, if there is one, and how often the store was asked for it.
type Outcome = Result<Option<(Grant, u64)>>;

/// How something stops: for good, or for as long as there is nothing to do.
pub enum Stop<E, R> {
    Ends(E),
    Rests(R),
}

/// A caller.
pub struct Caller<'a, B: Backend> {
    locker: &'a Locker<B>,
    claim: &'a mut Claim<B>,
    call: &'a mut Call,
    timer: Timer,
}

/// What a caller knows of the store.
struct Known<'a, B: Backend> {
    waiting: &'a Waiters<B>,
    claim: &'a Claim<B>,
    queue: &'a Queue,
}

impl<'a, B: Backend> Caller<'a, B> {
    /// The caller that makes this `call`, with the attempts of `claim`.
    pub fn new(locker: &'a Locker<B>, claim: &'a mut Claim<B>, call: &'a mut Call) -> Self {
        Caller { locker, claim, call, timer: Timer::default() }
    }

    /// Waits as the schedule says, and ends at its deadline.
    pub async fn granted(&mut self) -> Outcome {
        let Stop::Ends(outcome) = self.ends_or_rests(|_, _| None::<Infallible>).await;
        outcome
    }

    /// The same, but it stops as soon as it has to wait in the store's queue and `row` makes a row of it. Then its
    /// place belongs to that row, and the task is woken by the next change for it, except that of the time.
    pub async fn ends_or_rests<R>(
        &mut self,
        row: impl Fn(&Call, &Claim<B>) -> Option<R>,
    ) -> Stop<Outcome, (R, Option<Instant>)> {
        loop {
            // Boxed, because who waits in line keeps nothing of this.
            let step: BoxFuture<Option<Outcome>> =
                match poll_fn(|context| self.waits(context, &row)).await {
                    Stop::Rests(rest) => return Stop::Rests(rest),
                    Stop::Ends(Next::Ask(question)) => Box::pin(self.ask(question)),
                    Stop::Ends(Next::Hold(grant)) => {
                        return Stop::Ends(Ok(Some((grant, self.claim.attempts()))));
                    }
                    Stop::Ends(Next::End(end)) => return Stop::Ends(self.told(end)),
                    Stop::Ends(Next::Listen) => Box::pin(async {
                        within(self.call.schedule().deadline(), self.locker.subscription_ready())
                            .await;
                        None
                    }),
                    Stop::Ends(Next::Wait(_)) => continue,
                };
            if let Some(outcome) = step.await {
                return Stop::Ends(outcome);
            }
        }
    }

    /// Waits until there is something else to do, or it can rest.
    fn waits<R>(
        &mut self,
        context: &mut Context<'_>,
        row: impl Fn(&Call, &Claim<B>) -> Option<R>,
    ) -> Poll<Stop<Next, (R, Option<Instant>)>> {
        loop {
            let until = match self.next(context.waker()) {
                Next::Wait(until) => until,
                next => return Poll::Ready(Stop::Ends(next)),
            };
            if let Some(row) = row(self.call, self.claim) {
                self.call.standing.has_place = false;
                self.claim.pass_on();
                return Poll::Ready(Stop::Rests((row, until)));
            }
            ready!(self.timer.poll(until, context));
        }
    }

    /// Changes what is known of it beside the other callers for its lock.
    fn with<T>(&mut self, change: impl FnOnce(&mut Call, &mut KeyWaiters) -> T) -> T {
        self.locker.waiters.callers.with(self.claim.key(), |all| change(self.call, all))
    }

    /// What it does now. If that is to wait, `waker` is woken by the next change for it.
    fn next(&mut self, waker: &Waker) -> Next {
        let (waiting, key) = (&self.locker.waiters, self.claim.key().clone());
        waiting.callers.with(&key, |all| {
            let next = self.hears_news(all).unwrap_or_else(|| {
                let known = Known { waiting, claim: self.claim, queue: &all.entries };
                self.call.next(&mut all.local, &known, Instant::now())
            });
            let standing = &self.call.standing;
            if matches!(next, Next::Wait(_)) && standing.is_anywhere() {
                all.wakers.insert(standing.order, waker.clone());
            } else {
                all.wakers.remove(&standing.order);
            }
            next
        })
    }

    /// What it does if there is news from the queue that decides that.
    fn hears_news(&mut self, all: &mut KeyWaiters) -> Option<Next> {
        if !self.call.standing.has_place {
            return None;
        }
        let news = all.entries.take_event(&self.claim.waiter().id)?;
        let must_ask = matches!(&news, WaiterEvent::Granted(grant) if self.must_ask(grant));
        // Who is handed the lock in the last moment was told that it was taken, and that is still true.
        if news != WaiterEvent::Provisional {
            self.claim.may_be_ours();
        }
        self.call.hears(news, must_ask, &mut all.local)
    }

    /// Whether too little is left of a lock that was handed on, or it counts only once we have asked for it.
    fn must_ask(&self, grant: &Grant) -> bool {
        let waiting = &self.locker.waiters;
        grant.is_nearly_expired()
            || waiting.backend().waits_for_replicas()
            || waiting.grace_period_error().is_some()
    }

    /// Puts a question, and returns the outcome, if that is one.
    async fn ask(&mut self, question: RequestKind) -> Option<Outcome> {
        let waiting = &self.locker.waiters;
        let wait = match question {
            RequestKind::JoinQueue => Wait::JoinQueue,
            RequestKind::LeaveQueue => Wait::LeaveQueue,
            // Whom messages will reach in a moment takes no turns from those who queue.
            RequestKind::TryOnce if waiting.subscription_error().is_some() => {
                Wait::Poll(self.call.schedule().retry_delay())
            }
            RequestKind::TryOnce => Wait::No,
        };
        let (key, call) = (self.claim.key().clone(), &mut *self.call);
        if wait == Wait::LeaveQueue {
            // A beat must not ask for one that the queue has just lost.
            let id = &self.claim.waiter().id;
            waiting.callers.with(&key, |callers| callers.entries.leave(id));
        }
        let deadline = call.schedule().deadline();
        // The next caller may ask as soon as this question is on its way.
        let sent = || {
            if call.standing.is_in_line {
                waiting.callers.with(&key, |callers| call.sent(&mut callers.local));
            }
        };
        let answer = {
            let attempt = pin!(self.claim.attempt(wait));
            within(deadline, then(attempt, sent)).await
        };
        let Some(answer) = answer else { return Some(self.gives_up()) };
        let now = Instant::now();
        let attempt = match answer {
            Ok(attempt) => attempt,
            Err(error) => {
                let failed = self.with(|call, callers| {
                    call.failed(error, &mut callers.local, now, rand::random())
                });
                return Some(self.told(failed?));
            }
        };
        if let Some(has_queue) = attempt.has_queue() {
            waiting.set_has_queue(has_queue);
        }
        match attempt {
            Attempt::Held(grant) => {
                let order = self.claim.order();
                let (questions, refusals) = self.with(|_, callers| {
                    callers.local.reply_received(now);
                    (callers.local.attempts(order), callers.local.busy_replies(order))
                });
                if refusals > 0 {
                    self.claim.was_refused_with_others();
                }
                Some(Ok(Some((grant, questions.max(self.claim.attempts())))))
            }
            Attempt::Queued(view, ticket) => {
                let delay = self.call.schedule().retry_delay();
                let (key, waiter) = (self.claim.key(), self.claim.waiter());
                waiting.add_entry(key, self.claim.order(), waiter, (&view, ticket), delay);
                self.with(|call, callers| call.queued(&mut callers.local, now));
                None
            }
            Attempt::Busy | Attempt::NoQueue => {
                let refused = self.with(|call, callers| call.refused(&mut callers.local, now));
                if refused.is_none() && !waiting.has_no_queue() {
                    self.locker.subscribe();
                }
                Some(self.told(refused?))
            }
        }
    }

    /// Its time is over while it asks. It takes no lock that it was handed meanwhile: its question may still be
    /// carried out, even after a release, and only a claim that is dropped undoes that.
    fn gives_up(&self) -> Outcome {
        let waiting = &self.locker.waiters;
        self.told(waiting.callers.with(self.claim.key(), |all| {
            let known = Known { waiting, claim: self.claim, queue: &all.entries };
            self.call.told(&all.local, &known, Instant::now())
        }))
    }

    fn told(&self, end: End) -> Outcome {
        self.locker.tell(self.claim, end).map(|()| None)
    }
}

impl<B: Backend> Sight for Known<'_, B> {
    fn has_queue(&self) -> bool {
        self.waiting.is_subscribed() && !self.waiting.has_no_queue()
    }

    fn hears(&self) -> bool {
        self.waiting.is_subscribed()
    }

    fn expects_messages(&self) -> bool {
        self.waiting.subscription.is_expected()
    }

    fn is_taken(&self) -> bool {
        self.claim.is_busy()
    }

    fn trouble(&self) -> Option<Error> {
        // Who has no place in the queue has to ask, and hears of trouble by itself.
        let waits = self.queue.has(&self.claim.waiter().id);
        let in_queue = || self.queue.failure(Instant::now()).filter(|_| waits);
        self.waiting.grace_period_error().or_else(in_queue)
    }
}

impl<B: Backend> Drop for Caller<'_, B> {
    fn drop(&mut self) {
        if self.call.standing.is_anywhere() {
            let id = self.claim.waiter().id.clone();
            self.with(|call, callers| {
                call.standing.leave(&mut callers.local);
                callers.entries.leave(&id);
                callers.wakers.remove(&call.standing.order);
            });
        }
    }
}
