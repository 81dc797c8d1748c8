//! Checks of the processes' leases, of grant latency, and of leftover state.

use std::collections::HashMap;

use dist_lock::Backend;
use dist_lock::backend::SharedStr;
use dist_lock::lease::table::End;
use futures_util::FutureExt;
use tokio::time::Instant;

use super::{BEAT, Call, SHORT, TICK, Witness, lock};

impl Witness {
    /// Checks the invariants that the passage of time alone can violate.
    pub fn look(&self, thoroughly: bool) {
        self.check_beliefs(None);
        let keys: Vec<SharedStr> = lock(&self.seen).keys.keys().cloned().collect();
        for key in keys {
            let holders = self.holders(&key);
            lock(&self.seen).note_holders(&key, holders, false);
        }
        self.check_grants();
        if thoroughly {
            self.check_leftovers();
        }
    }

    /// Guarantees 1 and 2: a process with a valid lease holds the lock, so no two do. Guarantee 6:
    /// a holder is notified of a loss. Checks one key, or all keys for `None`.
    pub(super) fn check_beliefs(&self, key: Option<&SharedStr>) {
        let mut seen = lock(&self.seen);
        let now = Instant::now();
        let seen = &mut *seen;
        let mut broken = Vec::new();
        let mut held: HashMap<SharedStr, Vec<SharedStr>> = HashMap::new();
        for (id, handle) in &mut seen.handles {
            if handle.let_go || key.is_some_and(|key| handle.key != *key) {
                continue;
            }
            let Some(locker) = seen.lockers.get(&handle.process) else { continue };
            // Reading the state would have a side effect: it ends a lock whose lease has expired.
            let left = locker.leases().validity(id).unwrap_or_default();
            if left.is_zero() {
                let since = *handle.lost_since.get_or_insert(now);
                if handle.told.is_none() && now - since > TICK {
                    handle.told = Some(End::Expired);
                    broken.push(("6: a loss is reported in time", format!("{id} was not notified")));
                }
                continue;
            }
            if let Some(stolen) = handle.stolen {
                let is_disturbed =
                    seen.disturbed.get(&handle.process).is_some_and(|until| *until >= handle.got);
                if self.hears && !is_disturbed && now - stolen > self.beat - BEAT {
                    let words = format!("{id} was revoked at {stolen:?}");
                    broken.push(("6: a revocation is reported", words));
                    handle.let_go = true;
                }
                continue;
            }
            let holders = held.entry(handle.key.clone()).or_insert_with(|| {
                self.holders(&handle.key).into_iter().map(|(holder, _)| holder).collect()
            });
            if !holders.contains(id) {
                let words = format!("{id} has {left:?} left, but {holders:?} has it");
                broken.push(("2: a valid lease holds the lock", words));
                handle.let_go = true;
            }
            if let Some(end) = handle.told
                && !handle.extended
            {
                handle.let_go = true;
                broken.push((
                    "6: a reported loss is final",
                    format!("{id}: {end:?}, {left:?} left"),
                ));
            }
        }
        for (promise, words) in broken {
            seen.breaks(promise, words);
        }
    }

    /// Guarantee 10: a waiter learns of its grant within one heartbeat, even if the message was
    /// lost.
    fn check_grants(&self) {
        let mut seen = lock(&self.seen);
        let now = Instant::now();
        let late: Vec<Call> = seen
            .calls
            .iter()
            .filter(|call| call.ended.is_none() && call.ttl > SHORT)
            .filter(|call| call.granted.is_some_and(|at| now - at > self.beat))
            .filter(|call| seen.is_undisturbed(call.process, call.began))
            .cloned()
            .collect();
        for call in late {
            seen.breaks("10: a grant is noticed within a heartbeat", format!("{call:?}"));
            if let Some(number) = seen.by_owner.get(&call.owner).copied() {
                seen.calls[number].granted = None;
            }
        }
    }

    /// Guarantee 12: a call that ended without the lock leaves nothing behind after one heartbeat.
    fn check_leftovers(&self) {
        let mut seen = lock(&self.seen);
        let now = Instant::now();
        let store = match &*lock(&self.memory) {
            Some((memory, _)) => format!("{memory:?}"),
            None => return,
        };
        let due: Vec<usize> = (0..seen.calls.len())
            .filter(|number| {
                let call = &seen.calls[*number];
                let is_due = call.ended.is_some_and(|ended| now - ended > self.beat);
                !call.checked && !call.got && is_due
            })
            .collect();
        for number in due {
            let call = seen.calls[number].clone();
            seen.calls[number].checked = true;
            if seen.is_undisturbed(call.process, call.began) && store.contains(&*call.owner) {
                seen.breaks("12: a failed call leaves nothing behind", format!("{call:?}"));
            }
        }
    }

    /// Guarantee 12: nothing is left at the end of the run.
    pub fn check_nothing_is_left(&self) {
        let keys: Vec<SharedStr> = lock(&self.seen).keys.keys().cloned().collect();
        let memory = lock(&self.memory);
        let Some((memory, observer)) = &*memory else { return };
        for key in keys {
            // Accessing a key evicts its expired entries.
            observer.release(&key, &"nobody".into()).now_or_never().unwrap().unwrap();
        }
        let store = format!("{memory:?}");
        if !store.contains("by_key: {}") {
            self.breaks("12: at the end nothing is left", store);
        }
        let seen = lock(&self.seen);
        let waiting = seen.lockers.values().find(|it| format!("{it:?}").contains("owner: \"call"));
        let waiting = waiting.map(|locker| format!("{locker:?}"));
        drop(seen);
        if let Some(waiting) = waiting {
            self.breaks("12: no waiter outlives its call", waiting);
        }
    }
}
