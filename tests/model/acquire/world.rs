//! The model of one lock: a backend, and processes with one connection each. Every event is a
//! [`Move`]. Throughout, `p` is the index of a process and `c` is the index of a caller in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use dist_lock::backend::{LockMode, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::locker::acquire::state::AcquireState;
use dist_lock::waiters::entries::Queue;
use dist_lock::waiters::local_queue::{LocalQueue, Rule, Sequence};
use tokio::time::Instant;

mod backend;
mod callers;
mod moves;
mod network;

use network::{Connection, Operation};

/// The rule that a run disables, if any.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Without {
    Nothing,
    /// A rule of the local queue.
    Rule(Rule),
}

/// How long callers retry transient errors.
const RETRY_LIMIT: Duration = Duration::from_secs(10);

/// The time between two tries.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The options of one call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Options {
    /// The number of retries, if limited.
    pub retries: Option<u32>,
    /// Other callers may hold the lock at the same time.
    pub is_shared: bool,
    /// The call sends nothing until its process is subscribed.
    pub waits_for_subscription: bool,
    /// The retry delay is so long that the first retry joins the queue.
    pub polls_slowly: bool,
}

impl Options {
    fn waits(self) -> bool {
        self.retries != Some(0)
    }

    fn schedule(self) -> Schedule {
        let delay = if self.polls_slowly { RETRY_LIMIT } else { RETRY_DELAY };
        Schedule::starting(now(), delay, self.retries, None)
    }
}

/// The callers of one process, in call order.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub callers: &'static [Options],
    pub subscription: Subscription,
}

/// When a process is subscribed to Pub/Sub. Until then it polls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Subscription {
    FromTheStart,
    Later,
    Never,
    /// Never, and the process may not publish either.
    Denied,
}

/// The processes of a world, and the number of faults allowed in it.
#[derive(Debug, Clone, Copy)]
pub struct Scope {
    pub plans: &'static [Plan],
    pub aborts: u8,
    pub breaks: u8,
    /// How many Pub/Sub messages may be lost.
    pub losses: u8,
    /// How often a subscription may be lost.
    pub unsubscribes: u8,
    /// How often the backend may lose its queue.
    pub queue_losses: u8,
    /// Whether an outside reader holds the lock the whole time.
    pub has_permanent_reader: bool,
    pub without: Without,
}

/// A caller's index in the plan of its process.
type Id = usize;

/// A process index and a caller index.
type ClientId = (usize, Id);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Phase {
    /// The call has not been made yet.
    NotStarted,
    AcquireFuture(Box<AcquireState>),
    Holding,
    /// The call has released its lock, or has given up.
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    options: Options,
    /// The position in the order of calls.
    sequence: Sequence,
    phase: Phase,
    /// When the call wakes up by its own timer.
    due: Option<Instant>,
    /// The last reply was "busy".
    is_busy: bool,
    /// The call may have the lock or a queue entry.
    needs_rollback: bool,
    /// The call has joined the queue and not left it, so the lock may have been handed off to it.
    has_queued: bool,
    /// The call's latest entry in the backend's queue was made by a poll.
    joined_as_poller: bool,
    /// The last request failed.
    has_failed: bool,
    /// A request got no reply, and may still execute.
    may_arrive_late: bool,
    /// A request executed after the call gave up. Until the next rollback, the lock is busy without
    /// a real holder.
    arrived_late: bool,
    /// Another active caller held or waited for the lock during the call.
    was_contended: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Process {
    local: LocalQueue,
    queue: Queue,
    callers: Vec<Caller>,
    connection: Connection,
    /// Pub/Sub grant messages in transit.
    messages: Vec<Id>,
    /// Whether a message was lost, so that only a heartbeat can reveal the grant.
    has_missed_message: bool,
    is_subscribed: bool,
    will_subscribe: bool,
    can_publish: bool,
    /// The callers with a pending wake-up.
    woken: BTreeSet<Id>,
    /// The callers that gave up and whose rollback has not been sent yet.
    unsent_rollbacks: BTreeSet<Id>,
    /// The sequence numbers of unfinished rollbacks.
    rollbacks: BTreeMap<Id, Sequence>,
    /// The next sequence number for a call or a rollback.
    next: Sequence,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct World {
    processes: Vec<Process>,
    holders: Vec<ClientId>,
    queue: Vec<ClientId>,
    /// Operations from broken connections, which may execute at any time or never.
    delayed: Vec<(usize, Operation)>,
    aborts: u8,
    breaks: u8,
    losses: u8,
    unsubscribes: u8,
    queue_losses: u8,
    has_permanent_reader: bool,
    is_fault_free: bool,
}

/// One event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Call(usize),
    Wake(usize, Id),
    /// A caller's timer fires, for its next try or its deadline.
    Due(usize, Id),
    Subscribe(usize),
    /// The process loses its subscription: temporarily if `true`, otherwise permanently.
    Unsubscribe(usize, bool),
    Execute(usize),
    Receive(usize),
    Message(usize),
    /// A Pub/Sub message is lost.
    LoseMessage(usize),
    /// The process sends a heartbeat for its waiters.
    Heartbeat(usize),
    /// The backend loses its queue.
    LoseQueue,
    Release(usize, Id),
    Abort(usize, Id),
    /// The rollback of a caller that gave up is sent.
    RollBack(usize, Id),
    Break(usize),
    ExecuteDelayed(usize),
    DropDelayed(usize),
}

impl World {
    pub fn new(scope: &Scope) -> Self {
        let rule = if let Without::Rule(rule) = scope.without { Some(rule) } else { None };
        let process = |plan: &Plan| {
            let caller = |options: &Options| Caller {
                options: *options,
                sequence: 0,
                phase: Phase::NotStarted,
                due: None,
                is_busy: false,
                needs_rollback: false,
                has_queued: false,
                joined_as_poller: false,
                has_failed: false,
                may_arrive_late: false,
                arrived_late: false,
                was_contended: false,
            };
            Process {
                local: LocalQueue::without(rule),
                callers: plan.callers.iter().map(caller).collect(),
                connection: Default::default(),
                messages: Vec::new(),
                has_missed_message: false,
                queue: Queue::default(),
                is_subscribed: plan.subscription == Subscription::FromTheStart,
                will_subscribe: plan.subscription == Subscription::Later,
                can_publish: plan.subscription != Subscription::Denied,
                woken: BTreeSet::new(),
                unsent_rollbacks: BTreeSet::new(),
                rollbacks: BTreeMap::new(),
                next: 0,
            }
        };
        World {
            processes: scope.plans.iter().map(process).collect(),
            holders: Vec::new(),
            queue: Vec::new(),
            delayed: Vec::new(),
            aborts: scope.aborts,
            breaks: scope.breaks,
            losses: scope.losses,
            unsubscribes: scope.unsubscribes,
            queue_losses: scope.queue_losses,
            has_permanent_reader: scope.has_permanent_reader,
            is_fault_free: true,
        }
    }

    /// Whether all callers have ended and left nothing behind.
    pub fn is_finished(&self) -> bool {
        let is_idle = |process: &Process| {
            process.callers.iter().all(|caller| caller.phase == Phase::Ended)
                && process.local.is_empty()
                && process.queue.is_empty()
                && process.messages.is_empty()
                && process.unsent_rollbacks.is_empty()
                && process.connection == Connection::default()
        };
        self.holders.is_empty() && self.queue.is_empty() && self.processes.iter().all(is_idle)
    }

    /// Applies one event. An error describes a violated invariant.
    pub fn apply(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        match next {
            Move::Call(p) => {
                let process = &mut self.processes[p];
                let is_new = |caller: &Caller| caller.phase == Phase::NotStarted;
                let c = process.callers.iter().position(is_new).ok_or("all have called")?;
                process.callers[c].sequence = process.next;
                process.next += 1;
                let call = callers::call(&process.callers[c]);
                process.callers[c].phase = Phase::AcquireFuture(Box::new(call));
                self.advance(p, c, now())?;
            }
            Move::Wake(p, c) => {
                self.processes[p].woken.remove(&c);
                self.advance(p, c, now())?;
            }
            Move::Due(p, c) => {
                let due = self.caller(p, c).due.unwrap_or_else(now);
                // A timer this far away can only be the end of the call. A slow poller also
                // skips ahead, or the short delay of a call behind it would keep it from joining.
                let end = now() + RETRY_LIMIT * 2;
                let is_far =
                    due > now() + 2 * RETRY_DELAY || self.caller(p, c).options.polls_slowly;
                self.advance(p, c, if is_far { end } else { due })?;
            }
            Move::Subscribe(p) => self.subscribe(scope, p),
            Move::Unsubscribe(p, is_temporary) => self.unsubscribe(p, is_temporary),
            Move::Execute(p) => {
                let operation = self.processes[p].connection.operations.remove(0);
                let reply = self.execute(p, &operation);
                self.processes[p].connection.replies.push((operation, reply));
            }
            Move::Receive(p) => {
                let (operation, reply) = self.processes[p].connection.replies.remove(0);
                self.receive_reply(p, &operation, reply)?;
            }
            Move::Message(p) => {
                let c = self.processes[p].messages.remove(0);
                self.receive_grant(p, c);
            }
            Move::LoseMessage(p) => self.lose_message(p),
            Move::Heartbeat(p) => {
                let queue = &mut self.processes[p].queue;
                if let Some((first, _)) =
                    queue.next_heartbeat().and_then(|due| queue.start_heartbeat(due))
                {
                    self.processes[p].has_missed_message = false;
                    self.send(p, Operation::Heartbeat(caller_of(&first.id)));
                }
            }
            Move::LoseQueue => {
                (self.queue_losses, self.is_fault_free) = (self.queue_losses - 1, false);
                self.queue.clear();
                self.processes.iter_mut().for_each(|process| process.has_missed_message = true);
            }
            Move::Release(p, c) => {
                self.caller(p, c).phase = Phase::Ended;
                self.send(p, Operation::Release(c));
            }
            Move::Abort(p, c) => {
                (self.aborts, self.is_fault_free) = (self.aborts - 1, false);
                self.give_up(p, c);
            }
            Move::RollBack(p, c) => {
                self.processes[p].unsent_rollbacks.remove(&c);
                self.send(p, Operation::Cancel(c));
            }
            Move::Break(p) => self.break_connection(p)?,
            Move::ExecuteDelayed(index) => self.execute_delayed(index),
            Move::DropDelayed(index) => drop(self.delayed.remove(index)),
        }
        self.record_contention();
        Ok(())
    }

    fn caller(&mut self, p: usize, c: Id) -> &mut Caller {
        &mut self.processes[p].callers[c]
    }
}

/// The waiter that represents a caller in the backend's queue.
fn waiter(c: Id) -> Waiter {
    Waiter {
        id: c.to_string().into(),
        owner: "".into(),
        ttl: RETRY_LIMIT,
        mode: LockMode::Exclusive,
        mixed_permits: false,
    }
}

fn caller_of(id: &str) -> Id {
    id.parse().unwrap_or_default()
}

/// The model has no clock, so this instant is constant.
fn now() -> Instant {
    static NOW: OnceLock<Instant> = OnceLock::new();
    *NOW.get_or_init(Instant::now)
}
