//! Lock operations, and their encoding as script arguments. `lua/batch.lua` documents the format.

use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, Value};

use crate::backend::{LockMode, SharedStr, StealFrom, Ticket, Ttl, Wait, Waiter};
use crate::key;
use crate::key::Slot;

/// A multi-lock with more locks is sent alone, so that a full batch still blocks Redis only briefly.
const MAX_BATCHED_LOCKS: usize = 4;

/// One atomic [`crate::Backend`] operation on one key.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The lock's key.
    pub key: SharedStr,
    /// The action to perform on the lock.
    pub action: Action,
    /// The route to the key in a Cluster.
    pub route: Option<Route>,
}

/// How an operation reaches its key in a Cluster. Only operations with the same route are batched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Route {
    /// The hash slot of all keys that the operation uses.
    pub slot: Slot,
    /// The node is importing the slot, so the operation must follow an `ASKING`.
    pub asking: bool,
    /// The slot is being migrated, so the operation may use only the lock key.
    pub is_migrating: bool,
}

/// The kind of an operation, and its arguments.
#[derive(Debug, Clone)]
pub enum Action {
    /// Acquire the lock, or join the queue.
    Acquire {
        /// The caller.
        waiter: Waiter,
        /// What to do if the lock is busy.
        wait: Wait,
    },
    /// Release the lock.
    Release {
        /// The lock's id.
        id: SharedStr,
    },
    /// Set the TTL of the lock.
    Extend {
        /// The lock's id.
        id: SharedStr,
        /// The new TTL, which Redis validates.
        ttl: Ttl,
    },
    /// Leave the queue.
    Cancel {
        /// The waiter to remove.
        waiter: Waiter,
    },
    /// Send a heartbeat, which shows that the process is still waiting.
    Heartbeat {
        /// The first waiter of the process.
        first: Waiter,
        /// The interval at which the process would poll without a queue.
        delay: Duration,
    },
    /// Revoke the lock from its holders, and acquire it.
    Steal {
        /// The new holder.
        waiter: Waiter,
        /// Whose lock it takes.
        from: StealFrom,
    },
    /// Revoke the lock from its holders, and hand it off to the first waiter.
    ForceRelease,
    /// Acquire several locks atomically. The operation's key is that of the first lock.
    AcquireAll {
        /// The locks, which all have the same owner and TTL.
        wanted: Arc<[(SharedStr, Waiter)]>,
    },
    /// Read the holder.
    Read,
    /// List the holders and the waiters.
    List {
        /// Only waiters with a larger ticket are listed.
        after: Ticket,
    },
    /// A raw Redis command, which is sent outside any batch.
    Command(Cmd),
}

impl Action {
    /// Lists the holders and the waiters, starting at the first waiter.
    pub fn list() -> Self {
        Action::List { after: 0 }
    }
}

impl Operation {
    /// An operation without a Cluster route.
    pub fn new(key: SharedStr, action: Action) -> Self {
        Operation { key, action, route: None }
    }

    /// Whether this is an acquire of one or several locks, which is safe to repeat.
    pub fn acquires(&self) -> bool {
        matches!(self.action, Action::Acquire { .. } | Action::AcquireAll { .. })
    }

    /// Whether the operation may write to Redis.
    pub fn writes(&self) -> bool {
        !matches!(self.action, Action::Read | Action::List { .. } | Action::Command(_))
    }

    /// Whether a successful reply starts or extends a lease.
    pub fn grants(&self) -> bool {
        matches!(
            self.action,
            Action::Acquire { .. }
                | Action::Steal { .. }
                | Action::AcquireAll { .. }
                | Action::Extend { .. }
        )
    }

    /// Whether `reply` grants the lock. A string with spaces means that the caller was queued.
    pub fn has_granted(&self, reply: &Value) -> bool {
        let is_granted = match reply {
            Value::BulkString(text) => !text.contains(&b' '),
            reply => *reply == Value::Int(1),
        };
        self.grants() && is_granted
    }

    /// Whether the operation may join the queue.
    pub fn joins_queue(&self) -> bool {
        matches!(self.action, Action::Acquire { wait, .. } if wait.joins_queue())
    }

    /// Turns an acquire that would wait for a Pub/Sub message into a single attempt.
    pub fn stay_out_of_queue(&mut self) {
        if let Action::Acquire { wait: wait @ Wait::JoinQueue, .. } = &mut self.action {
            *wait = Wait::No;
        }
    }

    /// The bytes of its keys, id and owner: the parts of an operation that can be large.
    pub fn size(&self) -> usize {
        self.keys().map(|key| key.len()).sum::<usize>()
            + match &self.action {
                Action::AcquireAll { wanted } => {
                    wanted.first().map_or(0, |(_, one)| one.owner.len())
                }
                Action::Steal { waiter, from: StealFrom::Holder { id, .. } } => {
                    waiter.id.len() + waiter.owner.len() + id.len()
                }
                Action::Acquire { waiter, .. }
                | Action::Cancel { waiter }
                | Action::Steal { waiter, .. }
                | Action::Heartbeat { first: waiter, .. } => waiter.id.len() + waiter.owner.len(),
                Action::Release { id } | Action::Extend { id, .. } => id.len(),
                _ => 0,
            }
    }

    /// Whether the operation may release the lock.
    pub fn may_release(&self) -> bool {
        matches!(self.action, Action::Release { .. } | Action::Cancel { .. } | Action::ForceRelease)
    }

    /// The TTL of a lock that this operation grants or renews.
    pub fn ttl(&self) -> Option<Duration> {
        match &self.action {
            Action::Acquire { waiter, .. }
            | Action::Steal { waiter, .. }
            | Action::Heartbeat { first: waiter, .. } => Some(waiter.ttl),
            Action::AcquireAll { wanted } => wanted.first().map(|(_, waiter)| waiter.ttl),
            Action::Extend { ttl, .. } => ttl.duration(),
            _ => None,
        }
    }

    /// Whether the operation is safe to repeat. A forced release is not: it has no id, so it could
    /// release the next holder's lock.
    pub fn is_idempotent(&self) -> bool {
        !matches!(self.action, Action::ForceRelease)
    }

    /// Whether the caller is waiting for the lock.
    pub fn waits(&self) -> bool {
        self.joins_queue() || matches!(self.action, Action::Heartbeat { .. })
    }

    /// Whether this operation and `other` can be in one run. See [`Self::write_header_to`].
    pub fn shares_header_with(&self, other: &Operation) -> bool {
        match (&self.action, &other.action) {
            (
                Action::Acquire { waiter, wait },
                Action::Acquire { waiter: other_waiter, wait: other_wait },
            ) => {
                (&waiter.owner, waiter.ttl, waiter.mode)
                    == (&other_waiter.owner, other_waiter.ttl, other_waiter.mode)
                    && wait_name(*wait) == wait_name(*other_wait)
                    && waiter.mixed_permits == other_waiter.mixed_permits
            }
            _ => self.name() == other.name(),
        }
    }

    /// The keys of the locks that the operation uses.
    pub fn keys(&self) -> impl Iterator<Item = &SharedStr> {
        let (wanted, own) = match &self.action {
            Action::AcquireAll { wanted } => (&**wanted, None),
            _ => (&[][..], Some(&self.key)),
        };
        wanted.iter().map(|(key, _)| key).chain(own)
    }

    /// The hash slot of the operation's keys, or `None` if they are in different slots.
    pub fn slot(&self) -> Option<Slot> {
        let mut slots = self.keys().map(|key| key::slot(key));
        let first = slots.next()?;
        slots.all(|slot| slot == first).then_some(first)
    }

    /// Whether the operation is sent in a command of its own.
    pub fn is_unbatched(&self) -> bool {
        match &self.action {
            Action::AcquireAll { wanted } => wanted.len() > MAX_BATCHED_LOCKS,
            action => matches!(action, Action::Command(_)),
        }
    }

    /// Appends the header of a run of `count` similar operations: their name and common arguments.
    pub fn write_header_to(&self, count: usize, command: &mut Cmd) {
        if count > 1 {
            command.arg(count);
        }
        command.arg(self.name());
        if let Action::Acquire { waiter, wait } = &self.action {
            write_terms(command.arg(&*waiter.owner), waiter).arg(wait_name(*wait));
        }
    }

    /// Appends the arguments that are not part of the run's header.
    pub fn write_to(&self, command: &mut Cmd) {
        match &self.action {
            Action::Acquire { waiter, wait } => {
                command.arg(&*waiter.id).arg(wait.poll_delay().map(milliseconds));
                if let Wait::PollAhead { waited, .. } = wait {
                    command.arg(milliseconds(*waited));
                }
            }
            Action::Release { id } => {
                command.arg(&**id);
            }
            Action::Extend { id, ttl } => {
                command.arg(&**id).arg(ttl.milliseconds().to_string());
            }
            Action::Steal { waiter, from: StealFrom::Holder { id, is_renewed } } => {
                let expiry = if *is_renewed { "exactly" } else { "at-least" };
                write_waiter(command, waiter).arg(&**id).arg(expiry);
            }
            Action::Steal { waiter, from: StealFrom::Anyone } => {
                write_waiter(command, waiter).arg("").arg("");
            }
            Action::Cancel { waiter } => {
                write_waiter(command, waiter);
            }
            Action::AcquireAll { wanted } => {
                if let Some((_, first)) = wanted.first() {
                    write_terms(command.arg(wanted.len()).arg(&*first.owner), first);
                }
                for (_, waiter) in wanted.iter() {
                    command.arg(&*waiter.id);
                }
            }
            Action::ForceRelease => {
                command.arg("").arg("").arg(0).arg("").arg("");
            }
            Action::Heartbeat { first, delay } => {
                write_waiter(command, first).arg(milliseconds(*delay).max(1));
            }
            Action::List { after } => {
                command.arg(after);
            }
            Action::Read | Action::Command(_) => {}
        }
    }

    /// Appends the whole operation in the format of `lua/classic/batch.lua` and
    /// `lua/migrating.lua`.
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
            Action::Heartbeat { .. } => {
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
                _ if waiter.mixed_permits => "mix",
                LockMode::Shared | LockMode::Permits(_) => "share",
            },
            Action::Steal { .. } | Action::ForceRelease => "steal",
            Action::AcquireAll { .. } => "all",
            Action::List { .. } => "list",
            Action::Release { .. } => "release",
            Action::Extend { ttl: Ttl::Exactly(_), .. } => "extend",
            Action::Extend { ttl: Ttl::AtLeast(_), .. } => "renew",
            Action::Cancel { .. } => "abandon",
            Action::Heartbeat { .. } => "beat",
            Action::Read | Action::Command(_) => "read",
        }
    }
}

fn wait_name(wait: Wait) -> &'static str {
    match wait {
        Wait::No => "try",
        Wait::JoinQueue => "join",
        Wait::LeaveQueue => "leave",
        Wait::Poll(_) => "poll",
        Wait::PollInQueue(_) => "poll-in-queue",
        Wait::PollAhead { .. } => "poll-ahead",
    }
}

fn write_waiter<'c>(command: &'c mut Cmd, waiter: &Waiter) -> &'c mut Cmd {
    write_terms(command.arg(&*waiter.id).arg(&*waiter.owner), waiter)
}

/// Appends the waiter's terms: `ttl`, or `ttl:capacity` for a shared lock.
fn write_terms<'c>(command: &'c mut Cmd, waiter: &Waiter) -> &'c mut Cmd {
    let ttl = milliseconds(waiter.ttl);
    match waiter.mode.capacity() {
        None => command.arg(ttl),
        Some(capacity) => command.arg(format!("{ttl}:{capacity}")),
    }
}

/// Whole milliseconds, capped at the largest integer that Lua represents exactly.
pub fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX).min(1 << 53)
}
