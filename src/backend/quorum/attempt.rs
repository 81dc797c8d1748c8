//! One attempt to acquire a lock on a majority of nodes, and its rollback.

use std::sync::Arc;

use super::node::QuorumNode;
use super::round::Round;
use super::tally::{Tally, Verdict};
use crate::backend::{AcquireReply, Backend, SharedStr, Waiter};
use crate::error::{Error, Result};
use crate::retry::Requests;

/// An attempt in flight. Unless it has won a majority, dropping it rolls back every vote that it
/// has received or will receive.
pub struct Attempt<B: Backend> {
    nodes: Arc<[Arc<QuorumNode<B>>]>,
    round: Option<Round<B, AcquireReply>>,
    key: SharedStr,
    waiter: Waiter,
    /// The nodes that have replied and may hold a vote.
    votes: Vec<(usize, Vote)>,
    is_won: bool,
}

/// A vote that a node may hold for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Vote {
    Granted,
    /// The reply was lost: the node may have granted the lock, or may still do so.
    Unknown,
}

impl Vote {
    fn of(result: &Result<AcquireReply>) -> Option<Self> {
        match result {
            // A node with too few replica acknowledgements has still granted the lock.
            Ok(AcquireReply::Held(_)) | Err(Error::NotReplicated { .. }) => Some(Vote::Granted),
            Err(Error::Unknown(_)) => Some(Vote::Unknown),
            _ => None,
        }
    }
}

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A majority granted it.
    Won,
    /// No node granted it.
    Busy,
    /// Some nodes granted it, but no majority.
    Partial,
}

impl<B: Backend> Attempt<B> {
    /// Tracks the acquire of `key` that was sent to the nodes in `round`.
    pub fn new(
        nodes: Arc<[Arc<QuorumNode<B>>]>,
        round: Round<B, AcquireReply>,
        key: SharedStr,
        waiter: Waiter,
    ) -> Self {
        Attempt { nodes, round: Some(round), key, waiter, votes: Vec::new(), is_won: false }
    }

    /// Waits until enough nodes have replied.
    pub async fn outcome(mut self) -> Result<Outcome> {
        let mut tally = Tally::new(self.nodes.len());
        while let Some(round) = &mut self.round
            && let Some((index, result)) = round.next().await
        {
            // A node that timed out may still reply, and is then rolled back on drop.
            if let Some(vote) = Vote::of(&result)
                && !round.is_pending(index)
            {
                self.votes.push((index, vote));
            }
            // This operation itself may have detected a failover. Then even "busy" does not count:
            // the holder may be another attempt that is about to be rolled back.
            let node = &self.nodes[index];
            let result = result.map(|acquired| matches!(acquired, AcquireReply::Held(_)));
            let result = result.and_then(|is_held| node.check_grace_period().map(|()| is_held));
            tally.count(node.name(), result);
            match tally.verdict_on_attempt() {
                Some(Verdict::Yes) => {
                    self.is_won = true;
                    return Ok(Outcome::Won);
                }
                Some(Verdict::No) => {
                    let is_granted = self.votes.iter().any(|(_, vote)| *vote == Vote::Granted);
                    return Ok(if is_granted { Outcome::Partial } else { Outcome::Busy });
                }
                // Wait for all nodes, so that the error lists every failure.
                None => {}
            }
        }
        Err(tally.error(tally.majority()))
    }
}

impl<B: Backend> Drop for Attempt<B> {
    fn drop(&mut self) {
        let Some(round) = self.round.take() else { return };
        if self.is_won {
            // Delayed grants belong to the same lock, and stay.
            return round.detach(|_, _| {});
        }
        let (nodes, key, waiter) = (self.nodes.clone(), self.key.clone(), self.waiter.clone());
        let roll_back = move |index: usize, vote| {
            let requests = if vote == Vote::Unknown { Requests::Lost } else { Requests::InFlight };
            nodes[index].roll_back(&key, &waiter.id, waiter.ttl, requests);
        };
        self.votes.iter().for_each(|(index, vote)| roll_back(*index, *vote));
        round.detach(move |index, result| {
            if let Some(vote) = Vote::of(&result) {
                roll_back(index, vote);
            }
        });
    }
}
