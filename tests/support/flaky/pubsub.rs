//! How the messages of a store get to a process, or do not.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::{Message, Messages};
use dist_lock::{Backend, Error, Result};
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::time::sleep;

use super::Flaky;

/// How messages get to the process.
#[derive(Debug, Default)]
pub(super) struct Mail {
    pub is_lost: bool,
    delay: Duration,
    /// How long it takes to subscribe.
    opening: Duration,
    /// The process's end of the subscription, and how often there was one.
    listener: Option<UnboundedSender<Message>>,
    opened: usize,
    refusal: Option<Error>,
    /// It was lost.
    lost: Arc<Notify>,
}

impl Flaky {
    /// Whether the messages to this process get lost from now on.
    pub fn lose_messages(&self, is_lost: bool) {
        self.messages.lock().unwrap().is_lost = is_lost;
    }

    /// How long the messages to this process take from now on.
    pub fn delay_messages(&self, delay: Duration) {
        self.messages.lock().unwrap().delay = delay;
    }

    /// How long it takes to subscribe from now on.
    pub fn delay_subscription(&self, opening: Duration) {
        self.messages.lock().unwrap().opening = opening;
    }

    /// The subscription is lost, which both ends notice.
    pub fn lose_subscription(&self) {
        let mut mail = self.messages.lock().unwrap();
        mail.listener = None;
        mail.lost.notify_waiters();
    }

    /// One node of a Cluster is heard again.
    pub fn hear_again(&self) {
        self.messages.lock().unwrap().listener.as_ref().unwrap().send(Message::Missed).unwrap();
    }

    /// Subscribing fails from now on.
    pub fn refuse_messages(&self, error: Error) {
        self.messages.lock().unwrap().refusal = Some(error);
    }

    /// Subscribing succeeds again.
    pub fn let_messages_through(&self) {
        self.messages.lock().unwrap().refusal = None;
    }

    /// How often the process subscribed.
    pub fn subscriptions(&self) -> usize {
        self.messages.lock().unwrap().opened
    }

    /// Subscribes.
    pub(super) async fn open_mail(&self) -> Result<Messages> {
        let opening = self.messages.lock().unwrap().opening;
        sleep(opening).await;
        if let Some(refusal) = self.messages.lock().unwrap().refusal.clone() {
            return Err(refusal);
        }
        let mut told = self.client.subscribe().await?;
        let (listener, messages) = unbounded_channel();
        let weak = listener.downgrade();
        let lost = {
            let mut mail = self.messages.lock().unwrap();
            mail.listener = Some(listener);
            mail.opened += 1;
            mail.lost.clone()
        };
        let mail = self.messages.clone();
        tokio::spawn(async move {
            while weak.strong_count() > 0 {
                let message = tokio::select! {
                    message = told.recv() => message,
                    () = lost.notified() => None,
                };
                let Some(message) = message else { return };
                let (is_lost, delay) = {
                    let mail = mail.lock().unwrap();
                    (mail.is_lost, mail.delay)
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
