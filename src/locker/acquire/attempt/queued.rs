//! A claim that has nothing but a place in the store's queue: a few numbers say all of it.

use std::sync::Arc;

use super::{Claim, Stake};
use crate::backend::{Backend, SharedStr, Waiter};
use crate::waiters::Waiters;
use crate::waiters::local_queue::Sequence;

impl<B: Backend> Claim<B> {
    /// The claim that [has only a place](Self::has_only_a_place), after so many `attempts`.
    pub fn with_place(
        waiting: Arc<Waiters<B>>,
        key: SharedStr,
        waiter: Waiter,
        order: Sequence,
        attempts: u64,
    ) -> Self {
        let mut claim = Claim::of(waiting, key, waiter, order, true);
        (claim.stake, claim.attempts) = (Stake::Pending, attempts);
        (claim.is_taken, claim.was_taken, claim.has_queued) = (true, true, true);
        claim
    }

    /// Whether all its attempts were answered, the last one with a place in the queue.
    pub fn has_only_a_place(&self) -> bool {
        // No `..`: whoever adds a field has to say whether `with_place` knows it.
        matches!(
            self,
            Claim {
                waiting: _,
                key: _,
                waiter: _,
                attempts: _,
                order: _,
                stake: Stake::Pending,
                asked: None,
                is_patient: true,
                is_taken: true,
                was_taken: true,
                has_queued: true,
                is_undone: false,
                is_in_own_way: false,
                was_stale: false,
            }
        )
    }

    /// Leaves nothing to undo, because another claim will go on [with its place](Self::with_place).
    pub fn pass_on(&mut self) {
        (self.stake, self.has_queued) = (Stake::Nothing, false);
    }
}
