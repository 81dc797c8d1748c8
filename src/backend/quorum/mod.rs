//! Redlock: locks held on a majority of independent servers, which survive the loss of a minority.
//!
//! A call returns as soon as enough nodes have replied. There is no queue, since no node knows the
//! global order, and there are no fencing tokens, since each node counts separately.
//!
//! Invariants:
//!
//! - An attempt without a majority is rolled back on all nodes, even if its outcome is unknown. The
//!   quorum does this itself, because only it knows which nodes granted the attempt.
//! - Each attempt has its own id, because its rollback may execute after the next attempt.
//! - After a majority was won, a node with an unknown outcome is not rolled back: that could remove
//!   a vote that an extension has counted.
//! - One congestion window follows the speed of the majority. With a window for each node, the nodes
//!   would receive different attempts under overload, and few would win. A slower minority is left to
//!   its circuit breakers.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::future::Future;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::Instant;

use super::window::{DELAYS, Delays, Window};
use super::{
    AcquireAllReply, AcquireReply, AnyBackend, Backend, GracePeriod, Heartbeat, Holder, Listing,
    LockMode, Messages, Mode, RepairTerms, Settings as NodeSettings, SharedStr, StealFrom, Ttl,
    UpdateReply, Wait, Waiter, read_each,
};
use crate::error::{Cause, Error, Result};
use crate::id;
use crate::retry::MAX_ROLLBACK_TIME;
use crate::task::lock;

mod attempt;
mod node;
mod repair;
mod round;
mod tally;
mod unresolved;

use attempt::{Attempt, Outcome};
use node::QuorumNode;
use repair::RepairRound;
use round::Round;
use tally::{Tally, Verdict};

/// An acquire waits at most its TTL divided by this, so that most of the lease remains.
const TTL_FRACTION: u32 = 5;

/// How long a node may take to scan its keys.
const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

/// The reason why waiters poll and some operations are unsupported.
const NO_QUEUE: &str = "a quorum of independent servers has no shared queue";

/// The nodes of all quorums. An unreachable node outlives its quorum, to send pending releases when
/// it recovers, and the next equal quorum reuses it. Otherwise an application that creates a
/// manager per job would accumulate reconnect loops.
static NODES: LazyLock<Mutex<HashMap<NodeKey, Weak<QuorumNode<AnyBackend>>>>> =
    LazyLock::new(Mutex::default);

/// The settings of a quorum, and the index of one of its nodes.
type NodeKey = (Settings, usize);

/// The settings of a quorum.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The nodes, which must be independent of each other.
    pub nodes: Vec<NodeSettings>,
    /// How long to wait for a node whose reply is needed for a decision.
    pub node_timeout: Duration,
}

/// A backend that holds locks on a majority of its nodes.
#[derive(Debug)]
pub struct Quorum<B: Backend> {
    nodes: Arc<[Arc<QuorumNode<B>>]>,
    node_timeout: Duration,
    process: SharedStr,
    /// The longest TTL that this quorum has set, in milliseconds.
    longest_ttl: AtomicU64,
    window: Arc<Window>,
}

impl Quorum<AnyBackend> {
    /// Creates the quorum for `settings` and this process id. It connects on the first operation.
    pub fn open(process: SharedStr, settings: &Settings) -> Result<Self> {
        let mut known = lock(&NODES);
        known.retain(|_, node| node.strong_count() > 0);
        let open = |(index, node_settings): (usize, &NodeSettings)| {
            let known = known.entry((settings.clone(), index)).or_default();
            if let Some(node) = known.upgrade() {
                return Ok(node);
            }
            let backend = AnyBackend::open(process.clone(), node_settings)?;
            let node = Arc::new(QuorumNode::new(node_settings.to_string().into(), backend));
            *known = Arc::downgrade(&node);
            Ok(node)
        };
        let nodes = settings.nodes.iter().enumerate().map(open).collect::<Result<_>>()?;
        Ok(Quorum::of(nodes, settings.node_timeout, process))
    }
}

impl<B: Backend> Quorum<B> {
    /// Creates a quorum of `nodes`, each with a name for error messages.
    pub fn new(nodes: Vec<(SharedStr, B)>, node_timeout: Duration) -> Self {
        let nodes =
            nodes.into_iter().map(|(name, backend)| Arc::new(QuorumNode::new(name, backend)));
        Quorum::of(nodes.collect(), node_timeout, id::process())
    }

    fn of(nodes: Arc<[Arc<QuorumNode<B>>]>, node_timeout: Duration, process: SharedStr) -> Self {
        // A full window must not make a node time out.
        let window = Window::new(Delays {
            target: DELAYS.target.min(node_timeout / 4),
            tolerated: DELAYS.tolerated.min(node_timeout / 5 * 3),
        });
        Quorum { nodes, node_timeout, process, longest_ttl: AtomicU64::new(0), window }
    }

    /// Records that a lock may live this long.
    fn record_ttl(&self, milliseconds: u64) {
        self.longest_ttl.fetch_max(milliseconds, Ordering::Relaxed);
    }

    /// How long to retry a release on a node.
    fn release_retry_limit(&self) -> Duration {
        Duration::from_millis(self.longest_ttl.load(Ordering::Relaxed)).max(MAX_ROLLBACK_TIME)
    }

    fn broadcast<T, F>(
        &self,
        limit: Duration,
        operation: impl Fn(Arc<QuorumNode<B>>) -> F,
    ) -> Round<B, T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        Round::new(self.nodes.clone(), self.node_timeout, limit, operation)
    }

    /// Runs `operation` on all nodes, and returns the result of the majority.
    ///
    /// If there is a majority, calls `on_failure` with the index of each node that fails, now or
    /// later. If the majority said yes, it likewise calls `on_dissent` for each node that says no.
    ///
    /// Otherwise the outcome is unknown if at least `enough` nodes
    /// [may have executed it](Tally::error).
    async fn run_on_majority<F>(
        &self,
        enough: usize,
        operation: impl Fn(Arc<QuorumNode<B>>) -> F,
        on_failure: impl Fn(usize) + Send + 'static,
        on_dissent: impl Fn(usize) + Send + 'static,
    ) -> Result<UpdateReply>
    where
        F: Future<Output = Result<UpdateReply>> + Send + 'static,
    {
        let mut round = self.broadcast(self.node_timeout, operation);
        let mut tally = Tally::new(self.nodes.len());
        let mut unconfirmed = Vec::new();
        while let Some((index, result)) = round.next().await {
            let node = &self.nodes[index];
            let result = match result {
                // The operation is still waiting for a connection, and will be sent once there is
                // one.
                Err(Error::Unreachable(cause)) if round.is_pending(index) => {
                    Err(Error::Unknown(cause))
                }
                Err(error) if error.is_wrong_type() => Ok(UpdateReply::NotHeld),
                result => result,
            };
            if matches!(result, Ok(UpdateReply::NotHeld) | Err(_)) && !round.is_pending(index) {
                unconfirmed.push((index, result.clone()));
            }
            tally.count(node.name(), result.map(|released| released != UpdateReply::NotHeld));
            let released = match tally.verdict() {
                Some(Verdict::Yes) => UpdateReply::Applied,
                Some(Verdict::No) => UpdateReply::NotHeld,
                // Wait for all nodes: some may have executed it, and the error lists every failure.
                None => continue,
            };
            let is_confirmed = released == UpdateReply::Applied;
            let follow_up = move |index, result| match result {
                Err(_) => on_failure(index),
                Ok(UpdateReply::NotHeld) if is_confirmed => on_dissent(index),
                Ok(_) => {}
            };
            unconfirmed.into_iter().for_each(|(index, result)| follow_up(index, result));
            round.detach(follow_up);
            return Ok(released);
        }
        round.detach(|_, _| {});
        Err(tally.error(enough))
    }

    /// Sets the TTL on all nodes. If a majority has the lock, calls `on_missing` with the index of
    /// each node that does not.
    async fn extend_on_majority(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Ttl,
        on_missing: impl Fn(usize) + Send + 'static,
    ) -> Result<UpdateReply> {
        self.record_ttl(ttl.milliseconds() as u64);
        let operation = |node: Arc<QuorumNode<B>>| {
            let (key, id) = (key.clone(), id.clone());
            async move { node.extend(&key, &id, ttl).await }
        };
        let extended = self.run_on_majority(1, operation, |_| {}, on_missing).await?;
        if extended == UpdateReply::NotHeld {
            self.abandon_repairs(key, id, Duration::ZERO);
            // A minority may have extended the lock, and its holder has no reason to release it.
            self.nodes
                .iter()
                .for_each(|node| node.release_later(key, id, self.release_retry_limit()));
        }
        Ok(extended)
    }
}

impl<B: Backend> Backend for Quorum<B> {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, _wait: Wait) -> Result<AcquireReply> {
        if waiter.mode != LockMode::Exclusive {
            return Err(unsupported());
        }
        self.record_ttl(waiter.ttl.as_millis() as u64);
        let limit = self.node_timeout.min(waiter.ttl / TTL_FRACTION);
        let round = self.broadcast(limit, |node| {
            let (key, waiter) = (key.clone(), waiter.clone());
            async move { node.acquire(&key, &waiter).await }
        });
        let attempt = Attempt::new(self.nodes.clone(), round, key.clone(), waiter.clone());
        match attempt.outcome().await? {
            Outcome::Won => Ok(AcquireReply::Held(None)),
            // The nodes may have voted for different callers, but checking would cost every busy
            // result a second round trip.
            Outcome::Busy => Ok(AcquireReply::NoQueue),
            Outcome::Partial => match self.read(key).await {
                Ok(Some(_)) => Ok(AcquireReply::NoQueue),
                // Nobody has a majority, except perhaps with a node that did not reply.
                Ok(None) | Err(_) => Ok(AcquireReply::SplitVote),
            },
        }
    }

    async fn acquire_all(&self, _wanted: &[(SharedStr, Waiter)]) -> Result<AcquireAllReply> {
        Err(unsupported())
    }

    async fn steal(
        &self,
        _key: &SharedStr,
        _waiter: &Waiter,
        _from: &StealFrom,
    ) -> Result<AcquireReply> {
        Err(unsupported())
    }

    async fn force_release(&self, _key: &SharedStr) -> Result<UpdateReply> {
        Err(unsupported())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        // A healthy node with many keys takes long to scan them, so `node_timeout` does not apply.
        let mut round = Round::new(self.nodes.clone(), SCAN_TIMEOUT, SCAN_TIMEOUT, |node| {
            let prefix = SharedStr::from(prefix);
            async move { node.send(node.backend().names(&prefix)).await }
        });
        let mut tally = Tally::new(self.nodes.len());
        let mut all = Vec::new();
        while let Some((index, result)) = round.next().await {
            let has_replied = result.as_ref().map(|_| true).map_err(Clone::clone);
            tally.count(self.nodes[index].name(), has_replied);
            all.extend(result.into_iter().flatten());
            // Any two majorities overlap, so these nodes know every held lock.
            if tally.verdict() == Some(Verdict::Yes) {
                return Ok(all);
            }
        }
        Err(tally.error(usize::MAX))
    }

    async fn probe_scan(&self) -> Result<()> {
        let operation = |node: Arc<QuorumNode<B>>| async move {
            node.send(node.backend().probe_scan()).await.map(|()| UpdateReply::Applied)
        };
        self.run_on_majority(usize::MAX, operation, |_| {}, |_| {}).await.map(drop)
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        read_each(self, keys).await
    }

    fn window(&self, _key: &SharedStr) -> Option<Arc<Window>> {
        Some(self.window.clone())
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        vec![self.window.clone()]
    }

    fn process(&self) -> &SharedStr {
        &self.process
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<UpdateReply> {
        self.abandon_repairs(key, id, Duration::ZERO);
        let operation = |node: Arc<QuorumNode<B>>| {
            let (key, id) = (key.clone(), id.clone());
            async move { node.send(node.backend().release(&key, &id)).await }
        };
        let (nodes, key, id) = (self.nodes.clone(), key.clone(), id.clone());
        let longest_ttl = self.release_retry_limit();
        let on_failure = move |index: usize| nodes[index].release_later(&key, &id, longest_ttl);
        self.run_on_majority(1, operation, on_failure, |_| {}).await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, ttl: Ttl) -> Result<UpdateReply> {
        self.extend_on_majority(key, id, ttl, |_| {}).await
    }

    async fn extend_and_repair(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Ttl,
        terms: RepairTerms,
    ) -> Result<UpdateReply> {
        let repairs = RepairRound::begin(self.nodes.clone(), key, id, terms);
        self.extend_on_majority(key, id, ttl, move |index| repairs.clone().start(index)).await
    }

    fn abandon_repairs(&self, key: &SharedStr, id: &SharedStr, delay: Duration) {
        let time = Instant::now() + delay;
        self.nodes.iter().for_each(|node| node.repairs().abandon(key, id, time));
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<UpdateReply> {
        self.release(key, &waiter.id).await
    }

    async fn heartbeat(
        &self,
        _key: &SharedStr,
        _first: &Waiter,
        _delay: Duration,
    ) -> Result<Heartbeat> {
        Ok(Heartbeat::NoQueue)
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        let mut round = self.broadcast(self.node_timeout, |node| {
            let key = key.clone();
            async move { node.send(node.backend().read(&key)).await }
        });
        let mut tally = Tally::new(self.nodes.len());
        // Each reported holder, with the number of nodes that reported it.
        let mut holders: Vec<(Holder, usize)> = Vec::new();
        let mut foreign = 0;
        while let Some((index, result)) = round.next().await {
            let result = match result {
                // That node has no such lock. If a majority agrees, it is an error, as with one
                // server.
                Err(error) if error.is_wrong_type() => {
                    foreign += 1;
                    if foreign == tally.majority() {
                        return Err(error);
                    }
                    Ok(None)
                }
                result => result,
            };
            let is_held = result.as_ref().map(Option::is_some).map_err(Clone::clone);
            tally.count(self.nodes[index].name(), is_held);
            if let Ok(Some(holder)) = result {
                let known = holders.iter_mut().find(|(known, _)| known.id == holder.id);
                match known {
                    Some((known, count)) => {
                        // The time for which all of these nodes still have the lock; unknown if one
                        // omits it.
                        known.ttl_left = known.ttl_left.min(holder.ttl_left);
                        *count += 1;
                    }
                    None => holders.push((holder, 1)),
                }
            }
            holders.sort_by_key(|(_, count)| Reverse(*count));
            let most = holders.first().map_or(0, |(_, count)| *count);
            let undecided = tally.pending() + tally.failed();
            let held = match () {
                () if most >= tally.majority() => holders.into_iter().next(),
                () if foreign > 0 && foreign + tally.pending() >= tally.majority() => continue,
                () if most + undecided < tally.majority() => None,
                () => continue,
            };
            round.detach(|_, _| {});
            // Tokens of different nodes cannot be compared.
            return Ok(held.map(|(holder, _)| Holder { token: None, ..holder }));
        }
        round.detach(|_, _| {});
        Err(tally.error(usize::MAX))
    }

    async fn subscribe(&self) -> Result<Messages> {
        Err(Error::Settings(NO_QUEUE.into()))
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        let operation = |node: Arc<QuorumNode<B>>| async move {
            node.send(node.backend().mode(None)).await.map(|_| UpdateReply::Applied)
        };
        self.run_on_majority(usize::MAX, operation, |_| {}, |_| {})
            .await
            .map(|_| Mode::Classic(NO_QUEUE.into()))
    }

    async fn check_primary(&self, prefix: &str) -> Result<()> {
        let prefix = SharedStr::from(prefix);
        let operation = |node: Arc<QuorumNode<B>>| {
            let prefix = prefix.clone();
            async move {
                let check = node.backend().check_primary(&prefix);
                node.send(check).await.map(|()| UpdateReply::Applied)
            }
        };
        self.run_on_majority(usize::MAX, operation, |_| {}, |_| {}).await.map(drop)
    }

    async fn client_list(&self) -> String {
        // Not a `Round`, because a failure of this optional command says nothing about a node's health.
        // The futures are boxed, because the type of a node's future includes this one.
        let mut replies: FuturesUnordered<_> =
            self.nodes.iter().map(|node| node.backend().client_list().boxed()).collect();
        let mut lists = Vec::new();
        // Any two majorities overlap, so every holder is connected to one of these nodes.
        while lists.len() < tally::majority(self.nodes.len())
            && let Some(list) = replies.next().await
        {
            if !list.is_empty() {
                lists.push(list);
            }
        }
        lists.concat()
    }

    fn is_connected(&self) -> bool {
        let connected = self.nodes.iter().filter(|node| node.backend().is_connected());
        connected.count() >= tally::majority(self.nodes.len())
    }

    /// Only lookups that rule out a majority count.
    fn pending_lookup(&self) -> Option<Cause> {
        let max_failures = self.nodes.len() - tally::majority(self.nodes.len());
        self.nodes.iter().filter_map(|node| node.backend().pending_lookup()).nth(max_failures)
    }

    /// Lasts until a majority of nodes has left its grace period. The other votes do not count.
    fn grace_period(&self) -> Option<GracePeriod> {
        let mut periods: Vec<_> =
            self.nodes.iter().map(|node| node.backend().grace_period()).collect();
        periods.sort_by_key(|period| period.map(GracePeriod::end));
        periods.into_iter().nth(tally::majority(self.nodes.len()) - 1)?
    }

    fn is_quorum(&self) -> bool {
        true
    }
}

fn unsupported() -> Error {
    Error::Unsupported(Cause::new(NO_QUEUE))
}
