//! The callers of this process that have a place in the store's queue for one lock, or may have one.
//!
//! The order is that of the store. There, a lock is granted to the first waiter of a process, so
//! the answer to a beat for the first one tells of every grant whose message was lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::heartbeat::{Beats, Rhythm};
use super::local_queue::Order;
use crate::backend::{Sharing, Text, Ticket, Token, Waiter};
use crate::clock::Moment;
use crate::error::{Cause, Error};
use crate::lease::Grant;
use crate::retry::LEAST;

/// What a waiter is told, once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum News {
    /// It holds the lock.
    Granted(Grant),
    /// The store has handed it the lock for a moment: it has to ask for it.
    Handed,
    /// The queue has lost it: it has to ask again.
    Again,
    /// The wait has failed.
    Failed(Error),
}

/// How a waiter was granted the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Handover {
    /// By a step that this process sent at this moment, for the whole ttl.
    Here(Token, Moment),
    /// By a message: the waiter has to ask.
    Told(Token),
}

/// The waiters for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Queue {
    /// By id.
    waiters: BTreeMap<Text, Entry>,
    /// How many of them know that they are in the queue.
    places: usize,
    /// Those of the last who joined; most callers of a lock have the same.
    terms: Option<Arc<Terms>>,
    /// When the store is told that they still wait.
    pub beats: Beats,
    woken: Vec<Order>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Entry {
    /// It may be in the queue, and does not know it; or it has left, and that is not done yet.
    Asks,
    /// The same, and it was granted the lock.
    Early(Box<Handover>),
    Waits(Place),
    Told(Box<News>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Place {
    ticket: Ticket,
    began: Instant,
    order: Order,
    terms: Arc<Terms>,
}

/// What a waiter asks for.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Terms {
    owner: Text,
    ttl: Duration,
    sharing: Sharing,
    /// How often it would poll if there were no queue.
    delay: Duration,
}

impl Queue {
    /// Whether no caller of this process can be in the queue.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Takes those for whom there is news.
    pub fn woken(&mut self) -> Vec<Order> {
        std::mem::take(&mut self.woken)
    }

    /// A caller is about to ask for a place under this id.
    pub fn asks(&mut self, id: &Text) {
        self.waiters.entry(id.clone()).or_insert(Entry::Asks);
    }

    /// The caller with this number has a place, with this `ticket`. The next beat is `due` then.
    pub fn queued(
        &mut self,
        order: Order,
        waiter: &Waiter,
        ticket: Ticket,
        delay: Duration,
        due: Instant,
        now: Instant,
    ) {
        self.beats.due_by(due);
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
        let Waiter { id, owner, ttl, sharing } = waiter.clone();
        let terms = Terms { owner, ttl, sharing, delay };
        let same = self.terms.take().filter(|last| **last == terms);
        let terms = self.terms.insert(same.unwrap_or_else(|| Arc::new(terms))).clone();
        self.places += 1;
        self.waiters.insert(id, Entry::Waits(Place { ticket, began: now, order, terms }));
    }

    /// Takes the news for a waiter, which is in the queue no more.
    pub fn news(&mut self, id: &Text) -> Option<News> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Told(_)))?;
        match std::mem::replace(entry, Entry::Asks) {
            Entry::Told(news) => Some(*news),
            _ => None,
        }
    }

    /// A waiter gives up its place. What is granted to it all the same still counts as expected.
    pub fn leave(&mut self, id: &Text) {
        self.take(id);
        self.news(id);
    }

    /// Removes every trace of a waiter that has what it waited for, or has given up. What is granted to it from
    /// now on is given back, unless it is held here.
    pub fn forget(&mut self, id: &Text) {
        self.take(id);
        self.waiters.remove(id);
    }

    /// Tells a waiter that the store gave it the lock, or remembers that until it knows that it waits.
    /// Returns `false` if nobody here waits under that id.
    pub fn handed(&mut self, id: &Text, how: Handover) -> bool {
        let is_outdated = self.queued_after(id, how.token());
        if self.tell(id, |place| if is_outdated { News::Again } else { how.news(place.terms.ttl) })
        {
            return true;
        }
        if let Some(entry @ (Entry::Asks | Entry::Early(_))) = self.waiters.get_mut(id) {
            *entry = Entry::Early(Box::new(how));
        }
        self.waiters.contains_key(id)
    }

    /// Makes all who wait look again.
    pub fn wake_all(&mut self) {
        let all: Vec<Order> = self.places().map(|(_, place)| place.order).collect();
        self.woken.extend(all);
    }

    /// Whether a waiter seems to have queued again after it was granted the lock with this token, since somebody has
    /// taken the lock away from it. It has to ask: a store that lost its last number may give out smaller ones.
    fn queued_after(&self, id: &Text, token: Token) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Waits(place)) if token < place.ticket)
    }

    /// The store has named this one as the holder. If it still waits, it has to ask.
    pub fn holds(&mut self, id: &Text) {
        self.tell(id, |_| News::Handed);
    }

    /// Gives every waiter the same news.
    pub fn tell_all(&mut self, news: &News) {
        self.tell_some(news, |_| true);
    }

    fn tell_some(&mut self, news: &News, is_meant: impl Fn(&Place) -> bool) {
        let meant = self.places().filter(|(_, place)| is_meant(place));
        let mut meant: Vec<_> = meant.map(|(id, place)| (place.rank(), id.clone())).collect();
        meant.sort_unstable();
        for (_, id) in meant {
            self.tell(&id, |_| news.clone());
        }
    }

    /// Takes a waiter's place and gives it news instead. Returns `false` if it has no place.
    fn tell(&mut self, id: &Text, news: impl FnOnce(&Place) -> News) -> bool {
        let Some(place) = self.take(id) else { return false };
        self.waiters.insert(id.clone(), Entry::Told(Box::new(news(&place))));
        self.woken.push(place.order);
        true
    }

    fn take(&mut self, id: &Text) -> Option<Place> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Waits(_)))?;
        let Entry::Waits(place) = std::mem::replace(entry, Entry::Asks) else { return None };
        self.places -= 1;
        if self.places == 0 {
            self.beats.stop();
            self.terms = None;
        }
        Some(place)
    }

    fn places(&self) -> impl Iterator<Item = (&Text, &Place)> {
        self.waiters.iter().filter_map(|(id, entry)| match entry {
            Entry::Waits(place) => Some((id, place)),
            _ => None,
        })
    }

    /// Whether a waiter is still there.
    pub fn has(&self, id: &Text) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Waits(_)))
    }

    /// How often the store has to be told that they wait; `None` if nobody does.
    pub fn rhythm(&self) -> Option<Rhythm> {
        let rhythm = |(_, place): (_, &Place)| Rhythm::of(place.terms.ttl, place.terms.delay);
        self.places().map(rhythm).reduce(Rhythm::and)
    }

    /// What keeps news from the waiters, if anything.
    pub fn trouble(&self, now: Instant) -> Option<Error> {
        let silence = self.beats.unanswered_since().map(|asked| now - asked);
        let silence = silence.filter(|silence| *silence >= LEAST);
        let trouble = self.beats.trouble().map(|trouble| trouble.error.clone());
        trouble.or_else(|| Some(Error::Unknown(Cause::timeout("no answer", silence?))))
    }

    /// When the next beat is due, if anybody waits.
    pub fn next_beat(&self) -> Option<Instant> {
        self.beats.due().filter(|_| self.places > 0)
    }

    /// Makes a beat due now, or as soon as the one under way is answered. A waiter that does not know of its place yet
    /// needs it, too.
    pub fn beat_now(&mut self, now: Instant) {
        if !self.waiters.is_empty() {
            self.beats.due_now(now);
        }
    }

    /// Begins the beat that is due, if anybody waits. Returns the first waiter, and how often it would poll.
    pub fn begin_beat(&mut self, now: Instant) -> Option<(Waiter, Duration)> {
        let (id, first) = self.places().min_by_key(|(_, place)| place.rank())?;
        let Terms { owner, ttl, sharing, .. } = &*first.terms;
        let first = Waiter { id: id.clone(), owner: owner.clone(), ttl: *ttl, sharing: *sharing };
        self.beats.begin(now);
        Some((first, self.rhythm()?.delay))
    }

    /// A beat has failed. Fails the waiters that have borne that for `patience`. The lock may have been
    /// handed to any of them meanwhile.
    pub fn failed(&mut self, error: Error, patience: Duration, now: Instant) {
        let error = match error {
            Error::Unreachable(cause) => Error::Unknown(cause),
            error => error,
        };
        let since = self.beats.failed(error.clone(), now);
        let has_enough = |place: &Place| now - since.max(place.began) >= patience;
        self.tell_some(&News::Failed(error), has_enough);
    }
}

impl Place {
    /// Where it stands in the store's queue. A store that lost its last ticket may give out one again, if its clock was
    /// set back.
    fn rank(&self) -> (Ticket, Instant, Order) {
        (self.ticket, self.began, self.order)
    }
}

impl News {
    /// Whether it came after a waiter had got this ticket. Who has failed asks on its own account.
    fn is_later_than(&self, ticket: Ticket) -> bool {
        match self {
            News::Granted(grant) => grant.token.is_none_or(|token| token > ticket),
            News::Handed | News::Again => true,
            News::Failed(_) => false,
        }
    }
}

impl Handover {
    fn token(self) -> Token {
        match self {
            Handover::Here(token, _) | Handover::Told(token) => token,
        }
    }

    fn news(self, ttl: Duration) -> News {
        match self {
            Handover::Here(token, since) => News::Granted(Grant { token: Some(token), since, ttl }),
            Handover::Told(_) => News::Handed,
        }
    }
}
