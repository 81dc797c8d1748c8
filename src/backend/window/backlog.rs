//! The requests that wait for room in a window, and the order in which they are admitted.
//!
//! 1. Renewals come first, by the expiry of their leases.
//! 2. Extensions, urgent releases, follow-ups and resumed calls come next.
//! 3. Calls and other releases go in call order.
//!
//! **Requests for one key keep their order.** A request whose turn has come passes it to an earlier
//! one for the same key. There are two exceptions, which change no result. Renewals and follow-ups
//! overtake everything. Releases and extensions overtake acquires that would wait for the lock anyway.
//!
//! **A saturated window sends no call that is about to give up.** The oldest call always is, and the
//! server would execute nothing but attempts and their rollbacks. So a call needs the time for a round
//! trip. Once calls have given up in the backlog, it needs half of their time limit, because it may
//! also have to wait for its lock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::backend::SharedStr;
use crate::error::{Cause, Error, Result};

/// How urgent a request is.
#[derive(Debug, Clone, Copy)]
pub enum Priority {
    /// The renewal of a lease that expires at this time.
    Renewal(Instant),
    /// An extension that the holder requested.
    Extension,
    /// A release, or a list's final extension. It is urgent from this time on, or if calls wait for its key.
    Deferred(Instant),
    /// A request about an attempt that the server already knows: a heartbeat, the confirmation of a
    /// handoff, or a rollback.
    FollowUp,
    /// A later lock of a list, or the retry of an expired grant: urgent, but limited and ordered like a call.
    Resumed,
    /// Any other request.
    Call(Call),
}

/// The terms of a [`Priority::Call`].
#[derive(Debug, Clone, Copy)]
pub struct Call {
    /// Its position in call order.
    pub started: Instant,
    /// How long after that it gives up, if that is known.
    pub timeout: Option<Duration>,
    /// Whether it is an acquire that waits for a busy lock.
    pub waits: bool,
}

impl Priority {
    /// A call that starts now, and has no timeout.
    pub fn call() -> Self {
        Priority::Call(Call { started: Instant::now(), timeout: None, waits: false })
    }

    pub(super) fn lane(self) -> Lane {
        match self {
            Priority::Renewal(_) => Lane::Renewal,
            Priority::Extension => Lane::Extension,
            Priority::Deferred(_) => Lane::Deferred,
            Priority::FollowUp => Lane::FollowUp,
            Priority::Resumed => Lane::Resumed,
            Priority::Call(_) => Lane::Call,
        }
    }
}

/// The kinds of [`Priority`], each of which has its own queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    Renewal,
    Extension,
    Deferred,
    FollowUp,
    Resumed,
    Call,
}

pub const LANES: [Lane; 6] =
    [Lane::Renewal, Lane::Extension, Lane::Deferred, Lane::FollowUp, Lane::Resumed, Lane::Call];

/// Numbers the entries in the order of their arrival.
pub type Number = u64;

/// Whether each lane may send.
type Open = [bool; LANES.len()];

/// A position in a lane.
type Rank = (Instant, Number);

#[derive(Debug)]
struct Entry {
    keys: Box<[SharedStr]>,
    priority: Priority,
    submitted: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Waiting(oneshot::Sender<Result<()>>),
    /// Admitted in a turn of this lane. It blocks later requests for its keys until it is sent.
    Admitted(Lane),
}

impl Entry {
    fn rank(&self, number: Number) -> Rank {
        match self.priority {
            Priority::Renewal(at) | Priority::Deferred(at) => (at, number),
            Priority::Call(call) => (call.started, number),
            _ => (self.submitted, number),
        }
    }

    fn waits_for_lock(&self) -> bool {
        matches!(self.priority, Priority::Call(Call { waits: true, .. }))
    }
}

/// The requests that have not been sent yet.
#[derive(Debug, Default)]
pub struct Backlog {
    entries: BTreeMap<Number, Entry>,
    /// The entries that have not been admitted.
    lanes: [BTreeSet<Rank>; LANES.len()],
    /// All entries, by key and by [`Entry::waits_for_lock`].
    by_key: BTreeSet<(SharedStr, bool, Number)>,
    next_number: Number,
    /// The timeout of the last call that timed out here, until no call waits any more.
    missed_timeout: Duration,
    /// Likewise the age of the last call that was aborted, which reveals the time limit of its signal.
    abort_age: Option<Duration>,
}

impl Backlog {
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a call waits for its admission.
    pub fn has_calls(&self) -> bool {
        !self.lanes[Lane::Call as usize].is_empty()
    }

    /// Adds a request, whose admission or failure is sent to `sender`.
    pub fn push(
        &mut self,
        keys: &[SharedStr],
        priority: Priority,
        now: Instant,
        sender: oneshot::Sender<Result<()>>,
    ) -> Number {
        let number = self.next_number;
        self.next_number += 1;
        let priority = match priority {
            Priority::Deferred(_) if self.first_for(keys, true).is_some() => {
                Priority::Deferred(now)
            }
            priority => priority,
        };
        let stage = Stage::Waiting(sender);
        let entry = Entry { keys: keys.into(), priority, submitted: now, stage };
        self.lanes[priority.lane() as usize].insert(entry.rank(number));
        self.by_key.extend(keys.iter().map(|key| (key.clone(), entry.waits_for_lock(), number)));
        self.entries.insert(number, entry);
        number
    }

    /// Removes an entry. Returns the lane that admitted it, if any, and its keys.
    pub fn remove(&mut self, number: Number) -> Option<(Option<Lane>, Box<[SharedStr]>)> {
        let Entry { stage, keys, .. } = self.take(number)?;
        Some((if let Stage::Admitted(lane) = stage { Some(lane) } else { None }, keys))
    }

    fn take(&mut self, number: Number) -> Option<Entry> {
        let entry = self.entries.remove(&number)?;
        self.lanes[entry.priority.lane() as usize].remove(&entry.rank(number));
        for key in &entry.keys {
            self.by_key.remove(&(key.clone(), entry.waits_for_lock(), number));
        }
        if !self.has_calls() {
            (self.missed_timeout, self.abort_age) = (Duration::ZERO, None);
        }
        Some(entry)
    }

    /// Records that the caller of a waiting entry has given up.
    pub fn record_give_up(&mut self, number: Number, now: Instant) {
        if let Some(Entry { priority: Priority::Call(call), .. }) = self.entries.get(&number) {
            match (call.timeout, now - call.started) {
                (Some(timeout), age) if timeout <= age => self.missed_timeout = timeout,
                (_, age) => self.abort_age = Some(age),
            }
        }
    }

    /// Fails the waiting entries in the order of their arrival. Renewals stay: they would be retried
    /// at once, and thousands of them would keep the thread busy.
    pub fn fail(&mut self, error: &Error) {
        let [_renewals, others @ ..] = &self.lanes;
        let waiting: BTreeSet<_> = others.iter().flatten().map(|(_, number)| *number).collect();
        waiting.into_iter().for_each(|number| self.reject(number, error.clone()));
    }

    fn reject(&mut self, number: Number, error: Error) {
        if let Some(Entry { stage: Stage::Waiting(sender), .. }) = self.take(number) {
            let _ = sender.send(Err(error));
        }
    }

    /// Admits the next entry of the lanes that are `open`. Returns the lane whose turn it used, and
    /// its keys. The expected `latency` is given only if the window is saturated.
    pub fn admit_next(
        &mut self,
        open: Open,
        latency: Option<Duration>,
        now: Instant,
    ) -> Option<(Lane, &[SharedStr])> {
        let (lane, number) = loop {
            let mut number = self.next_in_turn(open, latency, now)?;
            let lane = self.entries[&number].priority.lane();
            while let Some(earlier) = self.blocker_of(number) {
                number = earlier;
            }
            if matches!(self.entries[&number].stage, Stage::Admitted(_)) {
                return None;
            }
            // In a burst, all calls are equally late, and nothing is gained by dropping some.
            let last = self.lanes[Lane::Call as usize].range(..(now, Number::MAX)).next_back();
            let has_successor =
                || last.is_some_and(|(_, last)| self.too_late(*last, latency, now).is_none());
            let Some(call) = self.too_late(number, latency, now).filter(|_| has_successor()) else {
                break (lane, number);
            };
            self.missed_timeout = call.timeout?;
            self.reject(number, Error::Unreachable(Cause::overload(now - call.started)));
        };
        let entry = self.entries.get_mut(&number)?;
        self.lanes[entry.priority.lane() as usize].remove(&entry.rank(number));
        if let Stage::Waiting(sender) = std::mem::replace(&mut entry.stage, Stage::Admitted(lane)) {
            let _ = sender.send(Ok(()));
        }
        Some((lane, &entry.keys))
    }

    fn next_in_turn(&self, open: Open, latency: Option<Duration>, now: Instant) -> Option<Number> {
        let first = |lane: Lane| self.lanes[lane as usize].first().filter(|_| open[lane as usize]);
        let release = first(Lane::Deferred);
        let urgent = first(Lane::Extension)
            .or(release.filter(|(urgent_at, _)| *urgent_at <= now))
            .or(first(Lane::FollowUp))
            .or(first(Lane::Resumed));
        let call = first(Lane::Call).map(|first| self.unless_about_to_abort(first, latency, now));
        let release = release.map(|(_, number)| (self.entries[number].submitted, *number));
        let in_order = call.into_iter().chain(release).min();
        first(Lane::Renewal).or(urgent).copied().or(in_order).map(|(_, number)| number)
    }

    /// The terms of an entry, if it is a call that has too little time left.
    fn too_late(&self, number: Number, latency: Option<Duration>, now: Instant) -> Option<Call> {
        let Priority::Call(call) = self.entries[&number].priority else { return None };
        let (age, timeout) = (now - call.started, call.timeout?);
        let needed = latency?.max(self.missed_timeout.min(timeout) / 2);
        // However slow the server is, the newest calls are worth sending.
        (age + needed.min(timeout / 4 * 3) > timeout).then_some(call)
    }

    /// The `first` call, or a later one if calls of its age are being aborted. It keeps its position,
    /// since it may have no signal, and is first again once it has outlived that age.
    fn unless_about_to_abort(&self, first: &Rank, latency: Option<Duration>, now: Instant) -> Rank {
        let later = self.abort_age.zip(latency).and_then(|(abort_age, latency)| {
            let max_age = abort_age.saturating_sub(latency.max(abort_age / 2));
            let is_near = (max_age..abort_age + latency).contains(&(now - first.0));
            let start = now.checked_sub(max_age).filter(|_| is_near)?;
            self.lanes[Lane::Call as usize].range((start, 0)..).next()
        });
        *later.unwrap_or(first)
    }

    /// An earlier entry that must be sent before this one.
    fn blocker_of(&self, number: Number) -> Option<Number> {
        let Entry { keys, priority, .. } = &self.entries[&number];
        let first = match priority {
            Priority::Renewal(_) | Priority::FollowUp => None,
            Priority::Extension | Priority::Deferred(_) => self.first_for(keys, false),
            Priority::Resumed | Priority::Call(_) => {
                self.first_for(keys, false).into_iter().chain(self.first_for(keys, true)).min()
            }
        };
        first.filter(|first| *first < number)
    }

    /// The first entry for any of `keys` that does or does not wait for a busy lock.
    fn first_for(&self, keys: &[SharedStr], waits: bool) -> Option<Number> {
        let first = |key: &SharedStr| {
            let (found, found_waits, number) =
                self.by_key.range((key.clone(), waits, 0)..).next()?;
            (found == key && *found_waits == waits).then_some(*number)
        };
        keys.iter().filter_map(first).min()
    }
}
