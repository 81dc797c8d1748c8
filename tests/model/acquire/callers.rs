//! The callers of the single-lock model. They run the real state machine of
//! `src/locker/acquire/state.rs`, and mirror `src/locker/acquire/driver.rs`.

use super::network::{Connection, Operation, Reply};
use super::{Caller, Id, Options, Phase, Process, World, now, waiter};
use dist_lock::locker::acquire::state::{AcquireState, Action, GiveUpReason};
use dist_lock::retry::Failure;
use dist_lock::waiters::entries::{GrantSource, WaiterEvent};
use dist_lock::waiters::local_queue::{RequestKind, Sequence};
use dist_lock::{Cause, Error};
use tokio::time::Instant;

use crate::model::acquire::status::FakeStatus;

impl World {
    /// Runs one transition of a caller's state machine.
    pub(super) fn advance(&mut self, p: usize, c: Id, now: Instant) -> Result<(), String> {
        let Process { local, queue, callers, is_subscribed, will_subscribe, .. } =
            &mut self.processes[p];
        let caller = &mut callers[c];
        let Phase::AcquireFuture(call) = &mut caller.phase else { return Ok(()) };
        caller.due = None;
        let event = if call.has_entry() { queue.take_event(&waiter(c).id) } else { None };
        let next = event.and_then(|event| {
            caller.is_busy = false;
            call.on_waiter_event(event, false, local)
        });
        let status = FakeStatus {
            is_subscribed: *is_subscribed,
            will_subscribe: *will_subscribe,
            is_busy: caller.is_busy,
        };
        match next.unwrap_or_else(|| call.next(local, &status, now)) {
            Action::Send(kind) => {
                caller.needs_rollback = true;
                call.on_sent(local);
                if matches!(kind, RequestKind::JoinQueue | RequestKind::PollInQueue) {
                    queue.joining(&waiter(c).id);
                }
                let failing = (0..c).find(|other| {
                    let caller = &self.processes[p].callers[*other];
                    // The request of a caller that has since given up cannot be recalled, so it
                    // does not count.
                    let is_retrying =
                        matches!(caller.phase, Phase::AcquireFuture(_)) && caller.has_failed;
                    is_retrying && self.has_request_in_flight(p, *other)
                });
                if let Some(other) = failing {
                    return Err(format!(
                        "{c} of {p} sends to a failing backend at the same time as {other}"
                    ));
                }
                self.send(p, Operation::Acquire(c, kind));
            }
            Action::Wait(until) => caller.due = until,
            Action::AwaitSubscription => {}
            Action::Acquired(_) => self.acquired(p, c)?,
            Action::GiveUp(reason) => {
                let fails = |caller: &Caller| {
                    caller.has_failed && matches!(caller.phase, Phase::AcquireFuture(_))
                };
                if reason == GiveUpReason::Busy && self.processes[p].callers.iter().any(fails) {
                    return Err(format!("{c} of {p} gets busy while the backend is failing"));
                }
                let Process { connection, unsent_rollbacks, woken, will_subscribe, .. } =
                    &self.processes[p];
                let is_idle = unsent_rollbacks.is_empty()
                    && woken.is_empty()
                    && !will_subscribe
                    && *connection == Connection::default();
                if matches!(reason, GiveUpReason::TimedOut(_)) && is_idle {
                    return Err(format!("{c} of {p} times out with nothing in flight"));
                }
                self.end_without_lock(p, c, &reason)?;
            }
        }
        self.wake(p);
        Ok(())
    }

    /// Collects the pending wake-ups of a process.
    pub(super) fn wake(&mut self, p: usize) {
        let process = &mut self.processes[p];
        for sequence in process.local.woken().into_iter().chain(process.queue.woken()) {
            process
                .woken
                .extend(process.callers.iter().position(|caller| caller.sequence == sequence));
        }
    }

    /// Checks that `reason` is justified, and ends the call.
    fn end_without_lock(&mut self, p: usize, c: Id, reason: &GiveUpReason) -> Result<(), String> {
        let caller = &self.processes[p].callers[c];
        match reason {
            GiveUpReason::Busy if !caller.was_contended => {
                return Err(format!("{c} of {p} gets busy for an uncontended lock"));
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
    pub(super) fn give_up(&mut self, p: usize, c: Id) {
        let Process { local, queue, callers, .. } = &mut self.processes[p];
        if let Phase::AcquireFuture(call) = &mut callers[c].phase {
            call.leave_queues(local);
        }
        queue.leave(&waiter(c).id);
        callers[c].phase = Phase::Ended;
        callers[c].due = None;
        if callers[c].needs_rollback && callers[c].has_queued {
            self.roll_back(p, c);
        } else if callers[c].needs_rollback {
            let sequence = callers[c].sequence;
            self.roll_back_in_order(sequence, p, c);
        } else {
            queue.forget(&waiter(c).id);
        }
        self.wake(p);
    }

    /// Sends an operation behind all that are in flight.
    pub(super) fn send(&mut self, p: usize, operation: Operation) {
        self.processes[p].connection.operations.push(operation);
    }

    /// Mirrors `Waiters::roll_back`.
    pub(super) fn roll_back(&mut self, p: usize, c: Id) {
        let process = &mut self.processes[p];
        let sequence = process.next;
        process.next += u64::from(!process.rollbacks.contains_key(&c));
        self.roll_back_in_order(sequence, p, c);
    }

    /// Mirrors `Waiters::roll_back_in_order`.
    fn roll_back_in_order(&mut self, sequence: Sequence, p: usize, c: Id) {
        let process = &mut self.processes[p];
        process.unsent_rollbacks.insert(c);
        process.rollbacks.entry(c).or_insert_with(|| {
            process.local.rollback_started(sequence);
            sequence
        });
    }

    /// Delivers a reply to a process.
    pub(super) fn receive_reply(
        &mut self,
        p: usize,
        operation: &Operation,
        reply: Reply,
    ) -> Result<(), String> {
        let Process { local, queue, callers, rollbacks, .. } = &mut self.processes[p];
        let c = match operation {
            Operation::Acquire(c, _) => *c,
            Operation::Release(_) => return Ok(()),
            Operation::Heartbeat(first) => {
                let Reply::Heartbeat(holder, is_known) = reply else { return Ok(()) };
                if let Some(holder) = holder {
                    queue.seen_as_holder(&waiter(holder).id);
                }
                if !is_known && queue.has(&waiter(*first).id) {
                    queue.notify_all(&WaiterEvent::Requeue);
                }
                queue.heartbeats.ended(now(), super::RETRY_DELAY);
                self.wake(p);
                return Ok(());
            }
            Operation::Cancel(c) => {
                queue.forget(&waiter(*c).id);
                if let Some(position) = rollbacks.remove(c) {
                    local.rollback_finished(position);
                }
                self.wake(p);
                return Ok(());
            }
        };
        let Caller {
            phase: Phase::AcquireFuture(call),
            is_busy,
            needs_rollback,
            has_queued,
            has_failed,
            may_arrive_late,
            ..
        } = &mut callers[c]
        else {
            // An earlier request without a reply may have executed since the last rollback.
            if callers[c].may_arrive_late && callers[c].phase == Phase::Ended {
                self.roll_back(p, c);
            }
            return Ok(());
        };
        (*is_busy, *has_failed) = (reply != Reply::Granted, false);
        match reply {
            Reply::Granted => {
                local.granted(call.sequence(), now());
                self.acquired(p, c)?;
            }
            Reply::Queued => {
                // Tickets follow the order of the backend's queue.
                let ticket = self.queue.iter().position(|one| *one == (p, c)).unwrap_or(9) as u64;
                queue.queued(call.sequence(), &waiter(c), ticket, super::RETRY_DELAY, now(), now());
                call.on_queued(local, now());
                *has_queued = true;
                self.advance(p, c, now())?;
            }
            Reply::Busy | Reply::Done | Reply::Heartbeat(..) => {
                *has_queued &= !matches!(operation, Operation::Acquire(_, RequestKind::LeaveQueue));
                *has_queued |= matches!(operation, Operation::Acquire(_, RequestKind::PollInQueue));
                *needs_rollback = *may_arrive_late || *has_queued;
                if let Some(reason) = call.on_busy(local, now()) {
                    self.end_without_lock(p, c, &reason)?;
                } else {
                    self.advance(p, c, now())?;
                }
            }
        }
        self.wake(p);
        Ok(())
    }

    /// Delivers a Pub/Sub grant message to a process, as `Waiters` handles it.
    pub(super) fn receive_grant(&mut self, p: usize, c: Id) {
        let Process { queue, callers, .. } = &mut self.processes[p];
        // A token larger than every ticket.
        let source = GrantSource::Published(u64::MAX);
        let is_expected = queue.granted(&waiter(c).id, source);
        if !is_expected && callers[c].phase != Phase::Holding {
            self.roll_back(p, c);
        }
        self.wake(p);
    }

    /// Checks mutual exclusion and FIFO order, and makes the caller a holder.
    fn acquired(&mut self, p: usize, c: Id) -> Result<(), String> {
        if !self.holders.contains(&(p, c)) {
            return Err(format!("{c} of {p} returns a lock that it does not hold"));
        }
        let options = self.processes[p].callers[c].options;
        for (other_process, process) in self.processes.iter().enumerate() {
            for (other, caller) in process.callers.iter().enumerate() {
                let is_shared = caller.options.is_shared && options.is_shared;
                if caller.phase == Phase::Holding && !is_shared {
                    return Err(format!(
                        "{c} of {p} holds the lock together with {other} of {other_process}"
                    ));
                }
                let is_before = other_process == p && other < c && caller.options.waits();
                let waits = matches!(caller.phase, Phase::AcquireFuture(_));
                if self.is_fault_free && is_before && waits && !is_shared {
                    return Err(format!("{c} of {p} overtakes {other}"));
                }
            }
        }
        let Process { local, queue, callers, .. } = &mut self.processes[p];
        if let Phase::AcquireFuture(call) = &mut callers[c].phase {
            call.leave_queues(local);
        }
        queue.forget(&waiter(c).id);
        callers[c].phase = Phase::Holding;
        callers[c].due = None;
        self.wake(p);
        Ok(())
    }

    /// Whether the caller's acquire request is still waiting for its reply.
    pub(super) fn has_request_in_flight(&self, p: usize, c: Id) -> bool {
        let is_own = |operation: &Operation| matches!(operation, Operation::Acquire(other, _) if *other == c);
        let Connection { operations, replies } = &self.processes[p].connection;
        operations.iter().any(is_own) || replies.iter().any(|(operation, _)| is_own(operation))
    }

    /// Fails an operation with an unknown outcome.
    pub(super) fn fail(&mut self, p: usize, operation: &Operation) -> Result<(), String> {
        let Process { local, callers, rollbacks, .. } = &mut self.processes[p];
        match operation {
            Operation::Acquire(c, _) => {
                (callers[*c].has_failed, callers[*c].may_arrive_late) = (true, true);
                if let Phase::AcquireFuture(call) = &mut callers[*c].phase {
                    let error = Error::Unknown(Cause::new("it broke"));
                    match call.on_error(error, local, now(), 1.0) {
                        Some(reason) => self.end_without_lock(p, *c, &reason)?,
                        None => self.advance(p, *c, now())?,
                    }
                } else {
                    self.roll_back(p, *c);
                }
            }
            Operation::Release(_) => self.send(p, operation.clone()),
            Operation::Cancel(c) => {
                let error = Error::Unknown(Cause::new("it broke"));
                if let Some(sequence) = rollbacks.get(c) {
                    local.rollback_failed(*sequence, Failure { since: now(), error });
                }
                self.send(p, operation.clone());
            }
            Operation::Heartbeat(_) => {
                let process = &mut self.processes[p];
                process.has_missed_message = true;
                process.queue.heartbeats.ended(now(), super::RETRY_DELAY);
            }
        }
        self.wake(p);
        Ok(())
    }
}

/// The initial state of a caller's call.
pub(super) fn call(caller: &Caller) -> AcquireState {
    let Options { is_shared, waits_for_subscription, .. } = caller.options;
    AcquireState::new(
        caller.sequence,
        is_shared,
        caller.options.schedule(),
        super::RETRY_LIMIT,
        waits_for_subscription,
    )
}
