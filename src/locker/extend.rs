//! One step that sets the ttl of a lock, for a caller or for a renewal.

use std::sync::Arc;

use crate::backend::{Backend, Lasts, Text, Waiter};
use crate::clock::Moment;
use crate::error::Result;
use crate::lease::expiry::TtlStep;
use crate::lease::state::{Answer, Hold};
use crate::lease::table::Holds;
use crate::waiters::Waiting;

/// A step under way that sets the ttl of a lock. If this is dropped, nobody knows whether it was carried out.
pub struct Extending<'a, B: Backend> {
    pub waiting: &'a Arc<Waiting<B>>,
    pub holds: &'a Holds,
    pub key: &'a Text,
    pub id: &'a Text,
    /// `None`: the lock is not held here, or the store will refuse.
    pub step: Option<TtlStep>,
}

impl<B: Backend> Extending<'_, B> {
    /// Sets it. Returns whether that was done, and the lock is held.
    pub async fn to(mut self, lasts: Lasts) -> Result<bool> {
        let sent = self.step.map_or_else(Moment::now, |step| step.sent);
        // Another process that has the id may have extended it, too, and rely on that.
        let gives_back = self.holds.is_scoped(self.id);
        let answer = self.waiting.extend(self.key, self.id, lasts, sent).await;
        let is_held = self.hears(self.waiting.understood(&answer));
        let is_done = answer?;
        if is_done && !is_held && gives_back {
            // Its holder was already told that it is lost.
            let ttl = lasts.duration().unwrap_or_default();
            self.waiting.undo(self.key, Waiter::only(self.id.clone(), ttl), false);
        }
        Ok(is_done && is_held)
    }

    /// Returns whether the lock is held, as far as is known here.
    fn hears(&mut self, answer: Answer) -> bool {
        let Some(step) = self.step.take() else { return true };
        let answered = |hold: &mut Hold, now| hold.answered(step, answer, now);
        self.holds.of(self.key, self.id, answered).unwrap_or(false)
    }
}

impl<B: Backend> Drop for Extending<'_, B> {
    fn drop(&mut self) {
        self.hears(Answer::Unknown);
    }
}
