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

use super::Waiting;
use super::entries::{Handover, News};
use super::subscription::Progress;
use crate::backend::{Backend, Beat, Handed, Held, Message, Messages, Text, Waiter};
use crate::error::{Error, Result};
use crate::retry::{FIRST_PAUSE, LONGEST_PAUSE};
use crate::task::pause_until;

impl<B: Backend> Waiting<B> {
    /// Looks after the waiters for as long as it is polled.
    pub async fn run(self: Arc<Self>) {
        let mut beats = FuturesUnordered::new();
        let mut subscribing = FuturesUnordered::new();
        let mut messages: Option<Messages> = None;
        let mut pause = Duration::ZERO;
        let mut opened_at = Instant::now();
        loop {
            if self.subscription.is_wanted() && subscribing.is_empty() {
                subscribing.push(self.subscribe_after(pause));
                pause = (2 * pause).clamp(FIRST_PAUSE, LONGEST_PAUSE);
            }
            for (key, first, delay) in self.callers.begin_beats() {
                beats.push(self.beat(key, first, delay));
            }
            let next = self.callers.next_look();
            select! {
                message = next_of(&mut messages) => match message {
                    Some(message) => self.hear(message),
                    None => {
                        messages = None;
                        // A server or proxy may accept each subscription, and then close it.
                        if opened_at.elapsed() >= LONGEST_PAUSE {
                            pause = Duration::ZERO;
                        }
                        // The server may be gone: find out.
                        self.beat_now();
                        self.subscription.set(Progress::Wanted(None));
                        if pause > FIRST_PAUSE {
                            self.subscription.expect_none();
                        }
                        // Until messages come again, those who queue have to ask by themselves.
                        self.callers.with_each(|callers| callers.queue.wake_all());
                    }
                },
                Some((key, first, answer)) = beats.next() => self.answered(&key, &first, answer),
                Some(answer) = subscribing.next() => match answer {
                    Ok(opened) => {
                        opened_at = Instant::now();
                        messages = Some(opened);
                        self.subscription.set(Progress::Ready);
                        self.callers.with_each(|callers| callers.line.wake_all());
                        // Messages from before are lost.
                        self.beat_now();
                        self.subscription.may_have_missed();
                    }
                    Err(error) if self.subscribes_again(&error) => {
                        self.subscription.set(Progress::Wanted(Some(error)));
                    }
                    Err(error) => {
                        self.subscription.set(Progress::Refused(error, Instant::now()));
                        self.subscription.expect_none();
                        pause = Duration::ZERO;
                    }
                },
                () = pause_until(next) => {}
                () = self.callers.changed() => {}
            }
        }
    }

    /// Whether to go on after this failure, or to wait until a call needs messages. A holder was let in before and may
    /// be again, but makes no such call.
    fn subscribes_again(&self, error: &Error) -> bool {
        error.is_passing() || error.is_of_connection() && self.holds.is_any_held()
    }

    async fn subscribe_after(&self, pause: Duration) -> Result<Messages> {
        sleep(pause).await;
        self.backend.subscribe().await
    }

    async fn beat(
        &self,
        key: Text,
        first: Waiter,
        delay: Duration,
    ) -> (Text, Waiter, Result<Beat>) {
        let answer = self.backend.beat(&key, &first, delay).await;
        (key, first, answer)
    }

    /// Asks for all waiters as soon as possible.
    pub(crate) fn beat_now(&self) {
        let now = Instant::now();
        self.callers.with_each(|callers| callers.queue.beat_now(now));
    }

    fn hear(self: &Arc<Self>, message: Message) {
        match message {
            Message::Granted(key, Handed { id, token }) => {
                self.handed(&key, &id, Handover::Told(token));
            }
            Message::Look(key) => {
                self.callers.with(&key, |callers| callers.queue.beat_now(Instant::now()));
            }
            Message::Missed => {
                // Who polls at a node that was not heard may queue there again.
                self.found_queue(true);
                self.callers.with_each(|callers| callers.line.wake_all());
                self.beat_now();
                self.subscription.may_have_missed();
            }
            Message::Lost(lock) => self.holds.taken_away(&lock),
        }
    }

    /// Handles the answer to a beat for `key` whose first waiter was `first`.
    fn answered(&self, key: &Text, first: &Waiter, answer: Result<Beat>) {
        let (view, is_known) = match answer {
            Ok(Beat::Known(view)) => (view, true),
            Ok(Beat::Lost(view)) => (view, false),
            Ok(Beat::NoQueue) => return self.tell_all(key, &News::Again),
            Err(error) => return self.failed(key, error),
        };
        self.seen(key, &view);
        // Several may have been given shares, but a beat tells of one: beat again for the next.
        let is_granted = matches!(&view.held, Held::Ours(handed) if handed.id == first.id);
        self.callers.with(key, |callers| {
            if !is_known && callers.queue.has(&first.id) {
                callers.queue.tell_all(&News::Again);
            } else if let Some(rhythm) = callers.queue.rhythm() {
                let next = rhythm.next_beat(&view, rand::random());
                let next = if is_granted { Duration::ZERO } else { next };
                callers.queue.beats.ended(Instant::now(), next);
            }
        });
    }

    fn failed(&self, key: &Text, error: Error) {
        // A server that does not write for a while still keeps the queue.
        if !error.is_passing() {
            return self.tell_all(key, &News::Failed(error));
        }
        let now = Instant::now();
        self.callers.with(key, |callers| callers.queue.failed(error, self.patience, now));
    }

    fn tell_all(&self, key: &Text, news: &News) {
        self.callers.with(key, |callers| callers.queue.tell_all(news));
    }
}

async fn next_of(messages: &mut Option<Messages>) -> Option<Message> {
    match messages {
        Some(messages) => messages.recv().await,
        None => std::future::pending().await,
    }
}
