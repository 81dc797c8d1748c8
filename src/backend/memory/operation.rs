//! The steps of `src/backend/redis/lua` in Rust, with the same names and in the same order.

use std::time::Duration;

use tokio::time::Instant;

use super::expiry::{after, is_earlier};
use super::locks::{Entry, Lock, Locks};
use super::queue::{DELAY, LONGEST_TURN, Queue, SEEN, note_version_2, tidy};
use super::shares::must_agree;
use crate::backend::{
    Acquired, AcquiredAll, Handoff, Heartbeat, Held, Listing, LockMode, Message, Queued, Released,
    SharedStr, Token, Ttl, View, Wait, Waiter, is_valid_ttl,
};
use crate::error::{Error, Result};

const ALIVE: Duration = Duration::from_secs(3);
/// Who joins the queue need not say that its process is alive if that was said no longer ago.
const RECENT: Duration = Duration::from_millis(250);
const KEPT: Duration = Duration::from_secs(10);

/// One step of one process.
pub struct Operation<'a> {
    pub locks: &'a mut Locks,
    pub process: &'a SharedStr,
    /// Sends a message to a process, and returns whether it was heard.
    pub publish: &'a dyn Fn(&SharedStr, Message) -> bool,
}

impl Operation<'_> {
    /// Takes the lock or a share of it, renews it, or joins the queue.
    pub fn acquire(&mut self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        let entry = self.locks.entry(key);
        if entry.lock.is_none() && entry.queue.is_none() {
            return Ok(self.take(key, waiter));
        }
        let asked = waiter.mode.capacity();
        if let Some(held) = self.renew(key, waiter) {
            return Ok(held);
        }
        if wait == Wait::LeaveQueue {
            self.grant_if_available(key, Some(&waiter.id));
            self.leave(key, waiter);
            return self.acquire(key, waiter, Wait::No);
        }
        if let (Some(asked), Some(lock)) = (asked, &self.locks.entry(key).lock)
            && let Some(shares) = &lock.shares
        {
            must_agree(asked, shares.capacity)?;
        }
        if self.may_share(key, waiter) {
            return Ok(self.share(key, waiter));
        }
        let Entry { lock, queue } = self.locks.entry(key);
        // Go on if the lock is free or has room: those ahead of us in the queue may be dead.
        let room = asked.is_some() && lock.as_ref().is_some_and(Lock::has_room);
        let queues = wait == Wait::JoinQueue;
        if let Wait::Poll(delay) = wait
            && let Some(queue) = queue
            && !queue.is_empty()
        {
            // Until its next try: it may poll only for a moment, as after an outage.
            let until = after(delay.saturating_add(ALIVE).min(SEEN));
            (queue.version_2, queue.delay) = (queue.version_2.max(until), delay);
        }
        if !queues && lock.is_some() && !room {
            return Ok(Acquired::Busy);
        }
        if queues {
            if let (Some(asked), Some(queue)) = (asked, queue)
                && queue.capacity.is_some_and(|capacity| capacity != asked)
                && let Some(capacity) = queue.requested_capacity(self.process)
            {
                must_agree(asked, capacity)?;
            }
            self.join(key, waiter);
        }
        let held = self.grant_if_available(key, Some(&waiter.id));
        if held == Held::Free && !queues || held == Held::Window && matches!(wait, Wait::Poll(_)) {
            if let Some(queue) = &mut self.locks.entry(key).queue
                && queue.has(waiter, self.process)
            {
                queue.remove(waiter);
            }
            return Ok(self.take_ahead(key, waiter));
        }
        let view = self.view(key, &waiter.id, held);
        Ok(match view.held {
            Held::Ours(handed) if handed.id == waiter.id => Acquired::Held(Some(handed.token)),
            _ if !queues && room && self.may_share(key, waiter) => self.share(key, waiter),
            _ => {
                let queue = &self.locks.entry(key).queue;
                let ticket = queue.as_ref().and_then(|queue| queue.ticket_of(waiter, self.process));
                Acquired::Waiting(view, ticket.filter(|_| queues))
            }
        })
    }

    /// Whether there is room for a share, and nobody waits for it.
    fn may_share(&mut self, key: &SharedStr, waiter: &Waiter) -> bool {
        let Entry { lock, queue } = self.locks.entry(key);
        waiter.mode != LockMode::Exclusive
            && lock.as_ref().is_some_and(Lock::has_room)
            && queue.as_ref().is_none_or(Queue::is_empty)
    }

    /// Takes all of the locks or none.
    pub fn acquire_all(&mut self, wanted: &[(SharedStr, Waiter)]) -> AcquiredAll {
        for (number, (key, waiter)) in wanted.iter().enumerate() {
            let lock = &self.locks.entry(key).lock;
            let is_ours = lock.as_ref().is_some_and(|lock| lock.id == waiter.id);
            if !is_ours && self.grant_if_available(key, None) != Held::Free {
                return AcquiredAll::Busy(number);
            }
        }
        let token = self.token_of_all(wanted).unwrap_or_else(|| self.locks.next_number());
        for (key, waiter) in wanted {
            let slot = &mut self.locks.entry(key).lock;
            let queued = slot.as_ref().and_then(|lock| lock.queued);
            let mut taken = Lock::held_by(waiter, token, queued, waiter.ttl);
            if let Some(ours) = slot {
                taken.last(ours.expires);
            }
            *slot = Some(taken);
        }
        AcquiredAll::Held(token)
    }

    /// The token that all of them have, if this call took them before.
    fn token_of_all(&mut self, wanted: &[(SharedStr, Waiter)]) -> Option<Token> {
        let mut tokens = wanted.iter().map(|(key, waiter)| {
            let lock = self.locks.entry(key).lock.as_ref();
            lock.filter(|lock| lock.id == waiter.id)?.token
        });
        let first = tokens.next()??;
        tokens.all(|token| token == Some(first)).then_some(first)
    }

    /// Frees the lock, or the share, for the first waiter. If another process got it, that is told.
    pub fn release(&mut self, key: &SharedStr, id: &SharedStr) -> Released {
        let of_another = self.of_another(key, id);
        self.publish_lost(of_another);
        let entry = self.locks.entry(key);
        let released = match entry.lock.take_if(|lock| lock.shares.is_none() && lock.id == *id) {
            None => self.release_share(key, id),
            Some(Lock { queued: None, .. }) => Released::Yes,
            Some(Lock { queued: Some(queued), .. }) => self.hand_off(key, queued),
        };
        self.locks.tidy(key);
        released
    }

    fn release_share(&mut self, key: &SharedStr, id: &SharedStr) -> Released {
        let slot = &mut self.locks.entry(key).lock;
        let Some(Lock { shares: Some(shares), queued, .. }) = slot else { return Released::No };
        if shares.of(id).is_none() {
            return Released::No;
        }
        shares.by_id.remove(id);
        let (queued, capacity) = (*queued, shares.capacity);
        if shares.by_id.is_empty() {
            *slot = None;
            return queued.map_or(Released::Yes, |queued| self.hand_off(key, queued));
        }
        match queued {
            Some(queued) if capacity > 0 => {
                self.promote(key, queued, Some(capacity), |_| true).1.into()
            }
            _ => Released::Yes,
        }
    }

    /// Sets the remaining time of the lock, or of the share.
    pub fn extend(&mut self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        let Some(lock) = &mut self.locks.entry(key).lock else { return Ok(Released::No) };
        let share = lock.shares.as_ref().map(|shares| shares.of(id));
        let before = match share {
            None if lock.id == *id => lock.expires,
            Some(Some(share)) => share.expires,
            _ => return Ok(Released::No),
        };
        if !is_valid_ttl(lasts.milliseconds()) {
            return Err(Error::Redis {
                code: "ERR".into(),
                message: "value is not an integer or out of range".into(),
            });
        }
        let ttl = Duration::from_millis(lasts.milliseconds() as u64);
        let is_shorter = is_earlier(after(ttl), before);
        if is_shorter && matches!(lasts, Ttl::AtLeast(_)) {
            return Ok(Released::Yes);
        }
        match share.flatten() {
            None => lock.expires = after(ttl),
            Some(share) => {
                let (token, owner) = (share.token, share.owner.clone());
                let sharing = LockMode::Shared;
                lock.write_share(&Waiter { id: id.clone(), owner, ttl, mode: sharing }, token, ttl);
            }
        }
        if lock.queued.is_some() && is_shorter {
            self.notify_first(key, 0);
        }
        Ok(Released::Yes)
    }

    /// Leaves the queue, and frees the lock if it was granted meanwhile.
    pub fn cancel(&mut self, key: &SharedStr, waiter: &Waiter) -> Released {
        self.leave(key, waiter);
        self.release(key, &waiter.id)
    }

    /// Takes a waiter out of the queue.
    fn leave(&mut self, key: &SharedStr, waiter: &Waiter) {
        let entry = self.locks.entry(key);
        if let Some(queue) = &mut entry.queue
            && queue.has(waiter, self.process)
            && queue.remove(waiter)
        {
            tidy(&mut entry.queue);
            // Waiters behind it may now be able to share the lock with its holders.
            if entry.lock.as_ref().is_some_and(|lock| lock.shares.is_some()) {
                self.notify_first(key, 0);
            }
        }
    }

    /// Notes that this process still waits.
    pub fn heartbeat(&mut self, key: &SharedStr, first: &Waiter, delay: Duration) -> Heartbeat {
        let entry = self.locks.entry(key);
        let queue = entry.queue.as_ref().filter(|queue| queue.alive.contains_key(self.process));
        let waited = queue.is_some();
        let known = queue.is_some_and(|queue| queue.has(first, self.process))
            || entry.lock.as_ref().is_some_and(|lock| has(lock, &first.id));
        // This one may have left since it was asked for, and others of our process rely on its beat.
        if known || waited {
            self.keep(key);
        }
        let Entry { lock, queue } = self.locks.entry(key);
        if let Some(queue) = queue.as_mut().filter(|_| known) {
            queue.delay = queue.delay.max(delay);
        }
        match (lock, queue) {
            (Some(Lock { token: None, .. }), Some(queue)) if known => note_version_2(queue),
            (Some(lock @ Lock { token: Some(_), .. }), _) if known => {
                lock.queued.get_or_insert(1);
            }
            _ => {}
        }
        let held = self.grant_if_available(key, Some(&first.id));
        let view = self.view(key, &first.id, held);
        self.locks.tidy(key);
        if known { Heartbeat::Known(view) } else { Heartbeat::Lost(view) }
    }

    /// Who holds the key, and who waits.
    pub fn list(&mut self, key: &SharedStr) -> Listing {
        let time = self.locks.time();
        let Entry { lock, queue } = self.locks.entry(key);
        let holders = lock.as_ref().map(Lock::holders).unwrap_or_default();
        let waiters = queue.iter().flat_map(Queue::waiters);
        let waiters = waiters
            .map(|(ticket, waiter)| Queued {
                id: waiter.id.to_string(),
                owner: waiter.owner.to_string(),
                mode: waiter.mode,
                waited: time.saturating_sub(Duration::from_micros(ticket)),
            })
            .collect();
        let listing = Listing { key: key.clone(), holders, waiters };
        self.locks.tidy(key);
        listing
    }

    /// Renews what the waiter holds already (a repeated call, a lost reply or message). Never makes
    /// it shorter, since the call may arrive after an extension. `None`: the waiter does not hold
    /// it.
    pub fn renew(&mut self, key: &SharedStr, waiter: &Waiter) -> Option<Acquired> {
        let lock = self.locks.entry(key).lock.as_mut()?;
        if !has(lock, &waiter.id) {
            return None;
        }
        let ends = after(waiter.ttl);
        let share = lock.shares.as_ref().and_then(|shares| shares.of(&waiter.id));
        let token = match share.map(|share| (share.token, is_earlier(share.expires, ends))) {
            Some((token, ends_sooner)) => {
                if ends_sooner {
                    lock.write_share(waiter, token, waiter.ttl);
                }
                Some(token)
            }
            None => {
                lock.last(ends);
                lock.token
            }
        };
        Some(Acquired::Held(Some(token.unwrap_or_else(|| self.locks.next_number()))))
    }

    fn take(&mut self, key: &SharedStr, waiter: &Waiter) -> Acquired {
        let token = self.locks.next_number();
        self.locks.entry(key).lock = Some(Lock::held_by(waiter, token, None, waiter.ttl));
        Acquired::Held(Some(token))
    }

    /// Takes the lock ahead of those in the queue.
    pub fn take_ahead(&mut self, key: &SharedStr, waiter: &Waiter) -> Acquired {
        let taken = self.take(key, waiter);
        let Entry { lock, queue } = self.locks.entry(key);
        if let (Some(lock), Some(queue)) = (lock, queue)
            && !queue.is_empty()
        {
            lock.queued = Some(1);
            // A window for a long `retryDelay` takes time from those who queue, who get it back.
            let taken = queue.theirs.map_or(Duration::ZERO, |since| since.elapsed());
            let excess = taken.saturating_sub(DELAY * 5 / 4);
            if !excess.is_zero() {
                queue.shut = after((excess * 3 / 2).min(LONGEST_TURN));
            }
            (queue.window, queue.theirs, queue.pause) = (None, None, Duration::ZERO);
        }
        taken
    }

    fn share(&mut self, key: &SharedStr, waiter: &Waiter) -> Acquired {
        let token = self.locks.next_number();
        if let Some(lock) = &mut self.locks.entry(key).lock {
            lock.write_share(waiter, token, waiter.ttl);
        }
        Acquired::Held(Some(token))
    }

    fn join(&mut self, key: &SharedStr, waiter: &Waiter) {
        let said =
            self.locks.entry(key).queue.as_ref().and_then(|queue| queue.alive.get(self.process));
        if said.is_none_or(|until| *until <= Instant::now() + ALIVE - RECENT) {
            self.keep(key);
        }
        let number = self.locks.next_number();
        let entry = self.locks.entry(key);
        if let Some(queue) = &mut entry.queue {
            if let Some(capacity) = waiter.mode.capacity() {
                queue.capacity = Some(capacity);
            }
            if !queue.has(waiter, self.process) {
                queue.add(number, waiter.clone(), self.process.clone());
            }
        }
        match (&mut entry.lock, &mut entry.queue) {
            (Some(Lock { token: None, .. }), Some(queue)) => note_version_2(queue),
            (Some(lock), _) => {
                lock.queued.get_or_insert(1);
            }
            _ => {}
        }
    }

    /// Notes that this process is alive, and keeps the queue for it.
    fn keep(&mut self, key: &SharedStr) {
        let now = Instant::now();
        let queue = self.locks.entry(key).queue.get_or_insert_with(Queue::new);
        if queue.alive.insert(self.process.clone(), now + ALIVE).is_none() {
            queue.alive.retain(|_, until| *until >= now);
            queue.version_2.take_if(|until| *until < now);
            queue.window.take_if(|until| *until < now);
            queue.shut.take_if(|until| *until < now);
        }
        queue.ends = now + KEPT;
    }

    /// What the process of `id` is told. If the lock is shared, this is about its own share, or
    /// else about when the next share may end.
    fn view(&mut self, key: &SharedStr, id: &SharedStr, held: Held) -> View {
        let left = |ends: Option<Instant>| ends.map(|ends| ends - Instant::now());
        let Entry { lock, queue } = self.locks.entry(key);
        let Some(Lock { shares: Some(shares), .. }) = lock else {
            let ends = match (&held, lock, queue) {
                (Held::Window, _, Some(queue)) => queue.window,
                (_, Some(lock), _) => lock.expires,
                _ => None,
            };
            return View { held, ttl_left: left(ends) };
        };
        let (held, ends) = match shares.of(id) {
            Some(share) => {
                (Held::Ours(Handoff { id: id.clone(), token: share.token }), share.expires)
            }
            None => (Held::Shared, shares.earliest),
        };
        View { held, ttl_left: left(ends) }
    }
}

/// Whether `id` holds the lock, or a share of it.
fn has(lock: &Lock, id: &SharedStr) -> bool {
    match &lock.shares {
        Some(shares) => shares.of(id).is_some(),
        None => lock.id == *id,
    }
}
