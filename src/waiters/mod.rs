//! The waiters of this process: one beat per key serves all of them, and each grant finds its
//! waiter.
//!
//! **The release grants.** One step of the script moves the lock from its holder to the first
//! waiter, so there is no gap in which anybody could barge in, and a grant costs one command. A
//! waiter in the releaser's process learns of it from the reply to the release, and has its whole ttl.
//!
//! **A message grants nothing.** It may be late. And what is granted by message lasts for an _offer_ of 2 seconds, the most
//! that a process that died unnoticed can cost. So whoever is named in a message asks, as after any other loss of its place,
//! and has its whole ttl before its caller begins to work: a server that is busy soon after takes the lock from nobody.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::backend::{
    Acquired, Backend, Handoff, Held, Released, SharedStr, Ticket, Ttl, View, Wait, Waiter,
};
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::lease::state::UpdateOutcome;
use crate::lease::table::Leases;
use crate::retry::MIN_REPLY_TIMEOUT;
use entries::GrantSource;
use heartbeat::Interval;
use local_queue::Sequence;

pub mod entries;
pub mod heartbeat;
pub mod local_queue;
mod replay;
mod rollback;
pub mod subscription;
pub mod table;
mod worker;

use replay::Latest;
pub use rollback::RollbackDone;
use subscription::Subscription;
use table::Callers;

/// The waiters of this process in one store, and the steps that may hand one of them the lock.
#[derive(Debug)]
pub struct Waiters<B: Backend> {
    backend: B,
    patience: Duration,
    holds: Arc<Leases>,
    /// The callers of this process.
    pub callers: Callers,
    /// Whether the store was found to have no queue.
    has_no_queue: AtomicBool,
    /// Whether messages reach this process.
    pub subscription: Subscription,
    /// What was released last.
    latest: Latest,
}

impl<B: Backend> Waiters<B> {
    /// Waiters in `backend`; a wait fails when it has had no answer for as long as `patience`.
    pub fn new(backend: B, holds: Arc<Leases>, callers: Callers, patience: Duration) -> Self {
        Waiters {
            holds,
            backend,
            patience,
            callers,
            has_no_queue: AtomicBool::default(),
            subscription: Subscription::default(),
            latest: Latest::default(),
        }
    }

    /// The store.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// [`Backend::acquire`]; tells a waiter of this process if the answer says that it has the lock.
    pub async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        if wait == Wait::JoinQueue {
            self.callers.with(key, |callers| callers.entries.joining(&waiter.id));
        }
        let answer = self.backend.acquire(key, waiter, wait).await?;
        if let Acquired::Waiting(view, _) = &answer {
            self.seen(key, view);
        }
        Ok(answer)
    }

    /// [`Backend::release`]; tells the waiters of this process that got the lock by it.
    pub async fn release(self: &Arc<Self>, key: &SharedStr, id: &SharedStr) -> Result<bool> {
        let sent = BootInstant::now();
        Ok(self.released(key, id, self.backend.release(key, id).await?, sent))
    }

    /// [`Backend::extend`], which is `sent` now.
    pub async fn extend(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        lasts: Ttl,
        sent: BootInstant,
    ) -> Result<bool> {
        Ok(self.handed_on(key, self.backend.extend(key, id, lasts).await?, sent))
    }

    /// What the answer to a release or an extension says of the lock.
    pub fn outcome_of(&self, answer: &Result<bool>) -> UpdateOutcome {
        match answer {
            // Whatever keeps most of several stores from it, one may have done.
            Err(_) if self.backend.is_quorum() => UpdateOutcome::Unknown,
            Ok(true) if self.backend.is_quorum() => UpdateOutcome::ExecutedByQuorum,
            answer => UpdateOutcome::of(answer),
        }
    }

    /// [`Backend::abandon`]; tells the waiters of this process that got the lock by it.
    pub async fn cancel(self: &Arc<Self>, key: &SharedStr, waiter: &Waiter) -> Result<bool> {
        let sent = BootInstant::now();
        let answer = self.backend.cancel(key, waiter).await?;
        self.forget(key, &waiter.id);
        if answer == Released::Yes {
            // Who asked meanwhile was told that the lock is taken.
            self.callers.request_attempt(key);
        }
        Ok(self.released(key, &waiter.id, answer, sent))
    }

    /// Forgets a waiter that has what it waited for, or gave up. What is granted under its id from
    /// now on is given back, unless it is held here.
    pub fn forget(&self, key: &SharedStr, id: &SharedStr) {
        self.callers.with(key, |callers| callers.entries.forget(id));
    }

    /// [`Backend::force`]; tells the waiters of this process that got the lock by it.
    pub async fn force_release(self: &Arc<Self>, key: &SharedStr) -> Result<bool> {
        let sent = BootInstant::now();
        Ok(self.handed_on(key, self.backend.force_release(key).await?, sent))
    }

    /// Whether a waiter may join the queue now.
    pub fn is_subscribed(&self) -> bool {
        self.subscription.is_ready()
    }

    /// Whether the store was found to have no queue.
    pub fn has_no_queue(&self) -> bool {
        self.has_no_queue.load(Ordering::Relaxed)
    }

    /// Notes whether the store has a queue.
    pub fn set_has_queue(&self, has_queue: bool) {
        self.has_no_queue.store(!has_queue, Ordering::Relaxed);
    }

    /// Subscribes to messages in the background, if that has not begun yet.
    pub fn subscribe(&self) {
        if self.subscription.request() {
            self.callers.wake_worker();
        }
    }

    /// Waits until it is known whether messages reach this process. Returns `false` if they do not,
    /// for now or for good; if for now, subscribing goes on in the background.
    pub async fn subscribed(&self) -> bool {
        self.subscribe();
        let known = self.subscription.known_now();
        timeout(self.patience.max(MIN_REPLY_TIMEOUT), known).await.unwrap_or(false)
    }

    /// The error for a call that has had no answer for as long as it `waited`. `asked`: something
    /// may have been carried out for it.
    pub fn timeout_error(&self, asked: bool, waited: Duration) -> Error {
        self.failure(asked, Cause::timeout("no answer", waited))
    }

    /// The same for any other `cause`.
    pub fn failure(&self, asked: bool, cause: Cause) -> Error {
        if asked && self.backend.is_connected() {
            Error::Unknown(cause)
        } else {
            Error::Unreachable(cause)
        }
    }

    /// Why no lock may be granted now, if the store [settles](Backend::settles_until).
    pub fn grace_period_error(&self) -> Option<Error> {
        self.backend.grace_period_end().map(|until| Error::grace_period(until.remaining()))
    }

    /// Why messages do not reach this process, if it is known that they do not.
    pub fn subscription_error(&self) -> Option<Error> {
        self.subscription.error()
    }

    /// Adds the caller with this number, which has joined the queue for `key`, with what the store said. It would poll every
    /// `delay` if nobody told it when the lock is free.
    pub fn add_entry(
        &self,
        key: &SharedStr,
        order: Sequence,
        waiter: &Waiter,
        (view, ticket): (&View, Ticket),
        delay: Duration,
    ) {
        let next = Interval::of(waiter.ttl, delay).next_heartbeat(view, rand::random());
        let now = Instant::now();
        self.callers.with(key, |callers| {
            callers.entries.queued(order, waiter, ticket, delay, now + next, now);
        });
    }

    /// Tells a waiter that it was granted the lock. If nobody here expects that, gives the lock back: a store
    /// that has forgotten the last steps, as after a failover, may grant it to a waiter that has left, and
    /// nobody would release it.
    fn handed(self: &Arc<Self>, key: &SharedStr, id: &SharedStr, how: GrantSource) {
        let is_expected = self.callers.with(key, |callers| callers.entries.granted(id, how));
        if !is_expected && !self.holds.is_in_use(id) {
            self.roll_back(
                key,
                Waiter::with_id(id.clone(), self.patience.max(MIN_REPLY_TIMEOUT)),
                false,
            );
        }
    }

    /// Notes what the answer to a step says. If the holder is one of our waiters, it is told.
    fn seen(&self, key: &SharedStr, view: &View) {
        self.callers.with(key, |callers| {
            callers.entries.heartbeats.succeeded();
            if let Held::Ours(Handoff { id, .. }) = &view.held {
                callers.entries.seen_as_holder(id);
            }
        });
    }

    /// The same as [`handed_on`](Self::handed_on) for a step that releases the lock of this id.
    fn released(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        released: Released,
        sent: BootInstant,
    ) -> bool {
        let is_released = self.handed_on(key, released, sent);
        if is_released {
            self.latest.record(key, id);
        }
        is_released
    }

    fn handed_on(self: &Arc<Self>, key: &SharedStr, released: Released, sent: BootInstant) -> bool {
        match released {
            Released::No => false,
            Released::Yes => true,
            Released::HandedOff(handed) => {
                for Handoff { id, token } in handed {
                    self.handed(key, &id, GrantSource::Local(token, sent));
                }
                true
            }
        }
    }
}
