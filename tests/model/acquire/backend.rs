//! The store of the small world: one lock and its queue.

use super::network::{Answer, Step};
use super::{Doing, Who, Wish, World};
use dist_lock::waiters::local_queue::RequestKind;

impl World {
    /// The store.
    pub(super) fn carry_out(&mut self, p: usize, step: &Step) -> Answer {
        match step {
            Step::Acquire(who, question) => {
                let me = (p, *who);
                let wish = self.caller(p, *who).wish;
                if !self.holders.contains(&me) {
                    if !self.queue.contains(&me) && *question == RequestKind::JoinQueue {
                        self.queue.push(me);
                    }
                    let first = self.queue.iter().find(|one| **one == me || self.hears(one));
                    let is_next = first.is_none_or(|first| *first == me);
                    if !is_next || !self.has_room(wish) {
                        let queued = *question == RequestKind::JoinQueue;
                        return if queued { Answer::Queued } else { Answer::Taken };
                    }
                    self.queue.retain(|other| *other != me);
                    self.holders.push(me);
                    self.promote(None);
                }
                Answer::Held
            }
            Step::Beat(first) => {
                self.promote(Some((p, *first)));
                let ours = self.holders.iter().find(|(process, _)| *process == p);
                let is_known =
                    self.holders.iter().chain(&self.queue).any(|one| *one == (p, *first));
                Answer::Sees(ours.map(|(_, who)| *who), is_known)
            }
            Step::Release(who) | Step::Abandon(who) => {
                self.holders.retain(|other| *other != (p, *who));
                self.queue.retain(|other| *other != (p, *who));
                self.promote(None);
                Answer::Done
            }
        }
    }

    /// Whether messages reach a caller. Otherwise the store passes it over.
    fn hears(&self, (p, _): &Who) -> bool {
        self.processes[*p].hears
    }

    pub(super) fn has_room(&mut self, wish: Wish) -> bool {
        let holder = self.holders.first().copied();
        (wish.shares || !self.is_read)
            && holder.is_none_or(|(p, who)| wish.shares && self.caller(p, who).wish.shares)
    }

    /// Hands the lock on. Whoever `asks` learns of it from the answer.
    fn promote(&mut self, asks: Option<Who>) {
        let hears = |world: &World, one: &Who| Some(*one) == asks || world.hears(one);
        while let Some(place) = self.queue.iter().position(|one| hears(self, one))
            && let (p, who) = self.queue[place]
            && let wish = self.caller(p, who).wish
            && self.has_room(wish)
        {
            self.queue.remove(place);
            self.holders.push((p, who));
            if asks != Some((p, who)) {
                self.processes[p].messages.push(who);
            }
        }
    }

    /// Notes who may be told from now on that the lock is taken.
    pub(super) fn note_contention(&mut self) {
        let mut wanted = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            for (who, caller) in process.callers.iter().enumerate() {
                let releases = |step: &Step| *step == Step::Release(who);
                let is_released = process.connection.steps.iter().any(releases);
                let is_here = !matches!(caller.doing, Doing::Nothing | Doing::Ended);
                if is_here || is_released || caller.came_late {
                    // Neither a reader who has the lock keeps readers out, nor a writer who tries once in vain.
                    let holds = self.holders.contains(&(p, who));
                    let bars_readers =
                        if caller.wish.shares { !holds } else { holds || caller.wish.waits() };
                    wanted.push(((p, who), bars_readers));
                }
            }
        }
        for (p, process) in self.processes.iter_mut().enumerate() {
            for (who, caller) in process.callers.iter_mut().enumerate() {
                let is_called = !matches!(caller.doing, Doing::Nothing | Doing::Ended);
                let contends = |&(other, bars_readers): &(Who, bool)| {
                    other != (p, who) && (bars_readers || !caller.wish.shares)
                };
                let is_barred = self.is_read && !caller.wish.shares;
                caller.was_contended |= is_called && (is_barred || wanted.iter().any(contends));
            }
        }
    }
}
