//! A Redis Cluster: each step goes to the node that has its key, and on to another one if that node
//! says so.
//!
//! **In a Cluster, each step finds its node by the slot of its key.** Each node has a `Connection`
//! of its own, under the one name of the process. A script touches keys of one slot only, so steps
//! that are ready together are sorted by slot, and each slot has its own last token; with a single
//! server, nothing is hashed. `MOVED` corrects the map at once for its slot and in the background
//! for the rest, `ASK` is followed on the spot, and after five nodes the call pauses as after any
//! failure. The map is asked for over separate connections, since those for steps may be stuck: at
//! most five times a second, and of another node when one has not answered for a quarter of a
//! second at most.

use std::sync::{Arc, OnceLock};

use futures_util::StreamExt;
use futures_util::future::try_join_all;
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
use super::router::{Router, list_by_slot, mode_after};
use crate::backend::{Messages, Mode, SharedStr};
use crate::clock::BootInstant;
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

/// The most nodes that one step is sent to. After that, its caller pauses before it tries again.
const MOST_NODES: usize = 5;

/// The nodes of a Cluster. Replicas are never asked: what they know of a lock may be out of date.
#[derive(Debug)]
pub struct Cluster {
    topology: Arc<Topology>,
    watch: OnceLock<Task>,
}

impl Cluster {
    /// The Cluster that `settings` name; an error names what cannot be used in them.
    pub fn new(process: SharedStr, settings: Settings) -> Result<Self> {
        Ok(Cluster {
            topology: Arc::new(Topology::new(process, settings)?),
            watch: OnceLock::new(),
        })
    }

    /// The map, which is [watched](watch) from now on.
    fn watched(&self) -> &Topology {
        self.watch.get_or_init(|| Task::start(monitor::watch(Arc::downgrade(&self.topology))));
        &self.topology
    }

    /// How waiting works with one node; connects to find out.
    async fn mode_of(&self, node: &Arc<Node>) -> Result<Mode> {
        let looked = self.watched().unless_replaced(node.slot(), node, node.ping()).await;
        mode_after(node.connector(), looked).map_err(|error| self.in_trouble(error))
    }

    /// Looks at the map again if `error`, with which a step failed, may mean that it is wrong.
    fn in_trouble(&self, error: Error) -> Error {
        if node::suggests_stale_map(&error) {
            self.topology.schedule_refresh();
        }
        match error {
            // A redirection to a node that cannot be named.
            Error::Redis { code, message } if code == "MOVED" || code == "ASK" => {
                Error::Unreachable(Cause::new(format!("{code} {message}")))
            }
            // It has the address of a node that is gone.
            Error::NotRedis(cause) => Error::Unreachable(cause),
            error => error,
        }
    }

    /// Sends `step` to the node that has its key. `is_done`: whether a node that was replaced since has carried
    /// it out; then the one that took over may or may not know of that.
    async fn send(&self, step: &Operation, is_done: &mut bool) -> Result<Value> {
        let slot = step.slot().ok_or(Error::CrossSlot)?;
        let mut route = Route { slot, asking: false, is_migrating: false };
        let mut alone: Option<Operation> = None;
        let mut other: Option<Arc<Node>> = None;
        for _ in 0..MOST_NODES {
            route.asking = other.is_some();
            let node = match other.take() {
                Some(other) => other,
                None => self.topology.owner(slot).await?,
            };
            let question = alone.as_ref().unwrap_or(step).clone();
            let asked = Instant::now();
            let question = node.send(Operation { route: Some(route), ..question });
            let had = Some(slot).filter(|_| !route.asking);
            let answer = self.watched().unless_replaced(had, &node, question).await;
            let took = asked.elapsed();
            if answer.is_ok() && node.was_slow(took) && !self.topology.is_replaced(slot, &node) {
                // It may have been replaced meanwhile, and not know that yet.
                node.record_timeout();
                self.topology.refresh_briefly().await;
            }
            let error = match answer {
                // What it did is lost with it. A lock that ended there need not be known to the node
                // that took over.
                Ok(answer)
                    if step.is_idempotent()
                        && !route.asking
                        && self.topology.is_replaced(slot, &node) =>
                {
                    *is_done |= has_done(step, &answer);
                    continue;
                }
                Ok(Value::Int(0)) if *is_done && !step.grants() => return Ok(Value::Int(1)),
                Ok(answer) => {
                    node.record_latency(took);
                    return if route.is_migrating {
                        migrating::reply_for(step, answer)
                    } else {
                        Ok(answer)
                    };
                }
                Err(error) => error,
            };
            match redirection(&error, &node) {
                Some(Redirection::Moved(address)) => self.topology.moved(slot, address).await,
                Some(Redirection::Ask(address)) => other = Some(self.topology.node(slot, address)),
                // Some keys of the slot have been moved, others have not. A lock that is held can
                // be extended and released all the same.
                None if error.redis_code() == Some("TRYAGAIN") && !route.is_migrating => {
                    alone = Some(migrating::single_key_operation(step).ok_or(error)?);
                    route.is_migrating = true;
                }
                None => return Err(self.in_trouble(error)),
            }
        }
        let lost = format!("too many Cluster redirections ({MOST_NODES})");
        Err(self.in_trouble(Error::Unreachable(Cause::new(lost))))
    }
}

impl Router for Cluster {
    async fn send(&self, step: Operation) -> Result<Value> {
        let mut is_done = false;
        let answer = self.send(&step, &mut is_done).await;
        answer.map_err(|error| match is_done {
            true => Error::Unknown(Cause::new(error.to_string())),
            false => error,
        })
    }

    async fn scan(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        // Nothing in the replies says that another node has got slots, or has taken over.
        self.topology.refresh().await?;
        let primaries = self.topology.primaries().await?;
        let scans = primaries
            .iter()
            .map(|node| self.watched().unless_replaced(node.slot(), node, node.scan(prefix)));
        Ok(try_join_all(scans).await?.concat())
    }

    fn slot_of(&self, key: &SharedStr) -> key::Slot {
        key::slot(key)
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
        let ear = Arc::new(ClusterSubscriber::new(sender));
        self.topology.listen(ear.clone());
        let hears = async |node: &Arc<Node>| {
            self.watched().unless_replaced(node.slot(), node, node.listen(&ear).subscribed()).await
        };
        // One node is enough: no step joins a queue before the messages of its own node reach us.
        let mut heard: FuturesUnordered<_> = primaries.iter().map(hears).collect();
        let mut trouble = no_node();
        while let Some(answer) = heard.next().await {
            match answer {
                Err(error) if error.is_transient() => trouble = error,
                answer => return answer.map(|()| messages),
            }
        }
        Err(trouble)
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        if let Some(key) = key {
            return self.mode_of(&self.topology.owner(key::slot(key)).await?).await;
        }
        let primaries = self.topology.primaries().await?;
        let mut modes: FuturesUnordered<_> =
            primaries.iter().map(|node| self.mode_of(node)).collect();
        let mut all = Err(no_node());
        while let Some(mode) = modes.next().await {
            match mode {
                Ok(Mode::Queue) => all = all.or(Ok(Mode::Queue)),
                // If one node has no queue, not all waiters can be in one.
                Ok(classic) => return Ok(classic),
                // The other nodes may still answer.
                Err(error) => all = all.or(Err(error)),
            }
        }
        all
    }

    async fn describe(&self) -> Result<String> {
        self.topology.describe().await
    }

    fn is_connected(&self) -> bool {
        self.topology.is_connected()
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        self.topology.grace_period_end()
    }
}

/// Whether `answer` says that `step` has changed who holds a lock.
fn has_done(step: &Operation, answer: &Value) -> bool {
    step.has_granted(answer) || (step.may_release() && !matches!(answer, Value::Int(..=0)))
}

/// Where `node` redirects a step, if `error` is a redirection.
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
