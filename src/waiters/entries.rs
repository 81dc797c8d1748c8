//! The callers of this process that have a place in the store's queue for one lock, or may have one.
//!
//! The order is that of the store. There, a lock is granted to the first waiter of a process, so
//! the answer to a beat for the first one tells of every grant whose message was lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::heartbeat::{Heartbeats, Interval};
use super::local_queue::Sequence;
use crate::backend::{LockMode, SharedStr, Ticket, Token, Waiter};
use crate::clock::BootInstant;
use crate::error::{Cause, Error};
use crate::lease::Grant;
use crate::retry::MIN_REPLY_TIMEOUT;

/// What a waiter is told, once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WaiterEvent {
    /// It holds the lock.
    Granted(Grant),
    /// The store has handed it the lock for a moment: it has to ask for it.
    Provisional,
    /// The queue has lost it: it has to ask again.
    Requeue,
    /// The wait has failed.
    Failed(Error),
}

/// How a waiter was granted the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GrantSource {
    /// By a step that this process sent at this moment, for the whole ttl.
    Local(Token, BootInstant),
    /// By a message: the waiter has to ask.
    Published(Token),
}

/// The waiters for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Queue {
    /// By id.
    waiters: BTreeMap<SharedStr, Entry>,
    /// How many of them know that they are in the queue.
    places: usize,
    /// Those of the last who joined; most callers of a lock have the same.
    terms: Option<Arc<Terms>>,
    /// When the store is told that they still wait.
    pub heartbeats: Heartbeats,
    woken: Vec<Sequence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Entry {
    /// It may be in the queue, and does not know it; or it has left, and that is not done yet.
    Asks,
    /// The same, and it was granted the lock.
    Early(Box<GrantSource>),
    Waits(Place),
    Told(Box<WaiterEvent>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Place {
    ticket: Ticket,
    began: Instant,
    order: Sequence,
    terms: Arc<Terms>,
}

/// What a waiter asks for.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Terms {
    owner: SharedStr,
    ttl: Duration,
    sharing: LockMode,
    /// How often it would poll if there were no queue.
    delay: Duration,
}

impl Queue {
    /// Whether no caller of this process can be in the queue.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Takes those for whom there is news.
    pub fn woken(&mut self) -> Vec<Sequence> {
        std::mem::take(&mut self.woken)
    }

    /// A caller is about to ask for a place under this id.
    pub fn joining(&mut self, id: &SharedStr) {
        self.waiters.entry(id.clone()).or_insert(Entry::Asks);
    }

    /// The caller with this number has a place, with this `ticket`. The next beat is `due` then.
    pub fn queued(
        &mut self,
        order: Sequence,
        waiter: &Waiter,
        ticket: Ticket,
        delay: Duration,
        due: Instant,
        now: Instant,
    ) {
        self.heartbeats.due_by(due);
        match self.waiters.get(&waiter.id) {
            Some(Entry::Early(how)) if how.token() > ticket => {
                let news = how.news(waiter.ttl);
                self.waiters.insert(waiter.id.clone(), Entry::Told(Box::new(news)));
                return;
            }
            // It had a place when it asked again, and may have been granted the lock after this answer.
            Some(Entry::Told(news)) if news.is_later_than(ticket) => return,
            _ => {}
        }
        // It may have asked again though it had a place.
        self.take(&waiter.id);
        let Waiter { id, owner, ttl, mode: sharing } = waiter.clone();
        let terms = Terms { owner, ttl, sharing, delay };
        let same = self.terms.take().filter(|last| **last == terms);
        let terms = self.terms.insert(same.unwrap_or_else(|| Arc::new(terms))).clone();
        self.places += 1;
        self.waiters.insert(id, Entry::Waits(Place { ticket, began: now, order, terms }));
    }

    /// Takes the news for a waiter, which is in the queue no more.
    pub fn take_event(&mut self, id: &SharedStr) -> Option<WaiterEvent> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Told(_)))?;
        match std::mem::replace(entry, Entry::Asks) {
            Entry::Told(news) => Some(*news),
            _ => None,
        }
    }

    /// A waiter gives up its place. What is granted to it all the same still counts as expected.
    pub fn leave(&mut self, id: &SharedStr) {
        self.take(id);
        self.take_event(id);
    }

    /// Removes every trace of a waiter that has what it waited for, or has given up. What is granted to it from
    /// now on is given back, unless it is held here.
    pub fn forget(&mut self, id: &SharedStr) {
        self.take(id);
        self.waiters.remove(id);
    }

    /// Tells a waiter that the store gave it the lock, or remembers that until it knows that it waits.
    /// Returns `false` if nobody here waits under that id.
    pub fn granted(&mut self, id: &SharedStr, how: GrantSource) -> bool {
        let is_outdated = self.queued_after(id, how.token());
        if self.tell(
            id,
            |place| if is_outdated { WaiterEvent::Requeue } else { how.news(place.terms.ttl) },
        ) {
            return true;
        }
        if let Some(entry @ (Entry::Asks | Entry::Early(_))) = self.waiters.get_mut(id) {
            *entry = Entry::Early(Box::new(how));
        }
        self.waiters.contains_key(id)
    }

    /// Makes all who wait look again.
    pub fn wake_all(&mut self) {
        let all: Vec<Sequence> = self.places().map(|(_, place)| place.order).collect();
        self.woken.extend(all);
    }

    /// Whether a waiter seems to have queued again after it was granted the lock with this token, since somebody has
    /// taken the lock away from it. It has to ask: a store that lost its last number may give out smaller ones.
    fn queued_after(&self, id: &SharedStr, token: Token) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Waits(place)) if token < place.ticket)
    }

    /// The store has named this one as the holder. If it still waits, it has to ask.
    pub fn seen_as_holder(&mut self, id: &SharedStr) {
        self.tell(id, |_| WaiterEvent::Provisional);
    }

    /// Gives every waiter the same news.
    pub fn notify_all(&mut self, news: &WaiterEvent) {
        self.tell_some(news, |_| true);
    }

    fn tell_some(&mut self, news: &WaiterEvent, is_meant: impl Fn(&Place) -> bool) {
        let meant = self.places().filter(|(_, place)| is_meant(place));
        let mut meant: Vec<_> = meant.map(|(id, place)| (place.rank(), id.clone())).collect();
        meant.sort_unstable();
        for (_, id) in meant {
            self.tell(&id, |_| news.clone());
        }
    }

    /// Takes a waiter's place and gives it news instead. Returns `false` if it has no place.
    fn tell(&mut self, id: &SharedStr, news: impl FnOnce(&Place) -> WaiterEvent) -> bool {
        let Some(place) = self.take(id) else { return false };
        self.waiters.insert(id.clone(), Entry::Told(Box::new(news(&place))));
        self.woken.push(place.order);
        true
    }

    fn take(&mut self, id: &SharedStr) -> Option<Place> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Waits(_)))?;
        let Entry::Waits(place) = std::mem::replace(entry, Entry::Asks) else { return None };
        self.places -= 1;
        if self.places == 0 {
            self.heartbeats.stop();
            self.terms = None;
        }
        Some(place)
    }

    fn places(&self) -> impl Iterator<Item = (&SharedStr, &Place)> {
        self.waiters.iter().filter_map(|(id, entry)| match entry {
            Entry::Waits(place) => Some((id, place)),
            _ => None,
        })
    }

    /// Whether a waiter is still there.
    pub fn has(&self, id: &SharedStr) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Waits(_)))
    }

    /// How often the store has to be told that they wait; `None` if nobody does.
    pub fn interval(&self) -> Option<Interval> {
        let rhythm = |(_, place): (_, &Place)| Interval::of(place.terms.ttl, place.terms.delay);
        self.places().map(rhythm).reduce(Interval::and)
    }

    /// What keeps news from the waiters, if anything.
    pub fn failure(&self, now: Instant) -> Option<Error> {
        let silence = self.heartbeats.in_flight_since().map(|asked| now - asked);
        let silence = silence.filter(|silence| *silence >= MIN_REPLY_TIMEOUT);
        let trouble = self.heartbeats.failure().map(|trouble| trouble.error.clone());
        trouble.or_else(|| Some(Error::Unknown(Cause::timeout("no answer", silence?))))
    }

    /// When the next beat is due, if anybody waits.
    pub fn next_heartbeat(&self) -> Option<Instant> {
        self.heartbeats.due().filter(|_| self.places > 0)
    }

    /// Makes a beat due now, or as soon as the one under way is answered. A waiter that does not know of its place yet
    /// needs it, too.
    pub fn heartbeat_now(&mut self, now: Instant) {
        if !self.waiters.is_empty() {
            self.heartbeats.due_now(now);
        }
    }

    /// Begins the beat that is due, if anybody waits. Returns the first waiter, and how often it would poll.
    pub fn start_heartbeat(&mut self, now: Instant) -> Option<(Waiter, Duration)> {
        let (id, first) = self.places().min_by_key(|(_, place)| place.rank())?;
        let Terms { owner, ttl, sharing, .. } = &*first.terms;
        let first = Waiter { id: id.clone(), owner: owner.clone(), ttl: *ttl, mode: *sharing };
        self.heartbeats.begin(now);
        Some((first, self.interval()?.delay))
    }

    /// A beat has failed. Fails the waiters that have borne that for `patience`. The lock may have been
    /// handed to any of them meanwhile.
    pub fn failed(&mut self, error: Error, patience: Duration, now: Instant) {
        let error = match error {
            Error::Unreachable(cause) => Error::Unknown(cause),
            error => error,
        };
        let since = self.heartbeats.failed(error.clone(), now);
        let has_enough = |place: &Place| now - since.max(place.began) >= patience;
        self.tell_some(&WaiterEvent::Failed(error), has_enough);
    }
}

impl Place {
    /// Where it stands in the store's queue. A store that lost its last ticket may give out one again, if its clock was
    /// set back.
    fn rank(&self) -> (Ticket, Instant, Sequence) {
        (self.ticket, self.began, self.order)
    }
}

impl WaiterEvent {
    /// Whether it came after a waiter had got this ticket. Who has failed asks on its own account.
    fn is_later_than(&self, ticket: Ticket) -> bool {
        match self {
            WaiterEvent::Granted(grant) => grant.token.is_none_or(|token| token > ticket),
            WaiterEvent::Provisional | WaiterEvent::Requeue => true,
            WaiterEvent::Failed(_) => false,
        }
    }
}

impl GrantSource {
    fn token(self) -> Token {
        match self {
            GrantSource::Local(token, _) | GrantSource::Published(token) => token,
        }
    }

    fn news(self, ttl: Duration) -> WaiterEvent {
        match self {
            GrantSource::Local(token, since) => {
                WaiterEvent::Granted(Grant { token: Some(token), since, ttl })
            }
            GrantSource::Published(_) => WaiterEvent::Provisional,
        }
    }
}
