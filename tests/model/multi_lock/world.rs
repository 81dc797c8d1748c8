//! The model of two locks: a backend, processes, and the operations in flight between them. Every
//! event is a [`Move`]. Throughout, `p` is the index of a process and `c` is the index of a caller
//! in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::backend::{LockMode, Waiter};
use dist_lock::locker::acquire::multi::state::{MultiAcquireState, Rule};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::locker::acquire::state::AcquireState;
use dist_lock::waiters::entries::Queue;
use dist_lock::waiters::local_queue::{LocalQueue, RequestKind, Sequence};
use tokio::time::Instant;

mod backend;
mod callers;
mod invariants;
mod moves;
mod rollback;

use backend::Lock;

/// How long callers retry transient errors.
const RETRY_LIMIT: Duration = Duration::from_secs(10);

/// The time between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The maximum number of callers in a process.
const MAX_CALLERS: usize = 4;

/// The index of a lock.
pub type Key = usize;

/// An attempt's id, unique in its process. A caller gets a new id after each rollback.
type Id = usize;

/// A process index and an attempt id, which identify a waiter in the backend.
type ClientId = (usize, Id);

/// The locks that a caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Wants {
    One(Key),
    /// Both, atomically.
    Both,
    /// Both, one after the other.
    Sequential,
}

/// The options of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Options {
    pub wants: Wants,
    /// The number of retries, if limited.
    pub retries: Option<u32>,
    /// How long the call waits, if limited.
    pub timeout: Option<Duration>,
}

impl Options {
    fn wants(self, key: Key) -> bool {
        !matches!(self.wants, Wants::One(other) if other != key)
    }

    fn waits(self) -> bool {
        self.retries != Some(0)
    }

    fn schedule(self) -> Schedule {
        Schedule::starting(now(), RETRY_DELAY, self.retries, self.timeout)
    }
}

/// The callers of one process, in call order.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub callers: &'static [Options],
    /// Whether the process is subscribed to Pub/Sub, which it needs in order to queue.
    pub is_subscribed: bool,
}

/// The processes of a world, and the number of faults allowed in it.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    pub plans: &'static [Plan],
    pub aborts: u8,
    /// How many operations may fail with an unknown outcome.
    pub failures: u8,
    /// How many Pub/Sub messages may be lost.
    pub losses: u8,
    pub without: Without,
}

/// The rule that a run disables, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Without {
    Nothing,
    /// A rule of the multi-lock state machine.
    Rule(Rule),
    /// A multi-lock attempt may overtake earlier operations for its locks.
    SendOrder,
    /// A call may request all locks while its own rollbacks are unfinished.
    AwaitRollback,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    /// The call has not been made yet.
    NotStarted,
    AcquireFuture,
    Holding,
    /// The call has released its lock, or has given up.
    Ended,
}

/// A caller's attempt for one lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Attempt {
    id: Id,
    /// A request for the lock is in flight.
    is_in_flight: bool,
    /// The attempt has the lock or a queue entry, or a request got no reply.
    needs_rollback: bool,
    /// The last reply was "busy".
    is_busy: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    options: Options,
    phase: Phase,
    attempts: [Attempt; 2],
    multi: Option<Box<MultiAcquireState>>,
    /// The single lock that the caller is waiting for, and the state of that wait.
    call: Option<(Key, Box<AcquireState>)>,
    /// When the call wakes up by its own timer.
    due: Option<Instant>,
    /// Another caller held or waited for one of the locks during the call.
    was_contended: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Operation {
    Acquire(Key, Id, RequestKind),
    AcquireAll([Id; 2]),
    Release(Key, Id),
    Cancel(Key, Id),
    Heartbeat(Key, Id),
}

impl Operation {
    /// Whether this operation must follow `earlier`. Operations for the same lock keep their order.
    fn is_behind(self, earlier: Self) -> bool {
        let key = |operation| match operation {
            Operation::AcquireAll(_) => None,
            Operation::Acquire(key, ..)
            | Operation::Release(key, _)
            | Operation::Cancel(key, _)
            | Operation::Heartbeat(key, _) => Some(key),
        };
        key(self).zip(key(earlier)).is_none_or(|(one, other)| one == other)
    }

    /// Whether the operation refers to this id.
    fn has_id(self, id: Id) -> bool {
        match self {
            Operation::AcquireAll(ids) => ids.contains(&id),
            Operation::Acquire(_, other, _)
            | Operation::Release(_, other)
            | Operation::Cancel(_, other)
            | Operation::Heartbeat(_, other) => other == id,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Reply {
    Granted,
    /// Queued with this ticket.
    Queued(u64),
    Busy(Key),
    Done,
    /// The holder, if it belongs to this process, and whether the backend knows the heartbeat's
    /// waiter.
    Heartbeat(Option<Id>, bool),
}

/// The waiters of one process for one lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct KeyWaiters {
    local: LocalQueue,
    queue: Queue,
    /// Whether a message was lost, so that only a heartbeat can reveal the grant.
    has_missed_message: bool,
    /// The sequence numbers of unfinished rollbacks, by id.
    rollbacks: BTreeMap<Id, Sequence>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Process {
    is_subscribed: bool,
    callers: Vec<Caller>,
    keys: [KeyWaiters; 2],
    /// Operations in flight, with their replies once they have executed.
    operations: Vec<(Operation, Option<Reply>)>,
    /// Pub/Sub grant messages in transit.
    messages: Vec<(Key, Id)>,
    /// The callers with a pending wake-up.
    woken: BTreeSet<usize>,
    /// Rollbacks that have not been sent yet.
    unsent_rollbacks: BTreeSet<(Key, Id)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    processes: Vec<Process>,
    locks: [Lock; 2],
    /// Failed operations, which may execute at any time or never.
    delayed: Vec<(usize, Operation)>,
    aborts: u8,
    failures: u8,
    losses: u8,
    is_fault_free: bool,
    without: Without,
}

/// One event. The first field is a process index, or an index into `World::delayed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Call(usize),
    Wake(usize, usize),
    /// A caller's timer fires for its next try.
    Due(usize, usize),
    /// A caller's deadline passes.
    Deadline(usize, usize),
    Execute(usize, usize),
    Receive(usize, usize),
    Message(usize),
    /// A Pub/Sub message is lost.
    LoseMessage(usize),
    /// The process sends a heartbeat for its waiters for this lock.
    Heartbeat(usize, Key),
    Release(usize, usize),
    Abort(usize, usize),
    /// A rollback is sent.
    RollBack(usize, Key, Id),
    /// An operation fails with an unknown outcome.
    Fail(usize, usize),
    ExecuteDelayed(usize),
    DropDelayed(usize),
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let rule = if let Without::Rule(rule) = scope.without { Some(rule) } else { None };
        let caller = |(index, options): (usize, &Options)| {
            let attempt =
                Attempt { id: index, is_in_flight: false, needs_rollback: false, is_busy: false };
            let multi = || MultiAcquireState::new(options.schedule(), RETRY_LIMIT).without(rule);
            Caller {
                options: *options,
                phase: Phase::NotStarted,
                attempts: [attempt; 2],
                multi: (options.wants == Wants::Both).then(|| Box::new(multi())),
                call: None,
                due: None,
                was_contended: false,
            }
        };
        let process = |plan: &Plan| Process {
            is_subscribed: plan.is_subscribed,
            callers: plan.callers.iter().enumerate().map(caller).collect(),
            keys: Default::default(),
            operations: Vec::new(),
            messages: Vec::new(),
            woken: BTreeSet::new(),
            unsent_rollbacks: BTreeSet::new(),
        };
        World {
            processes: scope.plans.iter().map(process).collect(),
            locks: Default::default(),
            delayed: Vec::new(),
            aborts: scope.aborts,
            failures: scope.failures,
            losses: scope.losses,
            is_fault_free: true,
            without: scope.without,
        }
    }

    /// Applies one event. An error describes a violated invariant.
    pub fn apply(&mut self, next: Move) -> Result<(), String> {
        match next {
            Move::Call(p) => {
                let callers = &mut self.processes[p].callers;
                let is_new = |caller: &Caller| caller.phase == Phase::NotStarted;
                let c = callers.iter().position(is_new).ok_or("all have called")?;
                callers[c].phase = Phase::AcquireFuture;
                match callers[c].options.wants {
                    Wants::One(key) => self.wait_for(p, c, key),
                    Wants::Sequential => self.wait_for(p, c, 0),
                    Wants::Both => {}
                }
                self.advance(p, c, now())?;
            }
            Move::Wake(p, c) => {
                self.processes[p].woken.remove(&c);
                self.advance(p, c, now())?;
            }
            Move::Due(p, c) => {
                let due = self.processes[p].callers[c].due.unwrap_or_else(now);
                self.advance(p, c, due)?;
            }
            Move::Deadline(p, c) => self.reach_deadline(p, c)?,
            Move::Execute(p, index) => {
                let operation = self.processes[p].operations[index].0;
                let reply = self.execute(p, &operation);
                let operations = &mut self.processes[p].operations;
                operations[index].1 = Some(reply);
                // No caller waits for the reply to a release.
                if matches!(operation, Operation::Release(..)) {
                    operations.remove(index);
                }
            }
            Move::Receive(p, index) => {
                if let (operation, Some(reply)) = self.processes[p].operations.remove(index) {
                    self.receive_reply(p, operation, reply)?;
                }
            }
            Move::Message(p) => {
                let (key, id) = self.processes[p].messages.remove(0);
                self.receive_grant(p, key, id);
            }
            Move::LoseMessage(p) => {
                (self.losses, self.is_fault_free) = (self.losses - 1, false);
                let (key, _) = self.processes[p].messages.remove(0);
                self.processes[p].keys[key].has_missed_message = true;
            }
            Move::Heartbeat(p, key) => {
                let KeyWaiters { queue, has_missed_message, .. } = &mut self.processes[p].keys[key];
                if let Some((first, _)) =
                    queue.next_heartbeat().and_then(|due| queue.start_heartbeat(due))
                {
                    *has_missed_message = false;
                    self.send(p, Operation::Heartbeat(key, first.id.parse().unwrap_or_default()));
                }
            }
            Move::Release(p, c) => {
                let Caller { phase, attempts, options, .. } = &mut self.processes[p].callers[c];
                *phase = Phase::Ended;
                let (attempts, options) = (*attempts, *options);
                for key in (0..2).filter(|key| options.wants(*key)) {
                    self.send(p, Operation::Release(key, attempts[key].id));
                }
            }
            Move::Abort(p, c) => {
                (self.aborts, self.is_fault_free) = (self.aborts - 1, false);
                self.give_up(p, c);
            }
            Move::RollBack(p, key, id) => {
                self.processes[p].unsent_rollbacks.remove(&(key, id));
                self.send(p, Operation::Cancel(key, id));
            }
            Move::Fail(p, index) => {
                (self.failures, self.is_fault_free) = (self.failures - 1, false);
                let (operation, reply) = self.processes[p].operations.remove(index);
                self.delayed.extend(reply.is_none().then_some((p, operation)));
                self.fail(p, operation)?;
            }
            Move::ExecuteDelayed(index) => {
                let (p, operation) = self.delayed.remove(index);
                self.execute(p, &operation);
                self.recheck_rollback(p, operation);
            }
            Move::DropDelayed(index) => drop(self.delayed.remove(index)),
        }
        self.tidy();
        self.record_contention();
        self.check()
    }
}

/// The waiter that represents a caller in the backend's queue.
fn waiter(id: Id) -> Waiter {
    Waiter {
        id: id.to_string().into(),
        owner: "".into(),
        ttl: RETRY_LIMIT,
        mode: LockMode::Exclusive,
        mixed_permits: false,
    }
}

/// The model has no clock, so this instant is constant.
fn now() -> Instant {
    static NOW: OnceLock<Instant> = OnceLock::new();
    *NOW.get_or_init(Instant::now)
}
