//! One process of the lease model: its actions and its invariants.

use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::expiry::{Purpose, TtlUpdate};
use dist_lock::lease::min_hold::MinHold;
use dist_lock::lease::state::{End, Lease, ReleaseAction, State, UpdateOutcome};
use dist_lock::lease::{Grant, validity};

use super::event_loop::EventLoop;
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
    /// The shortest TTL that the request sets, or zero. A release that has one only sets the TTL.
    pub min_ttl: Duration,
    /// The end of the minimum hold time, counted from when the backend executed this acquire.
    pub busy_until: Option<BootInstant>,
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
    /// reply, an extension's reply came too late, or a resend was not allowed to shorten it.
    is_left: bool,
    extensions: Vec<Duration>,
    releases: u8,
    /// The sequence number of the last successful acquire or extension, and the end of its
    /// validity.
    last_grant: (u8, Option<BootInstant>),
    /// The backend must keep the lock until then, because of its minimum hold time.
    busy_until: Option<BootInstant>,
    /// The lease must last until then, for the same reason.
    min_validity: Option<BootInstant>,
    event_loop: EventLoop,
    /// The lease ran out while the stall limit was exceeded, with no renewal in flight.
    has_expired_in_stall: bool,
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
            busy_until: None,
            min_validity: None,
            event_loop: EventLoop::new(plan.max_stall),
            has_expired_in_stall: false,
        }
    }

    /// Whether the process has finished or has not started.
    pub fn is_idle(&self) -> bool {
        self.is_done() && !self.needs_rollback
    }

    /// Whether all that is left to do is a rollback after the minimum hold time.
    pub fn defers_rollback(&self, now: BootInstant) -> bool {
        self.is_done() && self.needs_rollback && !self.min_ttl(now).is_zero()
    }

    fn is_done(&self) -> bool {
        let wants = self.wants && self.sent > 0;
        !self.is_open() && !wants && self.in_flight.is_empty()
    }

    /// What is left of the minimum hold time, as the lease reports it.
    fn min_ttl(&self, now: BootInstant) -> Duration {
        self.hold.as_ref().map_or(Duration::ZERO, |hold| hold.min_ttl(now))
    }

    fn is_rollback_due(&self, without: Without, now: BootInstant) -> bool {
        self.needs_rollback
            && (self.min_ttl(now).is_zero() || without == Without::MinHoldOnRollback)
    }

    fn is_stall_check_due(&self, now: BootInstant) -> bool {
        self.is_open() && self.event_loop.has_changed(now)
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
        let is_busy = self.is_rollback_due(without, now)
            || self.is_stall_check_due(now)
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
        may(self.is_rollback_due(without, now), Move::RollBack(p));
        may(self.revoked.is_some(), Move::Message(p));
        // The renewal task checks the event loop before each renewal.
        may(self.is_stall_check_due(now), Move::CheckStall(p));
        may(self.is_due(without, now) && !self.is_stall_check_due(now), Move::Renew(p));
        may(self.has_expired(now), Move::ReadState(p));
        may(self.event_loop.may_stall() && self.is_open() && !ends, Move::Stall(p));
        may(self.event_loop.is_stalled(), Move::Resume(p));
        let may_call = !self.has_ended && !self.event_loop.is_stalled();
        may(may_call && releases, Move::Release(p));
        for ttl in &self.extensions {
            may(may_call && self.is_open() && !ends, Move::Extend(p, *ttl));
        }
        moves
    }

    fn send(&mut self, request: Request, min_ttl: Duration, at: BootInstant) {
        self.sent += 1;
        let number = self.sent;
        self.in_flight.push(Sent {
            request,
            at,
            number,
            reply: None,
            token: 0,
            min_ttl,
            busy_until: None,
        });
    }

    pub fn apply(&mut self, next: Move, without: Without, now: BootInstant) {
        let unless = |rule, min_ttl| if without == rule { Duration::ZERO } else { min_ttl };
        let min_ttl = unless(Without::MinHoldOnUpdate, self.min_ttl(now));
        match (next, &mut self.hold) {
            (Move::Acquire(_), _) => self.send(
                Request::Acquire,
                unless(Without::MinHoldOnAcquire, self.plan.min_hold),
                now,
            ),
            (Move::Stall(_), _) => self.event_loop.stall(now),
            (Move::Resume(_), _) => self.event_loop.resume(),
            (Move::CheckStall(_), Some(hold)) => {
                let check = self.event_loop.check(now);
                let rule =
                    if check.is_exceeded() { Without::StallPause } else { Without::StallResume };
                if (without == Without::StallFinality || hold.is_held(now)) && without != rule {
                    hold.stall_checked(check);
                }
            }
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
                self.send(Request::Extend(call, ttl), min_ttl, now);
            }
            (Move::Renew(_), Some(hold)) => {
                let is_scoped = self.plan.is_scoped || without == Without::PassedId;
                if let Some(call) = hold.renewing(now, is_scoped) {
                    self.is_left |= !is_scoped && !self.plan.renews;
                    self.send(Request::Renew(call), min_ttl, now);
                }
            }
            (Move::Release(_), Some(hold)) => {
                let action = (without != Without::EarlyInvalidation).then(|| hold.releasing(now));
                self.releases -= u8::from(self.is_in_flight(Request::Release));
                let left = match action {
                    Some(ReleaseAction::Skip) => return,
                    Some(ReleaseAction::Expire(min_hold)) => min_hold.left(now),
                    Some(ReleaseAction::Delete) | None => Duration::ZERO,
                };
                self.send(Request::Release, unless(Without::MinHoldOnRelease, left), now);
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
            (Request::Acquire, _) => self.handle_acquire_reply(call, reply, without, now),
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
        // Cover both cases of the rule: a process that extends stands for one that was given its
        // lock id.
        if is_done && !is_held && matches!(call.request, Request::Extend(..)) {
            self.is_left = true;
        } else {
            self.needs_rollback |= is_done && !is_held && without != Without::Rollback;
        }
    }

    /// Handles the outcome of an acquire attempt.
    fn handle_acquire_reply(
        &mut self,
        call: &Sent,
        reply: UpdateOutcome,
        without: Without,
        now: BootInstant,
    ) {
        match reply {
            // The grant has expired on arrival, so the process tries again.
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum
                if call.at + validity(TTL.max(call.min_ttl)) <= now => {}
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum => {
                let grant = Grant { token: None, since: call.at, ttl: TTL };
                let mut hold = Lease::new(&grant, self.renewed_until);
                if call.busy_until.is_some() {
                    let mut min_hold = MinHold::new(self.plan.min_hold, call.at, now);
                    if without == Without::MinHoldInLease {
                        min_hold.valid_until = call.at;
                    }
                    hold.set_min_hold(Some(min_hold));
                    self.busy_until = call.busy_until;
                    self.min_validity = Some(call.at + validity(self.plan.min_hold));
                }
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

    /// Records that an early release was executed. The key remains, so a TTL update that the
    /// release has overtaken still applies, and the lock may then last for that TTL.
    pub fn frees_early(&mut self, token: u8) {
        self.frees(Some(token));
        let is_overtaken = |call: &Sent| {
            call.reply.is_none() && matches!(call.request, Request::Extend(..) | Request::Renew(_))
        };
        self.is_left |= self.in_flight.iter().any(is_overtaken);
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
        if self.busy_until > Some(now) && held.map(|held| held.ends) < self.busy_until {
            return Err("frees the lock too early for its minimum hold time");
        }
        let valid_until = hold.valid_until();
        let renewal = self.in_flight.iter().find(|call| matches!(call.request, Request::Renew(_)));
        let corrects = |call: &Sent| {
            matches!(call.request, Request::Renew(TtlUpdate { purpose: Purpose::Corrects, .. }))
        };
        if !self.plan.is_scoped && !self.plan.renews && renewal.is_some_and(corrects) {
            return Err("may undo another process's extension");
        }
        if self.event_loop.is_exceeded(now) {
            if renewal.is_some_and(|call| call.at == now) {
                return Err("renews the lock during a stall");
            }
            self.has_expired_in_stall |= renewal.is_none() && valid_until <= now;
        }
        if self.has_expired_in_stall && renewal.is_some() {
            return Err("renews a lease that expired during a stall");
        }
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
            let is_kept = (self.plan.renews && !self.has_expired_in_stall)
                || (is_quiet && self.last_grant.1 > Some(now))
                || self.min_validity > Some(now);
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
