//! Repair: acquires a renewed lock again on the nodes that lack it, so that it survives a rolling
//! restart.
//!
//! A repair may execute after the lock has ended, for example after a release by another process.
//! These invariants keep it from reviving the lock:
//!
//! - A renewal never creates a key. A repair is a separate request, sent after a majority has
//!   confirmed the renewal, and only to a node that replied "not held" in that round.
//! - The reply to a repair is not a vote. The node counts once it confirms a later renewal.
//! - The repairs of a round, and those that were unresolved when it *began*, cover only a minority.
//!   One that was resolved during the round may have run after a release, and then supplied a vote.
//! - A release does not wait for a repair. It is repeated after any repair that it may have
//!   overtaken.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use tokio::time::{sleep_until, timeout};

use super::node::QuorumNode;
use super::tally::majority;
use crate::backend::{Backend, RepairTerms, SharedStr, Waiter};
use crate::error::Error;
use crate::retry::{MAX_ROLLBACK_TIME, Requests};
use crate::task::{in_background, lock};

/// The repairs that follow one renewal.
pub struct RepairRound<B: Backend> {
    nodes: Arc<[Arc<QuorumNode<B>>]>,
    key: SharedStr,
    terms: RepairTerms,
    /// The indexes of the nodes on which a repair may execute after this round began.
    covered: Mutex<HashSet<usize>>,
}

impl<B: Backend> RepairRound<B> {
    /// Call this before the renewal is sent.
    pub fn begin(
        nodes: Arc<[Arc<QuorumNode<B>>]>,
        key: &SharedStr,
        id: &SharedStr,
        terms: RepairTerms,
    ) -> Arc<Self> {
        let is_unresolved = |index: &usize| nodes[*index].repairs().contains(key, id);
        let covered = Mutex::new((0..nodes.len()).filter(is_unresolved).collect());
        Arc::new(RepairRound { nodes, key: key.clone(), terms, covered })
    }

    /// Repairs a node in the background, if that is safe. Otherwise the next round tries again.
    pub fn start(self: Arc<Self>, index: usize) {
        in_background(async move {
            // Nothing is awaited between these checks and the request, so no release comes between.
            if let Some(waiter) = (self.terms)()
                && self.try_cover(index)
            {
                let (node, key) = (self.nodes[index].clone(), self.key.clone());
                // An unresolved repair must not keep the connections to the other nodes open.
                drop(self);
                repair(&node, &key, &waiter).await;
            }
        });
    }

    /// Adds a node to the covered ones, unless the rest would no longer be a majority.
    fn try_cover(&self, index: usize) -> bool {
        let mut covered = lock(&self.covered);
        if self.nodes.len() - covered.len() > majority(self.nodes.len()) {
            covered.insert(index);
        }
        covered.contains(&index)
    }
}

/// Acquires the lock on one node, and rolls that back if the lock ends before it is resolved.
async fn repair<B: Backend>(node: &Arc<QuorumNode<B>>, key: &SharedStr, waiter: &Waiter) {
    let mut repair = node.repairs().add(key, &waiter.id);
    let requests = match node.acquire(key, waiter).await {
        Err(Error::Unknown(_)) => Requests::Lost,
        _ => Requests::InFlight,
    };
    if requests == Requests::Lost {
        // Only time resolves it: if the node has the key later, another repair may have written it.
        let _ = timeout(waiter.ttl.max(MAX_ROLLBACK_TIME), repair.abandoned()).await;
    }
    if let Some(time) = repair.resolve() {
        sleep_until(time).await;
        node.roll_back(key, &waiter.id, waiter.ttl, requests);
    }
}
