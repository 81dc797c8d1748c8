//! A small world with two locks: processes, what is under way between them and the store, and the store. Every
//! event is a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::backend::{LockMode, Waiter};
use dist_lock::locker::acquire::multi::state::{Rule, Several};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::locker::acquire::state::Call;
use dist_lock::waiters::entries::Queue;
use dist_lock::waiters::local_queue::{LocalQueue, RequestKind, Sequence};
use tokio::time::Instant;

mod callers;
mod moves;
mod backend;
mod invariants;
mod rollback;

use backend::Lock;

/// For how long callers bear trouble.
const PATIENCE: Duration = Duration::from_secs(10);

/// The time between two tries.
const DELAY: Duration = Duration::from_millis(50);

/// The most callers in a process.
const MOST: usize = 4;

/// The index of a lock.
pub type Key = usize;

/// The id under which a caller asks, unique in its process. What it may have got under an earlier one is given back.
type Id = usize;

/// Whom the store knows: a process, and an id there.
type Who = (usize, Id);

/// The locks that a caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Wants {
    One(Key),
    /// Both at once.
    Both,
    /// Both, one after the other.
    InTurn,
}

/// What a caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Wish {
    pub wants: Wants,
    /// How often it tries after the first time, if that is limited.
    pub retries: Option<u32>,
    /// For how long it waits, if that is limited.
    pub limit: Option<Duration>,
}

impl Wish {
    fn wants(self, key: Key) -> bool {
        !matches!(self.wants, Wants::One(other) if other != key)
    }

    fn waits(self) -> bool {
        self.retries != Some(0)
    }

    fn schedule(self) -> Schedule {
        Schedule::starting(now(), DELAY, self.retries, self.limit)
    }
}

/// What the callers of a process want, in the order of their calls.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub callers: &'static [Wish],
    /// Whether messages reach it, so that it may queue.
    pub hears: bool,
}

/// How much may go wrong.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    pub plans: &'static [Plan],
    pub aborts: u8,
    /// How many steps may remain without an answer.
    pub failures: u8,
    /// How many messages may be lost.
    pub losses: u8,
    pub without: Without,
}

/// A rule that is taken out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Without {
    Nothing,
    /// One of a call for several locks.
    Rule(Rule),
    /// A multi-lock attempt may overtake earlier operations for its locks.
    SendOrder,
    /// It asks for all while it still gives some of them back.
    Undone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Doing {
    /// It has not called yet.
    Nothing,
    Calls,
    Holds,
    /// It has an answer, or has left.
    Ended,
}

/// What a caller may have of one lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Claim {
    id: Id,
    /// It asks for it.
    asks: bool,
    /// It has it or a place in its queue, or an attempt had no answer.
    is_open: bool,
    /// The store said last that others have it.
    is_taken: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    wish: Wish,
    doing: Doing,
    claims: [Claim; 2],
    several: Option<Box<Several>>,
    /// Its call for the one lock that it waits for.
    call: Option<(Key, Box<Call>)>,
    /// When it looks again though nobody wakes it.
    due: Option<Instant>,
    /// Somebody else had one of its locks or waited for it since the call.
    was_contended: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    Acquire(Key, Id, RequestKind),
    All([Id; 2]),
    Release(Key, Id),
    Abandon(Key, Id),
    Beat(Key, Id),
}

impl Step {
    /// Steps for one lock keep their order.
    fn is_behind(self, earlier: Self) -> bool {
        let key = |step| match step {
            Step::All(_) => None,
            Step::Acquire(key, ..)
            | Step::Release(key, _)
            | Step::Abandon(key, _)
            | Step::Beat(key, _) => Some(key),
        };
        key(self).zip(key(earlier)).is_none_or(|(one, other)| one == other)
    }

    /// Whether it is for this id.
    fn names(self, id: Id) -> bool {
        match self {
            Step::All(ids) => ids.contains(&id),
            Step::Acquire(_, other, _)
            | Step::Release(_, other)
            | Step::Abandon(_, other)
            | Step::Beat(_, other) => other == id,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Answer {
    Held,
    /// With this ticket.
    Queued(u64),
    Taken(Key),
    Done,
    /// To a beat: who of this process has the lock, if one has, and whether the store knows the one that waits.
    Sees(Option<Id>, bool),
}

/// The callers of a process for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct KeyWaiters {
    line: LocalQueue,
    queue: Queue,
    /// Whether a message was lost, and only a beat tells of it.
    has_missed: bool,
    /// The places in line of ids that were given up, until that is undone.
    leaving: BTreeMap<Id, Sequence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Process {
    hears: bool,
    callers: Vec<Caller>,
    of_key: [KeyWaiters; 2],
    /// Steps, with their answers once they were carried out.
    steps: Vec<(Step, Option<Answer>)>,
    /// Grants that the store tells of.
    messages: Vec<(Key, Id)>,
    /// Who is to look again.
    woken: BTreeSet<usize>,
    /// What is to be undone.
    left: BTreeSet<(Key, Id)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    processes: Vec<Process>,
    locks: [Lock; 2],
    /// Steps without an answer: carried out at any time, or never.
    ghosts: Vec<(usize, Step)>,
    aborts: u8,
    failures: u8,
    losses: u8,
    is_calm: bool,
    without: Without,
}

/// One event. The first number is that of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Call(usize),
    Look(usize, usize),
    /// A caller looks again, because its next try is due.
    Due(usize, usize),
    /// The time of a caller is over.
    End(usize, usize),
    Serve(usize, usize),
    Read(usize, usize),
    Message(usize),
    /// A message is lost.
    Lose(usize),
    /// The process tells the store that it still waits for this lock.
    Beat(usize, Key),
    Release(usize, usize),
    Abort(usize, usize),
    /// What was given up is undone, a moment later.
    Undo(usize, Key, Id),
    /// A step remains without an answer.
    Fail(usize, usize),
    Late(usize),
    Never(usize),
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let rule = if let Without::Rule(rule) = scope.without { Some(rule) } else { None };
        let caller = |(number, wish): (usize, &Wish)| {
            let claim = Claim { id: number, asks: false, is_open: false, is_taken: false };
            let several = || Several::new(wish.schedule(), PATIENCE).without(rule);
            Caller {
                wish: *wish,
                doing: Doing::Nothing,
                claims: [claim; 2],
                several: (wish.wants == Wants::Both).then(|| Box::new(several())),
                call: None,
                due: None,
                was_contended: false,
            }
        };
        let process = |plan: &Plan| Process {
            hears: plan.hears,
            callers: plan.callers.iter().enumerate().map(caller).collect(),
            of_key: Default::default(),
            steps: Vec::new(),
            messages: Vec::new(),
            woken: BTreeSet::new(),
            left: BTreeSet::new(),
        };
        World {
            processes: scope.plans.iter().map(process).collect(),
            locks: Default::default(),
            ghosts: Vec::new(),
            aborts: scope.aborts,
            failures: scope.failures,
            losses: scope.losses,
            is_calm: true,
            without: scope.without,
        }
    }

    /// Lets something happen. An error says what must not be.
    pub fn go(&mut self, next: Move) -> Result<(), String> {
        match next {
            Move::Call(p) => {
                let callers = &mut self.processes[p].callers;
                let is_new = |caller: &Caller| caller.doing == Doing::Nothing;
                let who = callers.iter().position(is_new).ok_or("all have called")?;
                callers[who].doing = Doing::Calls;
                match callers[who].wish.wants {
                    Wants::One(key) => self.waits_for(p, who, key),
                    Wants::InTurn => self.waits_for(p, who, 0),
                    Wants::Both => {}
                }
                self.go_on(p, who, now())?;
            }
            Move::Look(p, who) => {
                self.processes[p].woken.remove(&who);
                self.go_on(p, who, now())?;
            }
            Move::Due(p, who) => {
                let due = self.processes[p].callers[who].due.unwrap_or_else(now);
                self.go_on(p, who, due)?;
            }
            Move::End(p, who) => self.is_late(p, who)?,
            Move::Serve(p, number) => {
                let step = self.processes[p].steps[number].0;
                let answer = self.carry_out(p, &step);
                let steps = &mut self.processes[p].steps;
                steps[number].1 = Some(answer);
                // Nobody waits for the answer.
                if matches!(step, Step::Release(..)) {
                    steps.remove(number);
                }
            }
            Move::Read(p, number) => {
                if let (step, Some(answer)) = self.processes[p].steps.remove(number) {
                    self.hear(p, step, answer)?;
                }
            }
            Move::Message(p) => {
                let (key, id) = self.processes[p].messages.remove(0);
                self.is_told(p, key, id);
            }
            Move::Lose(p) => {
                (self.losses, self.is_calm) = (self.losses - 1, false);
                let (key, _) = self.processes[p].messages.remove(0);
                self.processes[p].of_key[key].has_missed = true;
            }
            Move::Beat(p, key) => {
                let KeyWaiters { queue, has_missed, .. } = &mut self.processes[p].of_key[key];
                if let Some((first, _)) =
                    queue.next_heartbeat().and_then(|due| queue.start_heartbeat(due))
                {
                    *has_missed = false;
                    self.send(p, Step::Beat(key, first.id.parse().unwrap_or_default()));
                }
            }
            Move::Release(p, who) => {
                let Caller { doing, claims, wish, .. } = &mut self.processes[p].callers[who];
                *doing = Doing::Ended;
                let (claims, wish) = (*claims, *wish);
                for key in (0..2).filter(|key| wish.wants(*key)) {
                    self.send(p, Step::Release(key, claims[key].id));
                }
            }
            Move::Abort(p, who) => {
                (self.aborts, self.is_calm) = (self.aborts - 1, false);
                self.gives_up(p, who);
            }
            Move::Undo(p, key, id) => {
                self.processes[p].left.remove(&(key, id));
                self.send(p, Step::Abandon(key, id));
            }
            Move::Fail(p, number) => {
                (self.failures, self.is_calm) = (self.failures - 1, false);
                let (step, answer) = self.processes[p].steps.remove(number);
                self.ghosts.extend(answer.is_none().then_some((p, step)));
                self.fail(p, step)?;
            }
            Move::Late(ghost) => {
                let (p, step) = self.ghosts.remove(ghost);
                self.carry_out(p, &step);
                self.comes_late(p, step);
            }
            Move::Never(ghost) => drop(self.ghosts.remove(ghost)),
        }
        self.tidy();
        self.note_contention();
        self.check()
    }
}

/// Who a caller is in the store's queue.
fn waiter(id: Id) -> Waiter {
    let sharing = LockMode::Exclusive;
    Waiter { id: id.to_string().into(), owner: "".into(), ttl: PATIENCE, mode: sharing }
}

/// There is no time in this world.
fn now() -> Instant {
    static NOW: OnceLock<Instant> = OnceLock::new();
    *NOW.get_or_init(Instant::now)
}
