//! Whether messages reach this process.
//!
//! **A request of the Web Locks API sends nothing before messages reach its process.** So it is in
//! the queue from its first step on, and a lock that is released later is handed to it in the same
//! step: once a request has resolved, the next ones hold their lock. Other calls for the same lock
//! wait behind it. This costs the first request of a process 0.7 ms (5.2 instead of 4.5 ms, with a
//! new connection to a server beside it); `acquire` does not promise that, and does not wait. A
//! server that does not let messages through is waited for once, for a second at most; later
//! attempts to subscribe hold up nobody.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::clock::BootInstant;
use crate::error::Error;
use crate::task::lock;
use crate::task::until;

/// How long after a refusal a subscription may be tried again.
const ASK_AGAIN: Duration = Duration::from_secs(30);

/// How long callers wait for a subscription, which takes a few round trips. A server that has not
/// answered by then may never do so.
const EXPECTED: Duration = Duration::from_secs(1);

/// Whether messages reach this process, and who waits to know.
#[derive(Debug, Default)]
pub struct Subscription {
    progress: Mutex<Progress>,
    /// Wakes those who wait for the progress to change, in the order they came.
    changed: Notify,
    /// Until when callers wait for the next attempt to subscribe, once the first has begun to.
    expected_until: Mutex<Option<Instant>>,
    missed: Notify,
    missed_until: Mutex<Option<BootInstant>>,
}

/// How far the subscription is.
#[derive(Debug, Default)]
pub enum Progress {
    /// Nobody has needed messages yet.
    #[default]
    None,
    /// Messages are needed, but do not reach us yet; with what went wrong, if anything did.
    Requested(Option<Error>),
    /// Messages reach us.
    Ready,
    /// The server does not let messages through: why, and when that was found out.
    Refused(Error, Instant),
}

impl Subscription {
    /// Whether messages reach us.
    pub fn is_ready(&self) -> bool {
        matches!(*self.progress(), Progress::Ready)
    }

    /// Whether messages are needed, but do not reach us yet.
    pub fn is_requested(&self) -> bool {
        matches!(*self.progress(), Progress::Requested(_))
    }

    /// Notes that messages are needed. Returns whether the task that subscribes has to be woken.
    pub fn request(&self) -> bool {
        let mut progress = self.progress();
        let is_new = match &*progress {
            Progress::None => true,
            Progress::Refused(_, at) => at.elapsed() >= ASK_AGAIN,
            Progress::Requested(_) | Progress::Ready => false,
        };
        if is_new {
            *progress = Progress::Requested(None);
        }
        is_new
    }

    /// Sets the progress, and wakes those who wait for that.
    pub fn set(&self, progress: Progress) {
        *self.progress() = progress;
        *lock(&self.expected_until) = None;
        self.changed.notify_waiters();
    }

    /// Waits until it is known whether messages reach us. Returns `false` if they do not, for now
    /// or for good.
    pub async fn known(&self) -> bool {
        let known = || match &*self.progress() {
            Progress::Ready => Some(true),
            Progress::Refused(..) | Progress::Requested(Some(_)) => Some(false),
            Progress::None | Progress::Requested(None) => None,
        };
        until(&self.changed, known).await
    }

    /// The same, but a failure to connect counts only if the next attempt fails, too: it may be from an outage that is over.
    /// After a silence, that would take too long.
    pub async fn known_now(&self) -> bool {
        let is_tried_again = |error: Error| {
            self.is_requested() && error.is_connection_failure() && !error.is_timeout()
        };
        if !self.known().await && self.error().is_some_and(is_tried_again) {
            self.changed.notified().await;
        }
        self.known().await
    }

    /// Whether messages do not reach us yet, but may in a moment.
    pub fn is_expected(&self) -> bool {
        let is_open = matches!(*self.progress(), Progress::None | Progress::Requested(None));
        is_open && lock(&self.expected_until).is_none_or(|until| Instant::now() < until)
    }

    /// Waits until it is known whether messages reach us, for `EXPECTED` at most: all callers together.
    pub async fn expected(&self) {
        let until = *lock(&self.expected_until).get_or_insert_with(|| Instant::now() + EXPECTED);
        let _ = timeout_at(until, self.known()).await;
    }

    /// Nobody waits for messages from now on, until the progress is set again.
    pub fn expect_none(&self) {
        *lock(&self.expected_until) = Some(Instant::now());
    }

    /// Notes that messages may have been missed up to now.
    pub fn may_have_missed(&self) {
        *lock(&self.missed_until) = Some(BootInstant::now());
        self.missed.notify_one();
    }

    /// Waits until messages may have been missed, and returns until when.
    pub async fn missed(&self) -> BootInstant {
        self.missed.notified().await;
        lock(&self.missed_until).unwrap_or_else(BootInstant::now)
    }

    /// Why messages do not reach us, if it is known that they do not.
    pub fn error(&self) -> Option<Error> {
        match &*self.progress() {
            Progress::Requested(error) => error.clone(),
            Progress::Refused(error, _) => Some(error.clone()),
            Progress::None | Progress::Ready => None,
        }
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn callers_that_give_up_sooner_do_not_each_wait_for_messages_anew() {
        let subscription = Subscription::default();

        assert!(timeout(EXPECTED * 2 / 3, subscription.expected()).await.is_err());

        assert!(timeout(EXPECTED * 2 / 3, subscription.expected()).await.is_ok());
        assert!(!subscription.is_expected());
    }
}
