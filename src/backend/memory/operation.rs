//! The lock operations. They mirror the Lua scripts in `src/backend/redis/lua`, and use the same
//! function names.

use std::time::Duration;

use tokio::time::Instant;

use super::expiry::{after, is_earlier};
use super::locks::{Entry, Lock, Locks};
use super::queue::{
    DEFAULT_RETRY_DELAY, MAX_QUEUE_TURN, Queue, VERSION_2_TTL, delete_if_empty, record_version_2,
};
use super::shares::check_capacity;
use crate::backend::{
    AcquireAllReply, AcquireReply, Handoff, Heartbeat, Held, Listing, LockMode, Message, Queued,
    SharedStr, Ticket, Token, Ttl, UpdateReply, View, Wait, Waiter, is_valid_ttl,
};
use crate::error::{Error, Result};

const LIVENESS_TTL: Duration = Duration::from_secs(3);
/// Joining the queue does not refresh a liveness entry that is younger than this.
const LIVENESS_SLACK: Duration = Duration::from_millis(250);
const QUEUE_TTL: Duration = Duration::from_secs(10);

/// The context of one operation by one process.
pub struct Operation<'a> {
    pub locks: &'a mut Locks,
    pub process: &'a SharedStr,
    /// Publishes a message to a process, and returns whether that process is subscribed.
    pub publish: &'a dyn Fn(&SharedStr, Message) -> bool,
    /// Whether this process may publish at all.
    pub can_publish: bool,
}

impl Operation<'_> {
    /// Acquires or renews the lock or a share of it, or joins the queue.
    pub fn acquire(
        &mut self,
        key: &SharedStr,
        waiter: &Waiter,
        wait: Wait,
    ) -> Result<AcquireReply> {
        let mut mismatch = None;
        let reply = self.take_or_wait(key, waiter, wait, &mut mismatch)?;
        if matches!(reply, AcquireReply::Held(_)) {
            self.mark_if_cannot_publish(key);
        } else if let Some(existing) = mismatch {
            return Ok(AcquireReply::Mismatch(existing, Box::new(reply)));
        }
        Ok(reply)
    }

    /// Makes waiters poll if this process, which holds the lock, cannot publish its handoff.
    fn mark_if_cannot_publish(&mut self, key: &SharedStr) {
        if !self.can_publish
            && let Some(lock) = &mut self.locks.entry(key).lock
        {
            lock.queued = Some(0);
        }
    }

    fn take_or_wait(
        &mut self,
        key: &SharedStr,
        waiter: &Waiter,
        wait: Wait,
        mismatch: &mut Option<LockMode>,
    ) -> Result<AcquireReply> {
        let entry = self.locks.entry(key);
        if entry.lock.is_none() && entry.queue.is_none() {
            return Ok(self.take(key, waiter));
        }
        let requested = waiter.mode.capacity();
        if let Some(held) = self.renew(key, waiter) {
            return Ok(held);
        }
        if wait == Wait::LeaveQueue {
            self.grant_if_available(key, Some(&waiter.id));
            self.dequeue(key, waiter);
            return self.take_or_wait(key, waiter, Wait::No, mismatch);
        }
        if let (Some(_), Some(lock)) = (requested, &self.locks.entry(key).lock)
            && let Some(shares) = &lock.shares
        {
            *mismatch = check_capacity(waiter, shares.capacity)?;
        }
        let matches = requested.is_some() && mismatch.is_none();
        let fits = matches && self.locks.entry(key).lock.as_ref().is_some_and(Lock::has_room);
        let ahead = self.ticket_ahead(key, waiter, wait);
        if fits && (ahead.is_some() || self.may_share(key, waiter)) {
            return Ok(self.take_share(key, waiter));
        }
        let Entry { lock, queue } = self.locks.entry(key);
        let polls = wait.poll_delay().is_some();
        let barges = polls && queue.as_ref().is_some_and(Queue::has_subscribed_waiter);
        let joins =
            (matches!(wait, Wait::JoinQueue | Wait::PollInQueue(_)) || ahead.is_some()) && !barges;
        if let Some(delay) = wait.poll_delay()
            && let Some(queue) = queue
            && barges
        {
            // The record lasts only until the next attempt, because a process may poll just
            // briefly, for example after an outage.
            let until = after(delay.saturating_add(LIVENESS_TTL).min(VERSION_2_TTL));
            (queue.version_2, queue.delay) = (queue.version_2.max(until), delay);
            if wait.joins_queue() && queue.has(waiter, self.process) {
                queue.remove(waiter);
            }
        }
        // Continue if the lock is free or has room, because the waiters ahead may be dead.
        if !joins && lock.is_some() && !fits {
            return Ok(AcquireReply::Busy);
        }
        if joins {
            if let (Some(requested), Some(queue)) = (requested, queue)
                && matches
                && queue.capacity.is_some_and(|capacity| capacity != requested)
                && let Some(capacity) = queue.requested_capacity(self.process)
            {
                *mismatch = check_capacity(waiter, capacity)?;
            }
            self.enqueue(key, waiter, polls, ahead);
            if let (Some(queue), None) = (&mut self.locks.entry(key).queue, mismatch) {
                queue.capacity = requested.or(queue.capacity);
            }
        }
        let held = self.grant_if_available(key, Some(&waiter.id));
        if held == Held::Free && !joins || held == Held::Window && barges {
            if let Some(queue) = &mut self.locks.entry(key).queue
                && queue.has(waiter, self.process)
            {
                queue.remove(waiter);
            }
            return Ok(self.take_ahead(key, waiter));
        }
        let view = self.view(key, &waiter.id, held);
        Ok(match view.held {
            Held::Exclusive(grant) if grant.id == waiter.id => {
                AcquireReply::Held(Some(grant.token))
            }
            _ if !joins && fits && self.may_share(key, waiter) => self.take_share(key, waiter),
            _ => {
                let queue = &self.locks.entry(key).queue;
                let ticket = queue.as_ref().and_then(|queue| queue.ticket_of(waiter, self.process));
                match (queue, ticket.filter(|_| joins)) {
                    (Some(queue), Some(ticket)) if polls => {
                        AcquireReply::Polling(queue.position(ticket))
                    }
                    (_, ticket) => AcquireReply::Waiting(view, ticket),
                }
            }
        })
    }

    /// The ticket for the time at which a call began, if [`Wait::PollAhead`] puts it in front.
    fn ticket_ahead(&mut self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Option<Ticket> {
        let Wait::PollAhead { waited, .. } = wait else { return None };
        let ticket = 1000 * (self.locks.time().saturating_sub(waited).as_millis() as Ticket + 1);
        let queue = self.locks.entry(key).queue.as_ref()?;
        let (first, process) = queue.waiter_at(0)?;
        let may_overtake = process != *self.process && !queue.has(waiter, self.process);
        (may_overtake && ticket < queue.ticket_of(&first, &process)?).then_some(ticket)
    }

    /// Whether the lock has room for a share, and no waiter is ahead.
    fn may_share(&mut self, key: &SharedStr, waiter: &Waiter) -> bool {
        let Entry { lock, queue } = self.locks.entry(key);
        waiter.mode != LockMode::Exclusive
            && lock.as_ref().is_some_and(Lock::has_room)
            && queue.as_ref().is_none_or(Queue::is_empty)
    }

    /// Acquires all of the locks, or none.
    pub fn acquire_all(&mut self, wanted: &[(SharedStr, Waiter)]) -> AcquireAllReply {
        for (number, (key, waiter)) in wanted.iter().enumerate() {
            let lock = &self.locks.entry(key).lock;
            let is_ours = lock.as_ref().is_some_and(|lock| lock.id == waiter.id);
            if !is_ours && self.grant_if_available(key, None) != Held::Free {
                return AcquireAllReply::Busy(number);
            }
        }
        let token = self.token_of_all(wanted).unwrap_or_else(|| self.locks.next_number());
        for (key, waiter) in wanted {
            let slot = &mut self.locks.entry(key).lock;
            let queued = slot.as_ref().and_then(|lock| lock.queued);
            let mut taken = Lock::held_by(waiter, token, queued, waiter.ttl);
            if let Some(ours) = slot {
                taken.extend_to(ours.expires);
            }
            *slot = Some(taken);
            self.mark_if_cannot_publish(key);
        }
        AcquireAllReply::Held(token)
    }

    /// The common token of the locks, if an earlier attempt of this call acquired them all.
    fn token_of_all(&mut self, wanted: &[(SharedStr, Waiter)]) -> Option<Token> {
        let mut tokens = wanted.iter().map(|(key, waiter)| {
            let lock = self.locks.entry(key).lock.as_ref();
            lock.filter(|lock| lock.id == waiter.id)?.token
        });
        let first = tokens.next()??;
        tokens.all(|token| token == Some(first)).then_some(first)
    }

    /// Releases the lock or a share, and hands it off to the first waiter. If another process
    /// acquired it, that process is notified.
    pub fn release(&mut self, key: &SharedStr, id: &SharedStr) -> UpdateReply {
        let remote_holder = self.remote_holder(key, id);
        self.publish_lost(remote_holder);
        let entry = self.locks.entry(key);
        let released = match entry.lock.take_if(|lock| lock.shares.is_none() && lock.id == *id) {
            None => self.release_share(key, id),
            Some(Lock { queued: None, .. }) => UpdateReply::Applied,
            Some(Lock { queued: Some(queued), .. }) => self.hand_off(key, queued),
        };
        self.locks.delete_if_empty(key);
        released
    }

    fn release_share(&mut self, key: &SharedStr, id: &SharedStr) -> UpdateReply {
        let slot = &mut self.locks.entry(key).lock;
        let Some(Lock { shares: Some(shares), queued, .. }) = slot else {
            return UpdateReply::NotHeld;
        };
        if shares.of(id).is_none() {
            return UpdateReply::NotHeld;
        }
        shares.by_id.remove(id);
        let (queued, capacity) = (*queued, shares.capacity);
        if shares.by_id.is_empty() {
            *slot = None;
            return queued.map_or(UpdateReply::Applied, |queued| self.hand_off(key, queued));
        }
        match queued {
            Some(queued) if capacity > 0 => {
                self.promote(key, queued, Some(capacity), |_| true).1.into()
            }
            _ => UpdateReply::Applied,
        }
    }

    /// Sets the TTL of the lock or of a share.
    pub fn extend(&mut self, key: &SharedStr, id: &SharedStr, new_ttl: Ttl) -> Result<UpdateReply> {
        let Some(lock) = &mut self.locks.entry(key).lock else { return Ok(UpdateReply::NotHeld) };
        let share = lock.shares.as_ref().map(|shares| shares.of(id));
        let before = match share {
            None if lock.id == *id => lock.expires,
            Some(Some(share)) => share.expires,
            _ => return Ok(UpdateReply::NotHeld),
        };
        if !is_valid_ttl(new_ttl.milliseconds()) {
            return Err(Error::Redis {
                code: "ERR".into(),
                message: "value is not an integer or out of range".into(),
            });
        }
        let ttl = Duration::from_millis(new_ttl.milliseconds() as u64);
        let is_shorter = is_earlier(after(ttl), before);
        if is_shorter && matches!(new_ttl, Ttl::AtLeast(_)) {
            return Ok(UpdateReply::Applied);
        }
        match share.flatten() {
            None => lock.expires = after(ttl),
            Some(share) => {
                let (token, owner) = (share.token, share.owner.clone());
                let mode = LockMode::Shared;
                lock.write_share(
                    &Waiter { id: id.clone(), owner, ttl, mode, mixed_permits: false },
                    token,
                    ttl,
                );
            }
        }
        if lock.queued.is_some() && is_shorter {
            self.notify_first(key, 0);
        }
        Ok(UpdateReply::Applied)
    }

    /// Removes a waiter from the queue, and releases the lock if it was granted in the meantime.
    pub fn cancel(&mut self, key: &SharedStr, waiter: &Waiter) -> UpdateReply {
        self.dequeue(key, waiter);
        self.release(key, &waiter.id)
    }

    /// Removes a waiter from the queue.
    fn dequeue(&mut self, key: &SharedStr, waiter: &Waiter) {
        let entry = self.locks.entry(key);
        if let Some(queue) = &mut entry.queue
            && queue.has(waiter, self.process)
            && queue.remove(waiter)
        {
            delete_if_empty(&mut entry.queue);
            // The waiters behind it may now be able to share the lock with its holders.
            if entry.lock.as_ref().is_some_and(|lock| lock.shares.is_some()) {
                self.notify_first(key, 0);
            }
        }
    }

    /// Records that this process is still waiting, and grants the lock if it has become available.
    pub fn heartbeat(&mut self, key: &SharedStr, first: &Waiter, delay: Duration) -> Heartbeat {
        let entry = self.locks.entry(key);
        let queue = entry.queue.as_ref().filter(|queue| queue.alive.contains_key(self.process));
        let waited = queue.is_some();
        let known = queue.is_some_and(|queue| queue.has(first, self.process))
            || entry.lock.as_ref().is_some_and(|lock| is_held_by(lock, &first.id));
        // The waiter may have left since this was sent, but other local waiters rely on the
        // heartbeat.
        if known || waited {
            self.mark_alive(key);
        }
        let Entry { lock, queue } = self.locks.entry(key);
        if let Some(queue) = queue.as_mut().filter(|_| known) {
            queue.delay = queue.delay.max(delay);
        }
        match (lock, queue) {
            (Some(Lock { token: None, .. }), Some(queue)) if known => record_version_2(queue),
            (Some(lock @ Lock { token: Some(_), .. }), _) if known => {
                lock.queued.get_or_insert(1);
            }
            _ => {}
        }
        let held = self.grant_if_available(key, Some(&first.id));
        let view = self.view(key, &first.id, held);
        self.locks.delete_if_empty(key);
        if known { Heartbeat::Known(view) } else { Heartbeat::Lost(view) }
    }

    /// Lists the holders and the waiters of `key`.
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
        let listing = Listing { key: key.clone(), holders, waiters, time: Some(time) };
        self.locks.delete_if_empty(key);
        listing
    }

    /// Renews the lock if the waiter already holds it (after a retry, a lost reply or a lost
    /// message), and returns `None` otherwise. Never shortens the lock, because the call may arrive
    /// after an extension.
    pub fn renew(&mut self, key: &SharedStr, waiter: &Waiter) -> Option<AcquireReply> {
        let lock = self.locks.entry(key).lock.as_mut()?;
        if !is_held_by(lock, &waiter.id) {
            return None;
        }
        let expires = after(waiter.ttl);
        let share = lock.shares.as_ref().and_then(|shares| shares.of(&waiter.id));
        let token = match share.map(|share| (share.token, is_earlier(share.expires, expires))) {
            Some((token, expires_sooner)) => {
                if expires_sooner {
                    lock.write_share(waiter, token, waiter.ttl);
                }
                Some(token)
            }
            None => {
                lock.extend_to(expires);
                lock.token
            }
        };
        Some(AcquireReply::Held(Some(token.unwrap_or_else(|| self.locks.next_number()))))
    }

    fn take(&mut self, key: &SharedStr, waiter: &Waiter) -> AcquireReply {
        let token = self.locks.next_number();
        self.locks.entry(key).lock = Some(Lock::held_by(waiter, token, None, waiter.ttl));
        AcquireReply::Held(Some(token))
    }

    /// Takes a free lock ahead of the waiters.
    pub fn take_ahead(&mut self, key: &SharedStr, waiter: &Waiter) -> AcquireReply {
        let taken = self.take(key, waiter);
        let Entry { lock, queue } = self.locks.entry(key);
        if let (Some(lock), Some(queue)) = (lock, queue)
            && !queue.is_empty()
        {
            lock.queued = Some(1);
            // A window for a long `retryDelay` costs the waiters time, so the next window opens
            // later.
            let elapsed = queue.pollers_since.map_or(Duration::ZERO, |since| since.elapsed());
            let excess = elapsed.saturating_sub(DEFAULT_RETRY_DELAY * 5 / 4);
            if !excess.is_zero() {
                queue.next_window = after((excess * 3 / 2).min(MAX_QUEUE_TURN));
            }
            (queue.window, queue.pollers_since, queue.window_backoff) =
                (None, None, Duration::ZERO);
        }
        taken
    }

    fn take_share(&mut self, key: &SharedStr, waiter: &Waiter) -> AcquireReply {
        let token = self.locks.next_number();
        if let Some(lock) = &mut self.locks.entry(key).lock {
            lock.write_share(waiter, token, waiter.ttl);
        }
        AcquireReply::Held(Some(token))
    }

    fn enqueue(&mut self, key: &SharedStr, waiter: &Waiter, polls: bool, ticket: Option<Ticket>) {
        let alive_until =
            self.locks.entry(key).queue.as_ref().and_then(|queue| queue.alive.get(self.process));
        if alive_until.is_none_or(|until| *until <= Instant::now() + LIVENESS_TTL - LIVENESS_SLACK)
        {
            self.mark_alive(key);
        }
        let number = ticket.unwrap_or_else(|| self.locks.next_number());
        let entry = self.locks.entry(key);
        if let Some(queue) = &mut entry.queue
            && !queue.has(waiter, self.process)
        {
            queue.add(number, waiter.clone(), self.process.clone());
            if polls {
                queue.last_poller = queue.last_poller.max(Some(number));
            }
        }
        match (&mut entry.lock, &mut entry.queue) {
            (Some(Lock { token: None, .. }), Some(queue)) => record_version_2(queue),
            (Some(lock), _) => {
                lock.queued.get_or_insert(1);
            }
            _ => {}
        }
    }

    /// Records that this process is alive, and refreshes the TTL of the queue.
    fn mark_alive(&mut self, key: &SharedStr) {
        let now = Instant::now();
        let queue = self.locks.entry(key).queue.get_or_insert_with(Queue::new);
        if queue.alive.insert(self.process.clone(), now + LIVENESS_TTL).is_none() {
            queue.alive.retain(|_, until| *until >= now);
            queue.version_2.take_if(|until| *until < now);
            queue.window.take_if(|until| *until < now);
            queue.next_window.take_if(|until| *until < now);
        }
        queue.expires = now + QUEUE_TTL;
    }

    /// Returns the lock as the waiter `id` sees it. For a shared lock, this describes the waiter's
    /// own share, or else the next time that one may expire.
    fn view(&mut self, key: &SharedStr, id: &SharedStr, held: Held) -> View {
        let left = |expires: Option<Instant>| expires.map(|expires| expires - Instant::now());
        let Entry { lock, queue } = self.locks.entry(key);
        // The holder cannot publish its handoff, so the waiter must poll.
        if let Some(lock) = lock
            && lock.queued == Some(0)
            && !is_held_by(lock, id)
        {
            return View { held: Held::Foreign, ttl_left: left(lock.expires) };
        }
        let Some(Lock { shares: Some(shares), .. }) = lock else {
            let expires = match (&held, lock, queue) {
                (Held::Window, _, Some(queue)) => queue.window,
                (_, Some(lock), _) => lock.expires,
                _ => None,
            };
            return View { held, ttl_left: left(expires) };
        };
        let (held, expires) = match shares.of(id) {
            Some(share) => {
                (Held::Exclusive(Handoff { id: id.clone(), token: share.token }), share.expires)
            }
            None => (Held::Shared, shares.earliest),
        };
        View { held, ttl_left: left(expires) }
    }
}

/// Whether `id` holds the lock or a share of it.
fn is_held_by(lock: &Lock, id: &SharedStr) -> bool {
    match &lock.shares {
        Some(shares) => shares.of(id).is_some(),
        None => lock.id == *id,
    }
}
