//! Handoff: granting a lock to its waiters.
//!
//! **Version 2 processes receive no messages, so they get barge windows.** They are detected by a
//! lock without `fence`, or by their script in the server's cache. The second check is needed
//! because they never get the lock while the queue is never empty.
//!
//! - Every few handoffs, the lock is left free for slightly longer than their `retryDelay`, up to
//!   1.25 seconds.
//! - After their turn, the queue keeps the lock 1.5 times as long, because a handoff between
//!   processes is slower than their immediate retry. The limit is 3 seconds, so that one long job
//!   does not lock out all other version 2 processes.
//! - An unused window counts as their turn, and each further one delays the next window longer.
//!
//! Version 3 processes that poll get the same windows. Each attempt records them in the queue, with
//! their `retryDelay`, or in the hash of the busy lock if they may not access the queue.
//!
//! **Pollers queue only while no subscribed waiter does.** A message for the first waiter would
//! be lost. One ticket therefore separates the pollers from the subscribed waiters, and a grant to a
//! poller stands although its message has no receiver. While pollers may queue, they leave the
//! windows to processes that cannot: version 2, and pollers of earlier releases.

use std::collections::HashSet;
use std::time::Duration;

use tokio::time::Instant;

use super::expiry::after;
use super::locks::{Entry, Lock};
use super::operation::Operation;
use super::queue::{MAX_QUEUE_TURN, Queue, barge_window, delete_if_empty};
use crate::backend::{Handoff, Held, Message, PROVISIONAL_TTL, SharedStr, UpdateReply};

const HANDOFFS_PER_WINDOW: u64 = 4;
const WINDOW_SPACING: u32 = 4;
const MIN_WINDOW_BACKOFF: Duration = Duration::from_millis(100);
const MAX_WINDOW_BACKOFF: Duration = Duration::from_secs(60);
const MAX_PROMOTIONS: usize = 64;

impl Operation<'_> {
    /// Grants a released lock to the first waiters, or opens a barge window if one is due.
    pub fn hand_off(&mut self, key: &SharedStr, mut queued: u64) -> UpdateReply {
        // Handoffs between pollers keep `queued` at 0, so time spaces their windows.
        let is_among_pollers = (!self.can_publish || queued == 0)
            && !self.locks.entry(key).queue.as_ref().is_some_and(Queue::has_subscribed_waiter);
        if queued >= HANDOFFS_PER_WINDOW || is_among_pollers {
            queued = 0;
            if let Some(queue) = &mut self.locks.entry(key).queue
                && !queue.is_empty()
                && let Some(length) = barge_window(queue)
            {
                queue.window = after(length);
                queue.pollers_since = after(Duration::ZERO);
                if is_among_pollers {
                    queue.next_window = after(WINDOW_SPACING * length);
                }
                self.notify_first(key, 0);
                return UpdateReply::Applied;
            }
        }
        let (granted, local_grants) = self.promote(key, queued + 1, None, |_| true);
        if !granted {
            delete_if_empty(&mut self.locks.entry(key).queue);
        }
        local_grants.into()
    }

    /// Grants the lock to waiters if it has room for another share, or is free outside a barge
    /// window. Returns the resulting holder. The caller, `id`, gets its grant in the reply.
    pub fn grant_if_available(&mut self, key: &SharedStr, id: Option<&SharedStr>) -> Held {
        let now = Instant::now();
        let Entry { lock, queue } = self.locks.entry(key);
        if let Some(lock) = lock {
            let Some(token) = lock.token else { return Held::Foreign };
            let held = Held::Exclusive(Handoff { id: lock.id.clone(), token });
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
        if let Some(since) = queue.pollers_since.take() {
            let mut window_backoff = ((now - since) * 3 / 2).min(MAX_QUEUE_TURN);
            if queue.window.take().is_some() {
                window_backoff = window_backoff
                    .max(2 * queue.window_backoff)
                    .clamp(MIN_WINDOW_BACKOFF, MAX_WINDOW_BACKOFF);
                queue.window_backoff = window_backoff;
            }
            queue.next_window = Some(now + window_backoff);
        }
        let (granted, _) = self.promote(key, 1, None, |other| Some(other) == id);
        match &self.locks.entry(key).lock {
            Some(Lock { id, token: Some(token), .. }) if granted => {
                Held::Exclusive(Handoff { id: id.clone(), token: *token })
            }
            _ => Held::Free,
        }
    }

    /// Grants the lock to the first waiters whose processes are alive and reachable. The lock must
    /// be free or, if `capacity` is given, shared. `gets_reply` selects the local waiters that need
    /// no message.
    ///
    /// A turn that opens on a free lock skips shared waiters with another capacity, but no exclusive
    /// waiter. The skipped waiters are then first, so they stop further grants and open the next turn.
    ///
    /// If a process is unreachable, all of its waiters are skipped. Work beyond [`MAX_PROMOTIONS`]
    /// is left to the next heartbeat, which is requested at once if the next waiter is alive.
    ///
    /// Returns whether any waiter was granted the lock, and the grants that go in the reply.
    pub fn promote(
        &mut self,
        key: &SharedStr,
        queued: u64,
        mut capacity: Option<u32>,
        gets_reply: impl Fn(&SharedStr) -> bool,
    ) -> (bool, Vec<Handoff>) {
        let (mut position, mut unreachable, mut undelivered) = (0, HashSet::new(), 0);
        let (mut granted, mut local_grants) = (false, Vec::new());
        // The waiter may be unable to publish too, so those behind it must keep polling.
        let queued = if self.can_publish { queued } else { 0 };
        let mut dead = HashSet::new();
        let opens_turn = capacity.is_none();
        for attempt in 0.. {
            // If no grant was delivered, another heartbeat would only repeat the same attempts.
            if attempt == MAX_PROMOTIONS && undelivered < MAX_PROMOTIONS {
                self.notify_first(key, position);
            }
            if attempt == MAX_PROMOTIONS {
                break;
            }
            let token = self.locks.next_number();
            let Entry { lock, queue } = self.locks.entry(key);
            let Some(queue) = queue else { break };
            let Some((waiter, process)) = queue.first_reachable(&mut position, &unreachable, &dead)
            else {
                break;
            };
            let is_local = process == *self.process;
            if !is_local && !queue.is_alive(&process) {
                queue.remove(&waiter);
                queue.alive.remove(&process);
                dead.insert(process);
                continue;
            }
            let has_room = lock.as_ref().is_some_and(Lock::has_room);
            let requested = waiter.mode.capacity();
            if capacity.is_some() && !(requested.is_some() && has_room) {
                break;
            }
            if capacity.is_some() && requested != capacity {
                if !opens_turn {
                    break;
                }
                position += 1;
                continue;
            }
            let in_reply = is_local && gets_reply(&waiter.id);
            let grant = Handoff { id: waiter.id.clone(), token };
            let message = || Message::Granted(key.clone(), grant.clone());
            // If this process may not publish, the grant stands until the waiter finds it.
            let is_missed = !in_reply && self.can_publish && !(self.publish)(&process, message());
            if is_missed && !queue.is_poller(&waiter) {
                undelivered += 1;
                // Another local waiter may still get its grant in the reply.
                if process == *self.process {
                    position += 1;
                } else {
                    unreachable.insert(process);
                }
                // The Lua script writes the share before publishing it, and then rolls it back.
                if let (Some(lock), Some(_)) = (lock, capacity) {
                    lock.write_share(&waiter, token, waiter.ttl.min(PROVISIONAL_TTL));
                    lock.revoke_grant(&waiter.id);
                }
                continue;
            }
            queue.remove(&waiter);
            let ttl = if in_reply { waiter.ttl } else { waiter.ttl.min(PROVISIONAL_TTL) };
            match lock {
                Some(lock) if capacity.is_some() => lock.write_share(&waiter, token, ttl),
                _ => *lock = Some(Lock::held_by(&waiter, token, Some(queued), ttl)),
            }
            // A poller may be unable to publish, so those behind it must keep polling.
            if is_missed && let Some(lock) = lock {
                lock.queued = Some(0);
            }
            local_grants.extend(in_reply.then_some(grant));
            granted = true;
            capacity = requested;
            if capacity.is_none() {
                break;
            }
        }
        (granted, local_grants)
    }

    /// Requests an immediate heartbeat from the process of the waiter at `position`. If that
    /// process is dead or unreachable, requests it from this process.
    pub fn notify_first(&mut self, key: &SharedStr, position: usize) {
        let check = Message::Check(key.clone());
        if let Some(queue) = &self.locks.entry(key).queue
            && let Some((_, process)) = queue.waiter_at(position)
            && !(queue.is_alive(&process) && (self.publish)(&process, check.clone()))
        {
            (self.publish)(self.process, check);
        }
    }
}
