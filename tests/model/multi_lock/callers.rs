//! What the callers of the small world do: what the rules say, as `src/locker/acquire/driver.rs` and
//! `src/locker/acquire/multi/mod.rs` carry it out.

use std::mem::take;

use super::rollback::{order_of, who_has};
use super::{
    Answer, Caller, Claim, DELAY, Doing, Id, Key, KeyWaiters, MOST, PATIENCE, Process, Step, Wants,
    World, now, waiter,
};
use dist_lock::locker::acquire::multi::state;
use dist_lock::locker::acquire::state::{Call, End, Next};
use dist_lock::waiters::entries::{GrantSource, WaiterEvent};
use dist_lock::waiters::local_queue::RequestKind;
use dist_lock::{Cause, Error};
use tokio::time::Instant;

use crate::support::known::Known;

impl Claim {
    fn may_be_ours(&self) -> bool {
        self.asks || self.is_open
    }
}

impl KeyWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.line.is_empty() && self.queue.is_empty()
    }
}

impl World {
    /// A caller waits for this lock alone from now on.
    pub(super) fn waits_for(&mut self, p: usize, who: usize, key: Key) {
        let caller = &mut self.processes[p].callers[who];
        let call = Call::new(order_of(who), false, caller.wish.schedule(), PATIENCE, false);
        caller.call = Some((key, Box::new(call)));
    }

    /// A caller does what it has to do now.
    pub(super) fn go_on(&mut self, p: usize, who: usize, now: Instant) -> Result<(), String> {
        let Process { of_key, callers, hears, .. } = &mut self.processes[p];
        let caller = &mut callers[who];
        caller.due = None;
        if caller.doing != Doing::Calls {
            return Ok(());
        }
        let Some((key, call)) = &mut caller.call else { return self.asks_for_all(p, who, now) };
        let key = *key;
        let (KeyWaiters { line, queue, .. }, claim) = (&mut of_key[key], &mut caller.claims[key]);
        let news =
            if call.standing.has_place { queue.take_event(&waiter(claim.id).id) } else { None };
        let next = news.and_then(|news| {
            claim.is_taken = false;
            call.hears(news, false, line)
        });
        let known = Known { hears: *hears, will_hear: false, is_taken: claim.is_taken };
        match next.unwrap_or_else(|| call.next(line, &known, now)) {
            Next::Ask(question) => {
                claim.asks = true;
                call.sent(line);
                if question == RequestKind::JoinQueue {
                    queue.joining(&waiter(claim.id).id);
                }
                let step = Step::Acquire(key, claim.id, question);
                self.send(p, step);
            }
            Next::Wait(until) => caller.due = until,
            Next::Listen => {}
            Next::Hold(_) => self.is_handed(p, who, key)?,
            Next::End(end) => self.ends(p, who, &end)?,
        }
        Ok(())
    }

    fn asks_for_all(&mut self, p: usize, who: usize, now: Instant) -> Result<(), String> {
        loop {
            let is_giving_back = self.is_giving_back(p, who);
            let Process { of_key, callers, .. } = &mut self.processes[p];
            let Caller { claims, several, due, .. } = &mut callers[who];
            let Some(several) = several else { return Ok(()) };
            if claims.iter().any(|claim| claim.asks) {
                return Ok(());
            }
            let sight = |key: Key| state::Sight {
                may_be_ours: claims[key].may_be_ours(),
                may_ask: of_key[key].line.may_send(order_of(who), RequestKind::TryOnce),
            };
            match several.next(&[sight(0), sight(1)], now) {
                // It is woken when that is done.
                state::Next::Ask if is_giving_back => return Ok(()),
                state::Next::Ask => {
                    claims.iter_mut().for_each(|claim| claim.asks = true);
                    let ids = claims.map(|claim| claim.id);
                    self.send(p, Step::All(ids));
                    return Ok(());
                }
                state::Next::GiveBack(key) => self.gives_back(p, who, key),
                state::Next::WaitFor(key) => {
                    self.waits_for(p, who, key);
                    return self.go_on(p, who, now);
                }
                state::Next::Pause(until) => {
                    *due = Some(until);
                    return Ok(());
                }
                state::Next::End(end) => return self.ends(p, who, &end),
            }
        }
    }

    /// The time of a caller is over.
    pub(super) fn is_late(&mut self, p: usize, who: usize) -> Result<(), String> {
        let caller = &mut self.processes[p].callers[who];
        let end = caller.wish.schedule().deadline().unwrap_or_else(now);
        if let (None, Some(several)) = (&caller.call, &mut caller.several) {
            several.time_is_over(None, end);
            caller.claims.iter_mut().for_each(|claim| claim.is_open |= take(&mut claim.asks));
        }
        self.go_on(p, who, end)
    }

    /// A caller has the lock that it waited for.
    fn is_handed(&mut self, p: usize, who: usize, key: Key) -> Result<(), String> {
        self.stops_waiting(p, who);
        let caller = &mut self.processes[p].callers[who];
        (caller.claims[key].asks, caller.claims[key].is_open) = (false, true);
        match (caller.wish.wants, &mut caller.several) {
            (Wants::Both, Some(several)) => several.handed(key, false),
            (Wants::InTurn, _) if key == 0 => self.waits_for(p, who, 1),
            _ => return self.holds(p, who),
        }
        self.go_on(p, who, now())
    }

    /// A caller is in line or in the queue no more.
    fn stops_waiting(&mut self, p: usize, who: usize) {
        let Process { of_key, callers, .. } = &mut self.processes[p];
        if let Some((key, mut call)) = callers[who].call.take() {
            call.standing.leave(&mut of_key[key].line);
            of_key[key].queue.leave(&waiter(callers[who].claims[key].id).id);
        }
    }

    /// A caller has all that it wants.
    fn holds(&mut self, p: usize, who: usize) -> Result<(), String> {
        let Process { of_key, callers, .. } = &mut self.processes[p];
        callers[who].doing = Doing::Holds;
        let Caller { wish, claims, .. } = &callers[who];
        for key in (0..2).filter(|key| wish.wants(*key)) {
            let id = claims[key].id;
            if self.locks[key].holder != Some((p, id)) {
                return Err(format!("{who} of {p} believes that it has lock {key}"));
            }
            of_key[key].queue.forget(&waiter(id).id);
            let is_passed =
                |other: &Caller| other.doing == Doing::Calls && other.wish.wants == Wants::One(key);
            if self.is_calm && callers[..who].iter().any(is_passed) {
                return Err(format!("{who} of {p} passes one that wants only lock {key}"));
            }
        }
        Ok(())
    }

    /// A caller ends without the locks.
    fn ends(&mut self, p: usize, who: usize, end: &End) -> Result<(), String> {
        match end {
            End::Taken if !self.processes[p].callers[who].was_contended => {
                return Err(format!("{who} of {p} is told that free locks are taken"));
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
    pub(super) fn gives_up(&mut self, p: usize, who: usize) {
        self.stops_waiting(p, who);
        let caller = &mut self.processes[p].callers[who];
        (caller.doing, caller.due) = (Doing::Ended, None);
        let claims = caller.claims;
        for (key, claim) in claims.iter().enumerate() {
            if claim.may_be_ours() {
                self.undo(p, key, claim.id);
            } else {
                self.processes[p].of_key[key].queue.forget(&waiter(claim.id).id);
            }
        }
    }

    pub(super) fn send(&mut self, p: usize, step: Step) {
        self.processes[p].steps.push((step, None));
    }

    /// Who asks under this id, if anybody does.
    fn who_asks(&mut self, p: usize, step: Step) -> Option<usize> {
        let (id, key) = match step {
            Step::Acquire(key, id, _) => (id, key),
            Step::All([id, _]) => (id, 0),
            Step::Release(..) | Step::Abandon(..) | Step::Beat(..) => return None,
        };
        let who = id % MOST;
        let caller = &self.processes[p].callers[who];
        let claim = caller.claims[key];
        (caller.doing == Doing::Calls && claim.asks && claim.id == id).then_some(who)
    }

    /// A process hears an answer.
    pub(super) fn hear(&mut self, p: usize, step: Step, answer: Answer) -> Result<(), String> {
        let asks = self.who_asks(p, step);
        let Process { of_key, callers, woken, .. } = &mut self.processes[p];
        match (step, answer) {
            (Step::Abandon(key, id), _) => {
                of_key[key].queue.forget(&waiter(id).id);
                if let Some(place) = of_key[key].leaving.remove(&id) {
                    of_key[key].line.rollback_finished(place);
                }
                let caller = &callers[id % MOST];
                if caller.call.is_none() && caller.claims.iter().all(|claim| !claim.asks) {
                    woken.insert(id % MOST);
                }
            }
            (Step::Beat(key, first), Answer::Sees(ours, is_known)) => {
                let queue = &mut of_key[key].queue;
                if let Some(holder) = ours {
                    queue.seen_as_holder(&waiter(holder).id);
                }
                if !is_known && queue.has(&waiter(first).id) {
                    queue.notify_all(&WaiterEvent::Requeue);
                }
                queue.heartbeats.ended(now(), DELAY);
            }
            (Step::All(_), _) => {
                let Some(who) = asks else { return Ok(()) };
                let Caller { claims, several, .. } = &mut callers[who];
                claims.iter_mut().for_each(|claim| {
                    (claim.asks, claim.is_taken) = (false, answer != Answer::Held);
                });
                let Answer::Taken(key) = answer else { return self.holds(p, who) };
                if let Some(several) = several {
                    several.refused(key, now());
                }
                self.go_on(p, who, now())?;
            }
            (Step::Acquire(key, id, _), _) => {
                let Some(who) = asks else { return Ok(()) };
                let Caller { claims, call, .. } = &mut callers[who];
                let Some((_, call)) = call else { return Ok(()) };
                let KeyWaiters { line, queue, .. } = &mut of_key[key];
                let claim = &mut claims[key];
                (claim.asks, claim.is_taken) = (false, answer != Answer::Held);
                match answer {
                    Answer::Held => {
                        line.reply_received(now());
                        return self.is_handed(p, who, key);
                    }
                    Answer::Queued(ticket) => {
                        claim.is_open = true;
                        queue.queued(order_of(who), &waiter(id), ticket, DELAY, now(), now());
                        call.queued(line, now());
                    }
                    _ => {
                        if let Some(end) = call.refused(line, now()) {
                            return self.ends(p, who, &end);
                        }
                    }
                }
                self.go_on(p, who, now())?;
            }
            _ => {}
        }
        Ok(())
    }

    /// A process hears that a caller of its has the lock: `Waiting::handed`.
    pub(super) fn is_told(&mut self, p: usize, key: Key, id: Id) {
        let Process { of_key, callers, .. } = &mut self.processes[p];
        // Later than any place in the queue.
        let how = GrantSource::Published(u64::MAX);
        let is_expected = of_key[key].queue.granted(&waiter(id).id, how);
        let Caller { doing, claims, .. } = &callers[id % MOST];
        if !is_expected && (*doing != Doing::Holds || claims[key].id != id) {
            self.undo(p, key, id);
        }
    }

    /// The outcome of a step is unknown.
    pub(super) fn fail(&mut self, p: usize, step: Step) -> Result<(), String> {
        let asks = self.who_asks(p, step);
        let error = Error::Unknown(Cause::new("it broke"));
        let Process { of_key, callers, .. } = &mut self.processes[p];
        match step {
            Step::Release(..) | Step::Abandon(..) => self.send(p, step),
            Step::Beat(key, _) => {
                of_key[key].has_missed = true;
                of_key[key].queue.heartbeats.ended(now(), DELAY);
            }
            Step::Acquire(..) | Step::All(_) => {
                let Some(who) = asks else { return Ok(()) };
                let Caller { claims, several, call, .. } = &mut callers[who];
                claims.iter_mut().for_each(|claim| claim.is_open |= take(&mut claim.asks));
                let end = match (call, several) {
                    (Some((key, call)), _) => {
                        call.failed(error, &mut of_key[*key].line, now(), 1.0)
                    }
                    (None, Some(several)) => {
                        several.failed(error, now(), 1.0);
                        None
                    }
                    (None, None) => None,
                };
                match end {
                    Some(end) => self.ends(p, who, &end)?,
                    None => self.go_on(p, who, now())?,
                }
            }
        }
        Ok(())
    }

    /// Notes who has to look again, and forgets what is over.
    pub(super) fn tidy(&mut self) {
        for Process { of_key, woken, .. } in &mut self.processes {
            for one in of_key {
                woken.extend(one.line.woken().into_iter().chain(one.queue.woken()).map(who_has));
                if one.is_empty() {
                    *one = KeyWaiters { leaving: take(&mut one.leaving), ..KeyWaiters::default() };
                }
            }
        }
    }
}
