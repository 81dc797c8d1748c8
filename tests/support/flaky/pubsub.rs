//! Fault injection for Pub/Sub messages.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::{Message, Messages};
use dist_lock::{Backend, Error, Result};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use super::Flaky;

/// The state of a process's subscription.
#[derive(Debug, Default)]
pub(super) struct PubSub {
    pub is_lost: bool,
    delay: Duration,
    /// How long it takes to subscribe.
    subscribe_time: Duration,
    /// The receiving end of the current subscription.
    listener: Option<UnboundedSender<Message>>,
    opened: usize,
    refusal: Option<Error>,
    /// Notified when the subscription is lost.
    lost: Arc<Notify>,
}

impl Flaky {
    /// Sets whether messages to this process are dropped.
    pub fn drop_messages(&self, is_lost: bool) {
        self.messages.lock().unwrap().is_lost = is_lost;
    }

    /// Sets the delay of messages to this process.
    pub fn delay_messages(&self, delay: Duration) {
        self.messages.lock().unwrap().delay = delay;
    }

    /// Sets how long subscribing takes.
    pub fn delay_subscription(&self, subscribe_time: Duration) {
        self.messages.lock().unwrap().subscribe_time = subscribe_time;
    }

    /// Closes the subscription. Both ends notice at once.
    pub fn lose_subscription(&self) {
        let mut pubsub = self.messages.lock().unwrap();
        pubsub.listener = None;
        pubsub.lost.notify_waiters();
    }

    /// Signals that the subscription to one Cluster node was restored.
    pub fn restore_node_subscription(&self) {
        self.messages.lock().unwrap().listener.as_ref().unwrap().send(Message::Missed).unwrap();
    }

    /// Makes subscribing fail with `error`.
    pub fn refuse_subscriptions(&self, error: Error) {
        self.messages.lock().unwrap().refusal = Some(error);
    }

    /// Makes subscribing succeed again.
    pub fn allow_subscriptions(&self) {
        self.messages.lock().unwrap().refusal = None;
    }

    /// The number of times that the process has subscribed.
    pub fn subscriptions(&self) -> usize {
        self.messages.lock().unwrap().opened
    }

    /// Subscribes, and forwards messages with the configured loss and delay.
    pub(super) async fn open_subscription(&self) -> Result<Messages> {
        let subscribe_time = self.messages.lock().unwrap().subscribe_time;
        sleep(subscribe_time).await;
        if let Some(refusal) = self.messages.lock().unwrap().refusal.clone() {
            return Err(refusal);
        }
        let mut source = self.client.subscribe().await?;
        let (listener, messages) = unbounded_channel();
        let weak = listener.downgrade();
        let lost = {
            let mut pubsub = self.messages.lock().unwrap();
            pubsub.listener = Some(listener);
            pubsub.opened += 1;
            pubsub.lost.clone()
        };
        let pubsub = self.messages.clone();
        tokio::spawn(async move {
            while weak.strong_count() > 0 {
                let message = tokio::select! {
                    message = source.recv() => message,
                    () = lost.notified() => None,
                };
                let Some(message) = message else { return };
                let (is_lost, delay) = {
                    let pubsub = pubsub.lock().unwrap();
                    (pubsub.is_lost, pubsub.delay)
                };
                if !is_lost {
                    sleep(delay).await;
                    let Some(listener) = weak.upgrade() else { return };
                    let _ = listener.send(message);
                }
            }
        });
        Ok(messages)
    }
}
