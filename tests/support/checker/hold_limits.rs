//! Checks of the minimum hold time and the stall limit, based only on what the backend executes.

use std::collections::HashMap;
use std::ops::Range;
use std::time::Duration;

use dist_lock::backend::SharedStr;
use tokio::time::Instant;

use super::{Checker, History, Operation, TICK, lock};

/// The shortest time between two checks of an event loop.
const MIN_STALL_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct HoldLimits {
    /// The locks that the backend has, each with the time of its grant and its minimum hold time.
    /// That time is zero until a caller receives the lock. Records outlive a crash of the holder.
    held: HashMap<SharedStr, (Instant, Duration)>,
    /// When the renewal of each lock must be paused.
    pauses: HashMap<SharedStr, Range<Instant>>,
}

impl Checker {
    /// Records the minimum hold time of a lock that a caller has received.
    pub fn record_min_hold(&self, id: &SharedStr, min_hold: Duration) {
        if let Some(held) = lock(&self.history).hold_limits.held.get_mut(id) {
            held.1 = min_hold;
        }
    }

    /// Records that the holder of a lock with this `max_stall` blocks its event loop from now on.
    pub fn record_stall(&self, id: &SharedStr, max_stall: Duration, duration: Duration) {
        let now = Instant::now();
        let noticed = now + max_stall + (max_stall / 8).max(MIN_STALL_CHECK_INTERVAL) + TICK;
        lock(&self.history).hold_limits.pauses.insert(id.clone(), noticed..now + duration);
    }
}

impl History {
    /// Guarantee 18: only a revocation removes a holder before its minimum hold time has passed, so
    /// nobody else can take its place.
    pub(super) fn check_min_holds(
        &mut self,
        before: &[SharedStr],
        holders: &[(SharedStr, SharedStr)],
    ) {
        let now = Instant::now();
        for (id, _) in holders {
            self.hold_limits.held.entry(id.clone()).or_insert((now, Duration::ZERO));
        }
        for id in before.iter().filter(|id| holders.iter().all(|(holder, _)| holder != *id)) {
            let Some((granted, min_hold)) = self.hold_limits.held.remove(id) else { continue };
            if now + TICK < granted + min_hold && self.stolen.get(id) != Some(&now) {
                let details = format!("{id} is gone after {:?} of {min_hold:?}", now - granted);
                self.record_violation("18: minimum hold", details);
            }
        }
    }

    /// Guarantee 13: no renewal is sent while the event loop is blocked beyond the stall limit.
    pub(super) fn check_renewal_pause(&mut self, operation: &Operation) {
        let pause = self.hold_limits.pauses.get(&operation.id);
        if operation.name == "extend"
            && pause.is_some_and(|pause| pause.contains(&operation.requested))
        {
            self.record_violation("13: renewal pauses", format!("{operation:?}"));
        }
    }
}
