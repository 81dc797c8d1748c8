//! The events that are enabled in a state of the multi-lock model, and its final states.

use super::backend::Lock;
use super::{Key, KeyWaiters, Move, Operation, Phase, Process, Without, World};

impl World {
    /// Whether all callers have ended and left nothing behind.
    pub fn is_finished(&self) -> bool {
        let is_idle = |process: &Process| {
            process.callers.iter().all(|caller| caller.phase == Phase::Ended)
                && process.keys.iter().all(KeyWaiters::is_empty)
                && process.operations.is_empty()
                && process.messages.is_empty()
                && process.unsent_rollbacks.is_empty()
        };
        self.locks == <[Lock; 2]>::default() && self.processes.iter().all(is_idle)
    }

    /// All enabled events.
    pub fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            let Process { callers, keys, operations, messages, woken, unsent_rollbacks, .. } =
                process;
            let calls = callers.iter().any(|caller| caller.phase == Phase::NotStarted);
            moves.extend(calls.then_some(Move::Call(p)));
            moves.extend(woken.iter().map(|c| Move::Wake(p, *c)));
            moves.extend(unsent_rollbacks.iter().map(|(key, id)| Move::RollBack(p, *key, *id)));
            for (index, (operation, reply)) in operations.iter().enumerate() {
                let overtakes = self.without == Without::SendOrder
                    && matches!(operation, Operation::AcquireAll(_))
                    && reply.is_none();
                let is_first = overtakes
                    || !operations[..index].iter().any(|(earlier, earlier_reply)| {
                        operation.is_behind(*earlier)
                            && (reply.is_some() || earlier_reply.is_none())
                    });
                let next = if reply.is_some() { Move::Receive } else { Move::Execute };
                moves.extend(is_first.then(|| next(p, index)));
                let may_fail = matches!(
                    operation,
                    Operation::Acquire(..) | Operation::AcquireAll(_) | Operation::Cancel(..)
                );
                moves.extend((self.failures > 0 && may_fail).then_some(Move::Fail(p, index)));
            }
            if !messages.is_empty() {
                moves.push(Move::Message(p));
                moves.extend((self.losses > 0).then_some(Move::LoseMessage(p)));
            }
            for (key, KeyWaiters { queue, has_missed_message, .. }) in keys.iter().enumerate() {
                // Any other heartbeat would get the same reply as the last one.
                let is_due = *has_missed_message && queue.next_heartbeat().is_some();
                moves.extend(is_due.then_some(Move::Heartbeat(p, key)));
            }
            for (c, caller) in callers.iter().enumerate() {
                match caller.phase {
                    Phase::Holding => moves.push(Move::Release(p, c)),
                    Phase::AcquireFuture => {
                        moves.extend((self.aborts > 0).then_some(Move::Abort(p, c)));
                        moves.extend(caller.options.timeout.map(|_| Move::Deadline(p, c)));
                        // A retry before anything has changed would get the same reply.
                        let is_free = |(key, _): &(Key, _)| self.locks[*key].holder.is_none();
                        let has_changed = caller.call.as_ref().is_none_or(is_free);
                        if caller.due.is_some() && (has_changed || !self.is_fault_free) {
                            moves.push(Move::Due(p, c));
                        }
                    }
                    Phase::NotStarted | Phase::Ended => {}
                }
            }
        }
        for index in 0..self.delayed.len() {
            moves.extend([Move::ExecuteDelayed(index), Move::DropDelayed(index)]);
        }
        moves
    }
}
