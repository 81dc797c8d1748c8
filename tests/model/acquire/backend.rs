//! The backend of the single-lock model: one lock and its queue.

use super::network::{Operation, Reply};
use super::{ClientId, Options, Phase, World};
use dist_lock::waiters::local_queue::RequestKind;

impl World {
    /// Executes an operation atomically.
    pub(super) fn execute(&mut self, p: usize, operation: &Operation) -> Reply {
        match operation {
            Operation::Acquire(c, kind) => {
                let me = (p, *c);
                let options = self.caller(p, *c).options;
                if !self.holders.contains(&me) {
                    let joins = matches!(kind, RequestKind::JoinQueue | RequestKind::PollInQueue);
                    if !self.queue.contains(&me) && joins {
                        self.queue.push(me);
                        self.processes[p].callers[*c].joined_as_poller =
                            *kind == RequestKind::PollInQueue;
                    }
                    let first = self.queue.iter().find(|one| **one == me || self.can_grant(p, one));
                    let is_next = first.is_none_or(|first| *first == me);
                    if !is_next || !self.has_room(options) {
                        let queued = *kind == RequestKind::JoinQueue;
                        return if queued { Reply::Queued } else { Reply::Busy };
                    }
                    self.queue.retain(|other| *other != me);
                    self.holders.push(me);
                    self.promote(p, None);
                }
                Reply::Granted
            }
            Operation::Heartbeat(first) => {
                self.promote(p, Some((p, *first)));
                let ours = self.holders.iter().find(|(process, _)| *process == p);
                let is_known =
                    self.holders.iter().chain(&self.queue).any(|one| *one == (p, *first));
                Reply::Heartbeat(ours.map(|(_, c)| *c), is_known)
            }
            Operation::Release(c) | Operation::Cancel(c) => {
                self.holders.retain(|other| *other != (p, *c));
                self.queue.retain(|other| *other != (p, *c));
                self.promote(p, None);
                Reply::Done
            }
        }
    }

    /// Whether `granter` hands off to this caller. It skips one whose message finds no receiver,
    /// unless that is a poller, which needs no message.
    fn can_grant(&self, granter: usize, &(p, c): &ClientId) -> bool {
        let process = &self.processes[p];
        process.is_subscribed
            || process.callers[c].joined_as_poller
            || !self.processes[granter].can_publish
    }

    pub(super) fn has_room(&mut self, options: Options) -> bool {
        let holder = self.holders.first().copied();
        (options.is_shared || !self.has_permanent_reader)
            && holder.is_none_or(|(p, c)| options.is_shared && self.caller(p, c).options.is_shared)
    }

    /// Hands the lock off. The `requester` learns of its grant from the reply instead of a message.
    fn promote(&mut self, granter: usize, requester: Option<ClientId>) {
        let can_grant = |world: &World, one: &ClientId| {
            Some(*one) == requester || world.can_grant(granter, one)
        };
        while let Some(position) = self.queue.iter().position(|one| can_grant(self, one))
            && let (p, c) = self.queue[position]
            && let options = self.caller(p, c).options
            && self.has_room(options)
        {
            self.queue.remove(position);
            self.holders.push((p, c));
            if requester == Some((p, c)) {
                continue;
            }
            if self.processes[granter].can_publish && self.processes[p].is_subscribed {
                self.processes[p].messages.push(c);
            } else {
                self.processes[p].has_missed_message = true;
            }
        }
    }

    /// Records the callers for which "busy" is a correct result from now on.
    pub(super) fn record_contention(&mut self) {
        let mut wanted = Vec::new();
        for (p, process) in self.processes.iter().enumerate() {
            for (c, caller) in process.callers.iter().enumerate() {
                let releases = |operation: &Operation| *operation == Operation::Release(c);
                let is_released = process.connection.operations.iter().any(releases);
                let is_active = !matches!(caller.phase, Phase::NotStarted | Phase::Ended);
                if is_active || is_released || caller.arrived_late {
                    // Readers are blocked neither by a reader that holds the lock nor by a writer
                    // whose only try fails.
                    let is_holder = self.holders.contains(&(p, c));
                    let blocks_readers = if caller.options.is_shared {
                        !is_holder
                    } else {
                        is_holder || caller.options.waits()
                    };
                    wanted.push(((p, c), blocks_readers));
                }
            }
        }
        for (p, process) in self.processes.iter_mut().enumerate() {
            for (c, caller) in process.callers.iter_mut().enumerate() {
                let is_called = !matches!(caller.phase, Phase::NotStarted | Phase::Ended);
                let contends = |&(other, blocks_readers): &(ClientId, bool)| {
                    other != (p, c) && (blocks_readers || !caller.options.is_shared)
                };
                let is_blocked = self.has_permanent_reader && !caller.options.is_shared;
                caller.was_contended |= is_called && (is_blocked || wanted.iter().any(contends));
            }
        }
    }
}
