//! Steps whose callers wait for an answer.

use std::collections::HashSet;
use std::time::Duration;

use redis::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::operation::{Operation, Route};
use crate::error::{Error, Result};

/// A step whose caller waits for its answer.
#[derive(Debug)]
pub struct Pending {
    /// The step.
    pub operation: Operation,
    /// Where its answer goes.
    pub reply: oneshot::Sender<Result<Value>>,
    /// When it was asked.
    pub submitted_at: Instant,
}

impl Pending {
    /// A step that is asked now, and what brings its answer.
    pub fn new(step: Operation) -> (Self, oneshot::Receiver<Result<Value>>) {
        let (answer, answered) = oneshot::channel();
        (Pending { operation: step, reply: answer, submitted_at: Instant::now() }, answered)
    }

    /// [`Operation::goes_by_itself`].
    pub fn is_unbatched(&self) -> bool {
        self.operation.is_unbatched()
    }
}

/// Sends each step to the slot of its key, for a server that [is divided](super::server::Server). One
/// that needs several slots is refused.
pub fn route_by_slot(steps: &mut Vec<Pending>) {
    let all = std::mem::take(steps);
    for mut pending in all {
        match pending.operation.slot() {
            Some(slot) => {
                pending.operation.route = Some(Route { slot, asking: false, is_migrating: false });
                steps.push(pending);
            }
            None => fail([pending], &Error::CrossSlot),
        }
    }
}

/// Takes the steps that were asked at least so long ago, and those behind them that ask for the same locks:
/// they must not pass the next try.
pub fn older_than(age: Duration, steps: &mut Vec<Pending>) -> Vec<Pending> {
    let mut keys = HashSet::new();
    let is_meant = |Pending { operation: step, submitted_at: asked, .. }: &mut Pending| {
        let is_behind = || step.acquires() && step.keys().any(|key| keys.contains(key));
        let is_meant = asked.elapsed() >= age || is_behind();
        if is_meant {
            keys.extend(step.keys().cloned());
        }
        is_meant
    };
    steps.extract_if(.., is_meant).collect()
}

/// Tells the callers of `steps` the same error.
pub fn fail(steps: impl IntoIterator<Item = Pending>, error: &Error) {
    for pending in steps {
        let _ = pending.reply.send(Err(error.clone()));
    }
}
