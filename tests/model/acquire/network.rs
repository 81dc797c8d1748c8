//! The network of the single-lock model: operations, replies, Pub/Sub messages, and their loss.

use super::{Id, Phase, Scope, World};
use dist_lock::waiters::local_queue::RequestKind;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Operation {
    Acquire(Id, RequestKind),
    Release(Id),
    Cancel(Id),
    Heartbeat(Id),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Reply {
    Granted,
    Queued,
    Busy,
    Done,
    /// The holder, if it belongs to this process, and whether the backend knows the heartbeat's
    /// waiter.
    Heartbeat(Option<Id>, bool),
}

/// The operations and replies in flight on a connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct Connection {
    pub(super) operations: Vec<Operation>,
    pub(super) replies: Vec<(Operation, Reply)>,
}

impl World {
    /// Activates the process's subscription.
    pub(super) fn subscribe(&mut self, scope: &Scope, p: usize) {
        let process = &mut self.processes[p];
        (process.is_subscribed, process.will_subscribe) = (true, false);
        process.has_missed_message |= scope.unsubscribes > 0;
        process.local.wake_all();
        self.wake(p);
    }

    /// Ends the process's subscription, temporarily or permanently.
    pub(super) fn unsubscribe(&mut self, p: usize, is_temporary: bool) {
        self.unsubscribes -= 1;
        // A request that is in flight now may still overtake queued waiters.
        let callers = 0..self.processes[p].callers.len();
        self.is_fault_free &= !callers.into_iter().any(|c| self.has_request_in_flight(p, c));
        let process = &mut self.processes[p];
        (process.is_subscribed, process.will_subscribe) = (false, is_temporary);
        process.has_missed_message = true;
        process.messages.clear();
        process.queue.wake_all();
        self.wake(p);
    }

    pub(super) fn lose_message(&mut self, p: usize) {
        (self.losses, self.is_fault_free) = (self.losses - 1, false);
        let process = &mut self.processes[p];
        process.messages.remove(0);
        process.has_missed_message = true;
    }

    /// Breaks a connection, which fails everything in flight on it.
    pub(super) fn break_connection(&mut self, p: usize) -> Result<(), String> {
        (self.breaks, self.is_fault_free) = (self.breaks - 1, false);
        let lost = std::mem::take(&mut self.processes[p].connection);
        self.delayed.extend(lost.operations.iter().map(|operation| (p, operation.clone())));
        let executed = lost.replies.into_iter().map(|(operation, _)| operation);
        for operation in executed.chain(lost.operations) {
            self.fail(p, &operation)?;
        }
        Ok(())
    }

    /// Executes an operation from a broken connection.
    pub(super) fn execute_delayed(&mut self, index: usize) {
        let (p, operation) = self.delayed.remove(index);
        self.execute(p, &operation);
        let (Operation::Acquire(c, _)
        | Operation::Release(c)
        | Operation::Cancel(c)
        | Operation::Heartbeat(c)) = operation;
        self.recheck_rollback(p, c);
    }

    /// Repeats the rollback if a delayed operation executed for a caller that has ended, as
    /// `Rollback` in `src/retry.rs` does.
    pub(super) fn recheck_rollback(&mut self, p: usize, c: Id) {
        if self.caller(p, c).phase == Phase::Ended {
            self.caller(p, c).arrived_late = true;
            self.roll_back(p, c);
        }
    }
}
