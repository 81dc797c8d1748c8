//! Cluster topology: the cached slot map, and when and how it is refreshed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::Either;
use futures_util::future::join_all;
use rand::seq::SliceRandom;
use tokio::select;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::discovery::{discover_slots, discover_slots_in_band, most_relevant};
use super::node::Node;
use super::settings::{Address, Settings};
use super::slot_map::SlotMap;
use super::slots::Range;
use super::subscriber::ClusterSubscriber;
use crate::backend::SharedStr;
use crate::backend::redis::connector::{Connector, dns, race};
use crate::backend::redis::settings::Endpoint;
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::{Cause, Error, Result};
use crate::key::Slot;
use crate::task::lock;

/// The minimum time between two refreshes of the slot map, however many operations were redirected.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// The maximum time that a suspect reply waits for a refresh.
const MAX_REFRESH_WAIT: Duration = Duration::from_secs(2);

/// How many known nodes are queried before the seeds. If all nodes have new addresses, a refresh
/// would otherwise time out before it reaches the seeds.
const NODES_BEFORE_SEEDS: usize = 2;

/// The cached slot map of a Cluster.
#[derive(Debug)]
pub struct Topology {
    settings: Settings,
    /// The template for the connectors of all nodes.
    pub connector: Connector,
    map: Mutex<SlotMap>,
    last_refresh: tokio::sync::Mutex<LastRefresh>,
    /// The number of completed refreshes.
    refreshes: watch::Sender<u64>,
    /// Whether a background refresh is pending.
    is_refresh_scheduled: AtomicBool,
}

/// The outcome of the last refresh, and the earliest time for the next.
#[derive(Debug)]
struct LastRefresh {
    not_before: Instant,
    outcome: Result<()>,
}

impl Topology {
    /// Creates an empty topology for the Cluster in `settings`. An error names the invalid setting.
    pub fn new(process: SharedStr, settings: Settings) -> Result<Self> {
        Ok(Topology {
            connector: Connector::for_process(process, settings.node.clone())?,
            settings,
            map: Mutex::default(),
            last_refresh: tokio::sync::Mutex::new(LastRefresh {
                not_before: Instant::now(),
                outcome: Ok(()),
            }),
            refreshes: watch::Sender::new(0),
            is_refresh_scheduled: AtomicBool::new(false),
        })
    }

    /// The node that owns `slot` in the cached slot map.
    pub fn known_owner(&self, slot: Slot) -> Option<Arc<Node>> {
        self.map().owner(slot)
    }

    /// The node that owns `slot`. Refreshes the slot map if the owner is unknown.
    pub async fn owner(&self, slot: Slot) -> Result<Arc<Node>> {
        if let Some(node) = self.known_owner(slot) {
            return Ok(node);
        }
        self.discover().await?;
        let unassigned =
            || Error::Redis { code: "CLUSTERDOWN".into(), message: "Hash slot not served".into() };
        self.known_owner(slot).ok_or_else(unassigned)
    }

    /// All nodes that own slots. Fetches the slot map if it is empty.
    pub async fn primaries(&self) -> Result<Vec<Arc<Node>>> {
        if self.map().is_empty() {
            self.discover().await?;
        }
        Ok(self.map().primaries())
    }

    /// The current or last known owners of all slots, including slots that are briefly unassigned.
    pub fn last_known_owners(&self) -> Vec<Arc<Node>> {
        self.map().last_known_owners()
    }

    /// Whether `node`, the former owner of `slot`, was replaced in a failover. A node that hung may
    /// not know that yet.
    pub fn is_replaced(&self, slot: Slot, node: &Arc<Node>) -> bool {
        self.map().is_replaced(slot, node)
    }

    /// Awaits a `request` to `node`. Fails once the node [is replaced](Self::is_replaced) as the
    /// owner of `slot`, because it may never reply.
    pub async fn unless_replaced<T>(
        &self,
        slot: Option<Slot>,
        node: &Arc<Node>,
        request: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let is_replaced = |_: &u64| slot.is_some_and(|slot| self.is_replaced(slot, node));
        let replaced = async { drop(self.refreshes.subscribe().wait_for(is_replaced).await) };
        select! {
            biased;
            result = request => result,
            () = replaced => Err(Error::Unknown(Cause::new("the node was replaced in a failover"))),
        }
    }

    /// The node at `address`, which has at least some keys of `slot`.
    pub fn node(&self, slot: Slot, address: Address) -> Arc<Node> {
        let node = self.map().node(self.settings.endpoint_for(address), &self.connector);
        node.connector().server().slot = Some(slot);
        node
    }

    /// Records a `MOVED` redirection of `slot` to `address`.
    pub async fn moved(self: &Arc<Self>, slot: Slot, address: Address) {
        let refreshes_first = !self.settings.node.grace_period.is_zero();
        if refreshes_first {
            // Only the full slot map shows whether this is a failover, after which the grace period
            // forbids grants.
            self.refresh_briefly().await;
        }
        let node = self.node(slot, address);
        let is_failover = self.map().assign(slot, &node);
        if is_failover {
            self.record_failover(&node);
        }
        // A slot rarely moves alone: resharding moves many, and a failover moves all slots of a
        // node.
        if !refreshes_first || is_failover {
            self.schedule_refresh();
        }
    }

    /// Refreshes the slot map in the background.
    pub fn schedule_refresh(self: &Arc<Self>) {
        if self.is_refresh_scheduled.swap(true, Ordering::SeqCst) {
            return;
        }
        let topology = self.clone();
        tokio::spawn(async move {
            // Operations that depend on the refresh get its error from their own call to
            // `discover`.
            let _ = topology.discover().await;
            topology.is_refresh_scheduled.store(false, Ordering::SeqCst);
        });
    }

    /// Refreshes the slot map, but waits at most [`MAX_REFRESH_WAIT`] for the result.
    pub async fn refresh_briefly(self: &Arc<Self>) {
        let topology = self.clone();
        let refresh = tokio::spawn(async move { topology.discover().await });
        let _ = timeout(MAX_REFRESH_WAIT, refresh).await;
    }

    /// Forwards the Pub/Sub messages of all current and future nodes to `subscriber`.
    pub fn listen(&self, subscriber: Arc<ClusterSubscriber>) {
        self.map().listen(subscriber);
    }

    /// The latest end of a failover grace period on any node.
    pub fn grace_period_end(&self) -> Option<BootInstant> {
        let map = self.map();
        let grace_period_end =
            |node: &Arc<Node>| node.connector().server().identity.grace_period_end();
        map.nodes().filter_map(grace_period_end).max()
    }

    /// The `INFO` of each primary, below a line `# Primary host:port`. If a node returns none, the
    /// field `refusal` (an error reply) or `silence` (no reply) gives the reason. The field `slots`
    /// lists its hash slots, separated by commas.
    pub async fn describe(&self) -> Result<String> {
        let describe_node = |node: Arc<Node>| async move {
            let slots: Vec<_> = self.map().slots_of(&node).map(|slot| slot.to_string()).collect();
            let text = match self.connector.for_endpoint(node.endpoint().clone()).describe().await {
                Ok(text) => text,
                Err(error) if error.redis_code().is_some() => format!("refusal:{error}"),
                Err(error) => format!("silence:{error}"),
            };
            format!("# Primary {}\n{text}\nslots:{}\n", node.endpoint(), slots.join(","))
        };
        Ok(join_all(self.primaries().await?.into_iter().map(describe_node)).await.concat())
    }

    /// Whether any node has an open command connection.
    pub fn is_connected(&self) -> bool {
        self.map().nodes().any(|node| node.is_connected())
    }

    /// See [`crate::Backend::pending_lookup`].
    pub fn pending_lookup(&self) -> Option<Cause> {
        dns::all_pending(&self.candidates())
    }

    /// Refreshes the slot map, unless it has just been refreshed.
    pub async fn refresh(&self) -> Result<()> {
        let is_fresh = Instant::now() < self.last_refresh.lock().await.not_before;
        if is_fresh { Ok(()) } else { self.discover().await }
    }

    /// Fetches the slot map. Concurrent callers share one result.
    pub async fn discover(&self) -> Result<()> {
        let before = *self.refreshes.borrow();
        let mut last_refresh = self.last_refresh.lock().await;
        if *self.refreshes.borrow() != before {
            return last_refresh.outcome.clone();
        }
        if let Err(refusal) = &last_refresh.outcome
            && !refusal.is_transient()
            && Instant::now() < last_refresh.not_before
        {
            // Reuse the permanent error. Otherwise thousands of queued callers would each wait for
            // their own refresh.
            return Err(refusal.clone());
        }
        sleep_until(last_refresh.not_before).await;
        let result = self.fetch().await;
        // Jitter keeps many processes from refreshing at the same time.
        last_refresh.not_before =
            Instant::now() + REFRESH_INTERVAL.mul_f64(rand::random_range(1.0..1.5));
        last_refresh.outcome = result.map(|ranges| self.apply(ranges));
        self.refreshes.send_modify(|refreshes| *refreshes += 1);
        last_refresh.outcome.clone()
    }

    async fn fetch(&self) -> Result<Vec<Range>> {
        let candidates = self.candidates();
        let slow_handshake = self.connector.transport.slow_handshake();
        let Some(handshake) = slow_handshake.filter(|_| self.map().nodes().next().is_some()) else {
            return discover_slots(candidates, &self.connector).await;
        };
        let known =
            |endpoint: &_| self.map().nodes().find(|node| node.endpoint() == endpoint).cloned();
        let nodes = candidates.iter().filter_map(known).collect();
        let seeds: Vec<_> = candidates.iter().filter(|one| known(one).is_none()).cloned().collect();
        let from_nodes = async {
            match discover_slots_in_band(nodes, self.settings.node.connect_timeout).await {
                Err(error) if !error.is_timeout() => {
                    discover_slots(candidates, &self.connector).await
                }
                result => result,
            }
        };
        // Known nodes that take longer than a handshake may hang. Only a seed can know more then.
        let from_seeds = (!seeds.is_empty()).then(|| discover_slots(seeds, &self.connector));
        let mut queries = vec![Either::Left(from_nodes)];
        queries.extend(from_seeds.map(Either::Right));
        race::first_success(queries, handshake).await.map_err(most_relevant)
    }

    /// The nodes to query, in this order:
    ///
    /// 1. A few known nodes, shuffled because any one of them may have an incomplete view.
    /// 2. The seeds, in their configured order.
    /// 3. The other known nodes.
    /// 4. Nodes that [may be stale](Node::may_be_stale).
    fn candidates(&self) -> Vec<Endpoint> {
        let mut nodes: Vec<Arc<Node>> = self.map().nodes().cloned().collect();
        nodes.shuffle(&mut rand::rng());
        let mut candidates: Vec<Endpoint> =
            nodes.iter().map(|node| node.endpoint().clone()).collect();
        let mut at = candidates.len().min(NODES_BEFORE_SEEDS);
        for seed in &self.settings.seeds {
            if !candidates.contains(seed) {
                candidates.insert(at, seed.clone());
                at += 1;
            }
        }
        nodes.retain(|node| node.may_be_stale());
        candidates.sort_by_key(|one| nodes.iter().any(|node| node.endpoint() == one));
        candidates
    }

    fn apply(&self, ranges: Vec<Range>) {
        let mut map = self.map();
        let owned = ranges.into_iter().map(|Range { first, last, primary }| {
            (first..=last, self.settings.endpoint_for(primary))
        });
        for node in map.replace(owned, &self.connector) {
            self.record_failover(&node);
        }
    }

    /// Records that `node` may have been promoted in a failover, and so may be missing locks.
    fn record_failover(&self, node: &Node) {
        node.connector().server().identity.record_failover();
        diagnostics::debug(|| format!("possible failover: {} has new slots", node.endpoint()));
        self.connector.failed_over.notify_one();
    }

    fn map(&self) -> MutexGuard<'_, SlotMap> {
        lock(&self.map)
    }
}
