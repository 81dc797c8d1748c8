//! Warnings and events that are not the result of any call.
//!
//! A warning goes to one sink, once per process. An event goes to all sinks. A line of the debug log
//! goes to one of the sinks that have enabled it.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, Weak};
use std::time::Duration;

use crate::SharedStr;
use crate::lock_mode::LockMode;
use crate::task::lock;

/// A risky server configuration or usage. [`Warning::code`] is stable; the message is not.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Warning {
    /// The server's eviction policy may evict locks when its memory is full.
    Eviction {
        /// The server's address.
        server: String,
        /// Its `maxmemory-policy`.
        policy: String,
    },
    /// Much of the TTL had elapsed before the grant arrived.
    ShortTtl {
        /// The requested TTL.
        ttl: Duration,
        /// The time from the request to the reply.
        took: Duration,
    },
    /// The server's clock jumped.
    ClockStep {
        /// The minimum size of the jump.
        by: Duration,
        /// Whether it jumped forward.
        forward: bool,
    },
    /// An automatically renewed lock is about to reach its `maxHold`.
    MaxHold {
        /// The lock's key.
        key: SharedStr,
        /// The longest time it may be held.
        max_hold: Duration,
    },
    /// A call with `mixedPermits` found its lock in use with another number of permits.
    MixedPermits {
        /// The lock's key.
        key: SharedStr,
        /// The client id of the calling manager.
        client: String,
        /// The mode of the call.
        requested: LockMode,
        /// The mode of the holders or waiters.
        existing: LockMode,
    },
    /// Renewal of a lock has stopped, because its JavaScript object was garbage-collected.
    Dropped {
        /// The lock's key.
        key: SharedStr,
    },
}

impl Warning {
    /// The stable `code` of the process warning.
    pub fn code(&self) -> &'static str {
        match self {
            Warning::Eviction { .. } => "DIST_LOCK_EVICTION",
            Warning::ShortTtl { .. } => "DIST_LOCK_SHORT_TTL",
            Warning::ClockStep { .. } => "DIST_LOCK_CLOCK_STEP",
            Warning::MaxHold { .. } => "DIST_LOCK_MAX_HOLD",
            Warning::MixedPermits { .. } => "DIST_LOCK_MIXED_PERMITS",
            Warning::Dropped { .. } => "DIST_LOCK_DROPPED",
        }
    }

    /// Each warning is emitted once per subject.
    fn subject(&self) -> String {
        match self {
            Warning::Eviction { server, policy } => format!("{server} {policy}"),
            Warning::MixedPermits { client, .. } => client.clone(),
            _ => String::new(),
        }
    }

    /// The consequence for locks, and the remedy.
    pub fn advice(&self) -> &'static str {
        match self {
            Warning::Eviction { .. } => {
                "Others can acquire an evicted lock while its holder is still working. Set \
                 maxmemory-policy to noeviction, or keep locks in a separate Redis."
            }
            Warning::ShortTtl { .. } => {
                "The lease may expire before the work is done. Use a ttl of at least ten times the \
                 acquire latency, and check whether the event loop is sometimes blocked. With \
                 renewal, maxHold also caps the ttl, so it may be the option to raise."
            }
            Warning::ClockStep { .. } => {
                "Locks expire by that clock. A forward jump expires them while their holders are still \
                 working, and a backward jump prolongs the locks of crashed holders. Configure NTP \
                 to slew the clock, and keep the clocks of Cluster nodes synchronized."
            }
            Warning::MaxHold { .. } => {
                "It will not be renewed again: others can acquire it when its ttl expires, even if the \
                 holder is only slow. Watch lock.signal, or raise maxHold."
            }
            Warning::MixedPermits { .. } => {
                "Callers with different numbers take turns, which costs concurrency. That is \
                 expected during a deploy; afterwards, use the same number everywhere."
            }
            Warning::Dropped { .. } => {
                "Others can acquire it when its ttl expires, even if the work continues. Keep the lock \
                 object until the lock is released, or use request(). Set autoExtend to false for a \
                 lock that should simply expire."
            }
        }
    }
}

impl std::fmt::Display for Warning {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Warning::Eviction { server, policy } => write!(
                f,
                "Redis at {server} may evict locks when its memory is full: its maxmemory-policy is {policy}"
            ),
            Warning::ShortTtl { ttl, took } => {
                let (ttl, took) = (ttl.as_millis(), took.as_millis());
                write!(
                    f,
                    "a lock with a ttl of {ttl} ms was granted {took} ms after it was requested"
                )
            }
            Warning::ClockStep { by, forward } => {
                let direction = if *forward { "forward" } else { "back" };
                write!(f, "the clock of Redis jumped {direction} by {} ms or more", by.as_millis())
            }
            Warning::MaxHold { key, max_hold } => {
                write!(f, "{key} is about to reach its maxHold of {} ms", max_hold.as_millis())
            }
            Warning::MixedPermits { key, requested, existing, .. } => {
                write!(f, "{key} was requested {requested}, but is in use {existing}")
            }
            Warning::Dropped { key } => {
                write!(f, "{key} is no longer renewed: its lock object was garbage-collected")
            }
        }
    }
}

/// A recurring event, for monitoring.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A server became reachable or unreachable.
    Connection {
        /// The server's address.
        server: String,
        /// Whether the server is reachable.
        is_connected: bool,
        /// Why the server is unreachable.
        reason: Option<String>,
    },
}

/// A receiver of warnings and events: in practice, one Node-API env.
pub trait DiagnosticsSink: Send + Sync {
    /// Emits `warning`. Returns `false` if this sink can no longer deliver it.
    fn warning(self: Arc<Self>, warning: &Warning) -> bool;

    /// Publishes `event`.
    fn event(self: Arc<Self>, _event: &Event) {}

    /// Prints a line of the debug log. Returns `false` if this sink can no longer deliver it.
    fn debug(self: Arc<Self>, _line: &str) -> bool {
        false
    }
}

#[derive(Default)]
struct Registry {
    /// In order of registration.
    sinks: Vec<Weak<dyn DiagnosticsSink>>,
    debug_sinks: Vec<Weak<dyn DiagnosticsSink>>,
    emitted: HashSet<(&'static str, String)>,
}

static REGISTRY: LazyLock<Mutex<Registry>> = LazyLock::new(Mutex::default);
static IS_DEBUG_ENABLED: AtomicBool = AtomicBool::new(false);

/// Registers a sink for as long as it lives. It receives all events, and the warnings that no
/// earlier sink delivers.
pub fn listen(sink: Weak<dyn DiagnosticsSink>) {
    let sinks = &mut registry().sinks;
    sinks.retain(|sink| sink.strong_count() > 0);
    sinks.push(sink);
}

/// Emits `warning` through one sink, unless it was emitted before. A warning that no sink delivers
/// does not count as emitted.
pub fn warn(warning: Warning) {
    let name = (warning.code(), warning.subject());
    let mut registry = registry();
    if registry.emitted.contains(&name) {
        return;
    }
    let mut sinks = registry.sinks.iter().filter_map(Weak::upgrade);
    if sinks.any(|sink| sink.warning(&warning)) {
        registry.emitted.insert(name);
    }
}

/// Publishes `event` to all sinks.
pub fn publish(event: &Event) {
    let sinks: Vec<_> = registry().sinks.iter().filter_map(Weak::upgrade).collect();
    sinks.into_iter().for_each(|sink| sink.event(event));
}

/// Enables the debug log. `sink` receives the lines that no earlier sink delivers.
pub fn enable_debug(sink: Weak<dyn DiagnosticsSink>) {
    let sinks = &mut registry().debug_sinks;
    sinks.retain(|sink| sink.strong_count() > 0);
    sinks.push(sink);
    IS_DEBUG_ENABLED.store(true, Ordering::Relaxed);
}

/// Whether the debug log is enabled.
pub fn is_debug_enabled() -> bool {
    IS_DEBUG_ENABLED.load(Ordering::Relaxed)
}

/// Writes a line to the debug log, if that is enabled. The line must contain no password and no lock
/// id. The sink sanitizes it.
pub fn debug(line: impl FnOnce() -> String) {
    if is_debug_enabled() {
        let line = line();
        let sinks: Vec<_> = registry().debug_sinks.iter().filter_map(Weak::upgrade).collect();
        sinks.into_iter().any(|sink| sink.debug(&line));
    }
}

fn registry() -> MutexGuard<'static, Registry> {
    lock(&REGISTRY)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    struct CountingSink {
        received: AtomicUsize,
        delivers: bool,
    }

    impl DiagnosticsSink for CountingSink {
        fn warning(self: Arc<Self>, _: &Warning) -> bool {
            self.received.fetch_add(1, Ordering::SeqCst);
            self.delivers
        }
    }

    fn sink(delivers: bool) -> Arc<CountingSink> {
        let sink = Arc::new(CountingSink { received: AtomicUsize::new(0), delivers });
        let weak: Weak<CountingSink> = Arc::downgrade(&sink);
        listen(weak);
        sink
    }

    fn warn_about(server: &str) {
        warn(Warning::Eviction { server: server.into(), policy: "allkeys-lru".into() });
    }

    #[test]
    fn a_disabled_debug_log_formats_nothing() {
        debug(|| panic!("the line was formatted"));
    }

    #[test]
    fn a_warning_reaches_one_sink_once() {
        warn_about("one");
        drop(sink(true));
        let sinks = [false, true, true].map(sink);

        for server in ["one", "one", "other", "one"] {
            warn_about(server);
        }

        let received = sinks.map(|sink| sink.received.load(Ordering::SeqCst));
        assert_eq!(
            received,
            [2, 2, 0],
            "the first sink cannot deliver, and the second delivers both"
        );
    }
}
