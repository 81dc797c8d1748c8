//! What can happen next in the small world.

use super::network::Connection;
use super::{Doing, Move, World};

impl World {
    /// All that can happen next.
    pub fn moves(&self) -> Vec<Move> {
        let mut moves = Vec::new();
        if self.lapses > 0 && !self.queue.is_empty() {
            moves.push(Move::Forget);
        }
        for (p, process) in self.processes.iter().enumerate() {
            if process.callers.iter().any(|caller| caller.doing == Doing::Nothing) {
                moves.push(Move::Call(p));
            }
            moves.extend(process.woken.iter().map(|who| Move::Look(p, *who)));
            moves.extend(process.left.iter().map(|who| Move::Undo(p, *who)));
            if process.will_hear {
                moves.push(Move::Hears(p));
            }
            if self.stops > 0 && process.hears {
                moves.extend([Move::Stops(p, false), Move::Stops(p, true)]);
            }
            let connection = &process.connection;
            if !connection.steps.is_empty() {
                moves.push(Move::Serve(p));
            }
            if !connection.answers.is_empty() {
                moves.push(Move::Read(p));
            }
            if self.breaks > 0 && *connection != Connection::default() {
                moves.push(Move::Break(p));
            }
            if !process.messages.is_empty() {
                moves.push(Move::Message(p));
                if self.losses > 0 {
                    moves.push(Move::Lose(p));
                }
            }
            // Any other would say the same as the last one.
            if process.has_missed && process.queue.next_heartbeat().is_some() {
                moves.push(Move::Beat(p));
            }
            for (who, caller) in process.callers.iter().enumerate() {
                if caller.doing == Doing::Holds {
                    moves.push(Move::Release(p, who));
                }
                // Any earlier, it would be told the same again.
                let has_changed = self.holders.is_empty()
                    || self.holders.contains(&(p, who))
                    || caller.has_failed;
                if caller.due.is_some() && (has_changed || caller.wish.retries.is_some()) {
                    moves.push(Move::Due(p, who));
                }
                if self.aborts > 0 && matches!(caller.doing, Doing::Calls(_)) {
                    moves.push(Move::Abort(p, who));
                }
            }
        }
        for ghost in 0..self.ghosts.len() {
            moves.extend([Move::Late(ghost), Move::Never(ghost)]);
        }
        moves
    }
}
