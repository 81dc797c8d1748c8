//! What a program should know besides the answers to its calls. A notice goes to one listener, once
//! in a process; an event goes to all.

use std::collections::HashSet;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Weak};
use std::time::Duration;

use crate::SharedStr;
use crate::task::lock;

/// Something about a server or its use that people should know. [`Warning::code`] is stable, the
/// text is not.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Warning {
    /// The server drops keys when its memory is full, and locks are among those it may drop.
    Eviction {
        /// Where it listens.
        server: String,
        /// Its `maxmemory-policy`.
        policy: String,
    },
    /// Much of a ttl had passed before the grant arrived.
    ShortTtl {
        /// The ttl.
        ttl: Duration,
        /// From the question to the answer.
        took: Duration,
    },
    /// The clock of a store was set.
    ClockStep {
        /// By how much, at least.
        by: Duration,
        /// Whether it was set forward.
        forward: bool,
    },
    /// A lock that is renewed is about to reach the longest time it may be held.
    MaxHold {
        /// Its key.
        key: SharedStr,
        /// The longest time it may be held.
        max_hold: Duration,
    },
    /// A lock that was renewed is not any more, because the program has dropped its handle.
    Dropped {
        /// Its key.
        key: SharedStr,
    },
}

impl Warning {
    /// The stable name of this notice, the `code` of a warning.
    pub fn code(&self) -> &'static str {
        match self {
            Warning::Eviction { .. } => "DIST_LOCK_EVICTION",
            Warning::ShortTtl { .. } => "DIST_LOCK_SHORT_TTL",
            Warning::ClockStep { .. } => "DIST_LOCK_CLOCK_STEP",
            Warning::MaxHold { .. } => "DIST_LOCK_MAX_HOLD",
            Warning::Dropped { .. } => "DIST_LOCK_DROPPED",
        }
    }

    /// What it is about: each notice is given once per subject.
    fn subject(&self) -> String {
        match self {
            Warning::Eviction { server, policy } => format!("{server} {policy}"),
            _ => String::new(),
        }
    }

    /// What it means for locks, and what can be done.
    pub fn advice(&self) -> &'static str {
        match self {
            Warning::Eviction { .. } => {
                "A lock that is dropped is free for others while its holder believes in it. Set \
                 maxmemory-policy to noeviction, or keep locks in a Redis of their own."
            }
            Warning::ShortTtl { .. } => {
                "What is left may be over before the work is done. Use a ttl of ten times what a grant \
                 takes, or more; and see whether the event loop is blocked at times."
            }
            Warning::ClockStep { .. } => {
                "A lock lives by that clock: set forward it ends leases early, while their holders \
                 believe in them; set back it keeps the locks of the dead. Have the clock of the Redis \
                 host slewed, not set, and those of the nodes of a Cluster agree."
            }
            Warning::MaxHold { .. } => {
                "It will not be renewed again: others get it when its ttl ends, even if the holder is only \
                 slow. Look at lock.signal, or raise maxHold."
            }
            Warning::Dropped { .. } => {
                "Others get it when its ttl ends, even if the work under it goes on. Keep the lock object \
                 until the lock is released, or use request(). Set autoExtend to false for a lock that is \
                 to end by itself."
            }
        }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Warning::Eviction { server, policy } => write!(
                f,
                "Redis at {server} may drop locks when its memory is full: its maxmemory-policy is {policy}"
            ),
            Warning::ShortTtl { ttl, took } => {
                let (ttl, took) = (ttl.as_millis(), took.as_millis());
                write!(
                    f,
                    "a lock with a ttl of {ttl} ms was granted {took} ms after it was asked for"
                )
            }
            Warning::ClockStep { by, forward } => {
                let direction = if *forward { "forward" } else { "back" };
                write!(f, "the clock of Redis was set {direction} by {} ms or more", by.as_millis())
            }
            Warning::MaxHold { key, max_hold } => {
                write!(f, "{key} is about to reach its maxHold of {} ms", max_hold.as_millis())
            }
            Warning::Dropped { key } => {
                write!(f, "{key} is not renewed any more: the program has dropped its lock object")
            }
        }
    }
}

/// Something that may happen again and again, for programs that monitor it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A server can be reached, or no longer.
    Connection {
        /// Where it listens.
        server: String,
        /// Whether it can be reached.
        is_connected: bool,
        /// Why it cannot.
        reason: Option<String>,
    },
}

/// Passes notices on to people, and events to programs.
pub trait DiagnosticsSink: Send + Sync {
    /// Passes `notice` on. Returns `false` if nobody is left who could get it.
    fn warning(self: Arc<Self>, notice: &Warning) -> bool;

    /// Passes `event` on.
    fn event(self: Arc<Self>, _event: &Event) {}
}

#[derive(Default)]
struct Said {
    /// In the order in which they began to listen.
    listeners: Vec<Weak<dyn DiagnosticsSink>>,
    notices: HashSet<(&'static str, String)>,
}

static SAID: LazyLock<Mutex<Said>> = LazyLock::new(Mutex::default);

/// Adds a listener, for as long as it lives. It gets all events, and the notices that no listener
/// before it passes on.
pub fn listen(listener: Weak<dyn DiagnosticsSink>) {
    let listeners = &mut said().listeners;
    listeners.retain(|listener| listener.strong_count() > 0);
    listeners.push(listener);
}

/// Gives `notice` to one listener, unless it was given before. If nobody passes it on, it does not
/// count as given.
pub fn warn(notice: Warning) {
    let name = (notice.code(), notice.subject());
    let mut said = said();
    if said.notices.contains(&name) {
        return;
    }
    let mut listeners = said.listeners.iter().filter_map(Weak::upgrade);
    if listeners.any(|listener| listener.warning(&notice)) {
        said.notices.insert(name);
    }
}

/// Gives `event` to all listeners.
pub fn publish(event: &Event) {
    let listeners: Vec<_> = said().listeners.iter().filter_map(Weak::upgrade).collect();
    listeners.into_iter().for_each(|listener| listener.event(event));
}

fn said() -> MutexGuard<'static, Said> {
    lock(&SAID)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    struct Listener {
        told: AtomicUsize,
        is_there: bool,
    }

    impl DiagnosticsSink for Listener {
        fn warning(self: Arc<Self>, _: &Warning) -> bool {
            self.told.fetch_add(1, Ordering::SeqCst);
            self.is_there
        }
    }

    fn listener(is_there: bool) -> Arc<Listener> {
        let listener = Arc::new(Listener { told: AtomicUsize::new(0), is_there });
        let weak: Weak<Listener> = Arc::downgrade(&listener);
        listen(weak);
        listener
    }

    fn tell_of(server: &str) {
        warn(Warning::Eviction { server: server.into(), policy: "allkeys-lru".into() });
    }

    #[test]
    fn a_notice_reaches_one_listener_once() {
        tell_of("one");
        drop(listener(true));
        let listeners = [false, true, true].map(listener);

        for server in ["one", "one", "other", "one"] {
            tell_of(server);
        }

        let told = listeners.map(|listener| listener.told.load(Ordering::SeqCst));
        assert_eq!(told, [2, 2, 0], "the first knows nobody, the second passes both on");
    }
}
