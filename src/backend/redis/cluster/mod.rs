//! Redis Cluster: routes each operation by the hash slot of its key, and follows redirections.
//!
//! - Each node has its own `Connection`. All connections use the same process id.
//! - A script may only touch keys of one slot, so batches are grouped by slot and each slot has its
//!   own fencing counter. With a single server, keys are not hashed.
//! - `MOVED` updates its slot immediately and the rest of the slot map in the background. `ASK` is
//!   followed immediately. After five nodes, the call backs off as it does after any failure.
//! - The slot map is fetched over dedicated connections, because the command connections may be
//!   stuck, unless TLS handshakes are slow. It is fetched at most five times a second, and the next
//!   node is queried after 250 ms at most.

use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use futures_util::future::{join_all, try_join_all};
use futures_util::stream::FuturesUnordered;
use redis::Value;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::Instant;

mod discovery;
mod migrating;
mod monitor;
mod node;
pub mod settings;
mod slot_map;
mod slots;
mod subscriber;
mod topology;

use super::command::operation::{Operation, Route};
use super::connector::Connector;
use super::router::{Pages, Router, list_by_slot, mode_after};
use crate::backend::{Messages, Mode, SharedStr, Window};
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::{Cause, Error, Result};
use crate::key;
use crate::task::Task;
use discovery::no_node;
use node::Node;
use settings::Address;
pub use settings::Settings;
use slots::Redirection;
use subscriber::ClusterSubscriber;
use topology::Topology;

/// The maximum number of nodes that one operation is sent to. After that, the caller backs off and
/// retries.
const MAX_ATTEMPTS: usize = 5;

/// A Redis Cluster. Replicas are never queried, because their view of a lock may be stale.
#[derive(Debug)]
pub struct Cluster {
    topology: Arc<Topology>,
    monitor: OnceLock<Task>,
}

impl Cluster {
    /// Creates a client for the Cluster in `settings`. An error names the invalid setting.
    pub fn new(process: SharedStr, settings: Settings) -> Result<Self> {
        Ok(Cluster {
            topology: Arc::new(Topology::new(process, settings)?),
            monitor: OnceLock::new(),
        })
    }

    /// Returns the topology, and starts its [monitor](monitor::watch) on first use.
    fn monitored(&self) -> &Topology {
        self.monitor.get_or_init(|| Task::start(monitor::watch(Arc::downgrade(&self.topology))));
        &self.topology
    }

    /// Connects to `node` and returns its waiting mode.
    async fn mode_of(&self, node: &Arc<Node>) -> Result<Mode> {
        let pinged = self.monitored().unless_replaced(node.slot(), node, node.ping()).await;
        mode_after(node.connector(), pinged).map_err(|error| self.handle_error(error))
    }

    /// Schedules a refresh if an operation's `error` suggests a stale slot map, and returns the
    /// error to report.
    fn handle_error(&self, error: Error) -> Error {
        if node::suggests_stale_map(&error) {
            self.topology.schedule_refresh();
        }
        match error {
            // A redirection without a usable address.
            Error::Redis { code, message } if code == "MOVED" || code == "ASK" => {
                Error::Unreachable(Cause::new(format!("{code} {message}")))
            }
            // Another service now has the address of a former node.
            Error::NotRedis(cause) => Error::Unreachable(cause),
            error => error,
        }
    }

    /// Sends `operation` to the node that owns its key.
    ///
    /// Sets `was_applied` if a node executed the operation and was then replaced in a failover. The
    /// new primary may or may not have that write.
    async fn send(&self, operation: &Operation, was_applied: &mut bool) -> Result<Value> {
        let slot = operation.slot().ok_or(Error::CrossSlot)?;
        let mut route = Route { slot, asking: false, is_migrating: false };
        let mut single_key: Option<Operation> = None;
        let mut ask_target: Option<Arc<Node>> = None;
        for _ in 0..MAX_ATTEMPTS {
            route.asking = ask_target.is_some();
            let node = match ask_target.take() {
                Some(ask_target) => ask_target,
                None => self.topology.owner(slot).await?,
            };
            let request = single_key.as_ref().unwrap_or(operation).clone();
            let sent_at = Instant::now();
            let request = node.send(Operation { route: Some(route), ..request });
            let owned_slot = Some(slot).filter(|_| !route.asking);
            let reply = self.monitored().unless_replaced(owned_slot, &node, request).await;
            let latency = sent_at.elapsed();
            if reply.is_ok() && node.was_slow(latency) && !self.topology.is_replaced(slot, &node) {
                // A slow node may have been replaced in a failover without knowing it yet.
                node.record_timeout();
                self.topology.refresh_briefly().await;
            }
            let error = match reply {
                // The writes of a replaced node may be lost, so the operation is repeated. The new
                // primary may not know a lock that was released on the old one.
                Ok(reply)
                    if operation.is_idempotent()
                        && !route.asking
                        && self.topology.is_replaced(slot, &node) =>
                {
                    *was_applied |= has_changed_holder(operation, &reply);
                    continue;
                }
                Ok(Value::Int(0)) if *was_applied && !operation.grants() => {
                    return Ok(Value::Int(1));
                }
                Ok(reply) => {
                    node.record_latency(latency);
                    return if route.is_migrating {
                        migrating::reply_for(operation, reply)
                    } else {
                        Ok(reply)
                    };
                }
                Err(error) => error,
            };
            let redirection = redirection(&error, &node);
            if redirection.is_some() {
                diagnostics::debug(|| format!("redirected by {}: {error}", node.endpoint()));
            }
            match redirection {
                Some(Redirection::Moved(address)) => self.topology.moved(slot, address).await,
                Some(Redirection::Ask(address)) => {
                    ask_target = Some(self.topology.node(slot, address))
                }
                // The slot is migrating and only some of its keys have moved. A held lock can still
                // be extended and released.
                None if error.redis_code() == Some("TRYAGAIN") && !route.is_migrating => {
                    single_key = Some(migrating::single_key_operation(operation).ok_or(error)?);
                    route.is_migrating = true;
                }
                None => return Err(self.handle_error(error)),
            }
        }
        let message = format!("too many Cluster redirections ({MAX_ATTEMPTS})");
        Err(self.handle_error(Error::Unreachable(Cause::new(message))))
    }
}

impl Router for Cluster {
    async fn send(&self, operation: Operation) -> Result<Value> {
        let mut was_applied = false;
        let reply = self.send(&operation, &mut was_applied).await;
        reply.map_err(|error| match was_applied {
            true => Error::Unknown(Cause::new(error.to_string())),
            false => error,
        })
    }

    async fn scan(&self, prefix: &str, pages: Pages) -> Result<Vec<SharedStr>> {
        // `SCAN` replies do not reveal resharding or a failover, so refresh the slot map first.
        self.topology.refresh().await?;
        let primaries = self.topology.primaries().await?;
        let scans = primaries.iter().map(|node| {
            self.monitored().unless_replaced(node.slot(), node, node.scan(prefix, pages))
        });
        Ok(try_join_all(scans).await?.concat())
    }

    fn slot_of(&self, key: &SharedStr) -> key::Slot {
        key::slot(key)
    }

    fn window(&self, key: &SharedStr) -> Option<Arc<Window>> {
        Some(self.topology.known_owner(key::slot(key))?.window())
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        self.topology.last_known_owners().iter().map(|node| node.window()).collect()
    }

    async fn locate(&self, key: &SharedStr) -> Result<()> {
        self.topology.owner(key::slot(key)).await.map(drop)
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Value>> {
        list_by_slot(self, keys).await
    }

    fn connector(&self) -> &Connector {
        &self.topology.connector
    }

    async fn subscribe(&self) -> Result<Messages> {
        let primaries = self.topology.primaries().await?;
        let (sender, messages) = unbounded_channel();
        let subscriber = Arc::new(ClusterSubscriber::new(sender));
        self.topology.listen(subscriber.clone());
        let subscribe_to = async |node: &Arc<Node>| {
            self.monitored()
                .unless_replaced(node.slot(), node, node.listen(&subscriber).subscribed())
                .await
        };
        // One node is enough: an acquire joins a queue only after its own node has a subscription.
        let mut subscriptions: FuturesUnordered<_> = primaries.iter().map(subscribe_to).collect();
        let mut last_error = no_node();
        while let Some(reply) = subscriptions.next().await {
            match reply {
                Err(error) if error.is_transient() => last_error = error,
                reply => return reply.map(|()| messages),
            }
        }
        Err(last_error)
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        if let Some(key) = key {
            return self.mode_of(&self.topology.owner(key::slot(key)).await?).await;
        }
        let primaries = self.topology.primaries().await?;
        let mut modes: FuturesUnordered<_> =
            primaries.iter().map(|node| self.mode_of(node)).collect();
        let mut result = Err(no_node());
        while let Some(mode) = modes.next().await {
            match mode {
                Ok(Mode::Queue) => result = result.or(Ok(Mode::Queue)),
                // If one node has no queue, the Cluster as a whole cannot guarantee one.
                Ok(classic) => return Ok(classic),
                // The other nodes may still reply.
                Err(error) => result = result.or(Err(error)),
            }
        }
        result
    }

    async fn describe(&self) -> Result<String> {
        self.topology.describe().await
    }

    async fn client_list(&self) -> String {
        // A process may be connected only to the node of its lock.
        let list = async |node: &Arc<Node>| {
            self.connector().for_endpoint(node.endpoint().clone()).client_list().await
        };
        let primaries = self.topology.primaries().await.unwrap_or_default();
        join_all(primaries.iter().map(list)).await.concat()
    }

    fn is_connected(&self) -> bool {
        self.topology.is_connected()
    }

    fn pending_lookup(&self) -> Option<Cause> {
        self.topology.pending_lookup()
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        self.topology.grace_period_end()
    }
}

/// Whether `reply` shows that `operation` granted or released a lock.
fn has_changed_holder(operation: &Operation, reply: &Value) -> bool {
    operation.has_granted(reply) || (operation.may_release() && !matches!(reply, Value::Int(..=0)))
}

/// Parses `error` as a `MOVED` or `ASK` redirection from `node`.
fn redirection(error: &Error, node: &Node) -> Option<Redirection> {
    match error {
        Error::Redis { code, message } => {
            slots::redirection(code, message, &Address::from(node.endpoint()))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
