//! Which node has which slot, as far as is known, and how to find out.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::SliceRandom;
use tokio::select;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

use super::discovery::discover_slots;
use super::node::Node;
use super::settings::{Address, Settings};
use super::slot_map::Map;
use super::slots::Range;
use super::subscriber::ClusterSubscriber;
use crate::backend::SharedStr;
use crate::backend::redis::connector::Connector;
use crate::backend::redis::settings::Endpoint;
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::key::Slot;
use crate::task::lock;

/// The shortest time between two looks at the whole map, however many steps went astray.
pub const REFRESH_INTERVAL: Duration = Duration::from_millis(200);

/// An answer that is suspect waits no longer than this for a look at the map.
const BRIEFLY: Duration = Duration::from_secs(2);

/// So many nodes that are known are asked before those of the settings. If all have new addresses, a look would
/// otherwise be over before it comes to these.
const BEFORE_SEEDS: usize = 2;

/// Which node has which slot, as far as is known.
#[derive(Debug)]
pub struct Topology {
    settings: Settings,
    /// What the openers of all nodes are made from.
    pub connector: Connector,
    map: Mutex<Map>,
    looking: tokio::sync::Mutex<Looked>,
    /// How often the nodes were asked for the map.
    looks: watch::Sender<u64>,
    /// Whether the map is about to be looked at in the background.
    is_due: AtomicBool,
}

/// What came of the last look at the map.
#[derive(Debug)]
struct Looked {
    not_before: Instant,
    outcome: Result<()>,
}

impl Topology {
    /// The Cluster that `settings` name; an error names what cannot be used in them.
    pub fn new(process: SharedStr, settings: Settings) -> Result<Self> {
        Ok(Topology {
            connector: Connector::for_process(process, settings.node.clone())?,
            settings,
            map: Mutex::default(),
            looking: tokio::sync::Mutex::new(Looked {
                not_before: Instant::now(),
                outcome: Ok(()),
            }),
            looks: watch::Sender::new(0),
            is_due: AtomicBool::new(false),
        })
    }

    /// The node that has `slot`; looks for it where that is not known.
    pub async fn owner(&self, slot: Slot) -> Result<Arc<Node>> {
        if let Some(node) = self.map().owner(slot) {
            return Ok(node);
        }
        self.discover().await?;
        let nobody =
            || Error::Redis { code: "CLUSTERDOWN".into(), message: "Hash slot not served".into() };
        self.map().owner(slot).ok_or_else(nobody)
    }

    /// All nodes that have slots; looks for them where none is known.
    pub async fn primaries(&self) -> Result<Vec<Arc<Node>>> {
        if self.map().is_empty() {
            self.discover().await?;
        }
        Ok(self.map().primaries())
    }

    /// The nodes that have slots, or had them last: nobody may have them for a moment.
    pub fn responsible(&self) -> Vec<Arc<Node>> {
        self.map().responsible()
    }

    /// Whether another node has taken over from `node`, which had `slot`. That one may not know it
    /// yet, if it hung meanwhile.
    pub fn is_replaced(&self, slot: Slot, node: &Arc<Node>) -> bool {
        self.map().is_replaced(slot, node)
    }

    /// The answer of `node` to `question`, or an error once another node [has taken over](Self::is_replaced) the
    /// `slot` that it had: it may never answer.
    pub async fn unless_replaced<T>(
        &self,
        slot: Option<Slot>,
        node: &Arc<Node>,
        question: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let is_replaced = |_: &u64| slot.is_some_and(|slot| self.is_replaced(slot, node));
        let replaced = async { drop(self.looks.subscribe().wait_for(is_replaced).await) };
        select! {
            biased;
            answer = question => answer,
            () = replaced => Err(Error::Unknown(Cause::new("the node was replaced in a failover"))),
        }
    }

    /// The node at `address`, which has some keys of `slot` at least.
    pub fn node(&self, slot: Slot, address: Address) -> Arc<Node> {
        let node = self.map().node(self.settings.reached(address), &self.connector);
        node.connector().server().slot = Some(slot);
        node
    }

    /// Notes that a node said that `slot` is at `address` now.
    pub async fn moved(self: &Arc<Self>, slot: Slot, address: Address) {
        let looks_first = !self.settings.node.grace_period.is_zero();
        if looks_first {
            // Only the whole map tells whether that node has taken over, and nothing may be granted there.
            self.refresh_briefly().await;
        }
        let node = self.node(slot, address);
        let took_over = self.map().assign(slot, &node);
        if took_over {
            self.took_over(&node);
        }
        // A slot seldom moves alone: others mostly moved with it, or all that a node had.
        if !looks_first || took_over {
            self.schedule_refresh();
        }
    }

    /// Looks at the map in the background.
    pub fn schedule_refresh(self: &Arc<Self>) {
        if self.is_due.swap(true, Ordering::SeqCst) {
            return;
        }
        let topology = self.clone();
        tokio::spawn(async move {
            // Steps that need the outcome see it for themselves.
            let _ = topology.discover().await;
            topology.is_due.store(false, Ordering::SeqCst);
        });
    }

    /// Looks at the map, but does not wait long for that.
    pub async fn refresh_briefly(self: &Arc<Self>) {
        let topology = self.clone();
        let looks = tokio::spawn(async move { topology.discover().await });
        let _ = timeout(BRIEFLY, looks).await;
    }

    /// Passes the messages of all nodes, including those that are found later, to `ear`.
    pub fn listen(&self, ear: Arc<ClusterSubscriber>) {
        self.map().listen(ear);
    }

    /// Until when at least one node grants nothing.
    pub fn grace_period_end(&self) -> Option<BootInstant> {
        let map = self.map();
        let settles = |node: &Arc<Node>| node.connector().server().identity.grace_period_end();
        map.nodes().filter_map(settles).max()
    }

    /// What each primary says of itself, below a line `# Primary host:port`. Of one that says nothing,
    /// the field `refusal` or `silence` tells why.
    pub async fn describe(&self) -> Result<String> {
        let ask = |node: Arc<Node>| async move {
            let text = match self.connector.for_endpoint(node.endpoint().clone()).describe().await {
                Ok(text) => text,
                Err(error) if error.redis_code().is_some() => format!("refusal:{error}"),
                Err(error) => format!("silence:{error}"),
            };
            format!("# Primary {}\n{text}\n", node.endpoint())
        };
        Ok(join_all(self.primaries().await?.into_iter().map(ask)).await.concat())
    }

    /// Whether there is a connection to any node now.
    pub fn is_connected(&self) -> bool {
        self.map().nodes().any(|node| node.is_connected())
    }

    /// Looks at the map, unless somebody has just done so.
    pub async fn refresh(&self) -> Result<()> {
        let is_fresh = Instant::now() < self.looking.lock().await.not_before;
        if is_fresh { Ok(()) } else { self.discover().await }
    }

    /// Asks the nodes which of them has which slot. Callers that come while somebody asks share the
    /// answer.
    pub async fn discover(&self) -> Result<()> {
        let before = *self.looks.borrow();
        let mut looking = self.looking.lock().await;
        if *self.looks.borrow() != before {
            return looking.outcome.clone();
        }
        if let Err(refusal) = &looking.outcome
            && !refusal.is_transient()
            && Instant::now() < looking.not_before
        {
            // Thousands may stand in line, and would be refused one after the other.
            return Err(refusal.clone());
        }
        sleep_until(looking.not_before).await;
        let answer = discover_slots(self.candidates(), &self.connector).await;
        // Jitter keeps many processes from asking in the same instant.
        looking.not_before =
            Instant::now() + REFRESH_INTERVAL.mul_f64(rand::random_range(1.0..1.5));
        looking.outcome = answer.map(|ranges| self.learn(ranges));
        self.looks.send_modify(|looks| *looks += 1);
        looking.outcome.clone()
    }

    /// Which nodes to ask: those that are known, in random order, as one may know less than others;
    /// after the first few of them, those of the settings, in their order; and last those that
    /// [may not know](Node::may_be_behind) that they were replaced.
    fn candidates(&self) -> Vec<Endpoint> {
        let mut nodes: Vec<Arc<Node>> = self.map().nodes().cloned().collect();
        nodes.shuffle(&mut rand::rng());
        let mut candidates: Vec<Endpoint> =
            nodes.iter().map(|node| node.endpoint().clone()).collect();
        let mut at = candidates.len().min(BEFORE_SEEDS);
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

    fn learn(&self, ranges: Vec<Range>) {
        let mut map = self.map();
        let owned = ranges
            .into_iter()
            .map(|Range { first, last, primary }| (first..=last, self.settings.reached(primary)));
        for node in map.replace(owned, &self.connector) {
            self.took_over(&node);
        }
    }

    /// Notes that this node may have taken over from one that failed, and not know all locks.
    fn took_over(&self, node: &Node) {
        node.connector().server().identity.succeeds();
        self.connector.failed_over.notify_one();
    }

    fn map(&self) -> MutexGuard<'_, Map> {
        lock(&self.map)
    }
}
