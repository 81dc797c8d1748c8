//! What can happen next in the small world, and when it is over.

use super::backend::Lock;
use super::{Doing, Key, KeyWaiters, Move, Process, Step, Without, World};

impl World {
    /// Whether all callers have ended, and nothing is left of them.
    pub fn is_over(&self) -> bool {
        let is_idle = |process: &Process| {
            process.callers.iter().all(|caller| caller.doing == Doing::Ended)
                && process.of_key.iter().all(KeyWaiters::is_empty)
                && process.steps.is_empty()
                && process.messages.is_empty()
                && process.left.is_empty()
        };
        self.locks == <[Lock; 2]>::default() && self.processes.iter().all(is_idle)
    }

    /// All that can happen next.
    pub fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            let Process { callers, of_key, steps, messages, woken, left, .. } = process;
            let calls = callers.iter().any(|caller| caller.doing == Doing::Nothing);
            moves.extend(calls.then_some(Move::Call(p)));
            moves.extend(woken.iter().map(|who| Move::Look(p, *who)));
            moves.extend(left.iter().map(|(key, id)| Move::Undo(p, *key, *id)));
            for (number, (step, answer)) in steps.iter().enumerate() {
                let overtakes = self.without == Without::SendOrder
                    && matches!(step, Step::All(_))
                    && answer.is_none();
                let is_first = overtakes
                    || !steps[..number].iter().any(|(earlier, earlier_answer)| {
                        step.is_behind(*earlier) && (answer.is_some() || earlier_answer.is_none())
                    });
                let next = if answer.is_some() { Move::Read } else { Move::Serve };
                moves.extend(is_first.then(|| next(p, number)));
                let may_fail = matches!(step, Step::Acquire(..) | Step::All(_) | Step::Abandon(..));
                moves.extend((self.failures > 0 && may_fail).then_some(Move::Fail(p, number)));
            }
            if !messages.is_empty() {
                moves.push(Move::Message(p));
                moves.extend((self.losses > 0).then_some(Move::Lose(p)));
            }
            for (key, KeyWaiters { queue, has_missed, .. }) in of_key.iter().enumerate() {
                // Any other would say the same as the last one.
                let is_due = *has_missed && queue.next_heartbeat().is_some();
                moves.extend(is_due.then_some(Move::Beat(p, key)));
            }
            for (who, caller) in callers.iter().enumerate() {
                match caller.doing {
                    Doing::Holds => moves.push(Move::Release(p, who)),
                    Doing::Calls => {
                        moves.extend((self.aborts > 0).then_some(Move::Abort(p, who)));
                        moves.extend(caller.wish.limit.map(|_| Move::End(p, who)));
                        // Any earlier, it would be told the same again.
                        let is_free = |(key, _): &(Key, _)| self.locks[*key].holder.is_none();
                        let has_changed = caller.call.as_ref().is_none_or(is_free);
                        if caller.due.is_some() && (has_changed || !self.is_calm) {
                            moves.push(Move::Due(p, who));
                        }
                    }
                    Doing::Nothing | Doing::Ended => {}
                }
            }
        }
        for ghost in 0..self.ghosts.len() {
            moves.extend([Move::Late(ghost), Move::Never(ghost)]);
        }
        moves
    }
}
