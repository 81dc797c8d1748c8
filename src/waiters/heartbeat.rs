//! When a process tells the store that it still waits for a lock.

use std::time::Duration;

use tokio::time::Instant;

use crate::backend::{Held, PROVISIONAL_TTL, View};
use crate::error::Error;
use crate::retry::{Backoff, Failure};

/// The pause after a step found the lock free but did not take it: things have changed since, so
/// look again.
const SOON: Duration = Duration::from_millis(5);

/// How often the waiters of this process need a beat for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Interval {
    /// The longest time between two beats. A grant that a waiter does not hear of is lost after
    /// twice that.
    pub interval: Duration,
    /// The longest time between two beats while the holder is one that tells nobody when the lock
    /// is free.
    pub delay: Duration,
}

impl Interval {
    /// The rhythm of one waiter with this `ttl`, which would poll every `delay` if there were no queue.
    pub fn of(ttl: Duration, delay: Duration) -> Self {
        Interval { interval: ttl.min(PROVISIONAL_TTL) / 2, delay }
    }

    /// A rhythm that is fast enough for both.
    pub fn and(self, other: Self) -> Self {
        Interval { interval: self.interval.min(other.interval), delay: self.delay.min(other.delay) }
    }

    /// How long after a step that saw `view` the next beat is due. `jitter` is a number from 0 to 1:
    /// processes that poll in step would always run into the same others.
    pub fn next_heartbeat(self, view: &View, jitter: f64) -> Duration {
        let due = match (&view.held, view.ttl_left) {
            (Held::Free, _) => SOON,
            (Held::Foreign, _) => self.delay.mul_f64(0.5 + jitter / 2.0),
            // Redis counts whole milliseconds.
            (_, Some(left)) => left + Duration::from_millis(1),
            (_, None) => self.interval,
        };
        due.min(self.interval)
    }
}

/// The beats for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Heartbeats {
    due: Option<Instant>,
    /// When the beat that is under way was sent.
    asked: Option<Instant>,
    /// Something has changed since then, which that beat may not have seen.
    is_outdated: bool,
    /// What keeps news from the waiters. One key may be in trouble while others are not: in a Cluster,
    /// if its node is down or its slot is being moved.
    trouble: Option<Box<Failure>>,
}

impl Heartbeats {
    /// When the next one is due, if there is none under way.
    pub fn due(&self) -> Option<Instant> {
        self.due.filter(|_| self.asked.is_none())
    }

    /// Makes the next one due no later than then.
    pub fn due_by(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    /// Makes one due now, or as soon as the one under way is answered.
    pub fn due_now(&mut self, now: Instant) {
        self.is_outdated = self.asked.is_some();
        self.due_by(now);
    }

    /// Begins the one that is due.
    pub fn begin(&mut self, now: Instant) {
        (self.due, self.asked) = (None, Some(now));
    }

    /// The one under way has ended, and the next is due in `next`.
    pub fn ended(&mut self, now: Instant, next: Duration) {
        self.asked = None;
        let next = if std::mem::take(&mut self.is_outdated) { Duration::ZERO } else { next };
        self.due = Some(now + next);
    }

    /// Nobody waits any more. The next one is due when it was: until then, the store knows that this process is
    /// alive, and who joins the queue as another leaves it need not say so.
    pub fn stop(&mut self) {
        *self = Heartbeats { due: self.due, ..Heartbeats::default() };
    }

    /// The store has answered.
    pub fn succeeded(&mut self) {
        self.trouble = None;
    }

    /// The one under way has failed. Returns since when they fail.
    pub fn failed(&mut self, error: Error, now: Instant) -> Instant {
        let since = self.trouble.as_ref().map_or(now, |trouble| trouble.since);
        self.trouble = Some(Box::new(Failure { since, error }));
        // Pause for as long as the trouble has lasted: few tries in a long outage, many in a short
        // one.
        self.ended(now, (now - since).clamp(Backoff::DEFAULT.initial, Backoff::DEFAULT.max));
        since
    }

    /// What keeps news from the waiters, if anything.
    pub fn failure(&self) -> Option<&Failure> {
        self.trouble.as_deref()
    }

    /// Since when the one under way has had no answer.
    pub fn in_flight_since(&self) -> Option<Instant> {
        self.asked
    }
}
