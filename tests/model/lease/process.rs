//! One process of the lease model: its actions and its invariants.

use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::expiry::TtlUpdate;
use dist_lock::lease::state::{End, Lease, State, UpdateOutcome};
use dist_lock::lease::{Grant, validity};

use super::{Held, Move, Plan, TTL, Without};

/// The kind of a request to the backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Request {
    Acquire,
    /// `None` means that the update was not recorded before sending, because that rule is disabled.
    Extend(Option<TtlUpdate>, Duration),
    Renew(TtlUpdate),
    Release,
}

/// A request in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Sent {
    pub request: Request,
    pub at: BootInstant,
    /// The sequence number of the request within its process.
    pub number: u8,
    pub reply: Option<bool>,
    /// The token of the lock that the request acquired.
    pub token: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Process {
    pub plan: Plan,
    renewed_until: Option<BootInstant>,
    pub hold: Option<Lease>,
    /// The requests in flight. They may use different connections, so they can be reordered.
    pub in_flight: Vec<Sent>,
    /// Requests whose connection broke before execution, each with the time of the break and the
    /// number of requests sent by then.
    pub orphans: Vec<(Sent, BootInstant, u8)>,
    pub is_paused: bool,
    /// The token in a revocation message that is in flight to this process.
    pub revoked: Option<u8>,
    /// The backend has executed a release.
    has_freed: bool,
    /// The number of requests sent.
    pub sent: u8,
    /// The process still wants the lock.
    wants: bool,
    /// An acquire attempt never got a reply.
    has_lost_reply: bool,
    /// The token of the process's lock.
    token: u8,
    /// The token of a lock that was revoked before its grant arrived.
    missed: Option<u8>,
    /// The loss of the lock has been reported to the caller.
    loss_reported: bool,
    /// The lease has ended.
    has_ended: bool,
    /// The end of the validity that the backend had granted when the lease ended.
    left: Option<BootInstant>,
    /// A rollback is pending.
    pub needs_rollback: bool,
    /// A request that could have kept the lock got no reply in time.
    is_late: bool,
    /// The lock is left to expire by its TTL, because a request that may have kept it lost its
    /// reply, or an extension's reply came too late.
    is_left: bool,
    extensions: Vec<Duration>,
    releases: u8,
    /// The sequence number of the last successful acquire or extension, and the end of its
    /// validity.
    last_grant: (u8, Option<BootInstant>),
}

impl Process {
    pub fn new(plan: &Plan, now: BootInstant) -> Self {
        Process {
            plan: *plan,
            renewed_until: plan.renews.then_some(now + 100 * TTL),
            hold: None,
            in_flight: Vec::new(),
            orphans: Vec::new(),
            is_paused: false,
            revoked: None,
            has_freed: false,
            sent: 0,
            wants: true,
            has_lost_reply: false,
            token: 0,
            missed: None,
            loss_reported: false,
            has_ended: false,
            left: None,
            needs_rollback: false,
            is_late: false,
            is_left: false,
            extensions: plan.extensions.to_vec(),
            releases: plan.releases,
            last_grant: (0, None),
        }
    }

    /// Whether the process has finished or has not started.
    pub fn is_idle(&self) -> bool {
        let wants = self.wants && self.sent > 0;
        !self.is_open() && !wants && !self.needs_rollback && self.in_flight.is_empty()
    }

    fn is_open(&self) -> bool {
        self.hold.as_ref().is_some_and(Lease::is_open)
    }

    fn is_in_flight(&self, request: Request) -> bool {
        self.in_flight.iter().any(|call| call.request == request)
    }

    fn is_due(&self, without: Without, now: BootInstant) -> bool {
        let is_due = |hold: &Lease| {
            let is_left_out = without == Without::Resend && !hold.is_renewed();
            !is_left_out && hold.is_due(now, Duration::ZERO)
        };
        self.hold.as_ref().is_some_and(is_due)
    }

    /// Whether the lease has expired without the loss having been reported.
    fn has_expired(&self, now: BootInstant) -> bool {
        // Expiry does not matter while a release is in flight, unless there are several releases.
        let matters = |hold: &Lease| hold.is_open() || self.plan.releases > 0;
        let has_expired = |hold: &Lease| hold.ended().is_none() && hold.valid_until() <= now;
        !self.loss_reported
            && self.hold.as_ref().is_some_and(|hold| has_expired(hold) && matters(hold))
    }

    /// Whether the process must act before time can advance.
    pub fn is_busy(&self, without: Without, now: BootInstant) -> bool {
        let is_renewed = self.hold.as_ref().is_some_and(Lease::is_renewed);
        let is_busy = self.needs_rollback
            || self.is_due(without, now)
            || (is_renewed && self.has_expired(now));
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
        self.is_late |= self.is_paused || self.in_flight.iter().any(|call| self.counts(call));
    }

    /// Whether the lock may expire if this request gets no reply in time. A renewed lock survives a
    /// slow extension, but not a slow release.
    fn counts(&self, call: &Sent) -> bool {
        !self.plan.renews || matches!(call.request, Request::Renew(_) | Request::Release)
    }

    /// The enabled events of this process. Once the run `ends`, the process only releases.
    pub fn moves(&self, p: usize, without: Without, now: BootInstant, ends: bool) -> Vec<Move> {
        let mut moves = Vec::new();
        let mut may = |may: bool, next: Move| moves.extend(may.then_some(next));
        let acquires = self.wants && !self.is_in_flight(Request::Acquire);
        let releases = self.is_open() || (self.is_in_flight(Request::Release) && self.releases > 0);
        may(acquires && (!ends || self.sent > 0), Move::Acquire(p));
        may(self.needs_rollback, Move::RollBack(p));
        may(self.revoked.is_some(), Move::Message(p));
        may(self.is_due(without, now), Move::Renew(p));
        may(self.has_expired(now), Move::ReadState(p));
        may(!self.has_ended && releases, Move::Release(p));
        for ttl in &self.extensions {
            may(!self.has_ended && self.is_open() && !ends, Move::Extend(p, *ttl));
        }
        moves
    }

    fn send(&mut self, request: Request, at: BootInstant) {
        self.sent += 1;
        self.in_flight.push(Sent { request, at, number: self.sent, reply: None, token: 0 });
    }

    pub fn apply(&mut self, next: Move, without: Without, now: BootInstant) {
        match (next, &mut self.hold) {
            (Move::Acquire(_), _) => self.send(Request::Acquire, now),
            (Move::Wake(_), _) => self.is_paused = false,
            (Move::Message(_), hold) => {
                let revoked = self.revoked.take();
                match hold {
                    Some(hold) if revoked == Some(self.token) => hold.end(End::Revoked),
                    Some(_) => {}
                    None => self.missed = revoked.filter(|_| without != Without::EarlyRevocation),
                }
            }
            (Move::Extend(_, ttl), Some(hold)) => {
                let call = (without != Without::EarliestEnd).then(|| hold.extending(ttl, now));
                self.extensions.retain(|one| *one != ttl);
                self.send(Request::Extend(call, ttl), now);
            }
            (Move::Renew(_), Some(hold)) => {
                if let Some(call) = hold.renewing(now) {
                    self.send(Request::Renew(call), now);
                }
            }
            (Move::Release(_), Some(hold)) => {
                if without != Without::EarlyInvalidation {
                    hold.releasing(now);
                }
                self.releases -= u8::from(self.is_in_flight(Request::Release));
                self.send(Request::Release, now);
            }
            (Move::ReadState(_), Some(hold)) => {
                if without != Without::Finality {
                    hold.is_held(now);
                }
                self.loss_reported |= hold.state(now) == State::Lost;
            }
            _ => {}
        }
    }

    /// Handles the outcome of a request.
    pub fn handle_reply(
        &mut self,
        call: &Sent,
        reply: UpdateOutcome,
        without: Without,
        now: BootInstant,
    ) {
        let is_done = reply == UpdateOutcome::Executed;
        let mut is_held = true;
        self.is_late |= !is_done && self.counts(call);
        self.is_left |= reply == UpdateOutcome::Unknown && call.request != Request::Acquire;
        match (call.request, &mut self.hold) {
            (Request::Acquire, _) => self.handle_acquire_reply(call, reply, now),
            (Request::Extend(noted, ttl), Some(hold)) => {
                let noted = noted.unwrap_or_else(|| hold.extending(ttl, call.at));
                is_held = hold.update_finished(noted, reply, now);
                if is_done && self.last_grant.0 < call.number {
                    self.last_grant = (call.number, Some(call.at + validity(ttl)));
                }
            }
            (Request::Renew(noted), Some(hold)) => {
                is_held = hold.update_finished(noted, reply, now)
            }
            (Request::Release, Some(hold)) => {
                if without == Without::EarlyInvalidation {
                    hold.releasing(now);
                }
                if without == Without::ReleaseInFlight && reply == UpdateOutcome::NotHeld {
                    hold.end(End::Revoked);
                }
                hold.released(reply, now);
                self.needs_rollback |= reply == UpdateOutcome::Unknown;
            }
            _ => {}
        }
        // Cover both cases of the rule: a process that extends stands for one whose lock id was
        // exposed.
        if is_done && !is_held && matches!(call.request, Request::Extend(..)) {
            self.is_left = true;
        } else {
            self.needs_rollback |= is_done && !is_held && without != Without::Rollback;
        }
    }

    /// Handles the outcome of an acquire attempt.
    fn handle_acquire_reply(&mut self, call: &Sent, reply: UpdateOutcome, now: BootInstant) {
        match reply {
            // The grant has expired on arrival, so the process tries again.
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum
                if call.at + validity(TTL) <= now => {}
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum => {
                let grant = Grant { token: None, since: call.at, ttl: TTL };
                let mut hold = Lease::new(&grant, self.renewed_until);
                self.token = call.token;
                if self.missed == Some(call.token) {
                    hold.end(End::Revoked);
                }
                self.hold = Some(hold);
                self.last_grant = (call.number, Some(call.at + validity(TTL)));
                self.wants = false;
            }
            UpdateOutcome::NotHeld => {
                self.wants = false;
                self.needs_rollback |= self.has_lost_reply;
            }
            UpdateOutcome::NotExecuted => {}
            UpdateOutcome::Unknown => self.has_lost_reply = true,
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
        self.needs_rollback |= !self.wants && has_ended && without != Without::LateCleanup;
    }

    /// Checks the invariants, given the lock that the backend has for this process.
    pub fn check(
        &mut self,
        held: Option<Held>,
        without: Without,
        now: BootInstant,
    ) -> Result<(), &'static str> {
        let is_quiet = self.in_flight.is_empty() && self.orphans.is_empty() && !self.needs_rollback;
        // The validity in the backend, ignoring the safety margin at the end of the TTL.
        let lease = held.map(|held| held.lease).filter(|lease| *lease > now);
        let Some(hold) = &self.hold else {
            let is_left = is_quiet && !self.wants && lease.is_some();
            return if is_left {
                Err("leaves a lock behind that it never acquired")
            } else {
                Ok(())
            };
        };
        if self.sent > 15 {
            return Err("sends requests endlessly");
        }
        let valid_until = hold.valid_until();
        let is_valid = hold.is_open() && valid_until > now;
        if is_valid
            && self.revoked != Some(self.token)
            && held.is_none_or(|held| held.ends < valid_until)
        {
            return Err("has a valid lease without the lock");
        }
        if is_valid && self.loss_reported {
            return Err("regains a lock that was reported as lost");
        }
        if let Some(end) = hold.ended().filter(|_| !self.has_ended) {
            (self.has_ended, self.left) = (true, lease);
            self.needs_rollback |= self.has_lost_reply && without != Without::LateCleanup;
            if self.has_freed && end == End::Revoked {
                return Err("sees a released lock reported as revoked");
            }
            let is_kept = self.plan.renews || (is_quiet && self.last_grant.1 > Some(now));
            if matches!(end, End::Expired(_)) && is_kept && !self.is_late {
                return Err("loses a lock although every reply came in time");
            }
            return Ok(());
        }
        let is_known = self.left.filter(|_| self.is_late);
        if is_quiet && !self.is_left && self.has_ended && lease > is_known {
            return Err("leaves a lock behind after its lease ended");
        }
        if is_quiet && self.has_ended && held.is_none() && self.revoked.is_none() {
            // Nothing more can happen to this process, so reset its history to merge equivalent
            // states.
            let renewed_until = self.renewed_until;
            *self = Process { wants: false, renewed_until, ..Process::new(&self.plan, now) };
        }
        Ok(())
    }
}
