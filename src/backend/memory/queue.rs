//! The queue of one lock: its waiters, the liveness of their processes, and the state of its barge
//! windows.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::expiry::after;
use crate::backend::{SharedStr, Ticket, Waiter};

/// The maximum time for which the queue keeps the lock after the pollers' turn.
pub const MAX_QUEUE_TURN: Duration = Duration::from_secs(3);
pub const VERSION_2_TTL: Duration = Duration::from_secs(300);
pub const DEFAULT_RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_CAPACITY_CHECKS: usize = 64;
const MAX_POSITION: usize = 64;

/// The waiters of one lock, and the metadata that `lua/queue/queue.lua` stores beside them.
#[derive(Debug)]
pub struct Queue {
    /// The waiters and their processes by ticket.
    waiters: BTreeMap<Ticket, (Waiter, SharedStr)>,
    /// The tickets by the waiters' ids.
    tickets: HashMap<SharedStr, Ticket>,
    /// The time until which each process counts as alive.
    pub alive: HashMap<SharedStr, Instant>,
    /// The time until which pollers, such as version 2, are assumed to compete for the lock.
    pub version_2: Option<Instant>,
    /// The end of the barge window.
    pub window: Option<Instant>,
    /// The `retryDelay` of the pollers. A barge window is slightly longer.
    pub delay: Duration,
    /// The time since which the lock has been left to pollers (`theirs` in Redis).
    pub pollers_since: Option<Instant>,
    /// The earliest time of the next barge window (`shut` in Redis).
    pub next_window: Option<Instant>,
    /// The backoff after the last unused barge window (`pause` in Redis).
    pub window_backoff: Duration,
    /// The capacity that the latest shared waiter requested.
    pub capacity: Option<u32>,
    /// The ticket of the latest poller that joined (`poller` in Redis).
    pub last_poller: Option<Ticket>,
    pub expires: Instant,
}

impl Queue {
    /// An empty queue.
    pub fn new() -> Self {
        Queue {
            waiters: BTreeMap::new(),
            tickets: HashMap::new(),
            alive: HashMap::new(),
            version_2: None,
            window: None,
            delay: Duration::ZERO,
            pollers_since: None,
            next_window: None,
            window_backoff: Duration::ZERO,
            capacity: None,
            last_poller: None,
            expires: Instant::now(),
        }
    }

    /// Whether the queue has no waiters.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Whether a subscribed waiter is queued. No poller joins behind one.
    pub fn has_subscribed_waiter(&self) -> bool {
        self.waiters.keys().next_back().copied() > self.last_poller
    }

    /// Whether a queued waiter joined as a poller.
    pub fn is_poller(&self, waiter: &Waiter) -> bool {
        self.tickets.get(&waiter.id).is_some_and(|ticket| Some(*ticket) <= self.last_poller)
    }

    /// The number of waiters ahead of `ticket`, up to [`MAX_POSITION`].
    pub fn position(&self, ticket: Ticket) -> u8 {
        self.waiters.range(..ticket).take(MAX_POSITION).count() as u8
    }

    /// Whether a process is known to be alive.
    pub fn is_alive(&self, process: &SharedStr) -> bool {
        self.alive.get(process).is_some_and(|until| *until > Instant::now())
    }

    /// The waiter at a zero-based position, and its process.
    pub fn waiter_at(&self, position: usize) -> Option<(Waiter, SharedStr)> {
        self.waiters.values().nth(position).cloned()
    }

    /// The first waiter from `position` on whose process is neither `unreachable` nor `dead`.
    /// Advances `position` past unreachable waiters, and removes dead ones.
    pub fn first_reachable(
        &mut self,
        position: &mut usize,
        unreachable: &HashSet<SharedStr>,
        dead: &HashSet<SharedStr>,
    ) -> Option<(Waiter, SharedStr)> {
        let (mut reachable, mut dead_waiters) = (None, Vec::new());
        for (waiter, process) in self.waiters.values().skip(*position) {
            if dead.contains(process) {
                dead_waiters.push(waiter.clone());
            } else if unreachable.contains(process) {
                *position += 1;
            } else {
                reachable = Some((waiter.clone(), process.clone()));
                break;
            }
        }
        for waiter in &dead_waiters {
            self.remove(waiter);
        }
        reachable
    }

    /// The capacity that the first live shared waiter requested, if it is near the front.
    /// `process` itself counts as alive.
    pub fn requested_capacity(&self, process: &SharedStr) -> Option<u32> {
        let mut live =
            self.waiters.values().take(MAX_CAPACITY_CHECKS).filter(|(_, other_process)| {
                other_process == process || self.is_alive(other_process)
            });
        live.find_map(|(waiter, _)| waiter.mode.capacity())
    }

    /// The live waiters in order, with their tickets.
    pub fn waiters(&self) -> impl Iterator<Item = (Ticket, &Waiter)> {
        let live = self.waiters.iter().filter(|(_, (_, process))| self.is_alive(process));
        live.map(|(ticket, (waiter, _))| (*ticket, waiter))
    }

    /// The ticket of a waiter of `process`, if it is in the queue.
    pub fn ticket_of(&self, waiter: &Waiter, process: &SharedStr) -> Option<Ticket> {
        let ticket = self.tickets.get(&waiter.id)?;
        let (other, other_process) = self.waiters.get(ticket)?;
        ((&other.owner, other.ttl, other.mode) == (&waiter.owner, waiter.ttl, waiter.mode)
            && other_process == process)
            .then_some(*ticket)
    }

    /// Whether a waiter of `process` is in the queue.
    pub fn has(&self, waiter: &Waiter, process: &SharedStr) -> bool {
        self.ticket_of(waiter, process).is_some()
    }

    /// Adds a waiter, which must not be in the queue yet.
    pub fn add(&mut self, ticket: Ticket, waiter: Waiter, process: SharedStr) {
        self.tickets.insert(waiter.id.clone(), ticket);
        self.waiters.insert(ticket, (waiter, process));
    }

    /// Removes a waiter, and returns whether it was in the queue.
    pub fn remove(&mut self, waiter: &Waiter) -> bool {
        let ticket = self.tickets.remove(&waiter.id);
        ticket.and_then(|ticket| self.waiters.remove(&ticket)).is_some()
    }
}

/// Deletes a queue without waiters, unless it stores the backoff after an unused barge window.
pub fn delete_if_empty(queue: &mut Option<Queue>) {
    let now = Instant::now();
    queue.take_if(|queue| queue.is_empty() && queue.next_window.is_none_or(|until| until <= now));
}

/// The length of the barge window to open now, or `None` if none is due.
pub fn barge_window(queue: &Queue) -> Option<Duration> {
    let now = Instant::now();
    let has_pollers = queue.version_2.is_some_and(|until| until > now);
    let is_too_early = queue.next_window.is_some_and(|until| until > now);
    (has_pollers && !is_too_early)
        .then(|| queue.delay.clamp(DEFAULT_RETRY_DELAY, MAX_RETRY_DELAY) * 5 / 4)
}

/// Records that a version 2 process holds the lock.
pub fn record_version_2(queue: &mut Queue) {
    queue.version_2 = after(VERSION_2_TTL);
    queue.pollers_since.get_or_insert_with(Instant::now);
    queue.window = None;
    queue.next_window = None;
    queue.window_backoff = Duration::ZERO;
}
