//! Rollbacks in the multi-lock model: their ids, and their positions in the local queue.

use super::{
    Attempt, Caller, Id, Key, KeyWaiters, MAX_CALLERS, Operation, Phase, Process, Without, World,
};
use dist_lock::waiters::local_queue::Sequence;

/// The sequence number of a caller. The gaps are for rollbacks.
pub(super) fn sequence_of(c: usize) -> Sequence {
    (c * 100) as Sequence
}

/// The caller with this sequence number.
pub(super) fn caller_at(sequence: Sequence) -> usize {
    sequence as usize / 100
}

impl World {
    /// Mirrors `Attempt::roll_back`.
    pub(super) fn roll_back_lock(&mut self, p: usize, c: usize, key: Key) {
        let id = self.processes[p].callers[c].attempts[key].id;
        self.roll_back(p, key, id);
        let next = (1..).map(|index| c + index * MAX_CALLERS).find(|id| !self.is_id_in_use(p, *id));
        self.processes[p].callers[c].attempts[key] = Attempt {
            id: next.unwrap_or_default(),
            is_in_flight: false,
            needs_rollback: false,
            is_busy: true,
        };
    }

    /// Whether the caller has an unfinished rollback.
    pub(super) fn is_rolling_back(&self, p: usize, c: usize) -> bool {
        let is_own = |id: &Id| id % MAX_CALLERS == c;
        self.without != Without::AwaitRollback
            && self.processes[p].keys.iter().any(|one| one.rollbacks.keys().any(is_own))
    }

    /// Whether anything still refers to this id.
    fn is_id_in_use(&self, p: usize, id: Id) -> bool {
        let Process { callers, keys, operations, messages, unsent_rollbacks, .. } =
            &self.processes[p];
        let has_id = |client: &(usize, Id)| *client == (p, id);
        callers[id % MAX_CALLERS].attempts.iter().any(|attempt| attempt.id == id)
            || keys.iter().any(|one| one.rollbacks.contains_key(&id))
            || operations.iter().any(|(operation, _)| operation.has_id(id))
            || messages.iter().chain(unsent_rollbacks).any(|(_, other)| *other == id)
            || self.delayed.iter().any(|(process, operation)| *process == p && operation.has_id(id))
            || self.locks.iter().any(|lock| lock.holder.iter().chain(&lock.queue).any(has_id))
    }

    /// Mirrors `Waiters::roll_back`.
    pub(super) fn roll_back(&mut self, p: usize, key: Key, id: Id) {
        let Process { callers, keys, unsent_rollbacks, .. } = &mut self.processes[p];
        let KeyWaiters { local, rollbacks, .. } = &mut keys[key];
        unsent_rollbacks.insert((key, id));
        if !rollbacks.contains_key(&id) {
            // The rollback goes after all calls made so far, and before all future calls.
            let called = callers.iter().filter(|caller| caller.phase != Phase::NotStarted).count();
            let mut positions = sequence_of(called - 1) + 1..sequence_of(called);
            let position =
                positions.find(|position| !rollbacks.values().any(|other| other == position));
            rollbacks.insert(id, position.unwrap_or_default());
            local.rollback_started(position.unwrap_or_default());
        }
    }

    /// Repeats the rollback if a delayed operation executed for an abandoned id, as `Rollback` in
    /// `src/retry.rs` does.
    pub(super) fn recheck_rollback(&mut self, p: usize, operation: Operation) {
        let ids = match operation {
            Operation::AcquireAll([first, second]) => vec![(0, first), (1, second)],
            Operation::Acquire(key, id, _) => vec![(key, id)],
            Operation::Release(..) | Operation::Cancel(..) | Operation::Heartbeat(..) => Vec::new(),
        };
        for (key, id) in ids {
            let Caller { phase, attempts, .. } = &self.processes[p].callers[id % MAX_CALLERS];
            if *phase == Phase::Ended || attempts[key].id != id {
                self.roll_back(p, key, id);
            }
        }
    }
}
