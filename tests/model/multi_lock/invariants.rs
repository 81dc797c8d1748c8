//! The invariants of the multi-lock model.

use super::rollback::sequence_of;
use super::{Operation, Phase, Process, Wants, World};

impl World {
    /// Records the callers for which "busy" is a correct result from now on.
    pub(super) fn record_contention(&mut self) {
        let mut contended = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            for (c, caller) in process.callers.iter().enumerate() {
                let is_contended = (0..2).any(|key| self.is_wanted(p, c, key));
                if caller.phase == Phase::AcquireFuture && is_contended {
                    contended.push((p, c));
                }
            }
        }
        for (p, c) in contended {
            self.processes[p].callers[c].was_contended = true;
        }
    }

    /// Whether the caller wants `key` while another caller holds it, waits for it or is releasing
    /// it.
    fn is_wanted(&self, p: usize, c: usize, key: usize) -> bool {
        let caller = &self.processes[p].callers[c];
        let mut others = self.processes.iter().enumerate().flat_map(|(process, one)| {
            one.callers.iter().enumerate().map(move |(index, other)| (process, index, other))
        });
        caller.options.wants(key)
            && others.any(|(process, index, other)| {
                let Process { keys, operations, .. } = &self.processes[process];
                let id = other.attempts[key].id;
                let has_rollback = match keys[key].rollbacks.get(&id) {
                    // A single try waits for earlier rollbacks of its process, so only later ones
                    // count.
                    Some(sequence) if process == p && !caller.options.waits() => {
                        *sequence > sequence_of(c)
                    }
                    rollback => rollback.is_some(),
                };
                let releases = operations.contains(&(Operation::Release(key, id), None));
                (process, index) != (p, c)
                    && other.options.wants(key)
                    && (matches!(other.phase, Phase::AcquireFuture | Phase::Holding)
                        || releases
                        || has_rollback)
            })
    }

    /// Checks that no atomic multi-lock call holds one lock while it waits for the other.
    pub(super) fn check(&self) -> Result<(), String> {
        for (p, process) in self.processes.iter().enumerate() {
            for (c, caller) in process.callers.iter().enumerate() {
                let Some((awaited, _)) = &caller.call else { continue };
                let other = 1 - awaited;
                let has_other = self.locks[other].holder == Some((p, caller.attempts[other].id));
                if caller.options.wants == Wants::Both && has_other {
                    return Err(format!("{c} of {p} waits for {awaited} while it holds {other}"));
                }
            }
        }
        Ok(())
    }
}
