//! How a lock goes to those who wait for it.
//!
//! **Version-2 processes get no messages, so they get a barge window.** We know them by a lock
//! without `fence`, or because the server knows their script: while the queue is never empty, we
//! would never meet their lock. Then, every few hand-offs, the lock is left free for a little
//! longer than their `retryDelay`, but for no more than 1.25 seconds. After they had the lock, we
//! have it for one and a half times as long, since a hand-off between processes takes longer than
//! their trying again at once; but for no more than 3 seconds, or one long job would shut out all
//! others of its version. A window that nobody used counts like a turn, and each further one puts off
//! the next for longer. Processes of version 3 that have to poll are left their turns in the same way.
//! They say so when they ask: in the queue, with their `retryDelay`, or, if they may not touch it, in
//! the hash of the lock that they find taken.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

use super::expiry::after;
use super::locks::{Entry, Lock};
use super::operation::Operation;
use super::queue::{LONGEST_TURN, tidy, window};
use crate::backend::{Handoff, Held, Message, PROVISIONAL_TTL, Released, SharedStr};

const TURNS: u64 = 4;
const PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const MOST: usize = 64;

impl Operation<'_> {
    /// Gives a lock that was released to the first waiters, unless it is the turn of version-2
    /// processes.
    pub fn hand_off(&mut self, key: &SharedStr, mut queued: u64) -> Released {
        if queued >= TURNS {
            queued = 0;
            if let Some(queue) = &mut self.locks.entry(key).queue
                && !queue.is_empty()
                && let Some(length) = window(queue)
            {
                queue.window = after(length);
                queue.theirs = after(Duration::ZERO);
                self.notify_first(key, 0);
                return Released::Yes;
            }
        }
        let (granted, handed) = self.promote(key, queued + 1, None, |_| true);
        if !granted {
            tidy(&mut self.locks.entry(key).queue);
        }
        handed.into()
    }

    /// Hands the lock on if it is free although somebody waits, except in a barge window, or if it
    /// has room for another share. Returns who holds it then. The caller, `id`, learns from the
    /// answer what it was granted.
    pub fn grant_if_available(&mut self, key: &SharedStr, id: Option<&SharedStr>) -> Held {
        let now = Instant::now();
        let Entry { lock, queue } = self.locks.entry(key);
        if let Some(lock) = lock {
            let Some(token) = lock.token else { return Held::Foreign };
            let held = Held::Ours(Handoff { id: lock.id.clone(), token });
            if let (Some(shares), Some(queued)) = (&lock.shares, lock.queued)
                && shares.has_room()
            {
                let capacity = shares.capacity;
                self.promote(key, queued, Some(capacity), |other| Some(other) == id);
            }
            return held;
        }
        let Some(queue) = queue else { return Held::Free };
        if queue.window.is_some_and(|until| until > now) {
            return Held::Window;
        }
        if let Some(since) = queue.theirs.take() {
            let mut pause = ((now - since) * 3 / 2).min(LONGEST_TURN);
            if queue.window.take().is_some() {
                pause = pause.max(2 * queue.pause).clamp(PAUSE, LONGEST_PAUSE);
                queue.pause = pause;
            }
            queue.shut = Some(now + pause);
        }
        let (granted, _) = self.promote(key, 1, None, |other| Some(other) == id);
        match &self.locks.entry(key).lock {
            Some(Lock { id, token: Some(token), .. }) if granted => {
                Held::Ours(Handoff { id: id.clone(), token: *token })
            }
            _ => Held::Free,
        }
    }

    /// Grants the lock to the first waiters whose processes are alive and hear of it; once one does
    /// not, all of its process are passed over. The lock must be free or, if `capacity` is given,
    /// shared. Waiters of this process that `knows` accepts need no message. What is too much for one
    /// step is left to the next beat, which is due at once if the next waiter lives. Returns whether anybody was granted
    /// the lock, and the grants that need no message.
    pub fn promote(
        &mut self,
        key: &SharedStr,
        queued: u64,
        mut capacity: Option<u32>,
        knows: impl Fn(&SharedStr) -> bool,
    ) -> (bool, Vec<Handoff>) {
        let (mut passed, mut silent, mut unheard) = (0, HashSet::new(), 0);
        let (mut granted, mut handed) = (false, Vec::new());
        let mut dead = HashSet::new();
        for turn in 0.. {
            // The next beat goes on, unless all were silent: then it would find the same.
            if turn == MOST && unheard < MOST {
                self.notify_first(key, passed);
            }
            if turn == MOST {
                break;
            }
            let token = self.locks.next_number();
            let Entry { lock, queue } = self.locks.entry(key);
            let Some(queue) = queue else { break };
            let Some((waiter, process)) = queue.first_subscribed(&mut passed, &silent, &dead)
            else {
                break;
            };
            let here = process == *self.process;
            if !here && !queue.is_alive(&process) {
                queue.remove(&waiter);
                queue.alive.remove(&process);
                dead.insert(process);
                continue;
            }
            let has_room = lock.as_ref().is_some_and(Lock::has_room);
            if capacity.is_some() && !(waiter.mode.capacity() == capacity && has_room) {
                break;
            }
            let here = here && knows(&waiter.id);
            let given = Handoff { id: waiter.id.clone(), token };
            let message = || Message::Granted(key.clone(), given.clone());
            if !here && !(self.publish)(&process, message()) {
                unheard += 1;
                // Another waiter of our own process may learn of its grant without a message.
                if process == *self.process {
                    passed += 1;
                } else {
                    silent.insert(process);
                }
                // As in Lua, the share is written down before its holder is told, and taken back.
                if let (Some(lock), Some(_)) = (lock, capacity) {
                    lock.write_share(&waiter, token, waiter.ttl.min(PROVISIONAL_TTL));
                    lock.revoke_grant(&waiter.id);
                }
                continue;
            }
            queue.remove(&waiter);
            let ttl = if here { waiter.ttl } else { waiter.ttl.min(PROVISIONAL_TTL) };
            match lock {
                Some(lock) if capacity.is_some() => lock.write_share(&waiter, token, ttl),
                _ => *lock = Some(Lock::held_by(&waiter, token, Some(queued), ttl)),
            }
            handed.extend(here.then_some(given));
            granted = true;
            capacity = waiter.mode.capacity();
            if capacity.is_none() {
                break;
            }
        }
        (granted, handed)
    }

    /// Tells the process of the first waiter after `passed` others to beat now, or this process if
    /// that one is dead or silent.
    pub fn notify_first(&mut self, key: &SharedStr, passed: usize) {
        let look = Message::Check(key.clone());
        if let Some(queue) = &self.locks.entry(key).queue
            && let Some((_, process)) = queue.first(passed)
            && !(queue.is_alive(&process) && (self.publish)(&process, look.clone()))
        {
            (self.publish)(self.process, look);
        }
    }
}
