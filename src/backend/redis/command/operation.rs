//! The steps as the script takes them.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Value};

use crate::backend::{LockMode, SharedStr, Ticket, Ttl, Wait, Waiter};
use crate::key;
use crate::key::Slot;

/// One atomic step, as [`crate::Backend`] describes it, on one key.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The lock's key.
    pub key: SharedStr,
    /// What to do with it.
    pub action: Action,
    /// How it gets to its key in a Cluster.
    pub route: Option<Route>,
}

/// How a step gets to its key in a Cluster. Only steps of the same route share a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The slot of the key, and of all other keys the step touches.
    pub slot: Slot,
    /// The node is still taking the slot over, and does this step only if it follows an `ASKING`.
    pub asking: bool,
    /// The slot is being moved, key by key: the step touches only the lock's own key.
    pub is_migrating: bool,
}

/// What a step does.
#[derive(Debug, Clone)]
pub enum Action {
    /// Take the lock, or join the queue.
    Acquire {
        /// Who asks.
        waiter: Waiter,
        /// What it does if the lock is taken.
        wait: Wait,
    },
    /// Free the lock.
    Release {
        /// The lock's id.
        id: SharedStr,
    },
    /// Change the remaining time of the lock.
    Extend {
        /// The lock's id.
        id: SharedStr,
        /// The new time: Redis decides which numbers it takes.
        lasts: Ttl,
    },
    /// Leave the queue.
    Cancel {
        /// Who waited.
        waiter: Waiter,
    },
    /// Say that the process still waits.
    Beat {
        /// The first waiter of the process.
        first: Waiter,
        /// How often the process would poll without a queue.
        delay: Duration,
    },
    /// Take the lock from whoever holds it.
    Steal {
        /// Who asks.
        waiter: Waiter,
    },
    /// Free the lock for the first waiter, whoever holds it.
    ForceRelease,
    /// Take several locks or none; the step's own key is that of the first.
    AcquireAll {
        /// The locks, with one owner and ttl.
        wanted: Arc<[(SharedStr, Waiter)]>,
    },
    /// Ask who holds the lock.
    Read,
    /// Ask who holds the lock and who waits.
    List {
        /// The ticket of the last waiter that is known already.
        after: Ticket,
    },
    /// Not a step, but a command of its own.
    Command(Cmd),
}

impl Action {
    /// Ask who holds the lock and who waits, from the first waiter on.
    pub fn list() -> Self {
        Action::List { after: 0 }
    }
}

impl Operation {
    /// A step on one server.
    pub fn new(key: SharedStr, action: Action) -> Self {
        Operation { key, action, route: None }
    }

    /// Whether it asks for locks. It is safe to ask twice.
    pub fn acquires(&self) -> bool {
        matches!(self.action, Action::Acquire { .. } | Action::AcquireAll { .. })
    }

    /// Whether it may change something in the store.
    pub fn writes(&self) -> bool {
        !matches!(self.action, Action::Read | Action::List { .. } | Action::Command(_))
    }

    /// Whether its answer may make the caller believe in a lock.
    pub fn grants(&self) -> bool {
        matches!(
            self.action,
            Action::Acquire { .. }
                | Action::Steal { .. }
                | Action::AcquireAll { .. }
                | Action::Extend { .. }
        )
    }

    /// Whether `answer` grants the lock. One of several words tells what the step waits for.
    pub fn has_granted(&self, answer: &Value) -> bool {
        let is_granted = match answer {
            Value::BulkString(words) => !words.contains(&b' '),
            answer => *answer == Value::Int(1),
        };
        self.grants() && is_granted
    }

    /// Whether it may join the queue.
    pub fn joins_queue(&self) -> bool {
        matches!(self.action, Action::Acquire { wait: Wait::JoinQueue, .. })
    }

    /// Turns an acquire that would join the queue into a single attempt.
    pub fn stay_out_of_queue(&mut self) {
        if let Action::Acquire { wait: wait @ Wait::JoinQueue, .. } = &mut self.action {
            *wait = Wait::No;
        }
    }

    /// The bytes of its key, id and owner: the parts of an operation on one lock that can be large.
    pub fn size(&self) -> usize {
        self.key.len()
            + match &self.action {
                Action::Acquire { waiter, .. }
                | Action::Cancel { waiter }
                | Action::Steal { waiter }
                | Action::Beat { first: waiter, .. } => waiter.id.len() + waiter.owner.len(),
                Action::Release { id } | Action::Extend { id, .. } => id.len(),
                _ => 0,
            }
    }

    /// Whether it may free the lock.
    pub fn may_release(&self) -> bool {
        matches!(self.action, Action::Release { .. } | Action::Cancel { .. } | Action::ForceRelease)
    }

    /// How long a lock may live that this step grants or renews.
    pub fn ttl(&self) -> Option<Duration> {
        match &self.action {
            Action::Acquire { waiter, .. }
            | Action::Steal { waiter }
            | Action::Beat { first: waiter, .. } => Some(waiter.ttl),
            Action::AcquireAll { wanted } => wanted.first().map(|(_, waiter)| waiter.ttl),
            Action::Extend { lasts, .. } => lasts.duration(),
            _ => None,
        }
    }

    /// Whether the step is safe to repeat. Only `Force` is not: without an id, it could free the next
    /// holder's lock.
    pub fn is_idempotent(&self) -> bool {
        !matches!(self.action, Action::ForceRelease)
    }

    /// Whether its caller waits for the lock.
    pub fn waits(&self) -> bool {
        self.joins_queue() || matches!(self.action, Action::Beat { .. })
    }

    /// Whether the script can go through this step and `other` in one run, see
    /// [`Self::write_head_to`].
    pub fn shares_header_with(&self, other: &Operation) -> bool {
        match (&self.action, &other.action) {
            (
                Action::Acquire { waiter, wait },
                Action::Acquire { waiter: others, wait: other_waits },
            ) => {
                (&waiter.owner, waiter.ttl, waiter.mode, wait)
                    == (&others.owner, others.ttl, others.mode, other_waits)
            }
            _ => self.name() == other.name(),
        }
    }

    /// The keys of the locks it is about.
    pub fn keys(&self) -> impl Iterator<Item = &SharedStr> {
        let (wanted, own) = match &self.action {
            Action::AcquireAll { wanted } => (&**wanted, None),
            _ => (&[][..], Some(&self.key)),
        };
        wanted.iter().map(|(key, _)| key).chain(own)
    }

    /// The slot of all these keys; `None` if they lie in several.
    pub fn slot(&self) -> Option<Slot> {
        let mut slots = self.keys().map(|key| key::slot(key));
        let first = slots.next()?;
        slots.all(|slot| slot == first).then_some(first)
    }

    /// Whether it leaves in a script of its own.
    pub fn is_unbatched(&self) -> bool {
        matches!(self.action, Action::AcquireAll { .. } | Action::Command(_))
    }

    /// Appends what a run of `count` steps like this one has in common to the arguments of the script.
    pub fn write_header_to(&self, count: usize, command: &mut Cmd) {
        if count > 1 {
            command.arg(count);
        }
        command.arg(self.name());
        if let Action::Acquire { waiter, wait } = &self.action {
            write_terms(command.arg(&*waiter.owner), waiter).arg(match wait {
                Wait::No => 0,
                Wait::LeaveQueue => -1,
                Wait::JoinQueue => 1,
                Wait::Poll(delay) => milliseconds(*delay).max(2) as i64,
            });
        }
        if let Action::AcquireAll { wanted } = &self.action
            && let Some((_, waiter)) = wanted.first()
        {
            write_terms(command.arg(&*waiter.owner), waiter);
        }
    }

    /// Appends what this step takes besides that.
    pub fn write_to(&self, command: &mut Cmd) {
        match &self.action {
            Action::Acquire { waiter: Waiter { id, .. }, .. } | Action::Release { id } => {
                command.arg(&**id);
            }
            Action::Extend { id, lasts } => {
                command.arg(&**id).arg(lasts.milliseconds().to_string());
            }
            Action::Cancel { waiter } | Action::Steal { waiter } => {
                write_waiter(command, waiter);
            }
            Action::AcquireAll { wanted } => wanted.iter().for_each(|(_, waiter)| {
                command.arg(&*waiter.id);
            }),
            Action::ForceRelease => {
                command.arg("").arg("").arg(0);
            }
            Action::Beat { first, delay } => {
                write_waiter(command, first).arg(milliseconds(*delay).max(1));
            }
            Action::List { after } => {
                command.arg(after);
            }
            Action::Read | Action::Command(_) => {}
        }
    }

    /// Appends the whole step, as the script for servers without a queue takes it.
    pub fn write_classic_to(&self, command: &mut Cmd) {
        match &self.action {
            Action::Acquire { waiter, .. } if waiter.mode == LockMode::Exclusive => {
                write_waiter(command.arg("acquire"), waiter);
            }
            Action::Acquire { .. }
            | Action::Steal { .. }
            | Action::AcquireAll { .. }
            | Action::ForceRelease
            | Action::List { .. } => {
                command.arg("unsupported");
            }
            Action::Release { id } | Action::Cancel { waiter: Waiter { id, .. } } => {
                command.arg("release").arg(&**id);
            }
            Action::Extend { .. } => self.write_to(command.arg(self.name())),
            Action::Beat { .. } => {
                command.arg("beat");
            }
            Action::Read | Action::Command(_) => {
                command.arg("read");
            }
        }
    }

    fn name(&self) -> &'static str {
        match &self.action {
            Action::Acquire { waiter, .. } => match waiter.mode {
                LockMode::Exclusive => "acquire",
                LockMode::Shared | LockMode::Permits(_) => "share",
            },
            Action::Steal { .. } | Action::ForceRelease => "steal",
            Action::AcquireAll { .. } => "all",
            Action::List { .. } => "list",
            Action::Release { .. } => "release",
            Action::Extend { lasts: Ttl::Exactly(_), .. } => "extend",
            Action::Extend { lasts: Ttl::AtLeast(_), .. } => "renew",
            Action::Cancel { .. } => "abandon",
            Action::Beat { .. } => "beat",
            Action::Read | Action::Command(_) => "read",
        }
    }
}

fn write_waiter<'c>(command: &'c mut Cmd, waiter: &Waiter) -> &'c mut Cmd {
    write_terms(command.arg(&*waiter.id).arg(&*waiter.owner), waiter)
}

/// The ttl and, if the lock would be shared, a colon and how many may hold it at once.
fn write_terms<'c>(command: &'c mut Cmd, waiter: &Waiter) -> &'c mut Cmd {
    let ttl = milliseconds(waiter.ttl);
    match waiter.mode.capacity() {
        None => command.arg(ttl),
        Some(capacity) => command.arg(format!("{ttl}:{capacity}")),
    }
}

/// Whole milliseconds, as many as Redis and Lua can count.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).min(1 << 53)
}
