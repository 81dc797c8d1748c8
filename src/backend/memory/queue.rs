//! Who waits for a key, and what is known of the waiters' processes and of version-2 processes.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;

use super::expiry::after;
use crate::backend::{SharedStr, Ticket, Waiter};

/// The longest time that those who queue have the lock before version 2 has another window.
pub const LONGEST_TURN: Duration = Duration::from_secs(3);
pub const SEEN: Duration = Duration::from_secs(300);
pub const DELAY: Duration = Duration::from_millis(50);
const LONGEST_DELAY: Duration = Duration::from_secs(1);

/// Who waits for a key.
#[derive(Debug)]
pub struct Queue {
    /// The waiters and their processes by ticket.
    waiters: BTreeMap<Ticket, (Waiter, SharedStr)>,
    /// The tickets by the waiters' ids.
    tickets: HashMap<SharedStr, Ticket>,
    /// Until when each process is known to be alive.
    pub alive: HashMap<SharedStr, Instant>,
    /// Until when version-2 processes are assumed to compete for the lock.
    pub version_2: Option<Instant>,
    /// The end of the barge window.
    pub window: Option<Instant>,
    /// The `retryDelay` of version-2 processes; a barge window is a little longer.
    pub delay: Duration,
    /// Since when the lock has been left to version-2 processes.
    pub theirs: Option<Instant>,
    /// No barge window opens before this.
    pub shut: Option<Instant>,
    /// How long the next window was put off because nobody used the last one.
    pub pause: Duration,
    /// The capacity that the last waiter asked for who would share the lock.
    pub capacity: Option<u32>,
    pub ends: Instant,
}

impl Queue {
    /// A queue in which nobody waits.
    pub fn new() -> Self {
        Queue {
            waiters: BTreeMap::new(),
            tickets: HashMap::new(),
            alive: HashMap::new(),
            version_2: None,
            window: None,
            delay: Duration::ZERO,
            theirs: None,
            shut: None,
            pause: Duration::ZERO,
            capacity: None,
            ends: Instant::now(),
        }
    }

    /// Whether nobody waits.
    pub fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    /// Whether a process is known to be alive.
    pub fn is_alive(&self, process: &SharedStr) -> bool {
        self.alive.get(process).is_some_and(|until| *until > Instant::now())
    }

    /// The first waiter after `passed` others, and its process.
    pub fn first(&self, passed: usize) -> Option<(Waiter, SharedStr)> {
        self.waiters.values().nth(passed).cloned()
    }

    /// The first waiter after `passed` others whose process is neither `silent` nor `dead`, and its process. On the way
    /// there, the silent are passed, and the dead leave.
    pub fn first_subscribed(
        &mut self,
        passed: &mut usize,
        silent: &HashSet<SharedStr>,
        dead: &HashSet<SharedStr>,
    ) -> Option<(Waiter, SharedStr)> {
        let (mut heard, mut gone) = (None, Vec::new());
        for (waiter, process) in self.waiters.values().skip(*passed) {
            if dead.contains(process) {
                gone.push(waiter.clone());
            } else if silent.contains(process) {
                *passed += 1;
            } else {
                heard = Some((waiter.clone(), process.clone()));
                break;
            }
        }
        for waiter in &gone {
            self.remove(waiter);
        }
        heard
    }

    /// The capacity that the first living waiter asked for who would share the lock, as `process`
    /// sees it.
    pub fn requested_capacity(&self, process: &SharedStr) -> Option<u32> {
        let mut living =
            self.waiters.values().filter(|(_, its)| its == process || self.is_alive(its));
        living.find_map(|(waiter, _)| waiter.mode.capacity())
    }

    /// The living waiters, in order, with their tickets.
    pub fn waiters(&self) -> impl Iterator<Item = (Ticket, &Waiter)> {
        let living = self.waiters.iter().filter(|(_, (_, process))| self.is_alive(process));
        living.map(|(ticket, (waiter, _))| (*ticket, waiter))
    }

    /// The ticket of a waiter of `process`, if it is in the queue.
    pub fn ticket_of(&self, waiter: &Waiter, process: &SharedStr) -> Option<Ticket> {
        let ticket = self.tickets.get(&waiter.id)?;
        let (other, its) = self.waiters.get(ticket)?;
        (other == waiter && its == process).then_some(*ticket)
    }

    /// Whether a waiter of `process` is in the queue.
    pub fn has(&self, waiter: &Waiter, process: &SharedStr) -> bool {
        self.ticket_of(waiter, process).is_some()
    }

    /// Adds a waiter that is not there yet.
    pub fn add(&mut self, ticket: Ticket, waiter: Waiter, process: SharedStr) {
        self.tickets.insert(waiter.id.clone(), ticket);
        self.waiters.insert(ticket, (waiter, process));
    }

    /// Removes a waiter. `false`: it is not there.
    pub fn remove(&mut self, waiter: &Waiter) -> bool {
        let ticket = self.tickets.remove(&waiter.id);
        ticket.and_then(|ticket| self.waiters.remove(&ticket)).is_some()
    }
}

/// Removes the queue if nobody waits any more, unless it has to remember that version 2 did not use
/// its window.
pub fn tidy(queue: &mut Option<Queue>) {
    let now = Instant::now();
    queue.take_if(|queue| queue.is_empty() && queue.shut.is_none_or(|until| until <= now));
}

/// The length of the barge window, if there is to be one now.
pub fn window(queue: &Queue) -> Option<Duration> {
    let now = Instant::now();
    let contends = queue.version_2.is_some_and(|until| until > now);
    let shut = queue.shut.is_some_and(|until| until > now);
    (contends && !shut).then(|| queue.delay.clamp(DELAY, LONGEST_DELAY) * 5 / 4)
}

/// Notes that a version-2 process holds the lock.
pub fn note_version_2(queue: &mut Queue) {
    queue.version_2 = after(SEEN);
    queue.theirs.get_or_insert_with(Instant::now);
    queue.window = None;
    queue.shut = None;
    queue.pause = Duration::ZERO;
}
