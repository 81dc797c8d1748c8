//! The configuration of a simulation run.

use std::time::Duration;

use crate::support::network::{Bug, Conditions};
use crate::support::rng::Rng;

/// The workload and the faults of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub duration: Duration,
    pub processes: usize,
    pub callers: usize,
    pub conditions: Conditions,
    /// Processes crash and new ones start.
    pub crashes: bool,
    /// Processes stall or lose their subscriptions, and the backend has outages.
    pub faults: bool,
    pub version_2: bool,
    pub has_queue: bool,
    pub has_pubsub: bool,
    /// Callers also use shared locks and semaphores.
    pub shares: bool,
    /// Callers disagree about the number of permits, and set `mixed_permits`.
    pub mixed_permits: bool,
    /// Locks are sometimes stolen, adopted or force-released.
    pub steals: bool,
    /// Some callers acquire two locks atomically, or two or three sequentially.
    pub multi_locks: bool,
    /// Some locks have a minimum hold time.
    pub min_holds: bool,
    /// Some locks have a stall limit, and holders sometimes block their event loop.
    pub stalls: bool,
    pub bug: Option<Bug>,
    /// Processes connect over real sockets with the Redis protocol.
    pub uses_redis_protocol: bool,
}

impl Plan {
    pub fn of(rng: &mut Rng) -> Self {
        let delay = Duration::from_millis(rng.one_of(&[0, 1, 5]));
        let reliable = Conditions { delay, ..Conditions::RELIABLE };
        let faulty = Conditions {
            delay: Duration::from_millis(rng.one_of(&[1, 10, 50])),
            wake_up: Duration::from_millis(rng.one_of(&[0, 0, 2])),
            refused: rng.one_of(&[0, 5, 30]),
            broken: rng.one_of(&[0, 5, 50]),
            silent: rng.one_of(&[0, 1, 20]),
            lost_messages: rng.one_of(&[0, 50, 300]),
            late_messages: rng.one_of(&[0, 50, 200]),
            message_delay: Duration::from_millis(rng.one_of(&[100, 1000, 4000])),
            duplicated_messages: rng.one_of(&[0, 100]),
            reorders_across_connections: true,
        };
        let lossy = Conditions {
            lost_messages: rng.one_of(&[50, 300, 1000]),
            duplicated_messages: 50,
            ..reliable
        };
        let kind = rng.below(4);
        let has_queue = !rng.per_mille(100);
        Plan {
            duration: Duration::from_secs(40),
            processes: 3 + rng.below(3) as usize,
            callers: 2 + rng.below(4) as usize,
            conditions: match kind {
                0 => reliable,
                1 => lossy,
                _ => faulty,
            },
            crashes: kind != 0 && rng.per_mille(600),
            faults: kind >= 2,
            version_2: rng.per_mille(250),
            has_queue,
            has_pubsub: true,
            mixed_permits: rng.per_mille(300),
            shares: has_queue && rng.per_mille(700),
            steals: has_queue && rng.per_mille(300),
            multi_locks: has_queue && rng.per_mille(500),
            min_holds: rng.per_mille(600),
            stalls: rng.per_mille(400),
            bug: None,
            uses_redis_protocol: false,
        }
    }

    /// A random plan in which no process may publish or subscribe.
    pub fn without_pubsub(rng: &mut Rng) -> Self {
        Plan { has_queue: true, has_pubsub: false, steals: false, ..Plan::of(rng) }
    }

    /// A random plan over real sockets, where a message is lost only when its connection breaks.
    pub fn over_connections(rng: &mut Rng) -> Self {
        let plan = Plan { has_queue: true, uses_redis_protocol: true, ..Plan::of(rng) };
        let conditions = Conditions {
            delay: plan.conditions.delay.max(Duration::from_millis(5)),
            lost_messages: 0,
            late_messages: 0,
            duplicated_messages: 0,
            ..plan.conditions
        };
        Plan { conditions, ..plan }
    }
}
