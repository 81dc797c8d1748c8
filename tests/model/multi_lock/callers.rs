//! The callers of the multi-lock model. They run the real state machines, and mirror
//! `src/locker/acquire/driver.rs` and `src/locker/acquire/multi/mod.rs`.

use std::mem::take;

use super::rollback::{caller_at, sequence_of};
use super::{
    Attempt, Caller, Id, Key, KeyWaiters, MAX_CALLERS, Operation, Phase, Process, RETRY_DELAY,
    RETRY_LIMIT, Reply, Wants, World, now, waiter,
};
use dist_lock::locker::acquire::multi::state;
use dist_lock::locker::acquire::state::{AcquireState, Action, GiveUpReason};
use dist_lock::waiters::entries::{GrantSource, WaiterEvent};
use dist_lock::waiters::local_queue::RequestKind;
use dist_lock::{Cause, Error};
use tokio::time::Instant;

use crate::model::acquire::status::FakeStatus;

impl Attempt {
    fn may_be_ours(&self) -> bool {
        self.is_in_flight || self.needs_rollback
    }
}

impl KeyWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.local.is_empty() && self.queue.is_empty()
    }
}

impl World {
    /// Starts a single-lock wait for `key`.
    pub(super) fn wait_for(&mut self, p: usize, c: usize, key: Key) {
        let caller = &mut self.processes[p].callers[c];
        let call =
            AcquireState::new(sequence_of(c), false, caller.options.schedule(), RETRY_LIMIT, false);
        caller.call = Some((key, Box::new(call)));
    }

    /// Runs one transition of a caller's state machine.
    pub(super) fn advance(&mut self, p: usize, c: usize, now: Instant) -> Result<(), String> {
        let Process { keys, callers, is_subscribed, .. } = &mut self.processes[p];
        let caller = &mut callers[c];
        caller.due = None;
        if caller.phase != Phase::AcquireFuture {
            return Ok(());
        }
        let Some((key, call)) = &mut caller.call else { return self.advance_multi(p, c, now) };
        let key = *key;
        let (KeyWaiters { local, queue, .. }, attempt) =
            (&mut keys[key], &mut caller.attempts[key]);
        let event = if call.has_entry() { queue.take_event(&waiter(attempt.id).id) } else { None };
        let next = event.and_then(|event| {
            attempt.is_busy = false;
            call.on_waiter_event(event, false, local)
        });
        let status = FakeStatus {
            is_subscribed: *is_subscribed,
            will_subscribe: false,
            is_busy: attempt.is_busy,
        };
        match next.unwrap_or_else(|| call.next(local, &status, now)) {
            Action::Send(kind) => {
                attempt.is_in_flight = true;
                call.on_sent(local);
                if kind == RequestKind::JoinQueue {
                    queue.joining(&waiter(attempt.id).id);
                }
                let operation = Operation::Acquire(key, attempt.id, kind);
                self.send(p, operation);
            }
            Action::Wait(until) => caller.due = until,
            Action::AwaitSubscription => {}
            Action::Acquired(_) => self.on_lock_granted(p, c, key)?,
            Action::GiveUp(reason) => self.end_without_lock(p, c, &reason)?,
        }
        Ok(())
    }

    fn advance_multi(&mut self, p: usize, c: usize, now: Instant) -> Result<(), String> {
        let (mut reads, mut gave_up_first) = (0, false);
        loop {
            let (holder, is_wasted) = (self.read_second_lock(reads), self.is_second_lock_unused());
            let is_rolling_back = self.is_rolling_back(p, c);
            let Process { keys, callers, .. } = &mut self.processes[p];
            let Caller { attempts, multi, due, options, .. } = &mut callers[c];
            let Some(multi) = multi else { return Ok(()) };
            if attempts.iter().any(|attempt| attempt.is_in_flight) {
                return Ok(());
            }
            let lock_status = |key: Key| state::LockStatus {
                may_be_ours: attempts[key].may_be_ours(),
                may_send: keys[key].local.may_send(sequence_of(c), RequestKind::TryOnce),
            };
            match multi.next(&[lock_status(0), lock_status(1)], now) {
                // The end of the rollback wakes the caller.
                state::Action::Send if is_rolling_back => return Ok(()),
                state::Action::Send => {
                    attempts.iter_mut().for_each(|attempt| attempt.is_in_flight = true);
                    let ids = attempts.map(|attempt| attempt.id);
                    self.send(p, Operation::AcquireAll(ids));
                    return Ok(());
                }
                state::Action::RollBack(key) => {
                    gave_up_first |= key == 0 && options.waits() && self.is_fault_free;
                    self.roll_back_lock(p, c, key);
                }
                state::Action::ReadHolder(_) => {
                    multi.on_holder(Ok(holder), now);
                    reads += 1;
                }
                state::Action::WaitFor(1) if gave_up_first && is_wasted => {
                    return Err(format!("{c} of {p} loses a tie-break and queues for lock 1"));
                }
                state::Action::WaitFor(key) => {
                    self.wait_for(p, c, key);
                    return self.advance(p, c, now);
                }
                state::Action::Sleep(until) => {
                    *due = Some(until);
                    return Ok(());
                }
                state::Action::GiveUp(reason) => return self.end_without_lock(p, c, &reason),
            }
        }
    }

    /// Advances a caller to its deadline.
    pub(super) fn reach_deadline(&mut self, p: usize, c: usize) -> Result<(), String> {
        let caller = &mut self.processes[p].callers[c];
        let deadline = caller.options.schedule().deadline().unwrap_or_else(now);
        if let (None, Some(multi)) = (&caller.call, &mut caller.multi) {
            multi.on_deadline(None, deadline);
            caller
                .attempts
                .iter_mut()
                .for_each(|attempt| attempt.needs_rollback |= take(&mut attempt.is_in_flight));
        }
        self.advance(p, c, deadline)
    }

    /// Continues a call that got the lock that it waited for.
    fn on_lock_granted(&mut self, p: usize, c: usize, key: Key) -> Result<(), String> {
        self.leave_queues(p, c);
        let caller = &mut self.processes[p].callers[c];
        (caller.attempts[key].is_in_flight, caller.attempts[key].needs_rollback) = (false, true);
        match (caller.options.wants, &mut caller.multi) {
            (Wants::Both, Some(multi)) => multi.on_granted(key, false),
            (Wants::Sequential, _) if key == 0 => self.wait_for(p, c, 1),
            _ => return self.acquired(p, c),
        }
        self.advance(p, c, now())
    }

    /// Removes a caller from the local queue and the backend's queue.
    fn leave_queues(&mut self, p: usize, c: usize) {
        let Process { keys, callers, .. } = &mut self.processes[p];
        if let Some((key, mut call)) = callers[c].call.take() {
            call.leave_queues(&mut keys[key].local);
            keys[key].queue.leave(&waiter(callers[c].attempts[key].id).id);
        }
    }

    /// Checks ownership and FIFO order, and makes the caller a holder.
    fn acquired(&mut self, p: usize, c: usize) -> Result<(), String> {
        let Process { keys, callers, .. } = &mut self.processes[p];
        callers[c].phase = Phase::Holding;
        let Caller { options, attempts, .. } = &callers[c];
        for key in (0..2).filter(|key| options.wants(*key)) {
            let id = attempts[key].id;
            if self.locks[key].holder != Some((p, id)) {
                return Err(format!("{c} of {p} returns lock {key} without holding it"));
            }
            keys[key].queue.forget(&waiter(id).id);
            let is_overtaken = |other: &Caller| {
                other.phase == Phase::AcquireFuture && other.options.wants == Wants::One(key)
            };
            if self.is_fault_free && callers[..c].iter().any(is_overtaken) {
                return Err(format!("{c} of {p} overtakes a caller that wants only lock {key}"));
            }
        }
        Ok(())
    }

    /// Checks that `reason` is justified, and ends the call.
    fn end_without_lock(
        &mut self,
        p: usize,
        c: usize,
        reason: &GiveUpReason,
    ) -> Result<(), String> {
        match reason {
            GiveUpReason::Busy if !self.processes[p].callers[c].was_contended => {
                return Err(format!("{c} of {p} gets busy for uncontended locks"));
            }
            GiveUpReason::Failed(error) if self.is_fault_free => {
                return Err(format!("{c} of {p} fails without a fault: {error}"));
            }
            _ => {}
        }
        self.give_up(p, c);
        Ok(())
    }

    /// Ends a call and rolls back whatever it may have in the backend.
    pub(super) fn give_up(&mut self, p: usize, c: usize) {
        self.leave_queues(p, c);
        let caller = &mut self.processes[p].callers[c];
        (caller.phase, caller.due) = (Phase::Ended, None);
        let attempts = caller.attempts;
        for (key, attempt) in attempts.iter().enumerate() {
            if attempt.may_be_ours() {
                self.roll_back(p, key, attempt.id);
            } else {
                self.processes[p].keys[key].queue.forget(&waiter(attempt.id).id);
            }
        }
    }

    pub(super) fn send(&mut self, p: usize, operation: Operation) {
        self.processes[p].operations.push((operation, None));
    }

    /// The caller that is still waiting for the reply to this operation, if any.
    fn requester_of(&mut self, p: usize, operation: Operation) -> Option<usize> {
        let (id, key) = match operation {
            Operation::Acquire(key, id, _) => (id, key),
            Operation::AcquireAll([id, _]) => (id, 0),
            Operation::Release(..) | Operation::Cancel(..) | Operation::Heartbeat(..) => {
                return None;
            }
        };
        let c = id % MAX_CALLERS;
        let caller = &self.processes[p].callers[c];
        let attempt = caller.attempts[key];
        (caller.phase == Phase::AcquireFuture && attempt.is_in_flight && attempt.id == id)
            .then_some(c)
    }

    /// Delivers a reply to a process.
    pub(super) fn receive_reply(
        &mut self,
        p: usize,
        operation: Operation,
        reply: Reply,
    ) -> Result<(), String> {
        let requester = self.requester_of(p, operation);
        let Process { keys, callers, woken, .. } = &mut self.processes[p];
        match (operation, reply) {
            (Operation::Cancel(key, id), _) => {
                keys[key].queue.forget(&waiter(id).id);
                if let Some(position) = keys[key].rollbacks.remove(&id) {
                    keys[key].local.rollback_finished(position);
                }
                let caller = &callers[id % MAX_CALLERS];
                if caller.call.is_none()
                    && caller.attempts.iter().all(|attempt| !attempt.is_in_flight)
                {
                    woken.insert(id % MAX_CALLERS);
                }
            }
            (Operation::Heartbeat(key, first), Reply::Heartbeat(ours, is_known)) => {
                let queue = &mut keys[key].queue;
                if let Some(holder) = ours {
                    queue.seen_as_holder(&waiter(holder).id);
                }
                if !is_known && queue.has(&waiter(first).id) {
                    queue.notify_all(&WaiterEvent::Requeue);
                }
                queue.heartbeats.ended(now(), RETRY_DELAY);
            }
            (Operation::AcquireAll(_), _) => {
                let Some(c) = requester else { return Ok(()) };
                let Caller { attempts, multi, .. } = &mut callers[c];
                attempts.iter_mut().for_each(|attempt| {
                    (attempt.is_in_flight, attempt.is_busy) = (false, reply != Reply::Granted);
                });
                let Reply::Busy(key) = reply else { return self.acquired(p, c) };
                if let Some(multi) = multi {
                    multi.on_busy(key, now());
                }
                self.advance(p, c, now())?;
            }
            (Operation::Acquire(key, id, _), _) => {
                let Some(c) = requester else { return Ok(()) };
                let Caller { attempts, call, .. } = &mut callers[c];
                let Some((_, call)) = call else { return Ok(()) };
                let KeyWaiters { local, queue, .. } = &mut keys[key];
                let attempt = &mut attempts[key];
                (attempt.is_in_flight, attempt.is_busy) = (false, reply != Reply::Granted);
                match reply {
                    Reply::Granted => {
                        local.granted(sequence_of(c), now());
                        return self.on_lock_granted(p, c, key);
                    }
                    Reply::Queued(ticket) => {
                        attempt.needs_rollback = true;
                        queue.queued(
                            sequence_of(c),
                            &waiter(id),
                            ticket,
                            RETRY_DELAY,
                            now(),
                            now(),
                        );
                        call.on_queued(local, now());
                    }
                    _ => {
                        if let Some(reason) = call.on_busy(local, now()) {
                            return self.end_without_lock(p, c, &reason);
                        }
                    }
                }
                self.advance(p, c, now())?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Delivers a Pub/Sub grant message to a process, as `Waiters` handles it.
    pub(super) fn receive_grant(&mut self, p: usize, key: Key, id: Id) {
        let Process { keys, callers, .. } = &mut self.processes[p];
        // A token larger than every ticket.
        let source = GrantSource::Published(u64::MAX);
        let is_expected = keys[key].queue.granted(&waiter(id).id, source);
        let Caller { phase, attempts, .. } = &callers[id % MAX_CALLERS];
        if !is_expected && (*phase != Phase::Holding || attempts[key].id != id) {
            self.roll_back(p, key, id);
        }
    }

    /// Fails an operation with an unknown outcome.
    pub(super) fn fail(&mut self, p: usize, operation: Operation) -> Result<(), String> {
        let requester = self.requester_of(p, operation);
        let error = Error::Unknown(Cause::new("it broke"));
        let Process { keys, callers, .. } = &mut self.processes[p];
        match operation {
            Operation::Release(..) | Operation::Cancel(..) => self.send(p, operation),
            Operation::Heartbeat(key, _) => {
                keys[key].has_missed_message = true;
                keys[key].queue.heartbeats.ended(now(), RETRY_DELAY);
            }
            Operation::Acquire(..) | Operation::AcquireAll(_) => {
                let Some(c) = requester else { return Ok(()) };
                let Caller { attempts, multi, call, .. } = &mut callers[c];
                attempts
                    .iter_mut()
                    .for_each(|attempt| attempt.needs_rollback |= take(&mut attempt.is_in_flight));
                let reason = match (call, multi) {
                    (Some((key, call)), _) => {
                        call.on_error(error, &mut keys[*key].local, now(), 1.0)
                    }
                    (None, Some(multi)) => {
                        multi.on_error(error, now(), 1.0);
                        None
                    }
                    (None, None) => None,
                };
                match reason {
                    Some(reason) => self.end_without_lock(p, c, &reason)?,
                    None => self.advance(p, c, now())?,
                }
            }
        }
        Ok(())
    }

    /// Collects pending wake-ups, and resets the state of keys without waiters.
    pub(super) fn tidy(&mut self) {
        for Process { keys, woken, .. } in &mut self.processes {
            for one in keys {
                woken.extend(one.local.woken().into_iter().chain(one.queue.woken()).map(caller_at));
                if one.is_empty() {
                    *one =
                        KeyWaiters { rollbacks: take(&mut one.rollbacks), ..KeyWaiters::default() };
                }
            }
        }
    }
}
