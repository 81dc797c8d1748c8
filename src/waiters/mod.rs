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
    Acquired, Backend, Handed, Held, Lasts, Released, Text, Ticket, View, Wait, Waiter,
};
use crate::clock::Moment;
use crate::error::{Cause, Error, Result};
use crate::lease::state::Answer;
use crate::lease::table::Holds;
use crate::retry::LEAST;
use entries::Handover;
use heartbeat::Rhythm;
use local_queue::Order;

pub mod entries;
pub mod heartbeat;
pub mod local_queue;
mod replay;
mod rollback;
pub mod subscription;
pub mod table;
mod worker;

use replay::Latest;
pub use rollback::Undone;
use subscription::Subscription;
use table::Callers;

/// The waiters of this process in one store, and the steps that may hand one of them the lock.
#[derive(Debug)]
pub struct Waiting<B: Backend> {
    backend: B,
    patience: Duration,
    holds: Arc<Holds>,
    /// The callers of this process.
    pub callers: Callers,
    /// Whether the store was found to have no queue.
    has_no_queue: AtomicBool,
    /// Whether messages reach this process.
    pub subscription: Subscription,
    /// What was released last.
    latest: Latest,
}

impl<B: Backend> Waiting<B> {
    /// Waiters in `backend`; a wait fails when it has had no answer for as long as `patience`.
    pub fn new(backend: B, holds: Arc<Holds>, callers: Callers, patience: Duration) -> Self {
        Waiting {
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
    pub async fn acquire(&self, key: &Text, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        if wait == Wait::Queues {
            self.callers.with(key, |callers| callers.queue.asks(&waiter.id));
        }
        let answer = self.backend.acquire(key, waiter, wait).await?;
        if let Acquired::Waits(view, _) = &answer {
            self.seen(key, view);
        }
        Ok(answer)
    }

    /// [`Backend::release`]; tells the waiters of this process that got the lock by it.
    pub async fn release(self: &Arc<Self>, key: &Text, id: &Text) -> Result<bool> {
        let sent = Moment::now();
        Ok(self.released(key, id, self.backend.release(key, id).await?, sent))
    }

    /// [`Backend::extend`], which is `sent` now.
    pub async fn extend(
        self: &Arc<Self>,
        key: &Text,
        id: &Text,
        lasts: Lasts,
        sent: Moment,
    ) -> Result<bool> {
        Ok(self.handed_on(key, self.backend.extend(key, id, lasts).await?, sent))
    }

    /// What the answer to a release or an extension says of the lock.
    pub fn understood(&self, answer: &Result<bool>) -> Answer {
        match answer {
            // Whatever keeps most of several stores from it, one may have done.
            Err(_) if self.backend.is_majority() => Answer::Unknown,
            Ok(true) if self.backend.is_majority() => Answer::DoneByMost,
            answer => Answer::of(answer),
        }
    }

    /// [`Backend::abandon`]; tells the waiters of this process that got the lock by it.
    pub async fn abandon(self: &Arc<Self>, key: &Text, waiter: &Waiter) -> Result<bool> {
        let sent = Moment::now();
        let answer = self.backend.abandon(key, waiter).await?;
        self.forget(key, &waiter.id);
        if answer == Released::Yes {
            // Who asked meanwhile was told that the lock is taken.
            self.callers.call(key);
        }
        Ok(self.released(key, &waiter.id, answer, sent))
    }

    /// Forgets a waiter that has what it waited for, or gave up. What is granted under its id from
    /// now on is given back, unless it is held here.
    pub fn forget(&self, key: &Text, id: &Text) {
        self.callers.with(key, |callers| callers.queue.forget(id));
    }

    /// [`Backend::force`]; tells the waiters of this process that got the lock by it.
    pub async fn force(self: &Arc<Self>, key: &Text) -> Result<bool> {
        let sent = Moment::now();
        Ok(self.handed_on(key, self.backend.force(key).await?, sent))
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
    pub fn found_queue(&self, has_queue: bool) {
        self.has_no_queue.store(!has_queue, Ordering::Relaxed);
    }

    /// Subscribes to messages in the background, if that has not begun yet.
    pub fn listen(&self) {
        if self.subscription.want() {
            self.callers.look_after();
        }
    }

    /// Waits until it is known whether messages reach this process. Returns `false` if they do not,
    /// for now or for good; if for now, subscribing goes on in the background.
    pub async fn subscribed(&self) -> bool {
        self.listen();
        let known = self.subscription.known_now();
        timeout(self.patience.max(LEAST), known).await.unwrap_or(false)
    }

    /// The error for a call that has had no answer for as long as it `waited`. `asked`: something
    /// may have been carried out for it.
    pub fn silence(&self, asked: bool, waited: Duration) -> Error {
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
    pub fn settling(&self) -> Option<Error> {
        self.backend.settles_until().map(|until| Error::settling(until.left()))
    }

    /// Why messages do not reach this process, if it is known that they do not.
    pub fn refusal(&self) -> Option<Error> {
        self.subscription.refusal()
    }

    /// Adds the caller with this number, which has joined the queue for `key`, with what the store said. It would poll every
    /// `delay` if nobody told it when the lock is free.
    pub fn wait(
        &self,
        key: &Text,
        order: Order,
        waiter: &Waiter,
        (view, ticket): (&View, Ticket),
        delay: Duration,
    ) {
        let next = Rhythm::of(waiter.ttl, delay).next_beat(view, rand::random());
        let now = Instant::now();
        self.callers.with(key, |callers| {
            callers.queue.queued(order, waiter, ticket, delay, now + next, now);
        });
    }

    /// Tells a waiter that it was granted the lock. If nobody here expects that, gives the lock back: a store
    /// that has forgotten the last steps, as after a failover, may grant it to a waiter that has left, and
    /// nobody would release it.
    fn handed(self: &Arc<Self>, key: &Text, id: &Text, how: Handover) {
        let is_expected = self.callers.with(key, |callers| callers.queue.handed(id, how));
        if !is_expected && !self.holds.is_in_use(id) {
            self.undo(key, Waiter::only(id.clone(), self.patience.max(LEAST)), false);
        }
    }

    /// Notes what the answer to a step says. If the holder is one of our waiters, it is told.
    fn seen(&self, key: &Text, view: &View) {
        self.callers.with(key, |callers| {
            callers.queue.beats.answered();
            if let Held::Ours(Handed { id, .. }) = &view.held {
                callers.queue.holds(id);
            }
        });
    }

    /// The same as [`handed_on`](Self::handed_on) for a step that releases the lock of this id.
    fn released(self: &Arc<Self>, key: &Text, id: &Text, released: Released, sent: Moment) -> bool {
        let is_released = self.handed_on(key, released, sent);
        if is_released {
            self.latest.note(key, id);
        }
        is_released
    }

    fn handed_on(self: &Arc<Self>, key: &Text, released: Released, sent: Moment) -> bool {
        match released {
            Released::No => false,
            Released::Yes => true,
            Released::HandedOn(handed) => {
                for Handed { id, token } in handed {
                    self.handed(key, &id, Handover::Here(token, sent));
                }
                true
            }
        }
    }
}
