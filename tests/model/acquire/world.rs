//! A small world for the callers of one lock: processes with one connection each, and a store. Every
//! event is a move.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::backend::{LockMode, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::locker::acquire::state::Call;
use dist_lock::waiters::entries::Queue;
use dist_lock::waiters::local_queue::{LocalQueue, Rule, Sequence};
use tokio::time::Instant;

mod callers;
mod network;
mod moves;
mod backend;

use network::{Connection, Step};

/// A rule that is taken out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    Nothing,
    /// One of a line.
    Rule(Rule),
}

/// For how long callers bear trouble.
const PATIENCE: Duration = Duration::from_secs(10);

/// The time between two tries.
const DELAY: Duration = Duration::from_millis(50);

/// What a caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Wish {
    /// How often it tries after the first time, if that is limited.
    pub retries: Option<u32>,
    /// Others may hold the lock at the same time.
    pub shares: bool,
    /// It asks for nothing before messages reach its process.
    pub lines_up: bool,
}

impl Wish {
    fn waits(self) -> bool {
        self.retries != Some(0)
    }

    fn schedule(self) -> Schedule {
        Schedule::starting(now(), DELAY, self.retries, None)
    }
}

/// What the callers of a process want, in the order of their calls.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub callers: &'static [Wish],
    pub hears: Hears,
}

/// From when on messages reach a process, so that it may queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hears {
    FromTheStart,
    Later,
    Never,
}

/// How much may go wrong.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    pub plans: &'static [Plan],
    pub aborts: u8,
    pub breaks: u8,
    /// How many messages may be lost.
    pub losses: u8,
    /// How often messages may stop reaching a process.
    pub stops: u8,
    /// How often the store may forget who waits.
    pub lapses: u8,
    /// Whether somebody else shares the lock all the time.
    pub is_read: bool,
    pub without: Without,
}

/// A caller's number in the plan of its process.
type Id = usize;

/// Who a caller is: its process, and its number there.
type Who = (usize, Id);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Doing {
    /// It has not called yet.
    Nothing,
    Calls(Box<Call>),
    Holds,
    /// It has an answer, or has left.
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    wish: Wish,
    /// Its place in the order of the calls.
    order: Sequence,
    doing: Doing,
    /// When it looks again though nobody wakes it.
    due: Option<Instant>,
    /// The store said last that others have the lock.
    is_taken: bool,
    /// It may have the lock or a place in the queue.
    may_have_it: bool,
    /// It was given a place in the queue and has not left it, so the lock may have been handed to it.
    has_queued: bool,
    /// Its last question had no answer.
    has_failed: bool,
    /// An attempt had no answer, and may be carried out late.
    is_lost: bool,
    /// An attempt was carried out after the caller had given it up. Until that is undone again, the lock
    /// is taken though nobody has it.
    came_late: bool,
    /// Somebody who has not left had the lock or waited for it since the call.
    was_contended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Process {
    line: LocalQueue,
    queue: Queue,
    callers: Vec<Caller>,
    connection: Connection,
    /// Grants that the store tells of.
    messages: Vec<Id>,
    /// Whether one was lost, and only a beat tells of it.
    has_missed: bool,
    hears: bool,
    will_hear: bool,
    /// Who is to look at the line again.
    woken: BTreeSet<Id>,
    /// Who has left, and what they may have got has to be undone.
    left: BTreeSet<Id>,
    /// The places in line of those who left, until that is done.
    leaving: BTreeMap<Id, Sequence>,
    /// The place of the next who calls or leaves.
    next: Sequence,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    processes: Vec<Process>,
    holders: Vec<Who>,
    queue: Vec<Who>,
    /// Steps of connections that broke: carried out at any time, or never.
    ghosts: Vec<(usize, Step)>,
    aborts: u8,
    breaks: u8,
    losses: u8,
    stops: u8,
    lapses: u8,
    is_read: bool,
    is_calm: bool,
}

/// One event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Call(usize),
    Look(usize, Id),
    /// A caller looks again, because its next try is due or its time is over.
    Due(usize, Id),
    Hears(usize),
    /// Messages stop reaching the process: for good, or until they come again.
    Stops(usize, bool),
    Serve(usize),
    Read(usize),
    Message(usize),
    /// A message is lost.
    Lose(usize),
    /// The process tells the store that it still waits.
    Beat(usize),
    /// The store forgets who waits.
    Forget,
    Release(usize, Id),
    Abort(usize, Id),
    /// What a caller that has left may have got is undone, a moment later.
    Undo(usize, Id),
    Break(usize),
    Late(usize),
    Never(usize),
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let rule = if let Without::Rule(rule) = scope.without { Some(rule) } else { None };
        let process = |plan: &Plan| {
            let caller = |wish: &Wish| Caller {
                wish: *wish,
                order: 0,
                doing: Doing::Nothing,
                due: None,
                is_taken: false,
                may_have_it: false,
                has_queued: false,
                has_failed: false,
                is_lost: false,
                came_late: false,
                was_contended: false,
            };
            Process {
                line: LocalQueue::without(rule),
                callers: plan.callers.iter().map(caller).collect(),
                connection: Default::default(),
                messages: Vec::new(),
                has_missed: false,
                queue: Queue::default(),
                hears: plan.hears == Hears::FromTheStart,
                will_hear: plan.hears == Hears::Later,
                woken: BTreeSet::new(),
                left: BTreeSet::new(),
                leaving: BTreeMap::new(),
                next: 0,
            }
        };
        World {
            processes: scope.plans.iter().map(process).collect(),
            holders: Vec::new(),
            queue: Vec::new(),
            ghosts: Vec::new(),
            aborts: scope.aborts,
            breaks: scope.breaks,
            losses: scope.losses,
            stops: scope.stops,
            lapses: scope.lapses,
            is_read: scope.is_read,
            is_calm: true,
        }
    }

    /// Whether all callers have ended, and nothing is left of them.
    pub fn is_over(&self) -> bool {
        let is_idle = |process: &Process| {
            process.callers.iter().all(|caller| caller.doing == Doing::Ended)
                && process.line.is_empty()
                && process.queue.is_empty()
                && process.messages.is_empty()
                && process.left.is_empty()
                && process.connection == Connection::default()
        };
        self.holders.is_empty() && self.queue.is_empty() && self.processes.iter().all(is_idle)
    }

    /// Lets something happen. An error says what must not be.
    pub fn go(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        match next {
            Move::Call(p) => {
                let process = &mut self.processes[p];
                let is_new = |caller: &Caller| caller.doing == Doing::Nothing;
                let who = process.callers.iter().position(is_new).ok_or("all have called")?;
                process.callers[who].order = process.next;
                process.next += 1;
                let call = callers::call(&process.callers[who]);
                process.callers[who].doing = Doing::Calls(Box::new(call));
                self.go_on(p, who, now())?;
            }
            Move::Look(p, who) => {
                self.processes[p].woken.remove(&who);
                self.go_on(p, who, now())?;
            }
            Move::Due(p, who) => {
                let due = self.caller(p, who).due.unwrap_or_else(now);
                // Later than that, there is nothing to wait for but the end.
                let end = now() + PATIENCE * 2;
                self.go_on(p, who, if due > now() + 2 * DELAY { end } else { due })?;
            }
            Move::Hears(p) => self.begins_to_hear(scope, p),
            Move::Stops(p, for_now) => self.stops_hearing(p, for_now),
            Move::Serve(p) => {
                let step = self.processes[p].connection.steps.remove(0);
                let answer = self.carry_out(p, &step);
                self.processes[p].connection.answers.push((step, answer));
            }
            Move::Read(p) => {
                let (step, answer) = self.processes[p].connection.answers.remove(0);
                self.hear(p, &step, answer)?;
            }
            Move::Message(p) => {
                let who = self.processes[p].messages.remove(0);
                self.is_told(p, who);
            }
            Move::Lose(p) => self.loses_message(p),
            Move::Beat(p) => {
                let queue = &mut self.processes[p].queue;
                if let Some((first, _)) =
                    queue.next_heartbeat().and_then(|due| queue.start_heartbeat(due))
                {
                    self.processes[p].has_missed = false;
                    self.send(p, Step::Beat(number_of(&first.id)));
                }
            }
            Move::Forget => {
                (self.lapses, self.is_calm) = (self.lapses - 1, false);
                self.queue.clear();
                self.processes.iter_mut().for_each(|process| process.has_missed = true);
            }
            Move::Release(p, who) => {
                self.caller(p, who).doing = Doing::Ended;
                self.send(p, Step::Release(who));
            }
            Move::Abort(p, who) => {
                (self.aborts, self.is_calm) = (self.aborts - 1, false);
                self.gives_up(p, who);
            }
            Move::Undo(p, who) => {
                self.processes[p].left.remove(&who);
                self.send(p, Step::Abandon(who));
            }
            Move::Break(p) => self.breaks_off(p)?,
            Move::Late(ghost) => self.carries_out_late(ghost),
            Move::Never(ghost) => drop(self.ghosts.remove(ghost)),
        }
        self.note_contention();
        Ok(())
    }

    fn caller(&mut self, p: usize, who: Id) -> &mut Caller {
        &mut self.processes[p].callers[who]
    }
}

/// Who a caller is in the store's queue.
fn waiter(who: Id) -> Waiter {
    let sharing = LockMode::Exclusive;
    Waiter { id: who.to_string().into(), owner: "".into(), ttl: PATIENCE, mode: sharing }
}

fn number_of(id: &str) -> Id {
    id.parse().unwrap_or_default()
}

/// There is no time in this world.
fn now() -> Instant {
    static NOW: OnceLock<Instant> = OnceLock::new();
    *NOW.get_or_init(Instant::now)
}
