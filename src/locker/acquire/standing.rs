//! Where the caller of a lock stands: in the line of its process, and in the store's queue.

use std::time::Duration;

use crate::waiters::local_queue::{LocalQueue, Sequence};

/// Where a caller stands.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Standing {
    /// Its number.
    pub order: Sequence,
    /// Whether others may hold the lock at the same time.
    shares: bool,
    /// Whether it is in line.
    pub is_in_line: bool,
    /// Whether it has a place in the store's queue, or news from there.
    pub has_place: bool,
}

impl Standing {
    /// The caller with this number stands nowhere yet. `shares`: others may hold the lock at the same time.
    pub fn new(order: Sequence, shares: bool) -> Self {
        Standing { order, shares, is_in_line: false, has_place: false }
    }

    /// Whether it is in line or has a place, so that what others do may change something for it.
    pub fn is_anywhere(&self) -> bool {
        self.is_in_line || self.has_place
    }

    /// It is in line from now on. `delay`: the time between two tries that it asks for.
    pub fn join(&mut self, line: &mut LocalQueue, delay: Duration) {
        if !std::mem::replace(&mut self.is_in_line, true) {
            line.join(self.order, self.shares, delay);
        }
    }

    /// It is in line no more.
    pub fn step_out(&mut self, line: &mut LocalQueue) {
        if std::mem::take(&mut self.is_in_line) {
            line.leave(self.order);
        }
    }

    /// It has a place in the store's queue.
    pub fn take_place(&mut self, line: &mut LocalQueue) {
        line.queued(self.order);
        self.has_place = true;
    }

    /// It has that no more.
    pub fn give_up_place(&mut self, line: &mut LocalQueue) {
        if std::mem::take(&mut self.has_place) {
            line.unqueued(self.order);
        }
    }

    /// It has the lock, or waits no more.
    pub fn leave(&mut self, line: &mut LocalQueue) {
        self.step_out(line);
        self.give_up_place(line);
    }
}
