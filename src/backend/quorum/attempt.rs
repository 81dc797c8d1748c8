//! One attempt to get a majority, and what becomes of the rest.

use std::sync::Arc;

use super::node::QuorumNode;
use super::round::Round;
use super::tally::{Tally, Verdict};
use crate::backend::{Acquired, Backend, SharedStr, Waiter};
use crate::error::{Error, Result};

/// An attempt that is under way. Dropping it frees every vote that it was or will be granted,
/// unless it won a majority.
pub struct Attempt<B: Backend> {
    members: Arc<[Arc<QuorumNode<B>>]>,
    round: Option<Round<B, Acquired>>,
    key: SharedStr,
    waiter: Waiter,
    /// The members that have answered, and what there is to free.
    to_free: Vec<(usize, Vote)>,
    is_won: bool,
}

/// What a member may hold for an attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Vote {
    Granted,
    /// It may have granted it without our knowing, or do so yet.
    Lost,
}

impl Vote {
    fn of(answer: &Result<Acquired>) -> Option<Self> {
        match answer {
            // A member with too few replicas has granted it all the same.
            Ok(Acquired::Held(_)) | Err(Error::NotReplicated { .. }) => Some(Vote::Granted),
            Err(Error::Unknown(_)) => Some(Vote::Lost),
            _ => None,
        }
    }
}

/// How an attempt ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A majority granted it.
    Won,
    /// No member granted it.
    Busy,
    /// Some members granted it, but no majority.
    Partial,
}

impl<B: Backend> Attempt<B> {
    /// An attempt by `waiter` to take `key`, about which the members were asked in `round`.
    pub fn new(
        members: Arc<[Arc<QuorumNode<B>>]>,
        round: Round<B, Acquired>,
        key: SharedStr,
        waiter: Waiter,
    ) -> Self {
        Attempt { members, round: Some(round), key, waiter, to_free: Vec::new(), is_won: false }
    }

    /// Waits until enough members have answered.
    pub async fn outcome(mut self) -> Result<Outcome> {
        let mut ballot = Tally::new(self.members.len());
        while let Some(round) = &mut self.round
            && let Some((number, answer)) = round.next().await
        {
            // One that was given up may answer yet.
            if let Some(vote) = Vote::of(&answer)
                && !round.is_open(number)
            {
                self.to_free.push((number, vote));
            }
            // This very step may have found out that the store has forgotten locks. Then even "taken"
            // does not count: that holder may be an attempt that is about to be undone, like this one.
            let member = &self.members[number];
            let answer = answer.map(|acquired| matches!(acquired, Acquired::Held(_)));
            let answer = answer.and_then(|is_held| member.settled().map(|()| is_held));
            ballot.count(member.name(), answer);
            match ballot.verdict_on_attempt() {
                Some(Verdict::Yes) => {
                    self.is_won = true;
                    return Ok(Outcome::Won);
                }
                Some(Verdict::No) => {
                    let is_granted = self.to_free.iter().any(|(_, vote)| *vote == Vote::Granted);
                    return Ok(if is_granted { Outcome::Partial } else { Outcome::Busy });
                }
                // The error names all that failed.
                None => {}
            }
        }
        Err(ballot.error(ballot.majority()))
    }
}

impl<B: Backend> Drop for Attempt<B> {
    fn drop(&mut self) {
        let Some(round) = self.round.take() else { return };
        if self.is_won {
            // Late grants are ours, too.
            return round.leave(|_, _| {});
        }
        let (key, waiter) = (self.key.clone(), self.waiter.clone());
        let free = move |member: &Arc<QuorumNode<B>>, vote| {
            member.free(&key, &waiter.id, waiter.ttl, vote == Vote::Lost);
        };
        self.to_free.iter().for_each(|(number, vote)| free(&self.members[*number], *vote));
        round.leave(move |member, answer| {
            if let Some(vote) = Vote::of(&answer) {
                free(member, vote);
            }
        });
    }
}
