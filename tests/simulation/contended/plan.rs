//! The configuration of a simulation run.

use std::time::Duration;

use crate::support::rng::Chance;
use crate::support::network::{Lie, Weather};

/// The workload and the faults of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    pub lasts: Duration,
    pub processes: usize,
    pub callers: usize,
    pub weather: Weather,
    /// Processes crash and new ones start.
    pub crashes: bool,
    /// Processes stall or lose their subscriptions, and the backend has outages.
    pub trouble: bool,
    pub version_2: bool,
    pub has_queue: bool,
    /// Callers also use shared locks and semaphores.
    pub shares: bool,
    /// Locks are sometimes stolen or force-released.
    pub steals: bool,
    /// Some callers acquire two locks, atomically or sequentially.
    pub several: bool,
    pub lie: Option<Lie>,
    /// Processes connect over real sockets with the Redis protocol.
    pub speaks: bool,
}

impl Plan {
    pub fn of(chance: &mut Chance) -> Self {
        let delay = Duration::from_millis(chance.one_of(&[0, 1, 5]));
        let fair = Weather { delay, ..Weather::FAIR };
        let foul = Weather {
            delay: Duration::from_millis(chance.one_of(&[1, 10, 50])),
            wake_up: Duration::from_millis(chance.one_of(&[0, 0, 2])),
            refused: chance.one_of(&[0, 5, 30]),
            broken: chance.one_of(&[0, 5, 50]),
            silent: chance.one_of(&[0, 1, 20]),
            lost_messages: chance.one_of(&[0, 50, 300]),
            late_messages: chance.one_of(&[0, 50, 200]),
            message_delay: Duration::from_millis(chance.one_of(&[100, 1000, 4000])),
            doubled_messages: chance.one_of(&[0, 100]),
            keeps: true,
        };
        let lossy = Weather {
            lost_messages: chance.one_of(&[50, 300, 1000]),
            doubled_messages: 50,
            ..fair
        };
        let kind = chance.below(4);
        let has_queue = !chance.per_mille(100);
        Plan {
            lasts: Duration::from_secs(40),
            processes: 3 + chance.below(3) as usize,
            callers: 2 + chance.below(4) as usize,
            weather: match kind {
                0 => fair,
                1 => lossy,
                _ => foul,
            },
            crashes: kind != 0 && chance.per_mille(600),
            trouble: kind >= 2,
            version_2: chance.per_mille(250),
            has_queue,
            shares: has_queue && chance.per_mille(700),
            steals: has_queue && chance.per_mille(300),
            several: has_queue && chance.per_mille(500),
            lie: None,
            speaks: false,
        }
    }

    /// A random plan over real sockets, where a message is lost only when its connection breaks.
    pub fn over_connections(chance: &mut Chance) -> Self {
        let plan = Plan { has_queue: true, speaks: true, ..Plan::of(chance) };
        let weather = Weather {
            delay: plan.weather.delay.max(Duration::from_millis(5)),
            lost_messages: 0,
            late_messages: 0,
            doubled_messages: 0,
            ..plan.weather
        };
        Plan { weather, ..plan }
    }
}
