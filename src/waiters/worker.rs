//! The background task that sends heartbeats, keeps the Pub/Sub subscription, and notifies waiters.
//!
//! Waiters rely on heartbeats; Pub/Sub only lowers their latency. One heartbeat per process and
//! key, every half provisional TTL, shows that the process is alive, detects a grant whose message
//! was lost, and detects that the queue has lost a waiter.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::Waiters;
use super::entries::{GrantSource, WaiterEvent};
use super::subscription::Progress;
use crate::backend::window::Priority;
use crate::backend::{Backend, Handoff, Heartbeat, Held, Message, Messages, SharedStr, Waiter};
use crate::error::{Cause, Error, Result};
use crate::retry::{Backoff, MIN_REPLY_TIMEOUT};
use crate::task::{report_overdue, sleep_until_some};

impl<B: Backend> Waiters<B> {
    /// Runs the worker until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let mut heartbeats = FuturesUnordered::new();
        let mut subscribing = FuturesUnordered::new();
        let mut messages: Option<Messages> = None;
        let mut backoff = Duration::ZERO;
        let mut opened_at = Instant::now();
        loop {
            if self.subscription.is_requested() && subscribing.is_empty() {
                subscribing.push(self.subscribe_after(backoff));
                backoff = Backoff::DEFAULT.next(backoff);
            }
            for (key, first, delay) in self.callers.start_heartbeats() {
                heartbeats.push(self.send_heartbeat(key, first, delay));
            }
            let next = self.callers.next_check();
            select! {
                message = next_of(&mut messages) => match message {
                    Some(message) => self.on_message(message),
                    None => {
                        messages = None;
                        // A server or proxy may accept each subscription, and then close it.
                        if opened_at.elapsed() >= Backoff::DEFAULT.max {
                            backoff = Duration::ZERO;
                        }
                        // The server may be down, which a heartbeat will detect.
                        self.heartbeat_now();
                        self.subscription.set(Progress::Requested(None));
                        if backoff > Backoff::DEFAULT.initial {
                            self.subscription.expect_none();
                        }
                        // Until the subscription is restored, queued waiters have to poll.
                        self.callers.with_each(|callers| callers.entries.wake_all());
                    }
                },
                Some((key, first, result)) = heartbeats.next() => self.on_heartbeat(&key, &first, result),
                Some(result) = subscribing.next() => match result {
                    Ok(opened) => {
                        opened_at = Instant::now();
                        messages = Some(opened);
                        self.subscription.set(Progress::Ready);
                        self.callers.with_each(|callers| callers.local.wake_all());
                        // Messages from before the subscription are lost.
                        self.heartbeat_now();
                        self.subscription.may_have_missed();
                    }
                    Err(error) if self.should_resubscribe(&error) => {
                        self.subscription.set(Progress::Requested(Some(error)));
                    }
                    Err(error) => {
                        self.subscription.set(Progress::Refused(error, Instant::now()));
                        self.subscription.expect_none();
                        backoff = Duration::ZERO;
                    }
                },
                () = sleep_until_some(next) => {}
                () = self.callers.changed() => {}
            }
        }
    }

    /// Whether to retry the subscription in the background, or only when a call needs it. A holder
    /// makes no such call, so it also retries after connection and authentication failures.
    fn should_resubscribe(&self, error: &Error) -> bool {
        error.is_retryable() || error.is_connection_failure() && self.leases.is_any_held()
    }

    async fn subscribe_after(&self, backoff: Duration) -> Result<Messages> {
        sleep(backoff).await;
        let limit = self.retry_limit.max(MIN_REPLY_TIMEOUT);
        // A slow handshake may continue, but calls must not wait for it.
        let overdue = || {
            let error = Error::Unreachable(Cause::timeout("no Pub/Sub connection", limit));
            self.subscription.set(Progress::Requested(Some(error)));
        };
        report_overdue(self.backend.subscribe(), limit, overdue).await
    }

    async fn send_heartbeat(
        &self,
        key: SharedStr,
        first: Waiter,
        delay: Duration,
    ) -> (SharedStr, Waiter, Result<Heartbeat>) {
        let result = self
            .send(&key, Priority::FollowUp, || self.backend.heartbeat(&key, &first, delay))
            .await;
        (key, first, result)
    }

    /// Schedules a heartbeat for every key now.
    pub(crate) fn heartbeat_now(&self) {
        let now = Instant::now();
        self.callers.with_each(|callers| callers.entries.heartbeat_now(now));
    }

    fn on_message(self: &Arc<Self>, message: Message) {
        match message {
            Message::Granted(key, Handoff { id, token }) => {
                self.dispatch_grant(&key, &id, GrantSource::Published(token));
            }
            Message::Check(key) => {
                self.callers.with(&key, |callers| callers.entries.heartbeat_now(Instant::now()));
            }
            Message::Missed => {
                // Waiters that poll a node without a subscription may be able to queue there again.
                self.set_has_queue(true);
                self.callers.with_each(|callers| callers.local.wake_all());
                self.heartbeat_now();
                self.subscription.may_have_missed();
            }
            Message::Revoked(lock) => self.leases.revoke(&lock),
        }
    }

    /// Handles the result of a heartbeat for `key` whose first waiter was `first`.
    fn on_heartbeat(&self, key: &SharedStr, first: &Waiter, result: Result<Heartbeat>) {
        let (view, is_known) = match result {
            Ok(Heartbeat::Known(view)) => (view, true),
            Ok(Heartbeat::Lost(view)) => (view, false),
            Ok(Heartbeat::NoQueue) => return self.notify_all(key, &WaiterEvent::Requeue),
            Err(error) => return self.failed(key, error),
        };
        self.observe(key, &view);
        // Several waiters may have been granted a shared lock, but a heartbeat reveals only one.
        let is_granted = matches!(&view.held, Held::Exclusive(holder) if holder.id == first.id);
        self.callers.with(key, |callers| {
            if !is_known && callers.entries.has(&first.id) {
                callers.entries.notify_all(&WaiterEvent::Requeue);
            } else if let Some(interval) = callers.entries.interval() {
                let next = interval.next_heartbeat(&view, rand::random());
                let next = if is_granted { Duration::ZERO } else { next };
                callers.entries.heartbeats.ended(Instant::now(), next);
            }
        });
    }

    fn failed(&self, key: &SharedStr, error: Error) {
        // A server that temporarily rejects writes still has the queue.
        if !error.is_retryable() {
            return self.notify_all(key, &WaiterEvent::Failed(error));
        }
        let now = Instant::now();
        self.callers.with(key, |callers| callers.entries.failed(error, self.retry_limit, now));
    }

    fn notify_all(&self, key: &SharedStr, event: &WaiterEvent) {
        self.callers.with(key, |callers| callers.entries.notify_all(event));
    }
}

async fn next_of(messages: &mut Option<Messages>) -> Option<Message> {
    match messages {
        Some(messages) => messages.recv().await,
        None => std::future::pending().await,
    }
}
