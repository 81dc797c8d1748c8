//! Checks of the processes' leases, of grant latency, and of leftover state.

use std::collections::HashMap;

use dist_lock::Backend;
use dist_lock::backend::SharedStr;
use dist_lock::lease::table::{End, Expiry};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::{Call, Checker, HEARTBEAT, SHORT_TTL, TICK, lock};

impl Checker {
    /// Checks the invariants that the passage of time alone can violate.
    pub fn check(&self, thoroughly: bool) {
        self.check_leases(None);
        let keys: Vec<SharedStr> = lock(&self.history).keys.keys().cloned().collect();
        for key in keys {
            let holders = self.holders(&key);
            lock(&self.history).record_holders(&key, holders, false);
        }
        self.check_grants();
        if thoroughly {
            self.check_leftovers();
        }
    }

    /// Guarantees 1 and 2: a process with a valid lease holds the lock, so no two do. Guarantee 6:
    /// a holder is notified of a loss. Checks one key, or all keys for `None`.
    pub(super) fn check_leases(&self, key: Option<&SharedStr>) {
        let mut history = lock(&self.history);
        let now = Instant::now();
        let history = &mut *history;
        let mut violations = Vec::new();
        let mut held: HashMap<SharedStr, Vec<SharedStr>> = HashMap::new();
        for (id, handle) in &mut history.handles {
            if handle.is_released || key.is_some_and(|key| handle.key != *key) {
                continue;
            }
            let Some(locker) = history.lockers.get(&handle.process) else { continue };
            // Reading the state would have a side effect: it ends a lock whose lease has expired.
            let left = locker.leases().validity(id).unwrap_or_default();
            if left.is_zero() {
                let since = *handle.lost_since.get_or_insert(now);
                if handle.reported_end.is_none() && now - since > TICK {
                    handle.reported_end = Some(End::Expired(Expiry::Ttl));
                    violations
                        .push(("6: a loss is reported in time", format!("{id} was not notified")));
                }
                continue;
            }
            if let Some(stolen) = handle.stolen {
                let is_disturbed = history
                    .disturbed
                    .get(&handle.process)
                    .is_some_and(|until| *until >= handle.got);
                if self.has_reliable_pubsub
                    && !is_disturbed
                    && now - stolen > self.heartbeat - HEARTBEAT
                {
                    let details = format!("{id} was revoked at {stolen:?}");
                    violations.push(("6: a revocation is reported", details));
                    handle.is_released = true;
                }
                continue;
            }
            let holders = held.entry(handle.key.clone()).or_insert_with(|| {
                self.holders(&handle.key).into_iter().map(|(holder, _)| holder).collect()
            });
            if !holders.contains(id) {
                let details = format!("{id} has {left:?} left, but {holders:?} has it");
                violations.push(("2: a valid lease holds the lock", details));
                handle.is_released = true;
            }
            if let Some(end) = handle.reported_end
                && !handle.extended
            {
                handle.is_released = true;
                violations
                    .push(("6: a reported loss is final", format!("{id}: {end:?}, {left:?} left")));
            }
        }
        for (guarantee, details) in violations {
            history.record_violation(guarantee, details);
        }
    }

    /// Guarantee 10: a waiter learns of its grant within one heartbeat, even if the message was
    /// lost.
    fn check_grants(&self) {
        let mut history = lock(&self.history);
        let now = Instant::now();
        let late: Vec<Call> = history
            .calls
            .iter()
            .filter(|call| call.ended.is_none() && call.ttl > SHORT_TTL)
            .filter(|call| call.granted.is_some_and(|at| now - at > self.heartbeat))
            .filter(|call| history.is_undisturbed(call.process, call.began))
            .cloned()
            .collect();
        for call in late {
            history
                .record_violation("10: a grant is noticed within a heartbeat", format!("{call:?}"));
            if let Some(number) = history.by_owner.get(&call.owner).copied() {
                history.calls[number].granted = None;
            }
        }
    }

    /// Guarantee 12: a call that ended without the lock leaves nothing behind after one heartbeat.
    fn check_leftovers(&self) {
        let mut history = lock(&self.history);
        let now = Instant::now();
        let backend = match &*lock(&self.memory) {
            Some((memory, _)) => format!("{memory:?}"),
            None => return,
        };
        let due: Vec<usize> = (0..history.calls.len())
            .filter(|number| {
                let call = &history.calls[*number];
                let is_due = call.ended.is_some_and(|ended| now - ended > self.heartbeat);
                !call.checked && !call.got && is_due
            })
            .collect();
        for number in due {
            let call = history.calls[number].clone();
            history.calls[number].checked = true;
            if history.is_undisturbed(call.process, call.began) && backend.contains(&*call.owner) {
                history.record_violation(
                    "12: a failed call leaves nothing behind",
                    format!("{call:?}"),
                );
            }
        }
    }

    /// Guarantee 12: nothing is left at the end of the run.
    pub fn check_nothing_is_left(&self) {
        let keys: Vec<SharedStr> = lock(&self.history).keys.keys().cloned().collect();
        let memory = lock(&self.memory);
        let Some((memory, observer)) = &*memory else { return };
        for key in keys {
            // Accessing a key evicts its expired entries.
            observer.release(&key, &"nobody".into()).now_or_never().unwrap().unwrap();
        }
        let backend = format!("{memory:?}");
        if !backend.contains("by_key: {}") {
            self.record_violation("12: at the end nothing is left", backend);
        }
        let history = lock(&self.history);
        let waiting =
            history.lockers.values().find(|it| format!("{it:?}").contains("owner: \"call"));
        let waiting = waiting.map(|locker| format!("{locker:?}"));
        drop(history);
        if let Some(waiting) = waiting {
            self.record_violation("12: no waiter outlives its call", waiting);
        }
    }
}
