//! Waiters that gave up: what they may have got is given back.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::Waiting;
use super::local_queue::Order;
use super::table::next_order;
use crate::backend::{Backend, Text, Waiter};
use crate::retry::Undo;
use crate::retry::{LEAST, Trouble};
use crate::task::in_background;

/// Ends once nobody who asks from then on is told "taken" for what was given up.
pub type Undone = oneshot::Receiver<()>;

impl<B: Backend> Waiting<B> {
    /// Leaves the queue for `key`, and releases the lock if it was granted. This goes on in the
    /// background until it is confirmed or the ttl is over.
    ///
    /// `lost`: an attempt was never answered, so it may still be carried out after a step that found
    /// nothing to undo, or after another attempt.
    pub fn undo(self: &Arc<Self>, key: &Text, waiter: Waiter, lost: bool) -> Undone {
        let undo = Undo::new(waiter.ttl, lost);
        self.undo_for(next_order(), key, waiter, undo)
    }

    /// The same for the call with this number, and for as long as `undo` goes on: all later ones wait until it is done.
    pub fn undo_for(
        self: &Arc<Self>,
        order: Order,
        key: &Text,
        waiter: Waiter,
        mut undo: Undo,
    ) -> Undone {
        let (waiting, key) = (self.clone(), key.clone());
        let (tell, undone) = oneshot::channel::<()>();
        let mut untried = Some(self.callers.untried().subscribe());
        let mut leaving = Some((self.callers.undo(&key, order), tell));
        in_background(async move {
            let since = Instant::now();
            loop {
                let mut step = pin!(waiting.abandon(&key, &waiter));
                let soon = timeout(LEAST, &mut step).await;
                drop(untried.take());
                let step = match soon {
                    Ok(step) => step,
                    Err(_) => {
                        if let Some((leaving, _)) = &leaving {
                            leaving.failed(Trouble { since, error: waiting.silence(false, LEAST) });
                        }
                        step.await
                    }
                };
                // Whoever asks next waits until it is undone, but not for a store that refuses: it will refuse the
                // next question, too.
                match (&step, &leaving) {
                    (Err(error), Some((leaving, _))) if error.is_transient() => {
                        leaving.failed(Trouble { since, error: error.clone() });
                    }
                    _ => drop(leaving.take()),
                }
                if !undo.goes_on(step).await {
                    break;
                }
            }
            waiting.forget(&key, &waiter.id);
        });
        undone
    }
}
