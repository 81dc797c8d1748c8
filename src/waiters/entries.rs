//! This process's entries in the Redis queue of one lock.
//!
//! Entries are ordered by ticket, as in Redis. Redis grants the lock to a process's first waiter,
//! so the reply to a heartbeat for that waiter reveals every grant whose message was lost. Shared
//! waiters with different capacities can overtake each other, so each capacity gets a heartbeat.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::heartbeat::{Heartbeats, Interval};
use super::local_queue::Sequence;
use super::small_map::SmallMap;
use crate::backend::{LockMode, SharedStr, Ticket, Token, Waiter};
use crate::clock::BootInstant;
use crate::error::{Cause, Error};
use crate::lease::Grant;
use crate::retry::MIN_REPLY_TIMEOUT;

/// The event that ends a waiter's stay in the queue.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum WaiterEvent {
    /// The waiter holds the lock.
    Granted(Grant),
    /// The waiter has a provisional grant, and must confirm it with an acquire.
    Provisional,
    /// The queue has lost the waiter, which must join again.
    Requeue,
    /// The wait has failed.
    Failed(Error),
}

/// How this process learned of a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum GrantSource {
    /// From the reply to an operation that it sent at this time. The grant has the full TTL.
    Local(Token, BootInstant),
    /// From a Pub/Sub message. The grant is provisional.
    Published(Token),
}

/// The queue entries of this process for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Queue {
    /// By id.
    waiters: SmallMap<SharedStr, Entry>,
    /// The number of waiters in state [`Entry::Queued`].
    queued_count: usize,
    /// The terms of the latest waiter. Most waiters of a lock have equal terms, and share this
    /// allocation.
    terms: Option<Arc<Terms>>,
    /// The heartbeat schedule.
    pub heartbeats: Heartbeats,
    /// The capacity that the next heartbeat checks, or the lowest one above it.
    next_capacity: u32,
    woken: Vec<Sequence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Entry {
    /// The waiter may be in the Redis queue: it is joining or leaving, and the reply is pending.
    /// A poller stays in this state, because its polls replace heartbeats and events.
    Unconfirmed,
    /// The lock was granted while the waiter was still unconfirmed.
    GrantedEarly(Box<GrantSource>),
    Queued(Position),
    Notified(Box<WaiterEvent>),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Position {
    ticket: Ticket,
    joined_at: Instant,
    sequence: Sequence,
    terms: Arc<Terms>,
}

/// The parameters of a waiter's request.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Terms {
    owner: SharedStr,
    ttl: Duration,
    mode: LockMode,
    /// The polling interval behind a holder that publishes nothing.
    delay: Duration,
}

impl Queue {
    /// Whether no waiter of this process can be in the Redis queue.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Takes the calls that must be woken, because they have an event.
    pub fn woken(&mut self) -> Vec<Sequence> {
        std::mem::take(&mut self.woken)
    }

    /// Records that a waiter is about to join the queue under this id.
    pub fn joining(&mut self, id: &SharedStr) {
        if !self.waiters.contains_key(id) {
            self.waiters.insert(id.clone(), Entry::Unconfirmed);
        }
    }

    /// Records that a call has joined the queue with this `ticket`. The next heartbeat is `due`
    /// then.
    pub fn queued(
        &mut self,
        sequence: Sequence,
        waiter: &Waiter,
        ticket: Ticket,
        delay: Duration,
        due: Instant,
        now: Instant,
    ) {
        self.heartbeats.due_by(due);
        match self.waiters.get(&waiter.id) {
            Some(Entry::GrantedEarly(source)) if source.token() > ticket => {
                let event = source.event(waiter.ttl);
                self.waiters.insert(waiter.id.clone(), Entry::Notified(Box::new(event)));
                return;
            }
            // The waiter was already queued when it retried, and the event may be newer than this
            // reply.
            Some(Entry::Notified(event)) if event.is_later_than(ticket) => return,
            _ => {}
        }
        // A waiter that retried may already have an entry.
        self.take(&waiter.id);
        let Waiter { id, owner, ttl, mode, .. } = waiter.clone();
        let terms = Terms { owner, ttl, mode, delay };
        let same = self.terms.take().filter(|last| **last == terms);
        let terms = self.terms.insert(same.unwrap_or_else(|| Arc::new(terms))).clone();
        self.queued_count += 1;
        self.waiters
            .insert(id, Entry::Queued(Position { ticket, joined_at: now, sequence, terms }));
    }

    /// Takes the event of a waiter, if it has one.
    pub fn take_event(&mut self, id: &SharedStr) -> Option<WaiterEvent> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Notified(_)))?;
        match std::mem::replace(entry, Entry::Unconfirmed) {
            Entry::Notified(event) => Some(*event),
            _ => None,
        }
    }

    /// Records that a waiter is leaving the queue. A grant to it still counts as expected.
    pub fn leave(&mut self, id: &SharedStr) {
        self.take(id);
        self.take_event(id);
    }

    /// Removes a waiter that has the lock or gave up. A later grant to it counts as unexpected.
    pub fn forget(&mut self, id: &SharedStr) {
        self.take(id);
        self.waiters.remove(id);
    }

    /// Notifies a waiter of a grant, or stores the grant until the waiter's own reply arrives.
    /// Returns `false` if the id is unknown.
    pub fn granted(&mut self, id: &SharedStr, source: GrantSource) -> bool {
        let is_outdated = self.queued_after(id, source.token());
        if self.notify(id, |position| {
            if is_outdated { WaiterEvent::Requeue } else { source.event(position.terms.ttl) }
        }) {
            return true;
        }
        if let Some(entry @ (Entry::Unconfirmed | Entry::GrantedEarly(_))) =
            self.waiters.get_mut(id)
        {
            *entry = Entry::GrantedEarly(Box::new(source));
        }
        self.waiters.contains_key(id)
    }

    /// Wakes all queued waiters.
    pub fn wake_all(&mut self) {
        let all: Vec<Sequence> = self.positions().map(|(_, position)| position.sequence).collect();
        self.woken.extend(all);
    }

    /// Whether the waiter seems to have rejoined the queue after this grant, which was then
    /// revoked. It must check with Redis to be sure: a server that lost its counter may issue smaller
    /// tokens.
    fn queued_after(&self, id: &SharedStr, token: Token) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Queued(position)) if token < position.ticket)
    }

    /// Records that Redis named this id as the holder. If that waiter is still queued, it must
    /// confirm.
    pub fn seen_as_holder(&mut self, id: &SharedStr) {
        if self.notify(id, |_| WaiterEvent::Provisional) {
            // Further waiters with its capacity may have been granted the lock too.
            self.next_capacity = 0;
        }
    }

    /// Sends the same event to every queued waiter, in queue order.
    pub fn notify_all(&mut self, event: &WaiterEvent) {
        self.notify_where(event, |_| true);
    }

    fn notify_where(&mut self, event: &WaiterEvent, matches: impl Fn(&Position) -> bool) {
        let selected = self.positions().filter(|(_, position)| matches(position));
        let mut selected: Vec<_> =
            selected.map(|(id, position)| (position.rank(), id.clone())).collect();
        selected.sort_unstable();
        for (_, id) in selected {
            self.notify(&id, |_| event.clone());
        }
    }

    /// Replaces a waiter's queue entry with an event. Returns `false` if it is not queued.
    fn notify(&mut self, id: &SharedStr, event: impl FnOnce(&Position) -> WaiterEvent) -> bool {
        let Some(position) = self.take(id) else { return false };
        self.waiters.insert(id.clone(), Entry::Notified(Box::new(event(&position))));
        self.woken.push(position.sequence);
        true
    }

    fn take(&mut self, id: &SharedStr) -> Option<Position> {
        let entry = self.waiters.get_mut(id).filter(|entry| matches!(entry, Entry::Queued(_)))?;
        let Entry::Queued(position) = std::mem::replace(entry, Entry::Unconfirmed) else {
            return None;
        };
        self.queued_count -= 1;
        if self.queued_count == 0 {
            self.heartbeats.stop();
            self.terms = None;
        }
        Some(position)
    }

    fn positions(&self) -> impl Iterator<Item = (&SharedStr, &Position)> {
        self.waiters.iter().filter_map(|(id, entry)| match entry {
            Entry::Queued(position) => Some((id, position)),
            _ => None,
        })
    }

    /// Whether this waiter is queued.
    pub fn has(&self, id: &SharedStr) -> bool {
        matches!(self.waiters.get(id), Some(Entry::Queued(_)))
    }

    /// The heartbeat interval that suits all queued waiters; `None` if there are none.
    pub fn interval(&self) -> Option<Interval> {
        let interval =
            |(_, position): (_, &Position)| Interval::of(position.terms.ttl, position.terms.delay);
        self.positions().map(interval).reduce(Interval::and)
    }

    /// The error of failing or overdue heartbeats, if any.
    pub fn failure(&self, now: Instant) -> Option<Error> {
        let overdue = self.heartbeats.in_flight_since().map(|sent_at| now - sent_at);
        let overdue = overdue.filter(|overdue| *overdue >= MIN_REPLY_TIMEOUT);
        let failure = self.heartbeats.failure().map(|failure| failure.error.clone());
        failure.or_else(|| Some(Error::Unknown(Cause::timeout("no reply", overdue?))))
    }

    /// When the next heartbeat is due; `None` if no waiter is queued.
    pub fn next_heartbeat(&self) -> Option<Instant> {
        self.heartbeats.due().filter(|_| self.queued_count > 0)
    }

    /// Schedules a heartbeat now, or right after the one in flight. Unconfirmed waiters need it
    /// too.
    pub fn heartbeat_now(&mut self, now: Instant) {
        if !self.waiters.is_empty() {
            self.heartbeats.due_now(now);
        }
    }

    /// Starts the heartbeat that is due. Returns the waiter to check and the polling interval, or
    /// `None` if no waiter is queued.
    pub fn start_heartbeat(&mut self, now: Instant) -> Option<(Waiter, Duration)> {
        let (id, first) = self.waiter_to_check()?;
        let Terms { owner, ttl, mode, .. } = &*first.terms;
        let first = Waiter {
            id: id.clone(),
            owner: owner.clone(),
            ttl: *ttl,
            mode: *mode,
            mixed_permits: false,
        };
        self.heartbeats.begin(now);
        let next = first.mode.capacity().and_then(|last| self.first_shared(last.checked_add(1)?));
        self.next_capacity = next.and_then(|(_, next)| next.terms.mode.capacity()).unwrap_or(0);
        if self.next_capacity > 0 {
            self.heartbeats.due_now(now);
        }
        Some((first, self.interval()?.delay))
    }

    fn waiter_to_check(&self) -> Option<(&SharedStr, &Position)> {
        let (id, first) = self.positions().min_by_key(|(_, position)| position.rank())?;
        match first.terms.mode {
            LockMode::Exclusive => Some((id, first)),
            _ => self.first_shared(self.next_capacity).or_else(|| self.first_shared(0)),
        }
    }

    /// The first shared waiter with the lowest capacity that is at least `min`.
    fn first_shared(&self, min: u32) -> Option<(&SharedStr, &Position)> {
        self.positions()
            .filter(|(_, position)| position.terms.mode.capacity() >= Some(min))
            .min_by_key(|(_, position)| (position.terms.mode.capacity(), position.rank()))
    }

    /// Records a failed heartbeat, and fails the waiters for which failures have lasted
    /// `retry_limit`. Their outcome is unknown, since any of them may have been granted the lock.
    pub fn failed(&mut self, error: Error, retry_limit: Duration, now: Instant) {
        let error = match error {
            Error::Unreachable(cause) => Error::Unknown(cause),
            error => error,
        };
        let since = self.heartbeats.failed(error.clone(), now);
        let is_exhausted = |position: &Position| now - since.max(position.joined_at) >= retry_limit;
        self.notify_where(&WaiterEvent::Failed(error), is_exhausted);
    }
}

impl Position {
    /// The position in the Redis queue. Tickets can repeat if the server lost its counter and its
    /// clock jumped back.
    fn rank(&self) -> (Ticket, Instant, Sequence) {
        (self.ticket, self.joined_at, self.sequence)
    }
}

impl WaiterEvent {
    /// Whether this event is newer than the ticket. After a failure, the waiter retries by itself.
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

    fn event(self, ttl: Duration) -> WaiterEvent {
        match self {
            GrantSource::Local(token, since) => {
                WaiterEvent::Granted(Grant { token: Some(token), since, ttl })
            }
            GrantSource::Published(_) => WaiterEvent::Provisional,
        }
    }
}
