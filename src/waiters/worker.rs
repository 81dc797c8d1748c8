//! Brings the waiters of this process their news, in one task.
//!
//! **A message is only a hint.** One beat per process and key, every half offer, says that the
//! process is alive, learns of a grant whose message was lost, and finds out if the queue forgot a
//! waiter. The beat is what waiters rely on; messages only bring the news sooner. A beat asks for
//! one waiter, so a process keeps its waiters in the store's order, by their tickets: the first in
//! line is the first to be granted, whichever of them first heard that it is queued.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::Waiters;
use super::entries::{GrantSource, WaiterEvent};
use super::subscription::Progress;
use crate::backend::{Backend, Handoff, Heartbeat, Held, Message, Messages, SharedStr, Waiter};
use crate::error::{Error, Result};
use crate::retry::Backoff;
use crate::task::sleep_until_some;

impl<B: Backend> Waiters<B> {
    /// Looks after the waiters for as long as it is polled.
    pub async fn run(self: Arc<Self>) {
        let mut beats = FuturesUnordered::new();
        let mut subscribing = FuturesUnordered::new();
        let mut messages: Option<Messages> = None;
        let mut pause = Duration::ZERO;
        let mut opened_at = Instant::now();
        loop {
            if self.subscription.is_requested() && subscribing.is_empty() {
                subscribing.push(self.subscribe_after(pause));
                pause = Backoff::DEFAULT.next(pause);
            }
            for (key, first, delay) in self.callers.start_heartbeats() {
                beats.push(self.beat(key, first, delay));
            }
            let next = self.callers.next_check();
            select! {
                message = next_of(&mut messages) => match message {
                    Some(message) => self.hear(message),
                    None => {
                        messages = None;
                        // A server or proxy may accept each subscription, and then close it.
                        if opened_at.elapsed() >= Backoff::DEFAULT.max {
                            pause = Duration::ZERO;
                        }
                        // The server may be gone: find out.
                        self.heartbeat_now();
                        self.subscription.set(Progress::Requested(None));
                        if pause > Backoff::DEFAULT.initial {
                            self.subscription.expect_none();
                        }
                        // Until messages come again, those who queue have to ask by themselves.
                        self.callers.with_each(|callers| callers.entries.wake_all());
                    }
                },
                Some((key, first, answer)) = beats.next() => self.answered(&key, &first, answer),
                Some(answer) = subscribing.next() => match answer {
                    Ok(opened) => {
                        opened_at = Instant::now();
                        messages = Some(opened);
                        self.subscription.set(Progress::Ready);
                        self.callers.with_each(|callers| callers.local.wake_all());
                        // Messages from before are lost.
                        self.heartbeat_now();
                        self.subscription.may_have_missed();
                    }
                    Err(error) if self.subscribes_again(&error) => {
                        self.subscription.set(Progress::Requested(Some(error)));
                    }
                    Err(error) => {
                        self.subscription.set(Progress::Refused(error, Instant::now()));
                        self.subscription.expect_none();
                        pause = Duration::ZERO;
                    }
                },
                () = sleep_until_some(next) => {}
                () = self.callers.changed() => {}
            }
        }
    }

    /// Whether to go on after this failure, or to wait until a call needs messages. A holder was let in before and may
    /// be again, but makes no such call.
    fn subscribes_again(&self, error: &Error) -> bool {
        error.is_retryable() || error.is_connection_failure() && self.holds.is_any_held()
    }

    async fn subscribe_after(&self, pause: Duration) -> Result<Messages> {
        sleep(pause).await;
        self.backend.subscribe().await
    }

    async fn beat(
        &self,
        key: SharedStr,
        first: Waiter,
        delay: Duration,
    ) -> (SharedStr, Waiter, Result<Heartbeat>) {
        let answer = self.backend.heartbeat(&key, &first, delay).await;
        (key, first, answer)
    }

    /// Asks for all waiters as soon as possible.
    pub(crate) fn heartbeat_now(&self) {
        let now = Instant::now();
        self.callers.with_each(|callers| callers.entries.heartbeat_now(now));
    }

    fn hear(self: &Arc<Self>, message: Message) {
        match message {
            Message::Granted(key, Handoff { id, token }) => {
                self.handed(&key, &id, GrantSource::Published(token));
            }
            Message::Check(key) => {
                self.callers.with(&key, |callers| callers.entries.heartbeat_now(Instant::now()));
            }
            Message::Missed => {
                // Who polls at a node that was not heard may queue there again.
                self.set_has_queue(true);
                self.callers.with_each(|callers| callers.local.wake_all());
                self.heartbeat_now();
                self.subscription.may_have_missed();
            }
            Message::Revoked(lock) => self.holds.revoke(&lock),
        }
    }

    /// Handles the answer to a beat for `key` whose first waiter was `first`.
    fn answered(&self, key: &SharedStr, first: &Waiter, answer: Result<Heartbeat>) {
        let (view, is_known) = match answer {
            Ok(Heartbeat::Known(view)) => (view, true),
            Ok(Heartbeat::Lost(view)) => (view, false),
            Ok(Heartbeat::NoQueue) => return self.tell_all(key, &WaiterEvent::Requeue),
            Err(error) => return self.failed(key, error),
        };
        self.seen(key, &view);
        // Several may have been given shares, but a beat tells of one: beat again for the next.
        let is_granted = matches!(&view.held, Held::Ours(handed) if handed.id == first.id);
        self.callers.with(key, |callers| {
            if !is_known && callers.entries.has(&first.id) {
                callers.entries.notify_all(&WaiterEvent::Requeue);
            } else if let Some(rhythm) = callers.entries.interval() {
                let next = rhythm.next_heartbeat(&view, rand::random());
                let next = if is_granted { Duration::ZERO } else { next };
                callers.entries.heartbeats.ended(Instant::now(), next);
            }
        });
    }

    fn failed(&self, key: &SharedStr, error: Error) {
        // A server that does not write for a while still keeps the queue.
        if !error.is_retryable() {
            return self.tell_all(key, &WaiterEvent::Failed(error));
        }
        let now = Instant::now();
        self.callers.with(key, |callers| callers.entries.failed(error, self.patience, now));
    }

    fn tell_all(&self, key: &SharedStr, news: &WaiterEvent) {
        self.callers.with(key, |callers| callers.entries.notify_all(news));
    }
}

async fn next_of(messages: &mut Option<Messages>) -> Option<Message> {
    match messages {
        Some(messages) => messages.recv().await,
        None => std::future::pending().await,
    }
}
