//! What callers of the small world give back: under which ids they asked, and who is held up meanwhile.

use super::{Caller, Claim, Doing, Id, Key, KeyWaiters, MOST, Process, Step, Without, World};
use dist_lock::waiters::local_queue::Sequence;

/// The place of a caller in the order of calls.
pub(super) fn order_of(who: usize) -> Sequence {
    (who * 100) as Sequence
}

/// The caller with this place.
pub(super) fn who_has(order: Sequence) -> usize {
    order as usize / 100
}

impl World {
    /// `Claim::give_back`.
    pub(super) fn gives_back(&mut self, p: usize, who: usize, key: Key) {
        let id = self.processes[p].callers[who].claims[key].id;
        self.undo(p, key, id);
        let next = (1..).map(|number| who + number * MOST).find(|id| !self.knows(p, *id));
        self.processes[p].callers[who].claims[key] =
            Claim { id: next.unwrap_or_default(), asks: false, is_open: false, is_taken: true };
    }

    /// Whether anything is being undone that a caller gave back.
    pub(super) fn is_giving_back(&self, p: usize, who: usize) -> bool {
        let is_its = |id: &Id| id % MOST == who;
        self.without != Without::Undone
            && self.processes[p].of_key.iter().any(|one| one.leaving.keys().any(is_its))
    }

    /// Whether anything refers to this id still.
    fn knows(&self, p: usize, id: Id) -> bool {
        let Process { callers, of_key, steps, messages, left, .. } = &self.processes[p];
        let is_it = |who: &(usize, Id)| *who == (p, id);
        callers[id % MOST].claims.iter().any(|claim| claim.id == id)
            || of_key.iter().any(|one| one.leaving.contains_key(&id))
            || steps.iter().any(|(step, _)| step.names(id))
            || messages.iter().chain(left).any(|(_, other)| *other == id)
            || self.ghosts.iter().any(|(process, step)| *process == p && step.names(id))
            || self.locks.iter().any(|lock| lock.holder.iter().chain(&lock.queue).any(is_it))
    }

    /// `Waiting::undo`.
    pub(super) fn undo(&mut self, p: usize, key: Key, id: Id) {
        let Process { callers, of_key, left, .. } = &mut self.processes[p];
        let KeyWaiters { line, leaving, .. } = &mut of_key[key];
        left.insert((key, id));
        if !leaving.contains_key(&id) {
            // Behind all who have called, and before all who will.
            let called = callers.iter().filter(|caller| caller.doing != Doing::Nothing).count();
            let mut places = order_of(called - 1) + 1..order_of(called);
            let place = places.find(|place| !leaving.values().any(|other| other == place));
            leaving.insert(id, place.unwrap_or_default());
            line.rollback_started(place.unwrap_or_default());
        }
    }

    /// A step was carried out that nobody waits for. What was given up is looked at again later, as
    /// `src/undo.rs` does.
    pub(super) fn comes_late(&mut self, p: usize, step: Step) {
        let of = match step {
            Step::All([first, second]) => vec![(0, first), (1, second)],
            Step::Acquire(key, id, _) => vec![(key, id)],
            Step::Release(..) | Step::Abandon(..) | Step::Beat(..) => Vec::new(),
        };
        for (key, id) in of {
            let Caller { doing, claims, .. } = &self.processes[p].callers[id % MOST];
            if *doing == Doing::Ended || claims[key].id != id {
                self.undo(p, key, id);
            }
        }
    }
}
