//! Pending operations: submitted by a caller and not yet completed.

use std::collections::HashSet;
use std::time::Duration;

use redis::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::operation::{Operation, Route};
use crate::error::{Error, Result};

/// An operation whose caller is waiting for the reply.
#[derive(Debug)]
pub struct Pending {
    /// The operation to execute.
    pub operation: Operation,
    /// Delivers the result to the caller.
    pub reply: oneshot::Sender<Result<Value>>,
    /// When the caller submitted the operation.
    pub submitted_at: Instant,
}

impl Pending {
    /// Wraps `operation`, and returns the receiver for its result.
    pub fn new(operation: Operation) -> (Self, oneshot::Receiver<Result<Value>>) {
        let (sender, receiver) = oneshot::channel();
        (Pending { operation, reply: sender, submitted_at: Instant::now() }, receiver)
    }

    /// See [`Operation::is_unbatched`].
    pub fn is_unbatched(&self) -> bool {
        self.operation.is_unbatched()
    }
}

/// Routes each operation by the hash slot of its key, for a Cluster behind one address
/// (`Server::is_sharded`). An operation that spans several slots fails with [`Error::CrossSlot`].
pub fn route_by_slot(operations: &mut Vec<Pending>) {
    let all = std::mem::take(operations);
    for mut pending in all {
        match pending.operation.slot() {
            Some(slot) => {
                pending.operation.route = Some(Route { slot, asking: false, is_migrating: false });
                operations.push(pending);
            }
            None => fail([pending], &Error::CrossSlot),
        }
    }
}

/// Removes and returns the operations that have waited for at least `age`. Later acquires of the
/// same locks are removed too, so that they cannot overtake the retry.
pub fn older_than(age: Duration, operations: &mut Vec<Pending>) -> Vec<Pending> {
    let mut keys = HashSet::new();
    let is_selected = |Pending { operation, submitted_at, .. }: &mut Pending| {
        let is_behind = || operation.acquires() && operation.keys().any(|key| keys.contains(key));
        let is_selected = submitted_at.elapsed() >= age || is_behind();
        if is_selected {
            keys.extend(operation.keys().cloned());
        }
        is_selected
    };
    operations.extract_if(.., is_selected).collect()
}

/// Fails all `operations` with `error`.
pub fn fail(operations: impl IntoIterator<Item = Pending>, error: &Error) {
    for pending in operations {
        let _ = pending.reply.send(Err(error.clone()));
    }
}
