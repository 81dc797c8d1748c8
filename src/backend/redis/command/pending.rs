//! Steps whose callers wait for an answer.

use std::collections::HashSet;
use std::time::Duration;

use redis::Value;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::operation::{Route, Step};
use crate::error::{Error, Result};

/// A step whose caller waits for its answer.
#[derive(Debug)]
pub struct Pending {
    /// The step.
    pub step: Step,
    /// Where its answer goes.
    pub answer: oneshot::Sender<Result<Value>>,
    /// When it was asked.
    pub asked: Instant,
}

impl Pending {
    /// A step that is asked now, and what brings its answer.
    pub fn new(step: Step) -> (Self, oneshot::Receiver<Result<Value>>) {
        let (answer, answered) = oneshot::channel();
        (Pending { step, answer, asked: Instant::now() }, answered)
    }

    /// [`Step::goes_by_itself`].
    pub fn goes_by_itself(&self) -> bool {
        self.step.goes_by_itself()
    }
}

/// Sends each step to the slot of its key, for a server that [is divided](super::server::Server). One
/// that needs several slots is refused.
pub fn by_slot(steps: &mut Vec<Pending>) {
    let all = std::mem::take(steps);
    for mut pending in all {
        match pending.step.slot() {
            Some(slot) => {
                pending.step.route = Some(Route { slot, asking: false, alone: false });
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
    let is_meant = |Pending { step, asked, .. }: &mut Pending| {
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
        let _ = pending.answer.send(Err(error.clone()));
    }
}
