//! What goes between the processes and the store of the small world, and what gets lost on the way.

use super::{Doing, Id, Scope, World};
use dist_lock::waiters::local_queue::RequestKind;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Step {
    Acquire(Id, RequestKind),
    Release(Id),
    Abandon(Id),
    Beat(Id),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Answer {
    Held,
    Queued,
    Taken,
    Done,
    /// To a beat: the caller of this process that has the lock, if one has, and whether the store knows the
    /// one that waits.
    Sees(Option<Id>, bool),
}

/// What is under way on a connection: steps to the store, and answers from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Connection {
    pub(super) steps: Vec<Step>,
    pub(super) answers: Vec<(Step, Answer)>,
}

impl World {
    /// From now on messages reach the process.
    pub(super) fn begins_to_hear(&mut self, scope: &Scope, p: usize) {
        let process = &mut self.processes[p];
        (process.hears, process.will_hear) = (true, false);
        process.has_missed |= scope.stops > 0;
        process.line.wake_all();
        self.wake(p);
    }

    /// Messages stop reaching the process, until they come again or for good.
    pub(super) fn stops_hearing(&mut self, p: usize, for_now: bool) {
        self.stops -= 1;
        // Whoever asks at this moment may still pass those who have a place.
        let callers = 0..self.processes[p].callers.len();
        self.is_calm &= !callers.into_iter().any(|who| self.has_question(p, who));
        let process = &mut self.processes[p];
        (process.hears, process.will_hear) = (false, for_now);
        process.has_missed = true;
        process.messages.clear();
        process.queue.wake_all();
        self.wake(p);
    }

    pub(super) fn loses_message(&mut self, p: usize) {
        (self.losses, self.is_calm) = (self.losses - 1, false);
        let process = &mut self.processes[p];
        process.messages.remove(0);
        process.has_missed = true;
    }

    /// A connection breaks, with all that is under way.
    pub(super) fn breaks_off(&mut self, p: usize) -> Result<(), String> {
        (self.breaks, self.is_calm) = (self.breaks - 1, false);
        let lost = std::mem::take(&mut self.processes[p].connection);
        self.ghosts.extend(lost.steps.iter().map(|step| (p, step.clone())));
        let answered = lost.answers.into_iter().map(|(step, _)| step);
        for step in answered.chain(lost.steps) {
            self.fail(p, &step)?;
        }
        Ok(())
    }

    /// A step of a connection that broke is carried out after all.
    pub(super) fn carries_out_late(&mut self, ghost: usize) {
        let (p, step) = self.ghosts.remove(ghost);
        self.carry_out(p, &step);
        let (Step::Acquire(who, _) | Step::Release(who) | Step::Abandon(who) | Step::Beat(who)) =
            step;
        self.comes_late(p, who);
    }

    /// A step was carried out that nobody waits for. Whoever it was for looks at it again later, as
    /// `src/undo.rs` does.
    pub(super) fn comes_late(&mut self, p: usize, who: Id) {
        if self.caller(p, who).doing == Doing::Ended {
            self.caller(p, who).came_late = true;
            self.undo(p, who);
        }
    }
}
