//! What must be so in every state of the small world.

use super::rollback::order_of;
use super::{Doing, Process, Step, Wants, World};

impl World {
    /// Notes who may be told from now on that its locks are taken.
    pub(super) fn note_contention(&mut self) {
        let mut contended = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            for (who, caller) in process.callers.iter().enumerate() {
                let is_contended = (0..2).any(|key| self.is_wanted(p, who, key));
                if caller.doing == Doing::Calls && is_contended {
                    contended.push((p, who));
                }
            }
        }
        for (p, who) in contended {
            self.processes[p].callers[who].was_contended = true;
        }
    }

    /// Whether a caller wants a lock that another one has, waits for, or had when it called.
    fn is_wanted(&self, p: usize, who: usize, key: usize) -> bool {
        let caller = &self.processes[p].callers[who];
        let mut others = self.processes.iter().enumerate().flat_map(|(process, one)| {
            one.callers.iter().enumerate().map(move |(number, other)| (process, number, other))
        });
        caller.wish.wants(key)
            && others.any(|(process, number, other)| {
                let Process { of_key, steps, .. } = &self.processes[process];
                let id = other.claims[key].id;
                let is_left = match of_key[key].leaving.get(&id) {
                    // Who asks once is held up by those who left before.
                    Some(order) if process == p && !caller.wish.waits() => *order > order_of(who),
                    left => left.is_some(),
                };
                let releases = steps.contains(&(Step::Release(key, id), None));
                (process, number) != (p, who)
                    && other.wish.wants(key)
                    && (matches!(other.doing, Doing::Calls | Doing::Holds) || releases || is_left)
            })
    }

    /// Nobody waits while it has a lock, unless it takes them in turn.
    pub(super) fn check(&self) -> Result<(), String> {
        for (p, process) in self.processes.iter().enumerate() {
            for (who, caller) in process.callers.iter().enumerate() {
                let Some((awaited, _)) = &caller.call else { continue };
                let other = 1 - awaited;
                let has_other = self.locks[other].holder == Some((p, caller.claims[other].id));
                if caller.wish.wants == Wants::Both && has_other {
                    return Err(format!("{who} of {p} waits for {awaited} while it has {other}"));
                }
            }
        }
        Ok(())
    }
}
