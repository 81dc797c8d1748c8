//! A small world for one lock: a store, and processes that may hold the lock. Every event is a move.

use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::clock::BootInstant;
use dist_lock::lease::expiry::{Purpose, TtlUpdate};
use dist_lock::lease::state::UpdateOutcome;
use dist_lock::lease::validity;

#[path = "process.rs"]
mod process;

use process::{Asks, Process, Sent};

/// A rule that is taken out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    Nothing,
    /// An extension counts only once it is answered.
    EarliestEnd,
    /// Who was told that its lease is over may have the lock back.
    Finality,
    /// A lock is not given back that was kept for one who was told that it is lost.
    GivingBack,
    /// The store is told nothing again where only another step can tell when the lock ends.
    OnceMore,
    /// A holder believes in its lock until the release is answered.
    LettingGo,
    /// The store's word that a lock is not ours is a loss, though a release is under way.
    NotOurs,
    /// A theft is forgotten if the grant is still on its way.
    Thefts,
    /// Nobody looks for attempts that are carried out when the lock has ended.
    Late,
    /// A renewal sets the ttl though the lock has more left.
    NeverShorter,
}

/// What may happen.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    /// What each process does about its lock.
    pub plans: &'static [Plan],
    /// Steps that are refused, or lose their connection.
    pub faults: u8,
    /// How often a process stands still while time passes.
    pub pauses: u8,
    /// Time passes in such steps, unless somebody has something to do earlier.
    pub tick: Duration,
    /// After this time, holders only release.
    pub lasts: Duration,
    pub without: Without,
}

/// What a process does about its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Plan {
    /// It takes the lock from whoever has it.
    pub steals: bool,
    /// Whether the lock is renewed.
    pub renews: bool,
    /// The ttls of the extensions that it may make, in any order.
    pub extensions: &'static [Duration],
    /// How often it releases a lock that it releases already.
    pub releases: u8,
}

/// The ttl of a lock.
pub const TTL: Duration = Duration::from_secs(9);

/// How late a step may be carried out once its connection has broken, and another one has brought a later one. An
/// acquire may come at any time, and so may a renewal, unless it corrects what its holder has shortened.
const LATE: Duration = Duration::from_secs(1);

/// Who has the lock in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Held {
    pub by: usize,
    /// Larger than those of all earlier holders.
    pub token: u8,
    pub ends: BootInstant,
    /// The end of the lease that the last step gave.
    pub lease: BootInstant,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    now: BootInstant,
    store: Option<Held>,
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
    /// What nobody believes in is given back.
    Undo(usize),
    /// Somebody asks about a lock whose lease is over.
    Look(usize),
    /// The message that its lock was taken away.
    Message(usize),
    Serve(usize, usize),
    Read(usize, usize),
    Refuse(usize, usize),
    Break(usize, usize),
    /// A step whose connection broke is carried out all the same.
    Late(usize, usize),
    Pause(usize),
    Wake(usize),
    Pass,
}

fn renews(step: &Sent) -> bool {
    matches!(step.asks, Asks::Renew(TtlUpdate { purpose: Purpose::Renews, .. }))
}

/// When the world began.
fn start() -> BootInstant {
    static START: OnceLock<BootInstant> = OnceLock::new();
    *START.get_or_init(BootInstant::now)
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let processes = scope.plans.iter().map(|plan| Process::new(plan, start())).collect();
        let Scope { faults, pauses, .. } = *scope;
        World { now: start(), store: None, token: 0, processes, faults, pauses }
    }

    /// Whether nothing is left of any lock.
    pub fn is_over(&self) -> bool {
        self.store.is_none() && self.processes.iter().all(Process::is_idle)
    }

    /// All that can happen next.
    pub fn moves(&self, scope: &Scope) -> Vec<Move> {
        let mut moves = Vec::new();
        let ends = self.now >= start() + scope.lasts;
        for (p, process) in self.processes.iter().enumerate() {
            let is_awake = !process.is_paused;
            for (number, step) in process.steps.iter().enumerate() {
                let is_served = step.answer.is_some();
                moves.push(if is_served { Move::Read(p, number) } else { Move::Serve(p, number) });
                if self.faults > 0 {
                    moves.push(Move::Break(p, number));
                    moves.extend((!is_served).then_some(Move::Refuse(p, number)));
                }
            }
            moves.retain(|next| is_awake || !matches!(next, Move::Read(of, _) if *of == p));
            moves.extend((0..process.ghosts.len()).map(|ghost| Move::Late(p, ghost)));
            if is_awake {
                moves.extend(process.moves(p, scope.without, self.now, ends));
            }
            let pauses = self.pauses > 0 && !ends && process.hold.is_some();
            moves.extend((is_awake && pauses).then_some(Move::Pause(p)));
            moves.extend((!is_awake).then_some(Move::Wake(p)));
        }
        let is_busy = |process: &Process| process.is_busy(scope.without, self.now);
        // In the end, only what nobody believes in is left to its time.
        let is_waited_for =
            !ends || (self.store.is_some() && self.processes.iter().all(Process::is_idle));
        if is_waited_for && !self.processes.iter().any(is_busy) {
            moves.push(Move::Pass);
        }
        moves
    }

    /// Lets something happen. An error says what must not be.
    pub fn go(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        let (now, without) = (self.now, scope.without);
        match next {
            Move::Serve(p, number) => {
                let step = self.processes[p].steps[number];
                let answer = self.carry_out(p, &step, without);
                let process = &mut self.processes[p];
                process.steps[number].answer = Some(answer);
                process.steps[number].token = self.store.map_or(0, |held| held.token);
                // What a broken connection has left in the server or a proxy is carried out before long.
                let shortens = process.plan.extensions.iter().any(|ttl| *ttl < TTL);
                let is_renewal = |ghost: &Sent| {
                    matches!(ghost.asks, Asks::Renew(_)) && (renews(ghost) || !shortens)
                };
                let may_come = |(ghost, broke, sent): &(Sent, BootInstant, u8)| {
                    let is_soon = step.at < *broke + LATE;
                    ghost.asks == Asks::Acquire
                        || is_renewal(ghost)
                        || *sent >= step.number
                        || is_soon
                };
                process.ghosts.retain(may_come);
            }
            Move::Late(p, ghost) => {
                let (step, ..) = self.processes[p].ghosts.remove(ghost);
                self.carry_out(p, &step, without);
                self.processes[p].finds_late_attempt(without);
            }
            Move::Break(p, number) => {
                self.faults -= 1;
                let process = &mut self.processes[p];
                let step = process.steps.remove(number);
                process.hears(&step, UpdateOutcome::Unknown, without, now);
                process.ghosts.extend(step.answer.is_none().then_some((step, now, process.sent)));
            }
            Move::Refuse(p, number) => {
                self.faults -= 1;
                let step = self.processes[p].steps.remove(number);
                self.processes[p].hears(&step, UpdateOutcome::NotExecuted, without, now);
            }
            Move::Read(p, number) => {
                let step = self.processes[p].steps.remove(number);
                let answer = if step.answer == Some(true) {
                    UpdateOutcome::Executed
                } else {
                    UpdateOutcome::NotHeld
                };
                self.processes[p].hears(&step, answer, without, now);
            }
            Move::Pause(p) => {
                self.pauses -= 1;
                self.processes[p].is_paused = true;
            }
            Move::Undo(p) => {
                self.store.take_if(|held| held.by == p);
                self.processes[p].undoes = false;
            }
            Move::Pass => self.pass(scope.tick),
            Move::Acquire(p)
            | Move::Extend(p, _)
            | Move::Renew(p)
            | Move::Release(p)
            | Move::Look(p)
            | Move::Message(p)
            | Move::Wake(p) => self.processes[p].go(next, without, now),
        }
        for (p, process) in self.processes.iter_mut().enumerate() {
            let held = self.store.filter(|held| held.by == p);
            process.check(held, without, self.now).map_err(|fault| format!("{p} {fault}"))?;
        }
        Ok(())
    }

    /// The store.
    fn carry_out(&mut self, p: usize, step: &Sent, without: Without) -> bool {
        let Plan { steals, .. } = self.processes[p].plan;
        let is_its = self.store.is_some_and(|held| held.by == p);
        match step.asks {
            Asks::Acquire => {
                let token = self.token + 1;
                let mut held =
                    Held { by: p, token, ends: self.now + TTL, lease: step.at + validity(TTL) };
                match self.store {
                    // It never gets shorter.
                    Some(before) if is_its => {
                        held.token = before.token;
                        held.ends = held.ends.max(before.ends);
                        held.lease = held.lease.max(before.lease);
                    }
                    Some(_) if !steals => return false,
                    Some(before) => self.processes[before.by].robbed = Some(before.token),
                    None => {}
                }
                self.token = held.token.max(self.token);
                self.store = Some(held);
                true
            }
            Asks::Extend(_, ttl) | Asks::Renew(TtlUpdate { ttl, .. }) => {
                let (ends, shortens) =
                    (self.now + ttl, !renews(step) || without == Without::NeverShorter);
                let changes = |held: &&mut Held| is_its && (shortens || held.ends <= ends);
                if let Some(held) = self.store.as_mut().filter(changes) {
                    (held.ends, held.lease) = (ends, step.at + validity(ttl));
                }
                is_its
            }
            Asks::Release => {
                let freed = self.store.take_if(|_| is_its);
                self.processes[p].frees(freed.map(|held| held.token));
                is_its
            }
        }
    }

    /// Time passes until somebody has something to do, or for a tick.
    fn pass(&mut self, tick: Duration) {
        let now = self.now;
        self.processes.iter_mut().for_each(Process::waits);
        let dues = self.processes.iter().filter_map(|process| process.next(now));
        self.now = dues.fold(now + tick, BootInstant::min);
        let now = self.now;
        self.store.take_if(|held| held.ends <= now);
    }
}
