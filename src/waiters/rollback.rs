//! Waiters that gave up: what they may have got is given back.

use std::pin::pin;
use std::sync::Arc;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::Waiters;
use super::local_queue::Sequence;
use super::table::next_sequence;
use crate::backend::{Backend, SharedStr, Waiter};
use crate::retry::Rollback;
use crate::retry::{Failure, MIN_REPLY_TIMEOUT};
use crate::task::in_background;

/// Ends once nobody who asks from then on is told "taken" for what was given up.
pub type RollbackDone = oneshot::Receiver<()>;

impl<B: Backend> Waiters<B> {
    /// Leaves the queue for `key`, and releases the lock if it was granted. This goes on in the
    /// background until it is confirmed or the ttl is over.
    ///
    /// `lost`: an attempt was never answered, so it may still be carried out after a step that found
    /// nothing to undo, or after another attempt.
    pub fn roll_back(
        self: &Arc<Self>,
        key: &SharedStr,
        waiter: Waiter,
        lost: bool,
    ) -> RollbackDone {
        let undo = Rollback::new(waiter.ttl, lost);
        self.roll_back_in_order(next_sequence(), key, waiter, undo)
    }

    /// The same for the call with this number, and for as long as `undo` goes on: all later ones wait until it is done.
    pub fn roll_back_in_order(
        self: &Arc<Self>,
        order: Sequence,
        key: &SharedStr,
        waiter: Waiter,
        mut undo: Rollback,
    ) -> RollbackDone {
        let (waiting, key) = (self.clone(), key.clone());
        let (tell, undone) = oneshot::channel::<()>();
        let mut untried = Some(self.callers.unsent_rollbacks().subscribe());
        let mut leaving = Some((self.callers.start_rollback(&key, order), tell));
        in_background(async move {
            let since = Instant::now();
            loop {
                let mut step = pin!(waiting.cancel(&key, &waiter));
                let soon = timeout(MIN_REPLY_TIMEOUT, &mut step).await;
                drop(untried.take());
                let step = match soon {
                    Ok(step) => step,
                    Err(_) => {
                        if let Some((leaving, _)) = &leaving {
                            leaving.failed(Failure {
                                since,
                                error: waiting.timeout_error(false, MIN_REPLY_TIMEOUT),
                            });
                        }
                        step.await
                    }
                };
                // Whoever asks next waits until it is undone, but not for a store that refuses: it will refuse the
                // next question, too.
                match (&step, &leaving) {
                    (Err(error), Some((leaving, _))) if error.is_transient() => {
                        leaving.failed(Failure { since, error: error.clone() });
                    }
                    _ => drop(leaving.take()),
                }
                if !undo.should_retry(step).await {
                    break;
                }
            }
            waiting.forget(&key, &waiter.id);
        });
        undone
    }
}
