//! The invariant checker of the simulation.
//!
//! It observes the backend's operations and each process's leases, and checks them against the
//! numbered guarantees in `docs/guarantees.md`.

mod invariants;
mod history;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use dist_lock::backend::memory::{Client, Memory};
use dist_lock::backend::{Holder, LockMode, SharedStr, Token};
use dist_lock::lease::table::End;
use dist_lock::{Backend, Lock, Locker};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::network::{Audit, Fact, Operation, Process, Weather};

/// The maximum interval between two heartbeats.
const BEAT: Duration = Duration::from_secs(1);
/// The granularity of timers.
const TICK: Duration = Duration::from_millis(5);

/// A crashed process blocks nobody after this time. It covers the liveness timeout and a last
/// request in flight.
const FORGOTTEN: Duration = Duration::from_secs(4);

/// The longest TTL for which the provisional grant is shorter than usual.
const SHORT: Duration = Duration::from_secs(2);

/// The violated guarantees, and statistics of the run.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Report {
    pub broken: Vec<String>,
    pub steps: usize,
    pub grants: usize,
    pub hand_offs: usize,
    /// Handoffs of a shared lock or a permit.
    pub shares: usize,
    pub losses: usize,
    pub calls: usize,
}

/// Checks the guarantees while the simulation runs.
pub struct Witness {
    memory: Mutex<Option<(Arc<Memory>, Client)>>,
    seen: Mutex<Seen>,
    /// The heartbeat interval plus the network's round-trip time.
    beat: Duration,
    /// Whether messages are neither lost nor delayed.
    hears: bool,
}

#[derive(Default)]
struct Seen {
    report: Report,
    beat: Duration,
    /// When each crashed process died.
    dead: HashMap<usize, Instant>,
    began: Option<Instant>,
    traces: bool,
    lockers: HashMap<usize, Arc<Locker<Process>>>,
    /// When the last fault that affected each process ended.
    disturbed: HashMap<usize, Instant>,
    calls: Vec<Call>,
    by_owner: HashMap<SharedStr, usize>,
    handles: HashMap<SharedStr, Handle>,
    keys: HashMap<SharedStr, Key>,
    /// The fencing token of each lock id that was ever granted.
    tokens: HashMap<SharedStr, Token>,
    /// When each revoked lock was revoked.
    stolen: HashMap<SharedStr, Instant>,
    /// The call behind each lock that was granted from the queue.
    granted: HashMap<SharedStr, usize>,
}

/// The observed state of one key.
#[derive(Default)]
struct Key {
    holders: Vec<SharedStr>,
    last_token: Token,
    /// The waiters in queue order, each with its call and the time when it joined.
    queue: Vec<(SharedStr, usize, Instant)>,
    /// Since when the lock has been free, or had spare capacity, although there is a waiter.
    idle: Option<Instant>,
    /// Whether version 2 processes have used this key.
    met_version_2: bool,
}

/// One call of `acquire`.
#[derive(Debug, Clone)]
struct Call {
    process: usize,
    owner: SharedStr,
    ttl: Duration,
    sharing: LockMode,
    began: Instant,
    ended: Option<Instant>,
    got: bool,
    /// When the backend granted the lock.
    granted: Option<Instant>,
    checked: bool,
}

/// A lock that was returned to a caller.
struct Handle {
    process: usize,
    key: SharedStr,
    /// The holder has given the lock up, so it may be gone from the backend.
    let_go: bool,
    /// The holder has extended the lock, which can revive an expired lease.
    extended: bool,
    /// When the handle was dropped, which stops renewal.
    dropped: Option<Instant>,
    lost_since: Option<Instant>,
    told: Option<End>,
    got: Instant,
    /// When the lock was revoked.
    stolen: Option<Instant>,
}

impl Witness {
    /// Creates a checker whose time bounds allow for these worst-case conditions.
    pub fn new(weather: Weather) -> Arc<Self> {
        let beat = BEAT + 4 * weather.delay + 2 * TICK;
        let hears = weather.lost_messages == 0 && weather.late_messages == 0;
        let traces = std::env::var_os("TRACE").is_some();
        let seen = Seen { began: Some(Instant::now()), beat, traces, ..Seen::default() };
        Arc::new(Witness { memory: Mutex::default(), seen: Mutex::new(seen), beat, hears })
    }

    pub fn observe(&self, memory: &Arc<Memory>) {
        *lock(&self.memory) = Some((memory.clone(), memory.clone().client()));
    }

    /// Records that a process has started.
    pub fn begins(&self, process: usize, locker: Arc<Locker<Process>>) {
        let mut seen = lock(&self.seen);
        seen.lockers.insert(process, locker);
        seen.disturbed.insert(process, Instant::now());
    }

    /// Records that a process has crashed. Its leases are no longer checked.
    pub fn dies(&self, process: usize) {
        let mut seen = lock(&self.seen);
        seen.lockers.remove(&process);
        seen.dead.insert(process, Instant::now());
        seen.handles.retain(|_, handle| handle.process != process);
    }

    /// Records the start of a call, and returns the call's number.
    pub fn calls(
        &self,
        process: usize,
        owner: &SharedStr,
        ttl: Duration,
        sharing: LockMode,
    ) -> usize {
        let mut seen = lock(&self.seen);
        let call = Call {
            process,
            owner: owner.clone(),
            ttl,
            sharing,
            began: Instant::now(),
            ended: None,
            got: false,
            granted: None,
            checked: false,
        };
        seen.calls.push(call);
        let number = seen.calls.len() - 1;
        seen.by_owner.insert(owner.clone(), number);
        seen.report.calls += 1;
        number
    }

    /// Records that a call has returned a lock.
    pub fn got(self: &Arc<Self>, call: usize, key: &SharedStr, locked: &Lock) {
        let mut seen = lock(&self.seen);
        let now = Instant::now();
        seen.calls[call].ended = Some(now);
        seen.calls[call].got = true;
        let process = seen.calls[call].process;
        if let (Some(token), Some(known)) = (locked.token, seen.tokens.get(&locked.id))
            && token != *known
        {
            let words = format!("{} was returned token {token} but has {known} in the backend", locked.id);
            seen.breaks("4: a grant has one token", words);
        }
        let handle = Handle {
            process,
            key: key.clone(),
            let_go: false,
            extended: false,
            dropped: None,
            lost_since: None,
            told: None,
            got: now,
            stolen: None,
        };
        // The lock may have been revoked before the grant reached its holder.
        let is_held = seen.keys.get(key).is_some_and(|key| key.holders.contains(&locked.id));
        let stolen = seen.stolen.get(&locked.id).copied();
        let handle = Handle { stolen: stolen.filter(|_| !is_held), ..handle };
        seen.handles.insert(locked.id.clone(), handle);
        let locker = seen.lockers[&process].clone();
        drop(seen);
        let (witness, id) = (self.clone(), locked.id.clone());
        locker.watch(&locked.id, Box::new(move |end| witness.told(&id, end)));
    }

    /// Records that a call has ended without a lock.
    pub fn ended(&self, call: usize) {
        lock(&self.seen).calls[call].ended = Some(Instant::now());
    }

    /// Records that the holder is giving the lock up, so it may be gone from now on.
    pub fn lets_go(&self, id: &SharedStr) {
        if let Some(handle) = lock(&self.seen).handles.get_mut(id) {
            handle.let_go = true;
        }
    }

    /// Records that the holder is extending the lock.
    pub fn extends(&self, id: &SharedStr) {
        if let Some(handle) = lock(&self.seen).handles.get_mut(id) {
            handle.extended = true;
        }
    }

    /// Records that the last handle of the lock was dropped.
    pub fn drops(&self, id: &SharedStr) {
        if let Some(handle) = lock(&self.seen).handles.get_mut(id) {
            handle.dropped = Some(Instant::now());
        }
    }

    fn told(&self, id: &SharedStr, end: End) {
        let mut seen = lock(&self.seen);
        let Some(handle) = seen.handles.get_mut(id) else { return };
        let before = handle.told.replace(end);
        if before.is_some() {
            seen.breaks("6: a loss is reported once", format!("{id}: {before:?}, then {end:?}"));
        } else if end != End::Released {
            seen.report.losses += 1;
        }
    }

    /// Records a violation that the test has detected itself.
    pub fn breaks(&self, promise: &str, words: String) {
        lock(&self.seen).breaks(promise, words);
    }

    pub fn meets_version_2(&self, key: &SharedStr) {
        lock(&self.seen).keys.entry(key.clone()).or_default().met_version_2 = true;
    }

    pub fn report(&self) -> Report {
        lock(&self.seen).report.clone()
    }

    pub fn has_failed(&self) -> bool {
        !lock(&self.seen).report.broken.is_empty()
    }

    /// Drops the lockers, whose references would keep the network alive.
    pub fn end(&self) {
        lock(&self.seen).lockers.clear();
        *lock(&self.memory) = None;
    }

    /// Returns the id and owner of each holder of the key, in token order.
    fn holders(&self, key: &SharedStr) -> Vec<(SharedStr, SharedStr)> {
        owners(&self.listed(key))
    }

    fn listed(&self, key: &SharedStr) -> Vec<Holder> {
        let memory = lock(&self.memory);
        let Some((_, observer)) = memory.as_ref() else { return Vec::new() };
        let keys = std::slice::from_ref(key);
        let listed = observer.list(keys).now_or_never().expect("the memory backend is always ready");
        listed.expect("memory does not fail").swap_remove(0).holders
    }
}

/// Returns the id and owner of each holder.
fn owners(listed: &[Holder]) -> Vec<(SharedStr, SharedStr)> {
    let owner = |one: &Holder| one.owner.as_deref().unwrap_or_default().into();
    listed.iter().map(|one| (one.id.as_str().into(), owner(one))).collect()
}

impl Audit for Witness {
    fn before(&self, key: &SharedStr) {
        // The lock may have expired since the last operation.
        let holders = self.holders(key);
        lock(&self.seen).note_holders(key, holders, false);
    }

    fn step(&self, step: &Operation, fact: &Fact) {
        let listed = self.listed(&step.key);
        let holders = owners(&listed);
        // Include holders whose token was in no reply or message.
        let of_holder = |one: &Holder| Some((SharedStr::from(one.id.as_str()), one.token?));
        let mut tokens = fact.tokens.clone();
        tokens.extend(listed.iter().filter_map(of_holder));
        let mut seen = lock(&self.seen);
        seen.report.steps += 1;
        seen.trace(|| format!("{step:?}: {fact:?}, then {holders:?} have it"));
        let last = seen.tokens.get(&step.id).copied();
        let is_newer = |(id, token): &(SharedStr, Token)| *id == step.id && Some(*token) > last;
        if step.name == "all" && tokens.iter().any(is_newer) {
            // A multi-lock has one token, which replaces a token that the queue granted earlier.
            seen.tokens.remove(&step.id);
        }
        seen.note_tokens(&step.key, tokens);
        seen.note_step(step, fact, &holders);
        seen.note_holders(&step.key, holders, step.name == "steal" || step.polls);
        drop(seen);
        self.check_beliefs(Some(&step.key));
    }

    fn disturbed(&self, process: usize, until: Instant) {
        let mut seen = lock(&self.seen);
        seen.trace(|| {
            format!("process {process} is disturbed, {:?} longer", until - Instant::now())
        });
        let before = seen.disturbed.entry(process).or_insert(until);
        *before = until.max(*before);
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}
