//! What is known of a server, for all connections to it.
//!
//! **One address may stand for a whole Cluster.** It refuses the first trial, whose keys lie in
//! different slots. Then the trial is repeated with keys of the first and the last slot, and steps
//! use the same keys as in a Cluster (`by_slot` in `pending.rs`), so that processes share a queue
//! whichever way they connect. We cannot subscribe to the nodes behind the address. So a message
//! only makes a waiter ask, and scripts count now and then whether their node's messages reach us;
//! if not, this process polls.

use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::capabilities;
use super::capabilities::Capabilities;
use super::identity::ServerIdentity;
use crate::backend::redis::command::pending::Pending;
use crate::backend::redis::command::reply;
use crate::backend::redis::command::script;
use crate::backend::redis::settings::Settings;
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::key::{LAST_SLOT, Slot};

/// How often a server is asked what may change at any time while somebody waits: whether it has met
/// version 2, and whether its messages reach us.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// What is known of a server.
#[derive(Debug, Default)]
pub struct Server {
    /// One of its slots, if it is a node of a Cluster; the probe needs a key that the node has.
    pub slot: Option<Slot>,
    /// Whether processes of version 2 have used it.
    pub has_version_2: bool,
    /// Whether it was a replica when a connection was last opened.
    pub is_replica: bool,
    /// When it last refused to write.
    pub rejected_at: Option<BootInstant>,
    /// Whether it stands for a Cluster behind one address: a script may take keys of one slot only, and
    /// we do not know which node carries it out.
    pub is_sharded: bool,
    /// Whether it has been seen to publish messages that do not reach us.
    pub loses_messages: bool,
    /// Whether scripts are always sent with `EVAL`, because the server's refusal of `EVALSHA` cannot be parsed.
    pub needs_eval: bool,
    /// Whether the command connection is open.
    pub is_connected: bool,
    /// Keeps track of whether it is still the same server.
    pub identity: ServerIdentity,
    /// What its scripts can do.
    pub capabilities: Capabilities,
    /// The reply to the first of two repeated probes.
    first_probe: Option<Value>,
    subscription: Weak<Notify>,
    asked: Option<Instant>,
    was_asked_for_info: bool,
}

/// What a server is asked behind steps, which do not wait for the reply.
#[derive(Debug)]
pub enum Topic {
    /// Whether it may drop locks when its memory is full.
    Info,
    /// Whether it has met version 2.
    Version2,
    /// How many hear the messages for us, as long as this subscription lasts.
    Subscribers(Arc<Notify>),
    /// What its scripts can do now. A Cluster behind one address takes two probes.
    Capabilities {
        /// Whether this is the last of the probes.
        is_last: bool,
    },
}

impl Server {
    /// The one that `settings` name, before it is greeted.
    pub fn at(settings: &Settings) -> Self {
        let succession = ServerIdentity::at(&settings.target, settings.grace_period);
        Server { identity: succession, ..Server::default() }
    }

    /// What to ask it together with `steps` of `process`. The caller has to ask.
    pub fn due_checks(&mut self, process: &str, steps: &[Pending]) -> Vec<(Topic, Cmd)> {
        let mut questions = Vec::new();
        let waiting = steps.iter().map(|pending| &pending.operation).find(|step| step.waits());
        if let Some(waiting) = waiting
            && self.asked.is_none_or(|asked| asked.elapsed() >= ASK_AGAIN)
        {
            self.asked = Some(Instant::now());
            questions.push((Topic::Version2, script::detect_version_2()));
            if let Some(subscription) = self.subscription.upgrade() {
                let is_by_slot = waiting.route.is_some() || self.is_sharded;
                let slot = waiting.slot().filter(|_| is_by_slot);
                let count = script::count_subscribers(process, slot);
                questions.push((Topic::Subscribers(subscription), count));
            }
        }
        if self.capabilities.take_due_probe() {
            let slots =
                if self.is_sharded { &[Some(0), Some(LAST_SLOT)][..] } else { &[self.slot] };
            for (index, slot) in slots.iter().enumerate() {
                let topic = Topic::Capabilities { is_last: index + 1 == slots.len() };
                questions.push((topic, script::probe(process, *slot)));
            }
        }
        if !std::mem::replace(&mut self.was_asked_for_info, true) {
            questions.push((Topic::Info, redis::cmd("INFO")));
        }
        questions
    }

    /// Understands the reply to [`script::find_version_2`]; a refusal counts as "no".
    pub fn record_version_2(&mut self, reply: &Value) {
        self.has_version_2 =
            matches!(reply, Value::Array(known) if known.first() == Some(&Value::Int(1)));
    }

    /// Notes that a subscription is open for as long as this is kept. It is notified if the
    /// subscription is of no use.
    pub fn subscribed(&mut self) -> Result<Arc<Notify>> {
        self.check_publish()?;
        let subscription = Arc::default();
        self.subscription = Arc::downgrade(&subscription);
        Ok(subscription)
    }

    /// Fails if a subscription would be useless, because scripts cannot publish. Waiters then poll.
    pub fn check_publish(&self) -> Result<()> {
        match self.capabilities.publish_refusal() {
            Some(reason) => Err(Error::Unsupported(Cause::new(reason))),
            None => Ok(()),
        }
    }

    /// Notes that a message for us did not reach the `subscription`. Returns whether another server may have
    /// taken over since: not if there are several, nor if we have subscribed again since that was asked.
    pub fn record_no_subscriber(&mut self, subscription: &Arc<Notify>) -> bool {
        let last = self.subscription.upgrade();
        if !last.is_some_and(|last| Arc::ptr_eq(&last, subscription)) {
            return false;
        }
        self.loses_messages = self.is_sharded;
        subscription.notify_one();
        !self.is_sharded
    }

    /// Records the reply to the [`script::probe`] of a handshake. Fails if the server is not ready to run scripts.
    pub fn probed(&mut self, reply: Value) -> Result<()> {
        // It may be another server than before.
        (self.asked, self.loses_messages, self.first_probe) = (None, false, None);
        self.record_probe(reply)
    }

    /// Records the reply to [`Topic::Capabilities`].
    pub fn probed_again(&mut self, mut reply: Value, is_last: bool) {
        if let Some(first) = self.first_probe.take() {
            reply = capabilities::worse(first, reply);
        }
        if !is_last {
            self.first_probe = Some(reply);
            return;
        }
        // The handshake's probe may have failed before it could reveal a Cluster behind the address.
        self.is_sharded |= self.slot.is_none() && reply::is_cross_slot(&reply);
        // The operations on the same connection fail by themselves if the server is not ready.
        let _ = self.record_probe(reply);
    }

    fn record_probe(&mut self, reply: Value) -> Result<()> {
        self.capabilities.record(reply, self.slot.is_some())?;
        // The subscription may have been opened before the first handshake finished.
        if self.check_publish().is_err()
            && let Some(subscription) = self.subscription.upgrade()
        {
            subscription.notify_one();
        }
        Ok(())
    }
}
