//! What the callers of the small world do: what `src/locker/acquire/state.rs` says, as `src/locker/acquire/driver.rs` carries
//! it out.

use super::network::{Answer, Connection, Step};
use super::{Caller, Doing, Id, Process, Wish, World, now, waiter};
use dist_lock::locker::acquire::state::{Call, End, Next};
use dist_lock::retry::Failure;
use dist_lock::waiters::entries::{GrantSource, WaiterEvent};
use dist_lock::waiters::local_queue::{RequestKind, Sequence};
use dist_lock::{Cause, Error};
use tokio::time::Instant;

use crate::support::known::Known;

impl World {
    /// A caller does what it has to do now.
    pub(super) fn go_on(&mut self, p: usize, who: Id, now: Instant) -> Result<(), String> {
        let Process { line, queue, callers, hears, will_hear, .. } = &mut self.processes[p];
        let caller = &mut callers[who];
        let Doing::Calls(call) = &mut caller.doing else { return Ok(()) };
        caller.due = None;
        let news = if call.standing.has_place { queue.take_event(&waiter(who).id) } else { None };
        let next = news.and_then(|news| {
            caller.is_taken = false;
            call.hears(news, false, line)
        });
        let known = Known { hears: *hears, will_hear: *will_hear, is_taken: caller.is_taken };
        match next.unwrap_or_else(|| call.next(line, &known, now)) {
            Next::Ask(question) => {
                caller.may_have_it = true;
                call.sent(line);
                if question == RequestKind::JoinQueue {
                    queue.joining(&waiter(who).id);
                }
                let in_trouble = (0..who).find(|other| {
                    let caller = &self.processes[p].callers[*other];
                    // What somebody has asked who has left since, nobody can take back.
                    let asks = matches!(caller.doing, Doing::Calls(_)) && caller.has_failed;
                    asks && self.has_question(p, *other)
                });
                if let Some(other) = in_trouble {
                    return Err(format!("{who} of {p} asks a store in trouble beside {other}"));
                }
                self.send(p, Step::Acquire(who, question));
            }
            Next::Wait(until) => caller.due = until,
            Next::Listen => {}
            Next::Hold(_) => self.holds(p, who)?,
            Next::End(end) => {
                let fails =
                    |caller: &Caller| caller.has_failed && matches!(caller.doing, Doing::Calls(_));
                if end == End::Taken && self.processes[p].callers.iter().any(fails) {
                    return Err(format!("{who} of {p} is told \"taken\" though the store fails"));
                }
                let Process { connection, left, woken, will_hear, .. } = &self.processes[p];
                let is_idle = left.is_empty()
                    && woken.is_empty()
                    && !will_hear
                    && *connection == Connection::default();
                if matches!(end, End::Silent(_)) && is_idle {
                    return Err(format!("{who} of {p} is told of a silence without a question"));
                }
                self.ends(p, who, &end)?;
            }
        }
        self.wake(p);
        Ok(())
    }

    /// Notes who has to look again.
    pub(super) fn wake(&mut self, p: usize) {
        let process = &mut self.processes[p];
        for order in process.line.woken().into_iter().chain(process.queue.woken()) {
            process.woken.extend(process.callers.iter().position(|caller| caller.order == order));
        }
    }

    /// A caller ends without the lock.
    fn ends(&mut self, p: usize, who: Id, end: &End) -> Result<(), String> {
        let caller = &self.processes[p].callers[who];
        match end {
            End::Taken if !caller.was_contended => {
                return Err(format!("{who} of {p} is told that a free lock is taken"));
            }
            End::Failed(error) if self.is_calm => {
                return Err(format!("{who} of {p} fails though nothing did: {error}"));
            }
            _ => {}
        }
        self.gives_up(p, who);
        Ok(())
    }

    /// A caller is gone. What it may have got is undone.
    pub(super) fn gives_up(&mut self, p: usize, who: Id) {
        let Process { line, queue, callers, .. } = &mut self.processes[p];
        if let Doing::Calls(call) = &mut callers[who].doing {
            call.standing.leave(line);
        }
        queue.leave(&waiter(who).id);
        callers[who].doing = Doing::Ended;
        callers[who].due = None;
        if callers[who].may_have_it && callers[who].has_queued {
            self.undo(p, who);
        } else if callers[who].may_have_it {
            let order = callers[who].order;
            self.undo_for(order, p, who);
        } else {
            queue.forget(&waiter(who).id);
        }
        self.wake(p);
    }

    /// Sends an operation behind all that are in flight.
    pub(super) fn send(&mut self, p: usize, step: Step) {
        self.processes[p].connection.steps.push(step);
    }

    /// `Waiting::undo`.
    pub(super) fn undo(&mut self, p: usize, who: Id) {
        let process = &mut self.processes[p];
        let order = process.next;
        process.next += u64::from(!process.leaving.contains_key(&who));
        self.undo_for(order, p, who);
    }

    /// `Waiting::undo_for`.
    fn undo_for(&mut self, order: Sequence, p: usize, who: Id) {
        let process = &mut self.processes[p];
        process.left.insert(who);
        process.leaving.entry(who).or_insert_with(|| {
            process.line.rollback_started(order);
            order
        });
    }

    /// A process hears an answer.
    pub(super) fn hear(&mut self, p: usize, step: &Step, answer: Answer) -> Result<(), String> {
        let Process { line, queue, callers, leaving, .. } = &mut self.processes[p];
        let who = match step {
            Step::Acquire(who, _) => *who,
            Step::Release(_) => return Ok(()),
            Step::Beat(first) => {
                let Answer::Sees(holder, is_known) = answer else { return Ok(()) };
                if let Some(holder) = holder {
                    queue.seen_as_holder(&waiter(holder).id);
                }
                if !is_known && queue.has(&waiter(*first).id) {
                    queue.notify_all(&WaiterEvent::Requeue);
                }
                queue.heartbeats.ended(now(), super::DELAY);
                self.wake(p);
                return Ok(());
            }
            Step::Abandon(who) => {
                queue.forget(&waiter(*who).id);
                if let Some(place) = leaving.remove(who) {
                    line.rollback_finished(place);
                }
                self.wake(p);
                return Ok(());
            }
        };
        let Caller {
            doing: Doing::Calls(call),
            is_taken,
            may_have_it,
            has_queued,
            has_failed,
            is_lost,
            ..
        } = &mut callers[who]
        else {
            // An earlier attempt without a reply may have been executed since the last rollback.
            if callers[who].is_lost && callers[who].doing == Doing::Ended {
                self.undo(p, who);
            }
            return Ok(());
        };
        (*is_taken, *has_failed) = (answer != Answer::Held, false);
        match answer {
            Answer::Held => {
                line.reply_received(now());
                self.holds(p, who)?;
            }
            Answer::Queued => {
                // The store's order is that of the tickets.
                let ticket = self.queue.iter().position(|one| *one == (p, who)).unwrap_or(9) as u64;
                queue.queued(call.standing.order, &waiter(who), ticket, super::DELAY, now(), now());
                call.queued(line, now());
                *has_queued = true;
                self.go_on(p, who, now())?;
            }
            Answer::Taken | Answer::Done | Answer::Sees(..) => {
                *has_queued &= !matches!(step, Step::Acquire(_, RequestKind::LeaveQueue));
                *may_have_it = *is_lost || *has_queued;
                if let Some(end) = call.refused(line, now()) {
                    self.ends(p, who, &end)?;
                } else {
                    self.go_on(p, who, now())?;
                }
            }
        }
        self.wake(p);
        Ok(())
    }

    /// A process hears that a caller of its has the lock: `Waiting::handed`.
    pub(super) fn is_told(&mut self, p: usize, who: Id) {
        let Process { queue, callers, .. } = &mut self.processes[p];
        // Later than any place in the queue.
        let how = GrantSource::Published(u64::MAX);
        let is_expected = queue.granted(&waiter(who).id, how);
        if !is_expected && callers[who].doing != Doing::Holds {
            self.undo(p, who);
        }
        self.wake(p);
    }

    /// A caller has the lock.
    fn holds(&mut self, p: usize, who: Id) -> Result<(), String> {
        if !self.holders.contains(&(p, who)) {
            return Err(format!("{who} of {p} believes that it has the lock"));
        }
        let wish = self.processes[p].callers[who].wish;
        for (other_process, process) in self.processes.iter().enumerate() {
            for (other, caller) in process.callers.iter().enumerate() {
                let shares = caller.wish.shares && wish.shares;
                if caller.doing == Doing::Holds && !shares {
                    return Err(format!("{who} of {p} has it beside {other} of {other_process}"));
                }
                let is_before = other_process == p && other < who && caller.wish.waits();
                let waits = matches!(caller.doing, Doing::Calls(_));
                if self.is_calm && is_before && waits && !shares {
                    return Err(format!("{who} of {p} passes {other}"));
                }
            }
        }
        let Process { line, queue, callers, .. } = &mut self.processes[p];
        if let Doing::Calls(call) = &mut callers[who].doing {
            call.standing.leave(line);
        }
        queue.forget(&waiter(who).id);
        callers[who].doing = Doing::Holds;
        callers[who].due = None;
        self.wake(p);
        Ok(())
    }

    /// Whether its question has no answer yet.
    pub(super) fn has_question(&self, p: usize, who: Id) -> bool {
        let is_its = |step: &Step| matches!(step, Step::Acquire(other, _) if *other == who);
        let Connection { steps, answers } = &self.processes[p].connection;
        steps.iter().any(is_its) || answers.iter().any(|(step, _)| is_its(step))
    }

    /// The outcome of a step is unknown.
    pub(super) fn fail(&mut self, p: usize, step: &Step) -> Result<(), String> {
        let Process { line, callers, leaving, .. } = &mut self.processes[p];
        match step {
            Step::Acquire(who, _) => {
                (callers[*who].has_failed, callers[*who].is_lost) = (true, true);
                if let Doing::Calls(call) = &mut callers[*who].doing {
                    let error = Error::Unknown(Cause::new("it broke"));
                    match call.failed(error, line, now(), 1.0) {
                        Some(end) => self.ends(p, *who, &end)?,
                        None => self.go_on(p, *who, now())?,
                    }
                } else {
                    self.undo(p, *who);
                }
            }
            Step::Release(_) => self.send(p, step.clone()),
            Step::Abandon(who) => {
                let error = Error::Unknown(Cause::new("it broke"));
                if let Some(order) = leaving.get(who) {
                    line.rollback_failed(*order, Failure { since: now(), error });
                }
                self.send(p, step.clone());
            }
            Step::Beat(_) => {
                let process = &mut self.processes[p];
                process.has_missed = true;
                process.queue.heartbeats.ended(now(), super::DELAY);
            }
        }
        self.wake(p);
        Ok(())
    }
}

/// The call that a caller makes.
pub(super) fn call(caller: &Caller) -> Call {
    let Wish { shares, lines_up, .. } = caller.wish;
    Call::new(caller.order, shares, caller.wish.schedule(), super::PATIENCE, lines_up)
}
