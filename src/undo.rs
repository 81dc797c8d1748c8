//! Undoing what was done for a caller that is gone, until that is confirmed or has ended by itself.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::error::Result;

/// The factor by which the pauses between tries to undo grow. A lost attempt can reach the server
/// late, so one look is not enough; seven looks in 30 s are.
const GROWTH: u32 = 3;
const FIRST_PAUSE: Duration = Duration::from_millis(50);

/// The longest pause while there is no answer, or a refusal that passes: whoever asks for the lock waits for a server that is back to be
/// told.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// The same at one of several stores, without which the others can decide.
const LONGEST_PAUSE_OF_VOTE: Duration = Duration::from_secs(2);

/// How long to go on where nobody knows when it ends by itself: a lock whose ttl another process may have set, or a
/// place in a queue.
pub const RELEASE_FOR: Duration = Duration::from_secs(60);

/// The undoing of one attempt.
#[derive(Debug)]
pub struct Undo {
    since: Instant,
    ttl: Duration,
    /// For how long steps that fail are tried again.
    tried_for: Duration,
    /// The longest pause after a step that has failed.
    longest_pause: Duration,
    lost: bool,
    found: Duration,
    failed: Duration,
}

impl Undo {
    /// Undoes what lasts for `ttl` from now at most.
    ///
    /// `lost`: an attempt was never answered, so it may still be carried out after a step that
    /// found nothing to undo, or after another attempt.
    pub fn new(ttl: Duration, lost: bool) -> Self {
        Undo {
            since: Instant::now(),
            ttl,
            tried_for: ttl,
            longest_pause: LONGEST_PAUSE,
            lost,
            found: FIRST_PAUSE,
            failed: FIRST_PAUSE,
        }
    }

    /// The same for one who may have a place in the queue, which does not end with the ttl.
    pub fn of_place(ttl: Duration, lost: bool) -> Self {
        Undo { tried_for: ttl.max(RELEASE_FOR), ..Undo::new(ttl, lost) }
    }

    /// The same at one of several stores.
    pub fn of_vote(ttl: Duration, lost: bool) -> Self {
        Undo { longest_pause: LONGEST_PAUSE_OF_VOTE, ..Undo::new(ttl, lost) }
    }

    /// Makes one step, whatever comes of it.
    pub fn once() -> Self {
        Undo::new(Duration::ZERO, false)
    }

    /// Takes the outcome of a step, which has undone something, found nothing, or failed. Returns
    /// whether another one is needed, after the pause before it.
    pub async fn goes_on(&mut self, step: Result<bool>) -> bool {
        let limit = if step.is_ok() { self.ttl } else { self.tried_for };
        let pause = match step {
            Ok(_) if !self.lost => return false,
            Ok(_) => &mut self.found,
            // A refusal that will not pass by itself is worth no more than a look now and then.
            Err(error) if !error.is_passing() => &mut self.found,
            Err(_) => {
                // If the connection broke, the attempt may have been on it, too, and be carried out
                // late.
                self.lost = true;
                &mut self.failed
            }
        };
        if self.since.elapsed() >= limit {
            return false;
        }
        sleep(*pause).await;
        *pause = pause.saturating_mul(GROWTH).min(limit);
        self.failed = self.failed.min(self.longest_pause);
        true
    }
}
