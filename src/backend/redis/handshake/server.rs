//! The state that all connections to one server share, and the periodic checks that update it.
//!
//! One address may be a proxy for a whole Cluster. It rejects the first probe, whose keys are in
//! different hash slots. The probe is then repeated for the first and the last slot, and operations
//! use the same keys as in a Cluster (`route_by_slot` in `command/pending.rs`). So processes share
//! a queue however they connect.
//!
//! The nodes behind such an address cannot be subscribed to individually. So a message only prompts
//! a waiter to check the lock, and a script periodically counts this process's subscribers on its
//! node. If there are none, the process falls back to polling.

use std::sync::{Arc, Weak};
use std::time::Duration;

use redis::{Cmd, Value};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::capabilities;
use super::capabilities::Capabilities;
use super::identity::ServerIdentity;
use crate::backend::Mode;
use crate::backend::redis::command::error_reply;
use crate::backend::redis::command::pending::Pending;
use crate::backend::redis::command::script;
use crate::backend::redis::settings::Settings;
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::{Cause, Error, Result};
use crate::key::{LAST_SLOT, Slot};

/// While an acquire waits, how often to check whether version 2 has used the server, and whether
/// its Pub/Sub messages reach this process. Both can change at any time.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// What is known about a server.
#[derive(Debug, Default)]
pub struct Server {
    /// One of its hash slots, if it is a Cluster node. The probe needs a key that the node serves.
    pub slot: Option<Slot>,
    /// Whether processes of version 2 have used it.
    pub has_version_2: bool,
    /// Whether it was a replica in the latest handshake, even one that failed for this reason.
    pub is_replica: bool,
    /// When it last rejected a write.
    pub rejected_at: Option<BootInstant>,
    /// Whether it is a Cluster behind one address. A script may then use keys of one slot only, and
    /// the node that executes it is unknown.
    pub is_sharded: bool,
    /// When a `CROSSSLOT` error last caused a reconnect.
    pub cross_slot_at: Option<BootInstant>,
    /// Whether some of its Pub/Sub messages are known not to reach this process.
    pub loses_messages: bool,
    /// Whether scripts are always sent with `EVAL`, because the server's refusal of `EVALSHA` cannot be parsed.
    pub needs_eval: bool,
    /// Whether the command connection is open.
    pub is_connected: bool,
    /// Detects failovers and restarts.
    pub identity: ServerIdentity,
    /// What its scripts can do.
    pub capabilities: Capabilities,
    /// Its name in the debug log.
    name: String,
    /// The reply to the first of two repeated probes.
    first_probe: Option<Value>,
    subscription: Weak<Notify>,
    checked_at: Option<Instant>,
    has_requested_info: bool,
}

/// A server check. It is sent after the operations, which do not wait for its reply.
#[derive(Debug)]
pub enum Topic {
    /// Whether the server may evict locks.
    Info,
    /// Whether version 2 has used the server.
    Version2,
    /// The number of subscribers to this process's channel. The reply applies only to this
    /// subscription.
    Subscribers(Arc<Notify>),
    /// What its scripts can do now. A Cluster behind one address takes two probes.
    Capabilities {
        /// Whether this is the last of the probes.
        is_last: bool,
    },
}

impl Server {
    /// The initial state for the server in `settings`, before any handshake.
    pub fn at(settings: &Settings) -> Self {
        let identity = ServerIdentity::at(&settings.target, settings.grace_period);
        Server { identity, name: settings.target.to_string(), ..Server::default() }
    }

    /// The checks that are due together with `operations`. They are marked as sent, so the caller
    /// must send them.
    pub fn due_checks(&mut self, process: &str, operations: &[Pending]) -> Vec<(Topic, Cmd)> {
        let mut checks = Vec::new();
        let waiting =
            operations.iter().map(|pending| &pending.operation).find(|operation| operation.waits());
        if let Some(waiting) = waiting
            && self.checked_at.is_none_or(|checked_at| checked_at.elapsed() >= CHECK_INTERVAL)
        {
            self.checked_at = Some(Instant::now());
            checks.push((Topic::Version2, script::detect_version_2()));
            if let Some(subscription) = self.subscription.upgrade() {
                let is_by_slot = waiting.route.is_some() || self.is_sharded;
                let slot = waiting.slot().filter(|_| is_by_slot);
                let count = script::count_subscribers(process, slot);
                checks.push((Topic::Subscribers(subscription), count));
            }
        }
        if self.capabilities.take_due_probe() {
            let slots =
                if self.is_sharded { &[Some(0), Some(LAST_SLOT)][..] } else { &[self.slot] };
            for (index, slot) in slots.iter().enumerate() {
                let topic = Topic::Capabilities { is_last: index + 1 == slots.len() };
                checks.push((topic, script::probe(process, *slot)));
            }
        }
        if !std::mem::replace(&mut self.has_requested_info, true) {
            checks.push((Topic::Info, redis::cmd("INFO")));
        }
        checks
    }

    /// Records the reply to [`script::detect_version_2`]. An error reply counts as "no".
    pub fn record_version_2(&mut self, reply: &Value) {
        self.has_version_2 =
            matches!(reply, Value::Array(known) if known.first() == Some(&Value::Int(1)));
    }

    /// Registers a subscription, which counts as open until the returned handle is dropped. The
    /// handle is notified if the subscription turns out to be useless.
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

    /// Records that the server counted no subscriber for `subscription`. Returns whether that
    /// suggests a failover. It does not for a sharded server, or if the process has resubscribed
    /// since the check was sent.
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
        // The new connection may have reached a different server.
        (self.checked_at, self.loses_messages, self.first_probe) = (None, false, None);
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
        self.is_sharded |= self.slot.is_none() && error_reply::is_cross_slot(&reply);
        // The operations on the same connection fail by themselves if the server is not ready.
        let _ = self.record_probe(reply);
    }

    fn record_probe(&mut self, reply: Value) -> Result<()> {
        let before = self.capabilities.probed_mode().cloned();
        self.capabilities.record(reply, self.slot.is_some())?;
        if let Some(mode) = self.capabilities.probed_mode()
            && Some(mode) != before.as_ref()
        {
            diagnostics::debug(|| match mode {
                Mode::Queue => format!("{} supports queue mode: scripts can publish", self.name),
                Mode::Polling(reason) | Mode::Classic(reason) => {
                    format!("{} needs polling mode: {reason}", self.name)
                }
            });
        }
        // The subscription may have been opened before the first handshake finished.
        if self.check_publish().is_err()
            && let Some(subscription) = self.subscription.upgrade()
        {
            subscription.notify_one();
        }
        Ok(())
    }
}
