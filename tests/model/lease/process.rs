//! One process of the lease model: its actions and its invariants.

use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::expiry::TtlUpdate;
use dist_lock::lease::state::{End, Lease, State, UpdateOutcome};
use dist_lock::lease::{Grant, validity};

use super::{Held, Move, Plan, TTL, Without};

/// The kind of a request to the backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Asks {
    Acquire,
    /// `None` means that the update was not recorded before sending, because that rule is disabled.
    Extend(Option<TtlUpdate>, Duration),
    Renew(TtlUpdate),
    Release,
}

/// A request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Sent {
    pub asks: Asks,
    pub at: BootInstant,
    /// The sequence number of the request within its process.
    pub number: u8,
    pub answer: Option<bool>,
    /// The token of the lock that the request acquired.
    pub token: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Process {
    pub plan: Plan,
    renewed_until: Option<BootInstant>,
    pub hold: Option<Lease>,
    /// The requests in flight. They may use different connections, so they can be reordered.
    pub steps: Vec<Sent>,
    /// Requests whose connection broke before execution, each with the time of the break and the
    /// number of requests sent by then.
    pub ghosts: Vec<(Sent, BootInstant, u8)>,
    pub is_paused: bool,
    /// The token in a revocation message that is in flight to this process.
    pub robbed: Option<u8>,
    /// The backend has executed a release.
    has_freed: bool,
    /// The number of requests sent.
    pub sent: u8,
    /// The process still wants the lock.
    wants: bool,
    /// An acquire attempt never got a reply.
    has_lost: bool,
    /// The token of the process's lock.
    token: u8,
    /// The token of a lock that was revoked before its grant arrived.
    missed: Option<u8>,
    /// The loss of the lock has been reported to the caller.
    has_heard: bool,
    /// The lease has ended.
    has_ended: bool,
    /// The end of the validity that the backend had granted when the lease ended.
    left: Option<BootInstant>,
    /// A rollback is pending.
    pub undoes: bool,
    /// A request that could have kept the lock got no reply in time.
    is_late: bool,
    /// The lock is left to expire by its TTL, because a request that may have kept it lost its
    /// reply, or an extension's reply came too late.
    is_left: bool,
    extensions: Vec<Duration>,
    releases: u8,
    /// The sequence number of the last successful acquire or extension, and the end of its
    /// validity.
    asked: (u8, Option<BootInstant>),
}

impl Process {
    pub fn new(plan: &Plan, now: BootInstant) -> Self {
        Process {
            plan: *plan,
            renewed_until: plan.renews.then_some(now + 100 * TTL),
            hold: None,
            steps: Vec::new(),
            ghosts: Vec::new(),
            is_paused: false,
            robbed: None,
            has_freed: false,
            sent: 0,
            wants: true,
            has_lost: false,
            token: 0,
            missed: None,
            has_heard: false,
            has_ended: false,
            left: None,
            undoes: false,
            is_late: false,
            is_left: false,
            extensions: plan.extensions.to_vec(),
            releases: plan.releases,
            asked: (0, None),
        }
    }

    /// Whether the process has finished or has not started.
    pub fn is_idle(&self) -> bool {
        let wants = self.wants && self.sent > 0;
        !self.is_open() && !wants && !self.undoes && self.steps.is_empty()
    }

    fn is_open(&self) -> bool {
        self.hold.as_ref().is_some_and(Lease::is_open)
    }

    fn is_asking(&self, asks: Asks) -> bool {
        self.steps.iter().any(|step| step.asks == asks)
    }

    fn is_due(&self, without: Without, now: BootInstant) -> bool {
        let is_due = |hold: &Lease| {
            let is_left_out = without == Without::OnceMore && !hold.is_renewed();
            !is_left_out && hold.is_due(now, Duration::ZERO)
        };
        self.hold.as_ref().is_some_and(is_due)
    }

    /// Whether the lease has expired without the loss having been reported.
    fn is_over(&self, now: BootInstant) -> bool {
        // Expiry does not matter while a release is in flight, unless there are several releases.
        let matters = |hold: &Lease| hold.is_open() || self.plan.releases > 0;
        let is_over = |hold: &Lease| hold.ended().is_none() && hold.valid_until() <= now;
        !self.has_heard && self.hold.as_ref().is_some_and(|hold| is_over(hold) && matters(hold))
    }

    /// Whether the process must act before time can advance.
    pub fn is_busy(&self, without: Without, now: BootInstant) -> bool {
        let is_renewed = self.hold.as_ref().is_some_and(Lease::is_renewed);
        let is_busy = self.undoes || self.is_due(without, now) || (is_renewed && self.is_over(now));
        is_busy && !self.is_paused
    }

    /// The time of the process's next timer.
    pub fn next(&self, now: BootInstant) -> Option<BootInstant> {
        let hold = self.hold.as_ref().filter(|hold| hold.is_open() && !self.is_paused)?;
        let dues = [hold.next(), Some(hold.valid_until())].into_iter().flatten();
        dues.filter(|due| *due > now).min()
    }

    /// Records that time advances.
    pub fn waits(&mut self) {
        self.is_late |= self.is_paused || self.steps.iter().any(|step| self.counts(step));
    }

    /// Whether the lock may expire if this request gets no reply in time. A renewed lock survives a
    /// slow extension, but not a slow release.
    fn counts(&self, step: &Sent) -> bool {
        !self.plan.renews || matches!(step.asks, Asks::Renew(_) | Asks::Release)
    }

    /// The enabled events of this process. Once the run `ends`, the process only releases.
    pub fn moves(&self, p: usize, without: Without, now: BootInstant, ends: bool) -> Vec<Move> {
        let mut moves = Vec::new();
        let mut may = |may: bool, next: Move| moves.extend(may.then_some(next));
        let acquires = self.wants && !self.is_asking(Asks::Acquire);
        let releases = self.is_open() || (self.is_asking(Asks::Release) && self.releases > 0);
        may(acquires && (!ends || self.sent > 0), Move::Acquire(p));
        may(self.undoes, Move::Undo(p));
        may(self.robbed.is_some(), Move::Message(p));
        may(self.is_due(without, now), Move::Renew(p));
        may(self.is_over(now), Move::Look(p));
        may(!self.has_ended && releases, Move::Release(p));
        for ttl in &self.extensions {
            may(!self.has_ended && self.is_open() && !ends, Move::Extend(p, *ttl));
        }
        moves
    }

    fn send(&mut self, asks: Asks, at: BootInstant) {
        self.sent += 1;
        self.steps.push(Sent { asks, at, number: self.sent, answer: None, token: 0 });
    }

    pub fn go(&mut self, next: Move, without: Without, now: BootInstant) {
        match (next, &mut self.hold) {
            (Move::Acquire(_), _) => self.send(Asks::Acquire, now),
            (Move::Wake(_), _) => self.is_paused = false,
            (Move::Message(_), hold) => {
                let robbed = self.robbed.take();
                match hold {
                    Some(hold) if robbed == Some(self.token) => hold.end(End::Revoked),
                    Some(_) => {}
                    None => self.missed = robbed.filter(|_| without != Without::Thefts),
                }
            }
            (Move::Extend(_, ttl), Some(hold)) => {
                let step = (without != Without::EarliestEnd).then(|| hold.extending(ttl, now));
                self.extensions.retain(|one| *one != ttl);
                self.send(Asks::Extend(step, ttl), now);
            }
            (Move::Renew(_), Some(hold)) => {
                if let Some(step) = hold.renewing(now) {
                    self.send(Asks::Renew(step), now);
                }
            }
            (Move::Release(_), Some(hold)) => {
                if without != Without::LettingGo {
                    hold.releasing(now);
                }
                self.releases -= u8::from(self.is_asking(Asks::Release));
                self.send(Asks::Release, now);
            }
            (Move::Look(_), Some(hold)) => {
                if without != Without::Finality {
                    hold.is_held(now);
                }
                self.has_heard |= hold.state(now) == State::Lost;
            }
            _ => {}
        }
    }

    /// Handles the outcome of a request.
    pub fn hears(
        &mut self,
        step: &Sent,
        answer: UpdateOutcome,
        without: Without,
        now: BootInstant,
    ) {
        let is_done = answer == UpdateOutcome::Executed;
        let mut is_held = true;
        self.is_late |= !is_done && self.counts(step);
        self.is_left |= answer == UpdateOutcome::Unknown && step.asks != Asks::Acquire;
        match (step.asks, &mut self.hold) {
            (Asks::Acquire, _) => self.is_answered(step, answer, now),
            (Asks::Extend(noted, ttl), Some(hold)) => {
                let noted = noted.unwrap_or_else(|| hold.extending(ttl, step.at));
                is_held = hold.update_finished(noted, answer, now);
                if is_done && self.asked.0 < step.number {
                    self.asked = (step.number, Some(step.at + validity(ttl)));
                }
            }
            (Asks::Renew(noted), Some(hold)) => is_held = hold.update_finished(noted, answer, now),
            (Asks::Release, Some(hold)) => {
                if without == Without::LettingGo {
                    hold.releasing(now);
                }
                if without == Without::NotOurs && answer == UpdateOutcome::NotHeld {
                    hold.end(End::Revoked);
                }
                hold.released(answer, now);
                self.undoes |= answer == UpdateOutcome::Unknown;
            }
            _ => {}
        }
        // Cover both cases of the rule: a process that extends stands for one whose lock id was
        // exposed.
        if is_done && !is_held && matches!(step.asks, Asks::Extend(..)) {
            self.is_left = true;
        } else {
            self.undoes |= is_done && !is_held && without != Without::GivingBack;
        }
    }

    /// Handles the outcome of an acquire attempt.
    fn is_answered(&mut self, step: &Sent, answer: UpdateOutcome, now: BootInstant) {
        match answer {
            // The grant has expired on arrival, so the process tries again.
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum
                if step.at + validity(TTL) <= now => {}
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum => {
                let grant = Grant { token: None, since: step.at, ttl: TTL };
                let mut hold = Lease::new(&grant, self.renewed_until);
                self.token = step.token;
                if self.missed == Some(step.token) {
                    hold.end(End::Revoked);
                }
                self.hold = Some(hold);
                self.asked = (step.number, Some(step.at + validity(TTL)));
                self.wants = false;
            }
            UpdateOutcome::NotHeld => {
                self.wants = false;
                self.undoes |= self.has_lost;
            }
            UpdateOutcome::NotExecuted => {}
            UpdateOutcome::Unknown => self.has_lost = true,
        }
    }

    /// Records that a release was executed for the lock with this token.
    pub fn frees(&mut self, token: Option<u8>) {
        self.has_freed |= token == Some(self.token);
    }

    /// Handles an acquire attempt that was executed late. Cleanup repeats until no more attempts
    /// can arrive.
    pub fn finds_late_attempt(&mut self, without: Without) {
        let has_ended = self.hold.as_ref().is_none_or(|hold| hold.ended().is_some());
        self.undoes |= !self.wants && has_ended && without != Without::Late;
    }

    /// Checks the invariants, given the lock that the backend has for this process.
    pub fn check(
        &mut self,
        held: Option<Held>,
        without: Without,
        now: BootInstant,
    ) -> Result<(), &'static str> {
        let is_quiet = self.steps.is_empty() && self.ghosts.is_empty() && !self.undoes;
        // The validity in the backend, ignoring the safety margin at the end of the TTL.
        let lease = held.map(|held| held.lease).filter(|lease| *lease > now);
        let Some(hold) = &self.hold else {
            let is_left = is_quiet && !self.wants && lease.is_some();
            return if is_left { Err("leaves a lock behind that it never acquired") } else { Ok(()) };
        };
        if self.sent > 15 {
            return Err("sends requests endlessly");
        }
        let valid_until = hold.valid_until();
        let believes = hold.is_open() && valid_until > now;
        if believes
            && self.robbed != Some(self.token)
            && held.is_none_or(|held| held.ends < valid_until)
        {
            return Err("has a valid lease without the lock");
        }
        if believes && self.has_heard {
            return Err("regains a lock that was reported as lost");
        }
        if let Some(end) = hold.ended().filter(|_| !self.has_ended) {
            (self.has_ended, self.left) = (true, lease);
            self.undoes |= self.has_lost && without != Without::Late;
            if self.has_freed && end == End::Revoked {
                return Err("sees a released lock reported as revoked");
            }
            let is_kept = self.plan.renews || (is_quiet && self.asked.1 > Some(now));
            if end == End::Expired && is_kept && !self.is_late {
                return Err("loses a lock although every reply came in time");
            }
            return Ok(());
        }
        let is_known = self.left.filter(|_| self.is_late);
        if is_quiet && !self.is_left && self.has_ended && lease > is_known {
            return Err("leaves a lock behind after its lease ended");
        }
        if is_quiet && self.has_ended && held.is_none() && self.robbed.is_none() {
            // Nothing more can happen to this process, so reset its history to merge equivalent
            // states.
            let renewed_until = self.renewed_until;
            *self = Process { wants: false, renewed_until, ..Process::new(&self.plan, now) };
        }
        Ok(())
    }
}
