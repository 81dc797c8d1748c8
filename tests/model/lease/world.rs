//! The lease model: one lock, one backend, and processes that may hold the lock. Every event is a
//! `Move`.

use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::expiry::{Purpose, TtlUpdate};
use dist_lock::lease::state::UpdateOutcome;
use dist_lock::lease::validity;

#[path = "event_loop.rs"]
mod event_loop;
#[path = "process.rs"]
mod process;

use process::{Process, Request, Sent};

/// The rule to disable. Each variant describes the resulting bug.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    Nothing,
    /// An extension counts only once its reply has arrived.
    EarliestEnd,
    /// A lease that was reported as lost can become valid again.
    Finality,
    /// A lock is not released when a late renewal has kept it after its loss was reported.
    Rollback,
    /// No further request is sent when only that could determine the lock's expiry.
    Resend,
    /// A lease stays valid until the reply to its release arrives.
    EarlyInvalidation,
    /// A "not held" reply counts as a loss even while a release is in flight.
    ReleaseInFlight,
    /// A revocation is ignored if the grant is still in flight.
    EarlyRevocation,
    /// Acquire attempts that are executed after the lock has ended are not cleaned up.
    LateCleanup,
    /// A renewal sets the TTL even if that shortens the lock.
    NeverShorter,
    /// A resend shortens a lock without renewal, although its id may have been passed on.
    PassedId,
    /// A lock is acquired with a TTL below its minimum hold time.
    MinHoldOnAcquire,
    /// A TTL update can go below what is left of the minimum hold time.
    MinHoldOnUpdate,
    /// An early release deletes the lock.
    MinHoldOnRelease,
    /// A rollback does not wait for the minimum hold time.
    MinHoldOnRollback,
    /// A lease ends with its TTL, although the minimum hold time is longer.
    MinHoldInLease,
    /// Renewal continues during a stall.
    StallPause,
    /// Renewal stays paused after a stall.
    StallResume,
    /// Renewal resumes after a stall even if the lease has expired.
    StallFinality,
}

/// The bounds of a model.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    /// The behaviour of each process.
    pub plans: &'static [Plan],
    /// The number of requests that may be refused or lose their connection.
    pub faults: u8,
    /// The number of times that a process may pause while time advances.
    pub pauses: u8,
    /// Time advances by this much, unless a timer is due earlier.
    pub tick: Duration,
    /// After this time, holders only release.
    pub duration: Duration,
    pub without: Without,
}

/// The behaviour of one process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Plan {
    /// Whether the process steals the lock from its holder.
    pub steals: bool,
    /// Whether the lock is renewed.
    pub renews: bool,
    /// Whether the holder is not given the lock id.
    pub is_scoped: bool,
    /// The TTLs of the extensions that the process may make, in any order.
    pub extensions: &'static [Duration],
    /// The number of additional releases while one is already in flight.
    pub releases: u8,
    /// The minimum hold time, or zero.
    pub min_hold: Duration,
    /// The stall limit. Only a process that has one stalls.
    pub max_stall: Option<Duration>,
}

/// The TTL of a lock.
pub const TTL: Duration = Duration::from_secs(9);

/// How late a request from a broken connection can still be executed after a later request. An
/// acquire can arrive at any time. So can a renewal, unless it corrects a TTL that the holder has
/// shortened.
const MAX_REORDER_DELAY: Duration = Duration::from_secs(1);

/// The lock as the backend stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Held {
    pub by: usize,
    /// Larger than those of all earlier holders.
    pub token: u8,
    pub ends: BootInstant,
    /// The end of the validity that the last request granted, without the minimum hold time.
    pub lease: BootInstant,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    now: BootInstant,
    backend: Option<Held>,
    /// The last token.
    token: u8,
    processes: Vec<Process>,
    faults: u8,
    pauses: u8,
}

/// One event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Acquire(usize),
    Extend(usize, Duration),
    Renew(usize),
    Release(usize),
    /// Rolls back a lock that has no valid lease.
    RollBack(usize),
    /// The caller reads the state of an expired lease.
    ReadState(usize),
    /// A revocation message arrives.
    Message(usize),
    Serve(usize, usize),
    Read(usize, usize),
    Refuse(usize, usize),
    Break(usize, usize),
    /// A request from a broken connection is executed after all.
    Late(usize, usize),
    Pause(usize),
    Wake(usize),
    /// The event loop hangs. Unlike in a pause, the renewal task keeps running.
    Stall(usize),
    Resume(usize),
    /// The renewal task checks the event loop.
    CheckStall(usize),
    Pass,
}

fn renews(call: &Sent) -> bool {
    matches!(call.request, Request::Renew(TtlUpdate { purpose: Purpose::Renews, .. }))
}

/// The model's start time.
fn start() -> BootInstant {
    static START: OnceLock<BootInstant> = OnceLock::new();
    *START.get_or_init(BootInstant::now)
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let processes = scope.plans.iter().map(|plan| Process::new(plan, start())).collect();
        let Scope { faults, pauses, .. } = *scope;
        World { now: start(), backend: None, token: 0, processes, faults, pauses }
    }

    /// Whether the lock is free and all processes are idle.
    pub fn is_final(&self) -> bool {
        self.backend.is_none() && self.processes.iter().all(Process::is_idle)
    }

    /// Returns the events that are enabled in this state.
    pub fn moves(&self, scope: &Scope) -> Vec<Move> {
        let mut moves = Vec::new();
        let ends = self.now >= start() + scope.duration;
        for (p, process) in self.processes.iter().enumerate() {
            let is_awake = !process.is_paused;
            for (number, call) in process.in_flight.iter().enumerate() {
                let is_served = call.reply.is_some();
                moves.push(if is_served { Move::Read(p, number) } else { Move::Serve(p, number) });
                if self.faults > 0 {
                    moves.push(Move::Break(p, number));
                    moves.extend((!is_served).then_some(Move::Refuse(p, number)));
                }
            }
            moves.retain(|next| is_awake || !matches!(next, Move::Read(of, _) if *of == p));
            moves.extend((0..process.orphans.len()).map(|orphan| Move::Late(p, orphan)));
            if is_awake {
                moves.extend(process.moves(p, scope.without, self.now, ends));
            }
            let pauses = self.pauses > 0 && !ends && process.hold.is_some();
            moves.extend((is_awake && pauses).then_some(Move::Pause(p)));
            moves.extend((!is_awake).then_some(Move::Wake(p)));
        }
        let is_busy = |process: &Process| process.is_busy(scope.without, self.now);
        // At the end of the run, time advances only to expire a lock that has no valid lease, or to
        // reach a deferred rollback.
        let defers = |process: &Process| process.defers_rollback(self.now);
        let is_pending = self.backend.is_some() || self.processes.iter().any(defers);
        let is_waiting = |process: &Process| process.is_idle() || defers(process);
        let is_waited_for = !ends || (is_pending && self.processes.iter().all(is_waiting));
        if is_waited_for && !self.processes.iter().any(is_busy) {
            moves.push(Move::Pass);
        }
        moves
    }

    /// Applies an event. An error describes the invariant that was violated.
    pub fn apply(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        let (now, without) = (self.now, scope.without);
        match next {
            Move::Serve(p, number) => {
                let call = self.processes[p].in_flight[number];
                let reply = self.execute(p, &call, without);
                let process = &mut self.processes[p];
                process.in_flight[number].reply = Some(reply);
                process.in_flight[number].token = self.backend.map_or(0, |held| held.token);
                let min_hold = process.plan.min_hold;
                if call.request == Request::Acquire && !min_hold.is_zero() {
                    process.in_flight[number].busy_until = Some(now + min_hold);
                }
                // Requests that a broken connection left in the server or a proxy are executed soon
                // or never.
                let shortens = process.plan.extensions.iter().any(|ttl| *ttl < TTL);
                let is_renewal = |orphan: &Sent| {
                    matches!(orphan.request, Request::Renew(_)) && (renews(orphan) || !shortens)
                };
                let may_come = |(orphan, broke, sent): &(Sent, BootInstant, u8)| {
                    let is_soon = call.at < *broke + MAX_REORDER_DELAY;
                    orphan.request == Request::Acquire
                        || is_renewal(orphan)
                        || *sent >= call.number
                        || is_soon
                };
                process.orphans.retain(may_come);
            }
            Move::Late(p, orphan) => {
                let (call, ..) = self.processes[p].orphans.remove(orphan);
                self.execute(p, &call, without);
                self.processes[p].finds_late_attempt(without);
            }
            Move::Break(p, number) => {
                self.faults -= 1;
                let process = &mut self.processes[p];
                let call = process.in_flight.remove(number);
                process.handle_reply(&call, UpdateOutcome::Unknown, without, now);
                process.orphans.extend(call.reply.is_none().then_some((call, now, process.sent)));
            }
            Move::Refuse(p, number) => {
                self.faults -= 1;
                let call = self.processes[p].in_flight.remove(number);
                self.processes[p].handle_reply(&call, UpdateOutcome::NotExecuted, without, now);
            }
            Move::Read(p, number) => {
                let call = self.processes[p].in_flight.remove(number);
                let reply = if call.reply == Some(true) {
                    UpdateOutcome::Executed
                } else {
                    UpdateOutcome::NotHeld
                };
                self.processes[p].handle_reply(&call, reply, without, now);
            }
            Move::Pause(p) => {
                self.pauses -= 1;
                self.processes[p].is_paused = true;
            }
            Move::RollBack(p) => {
                self.backend.take_if(|held| held.by == p);
                self.processes[p].needs_rollback = false;
            }
            Move::Pass => self.pass(scope.tick),
            Move::Acquire(p)
            | Move::Extend(p, _)
            | Move::Renew(p)
            | Move::Release(p)
            | Move::ReadState(p)
            | Move::Message(p)
            | Move::Stall(p)
            | Move::Resume(p)
            | Move::CheckStall(p)
            | Move::Wake(p) => self.processes[p].apply(next, without, now),
        }
        for (p, process) in self.processes.iter_mut().enumerate() {
            let held = self.backend.filter(|held| held.by == p);
            process.check(held, without, self.now).map_err(|fault| format!("{p} {fault}"))?;
        }
        Ok(())
    }

    /// Executes a request on the backend. Returns whether it succeeded.
    fn execute(&mut self, p: usize, call: &Sent, without: Without) -> bool {
        let Plan { steals, .. } = self.processes[p].plan;
        let is_holder = self.backend.is_some_and(|held| held.by == p);
        match call.request {
            Request::Acquire => {
                let token = self.token + 1;
                let ends = self.now + TTL.max(call.min_ttl);
                let mut held = Held { by: p, token, ends, lease: call.at + validity(TTL) };
                match self.backend {
                    // A retried acquire never shortens the lock.
                    Some(before) if is_holder => {
                        held.token = before.token;
                        held.ends = held.ends.max(before.ends);
                        held.lease = held.lease.max(before.lease);
                    }
                    Some(_) if !steals => return false,
                    Some(before) => self.processes[before.by].revoked = Some(before.token),
                    None => {}
                }
                self.token = held.token.max(self.token);
                self.backend = Some(held);
                true
            }
            Request::Extend(_, ttl) | Request::Renew(TtlUpdate { ttl, .. }) => {
                let (ends, shortens) = (
                    self.now + ttl.max(call.min_ttl),
                    !renews(call) || without == Without::NeverShorter,
                );
                let changes = |held: &&mut Held| is_holder && (shortens || held.ends <= ends);
                if let Some(held) = self.backend.as_mut().filter(changes) {
                    (held.ends, held.lease) = (ends, call.at + validity(ttl));
                }
                is_holder
            }
            Request::Release if !call.min_ttl.is_zero() => {
                if let Some(held) = self.backend.as_mut().filter(|_| is_holder) {
                    (held.ends, held.lease) = (self.now + call.min_ttl, call.at);
                    self.processes[p].frees_early(held.token);
                }
                is_holder
            }
            Request::Release => {
                let freed = self.backend.take_if(|_| is_holder);
                self.processes[p].frees(freed.map(|held| held.token));
                is_holder
            }
        }
    }

    /// Advances time to the next timer, or by one tick at most.
    fn pass(&mut self, tick: Duration) {
        let now = self.now;
        self.processes.iter_mut().for_each(Process::waits);
        let dues = self.processes.iter().filter_map(|process| process.next(now));
        self.now = dues.fold(now + tick, BootInstant::min);
        let now = self.now;
        self.backend.take_if(|held| held.ends <= now);
    }
}
