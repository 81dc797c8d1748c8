//! Who of this process may ask the store for a lock, and when.
//!
//! All callers of one lock stand in one line, in the order of their calls, until they have the lock, a
//! place in the store's queue, or an answer to take away. `tests/model/acquire.rs` goes through every order of
//! events with these [rules](Rule), and again without each of them.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use tokio::time::Instant;

use crate::retry::Failure;

/// A caller's number in the order of the calls of this process.
pub type Sequence = u64;

/// What keeps callers in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// Nobody asks while an earlier caller is in line.
    Order,
    /// Who waits without a place in the queue stays in line, asks for all behind it, and holds them up.
    /// Otherwise one of them could find the lock free first.
    OneForAll,
    /// After a failure, too, one asks for all, until it is answered: a store in trouble is not asked by
    /// thousands.
    Failure,
    /// Nobody tries for a lock that one who has left may still have: it would be told that the lock is
    /// taken.
    Rollback,
    /// Where messages do not come, nobody asks before those who have a place in the store's queue. The store
    /// would pass them over.
    QueueEntry,
}

/// What a caller asks the store for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestKind {
    /// The lock or a place in its queue.
    JoinQueue,
    /// The lock, now or not at all.
    TryOnce,
    /// The same for who leaves the queue.
    LeaveQueue,
}

/// The callers of one lock that have no place in the store's queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LocalQueue {
    callers: BTreeMap<Sequence, Caller>,
    /// Those of them who hold up everybody behind. The others ask for the first time, and would share the
    /// lock: they hold up only those who want it alone.
    standing: BTreeSet<Sequence>,
    /// Those who have left, and how often what each may have got is being undone.
    leaving: BTreeMap<Sequence, usize>,
    /// Those of them for whom that fails, and why.
    left_in_trouble: BTreeMap<Sequence, Failure>,
    /// Those who have a place in the store's queue, in line or not.
    queued: BTreeSet<Sequence>,
    /// Those whose time is over, and who only wait for an answer to somebody's question.
    listeners: BTreeSet<Sequence>,
    /// How many questions were asked for all.
    asked: u64,
    /// The highest number of those that found the lock taken.
    answered: u64,
    /// The same for callers who would share it: that one who tries once could not have it alone says nothing to them.
    answered_sharers: u64,
    /// Since when one of them has had no answer. Whoever asked may have left: the store is silent all the same.
    unanswered_since: Option<Instant>,
    last_answer: Option<Instant>,
    /// How long it took lately, at most.
    took: Duration,
    /// The times between two tries that those in line ask for, and how many ask for each.
    delays: BTreeMap<Duration, usize>,
    /// What keeps them from being answered.
    trouble: Option<Box<Failure>>,
    woken: Vec<Sequence>,
    /// The rule that is left out, to show what it is there for.
    without: Option<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    /// Others may hold the lock at the same time.
    shares: bool,
    /// How many questions had been asked when it came.
    came: u64,
    /// The number of its last question that was asked for all.
    question: u64,
    /// It should ask now, rather than when its next try is due.
    is_called: bool,
    /// The time between two tries that it asks for.
    delay: Duration,
}

impl LocalQueue {
    /// A line in which one rule does not hold.
    pub fn without(rule: Option<Rule>) -> Self {
        LocalQueue { without: rule, ..LocalQueue::default() }
    }

    /// Whether this rule holds.
    pub fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Whether nobody is in line, and nobody is leaving.
    pub fn is_empty(&self) -> bool {
        self.callers.is_empty() && self.leaving.is_empty()
    }

    /// Takes those who have to look again, because something has changed for them.
    pub fn woken(&mut self) -> Vec<Sequence> {
        std::mem::take(&mut self.woken)
    }

    /// Puts a caller in its place. `shares`: others may hold the lock at the same time. `delay`: the time
    /// between two tries that it asks for.
    pub fn join(&mut self, order: Sequence, shares: bool, delay: Duration) {
        if self.delays.first_key_value().is_none_or(|(shortest, _)| delay < *shortest) {
            self.wake_first();
        }
        *self.delays.entry(delay).or_default() += 1;
        let came = self.asked;
        self.standing.insert(order);
        let caller = Caller { shares, came, question: came, is_called: false, delay };
        self.callers.insert(order, caller);
    }

    /// Removes a caller.
    pub fn leave(&mut self, order: Sequence) {
        self.listeners.remove(&order);
        self.standing.remove(&order);
        let Some(left) = self.callers.remove(&order) else { return };
        count_off(&mut self.delays, left.delay);
        // The next one asks instead: the lock may be free.
        if left.is_called {
            self.request_attempt();
        } else {
            self.wake_first();
        }
        if self.callers.is_empty() {
            // What these have gone through says nothing to those who come later.
            (self.unanswered_since, self.trouble) = (None, None);
            // A tree that was emptied keeps its root, which is as large as several waiters.
            (self.callers, self.standing, self.delays) = Default::default();
        }
    }

    /// A caller has left, and what it may have got is being undone.
    pub fn rollback_started(&mut self, order: Sequence) {
        *self.leaving.entry(order).or_default() += 1;
    }

    /// That fails, and is tried again: whoever is next need not ask to know.
    pub fn rollback_failed(&mut self, order: Sequence, trouble: Failure) {
        self.left_in_trouble.insert(order, trouble);
        self.wake_first();
    }

    /// That is done, as far as those behind it care.
    pub fn rollback_finished(&mut self, order: Sequence) {
        count_off(&mut self.leaving, order);
        if !self.leaving.contains_key(&order) {
            self.left_in_trouble.remove(&order);
        }
        self.wake_first();
    }

    /// A caller has a place in the store's queue from now on.
    pub fn queued(&mut self, order: Sequence) {
        self.queued.insert(order);
    }

    /// A caller has no such place any more, so whoever is next may ask.
    pub fn unqueued(&mut self, order: Sequence) {
        self.queued.remove(&order);
        self.wake_first();
    }

    /// Whether an earlier caller has a place in the store's queue.
    pub fn has_queued_before(&self, order: Sequence) -> bool {
        self.queued.first().is_some_and(|first| *first < order) && self.keeps(Rule::QueueEntry)
    }

    /// Whether a caller may put this question now.
    pub fn may_send(&self, order: Sequence, question: RequestKind) -> bool {
        // Who has a place is handed the lock as soon as that is undone, unless it takes long. But who would share the
        // lock is refused if the other one did so with another number of holders.
        let is_refused = question == RequestKind::TryOnce || self.shares(order);
        let may_be_told_wrong = match is_refused {
            true => self.leaving.range(..order).next().is_some(),
            false => self.trouble_before(order).is_some(),
        };
        self.is_next(order) && !(may_be_told_wrong && self.keeps(Rule::Rollback))
    }

    /// Whether no caller in line comes first.
    fn is_next(&self, order: Sequence) -> bool {
        let first = match self.shares(order) {
            true => self.standing.first(),
            false => self.callers.keys().next(),
        };
        first.is_none_or(|first| *first >= order) || !self.keeps(Rule::Order)
    }

    fn shares(&self, order: Sequence) -> bool {
        self.callers.get(&order).is_some_and(|caller| caller.shares)
    }

    /// What keeps the next caller waiting, though nobody in line comes first.
    pub fn blocking_failure(&self, order: Sequence) -> Option<&Failure> {
        self.trouble_before(order).filter(|_| self.is_next(order))
    }

    fn trouble_before(&self, order: Sequence) -> Option<&Failure> {
        self.left_in_trouble.range(..order).next().map(|(_, trouble)| trouble)
    }

    /// A caller asks for all.
    pub fn sent_for_all(&mut self, order: Sequence, now: Instant) {
        self.asked += 1;
        self.unanswered_since.get_or_insert(now);
        let Some(caller) = self.callers.get_mut(&order) else { return };
        let is_first = caller.question == caller.came;
        (caller.is_called, caller.question) = (false, self.asked);
        if is_first && caller.shares && self.trouble.is_none() {
            self.standing.remove(&order);
            self.wake_first();
        }
    }

    /// The caller that asked for all was told that the lock is taken, which `took` so long. `waits`: it does not try only once.
    pub fn found_busy(&mut self, order: Sequence, waits: bool, took: Duration, now: Instant) {
        self.reply_received(now);
        // One that is slow counts less with each that follows.
        self.took = took.max(self.took * 7 / 8);
        self.stands(order);
        let question = self.callers.get(&order).map_or(0, |caller| caller.question);
        self.answered = self.answered.max(question);
        if waits || self.shares(order) {
            self.answered_sharers = self.answered_sharers.max(question);
        }
        // That is enough for them.
        let (told, others): (BTreeSet<_>, _) =
            self.listeners.iter().partition(|order| self.busy_replies(**order) > 0);
        self.woken.extend(told);
        self.listeners = others;
    }

    /// The store has answered a caller. That it has the lock says nothing else to the others: they may share it.
    pub fn reply_received(&mut self, now: Instant) {
        (self.unanswered_since, self.last_answer, self.trouble) = (None, Some(now), None);
    }

    /// A caller had no answer. `trouble`: why, if it tries again.
    pub fn failed(&mut self, order: Sequence, trouble: Option<Failure>) {
        self.trouble = trouble.map(Box::new);
        self.stands(order);
    }

    fn stands(&mut self, order: Sequence) {
        if self.callers.contains_key(&order) {
            self.standing.insert(order);
        }
    }

    /// The time of a caller is over: an answer to anybody's question is enough for it, so whoever asks for
    /// all does so now.
    pub fn await_any_reply(&mut self, order: Sequence) {
        if self.callers.contains_key(&order) {
            self.listeners.insert(order);
        }
        self.request_attempt();
    }

    /// Calls the caller that asks for all to do so now.
    pub fn request_attempt(&mut self) {
        if let Some(mut first) = self.callers.first_entry() {
            first.get_mut().is_called = true;
            self.wake_first();
        }
    }

    /// Whether a caller was [called](Self::call) since it last asked.
    pub fn is_attempt_requested(&self, order: Sequence) -> bool {
        self.callers.get(&order).is_some_and(|caller| caller.is_called)
    }

    /// How many questions were answered of those that were asked for all since a caller came. The answer
    /// to an earlier one says nothing about the present.
    pub fn busy_replies(&self, order: Sequence) -> u64 {
        let answered = if self.shares(order) { self.answered_sharers } else { self.answered };
        self.callers.get(&order).map_or(0, |caller| answered.saturating_sub(caller.came))
    }

    /// How many questions were asked for all from when a caller came to its own last one.
    pub fn attempts(&self, order: Sequence) -> u64 {
        self.callers.get(&order).map_or(0, |caller| caller.question - caller.came)
    }

    /// Since when a question that was asked for all has had no answer.
    pub fn in_flight_since(&self) -> Option<Instant> {
        self.unanswered_since
    }

    /// When such a question was last answered.
    pub fn last_reply(&self) -> Option<Instant> {
        self.last_answer
    }

    /// How long it takes to be told that the lock is taken.
    pub fn round_trip(&self) -> Duration {
        self.took
    }

    /// When the caller that asks for all tries again, if its own next try is due at `own`: those behind it may
    /// want to hear sooner.
    pub fn next_try(&self, own: Instant) -> Instant {
        let shortest = self.delays.first_key_value().map(|(delay, _)| *delay);
        let due = self.last_answer.zip(shortest).and_then(|(last, delay)| last.checked_add(delay));
        due.map_or(own, |due| due.min(own))
    }

    /// What keeps the caller that asks for all from being answered.
    pub fn failure(&self) -> Option<&Failure> {
        self.trouble.as_deref()
    }

    /// Makes all look again.
    pub fn wake_all(&mut self) {
        self.woken.extend(self.callers.keys());
    }

    fn wake_first(&mut self) {
        self.woken.extend(self.standing.first());
    }
}

/// Counts one less of these, and forgets them with the last.
fn count_off<T: Ord>(counts: &mut BTreeMap<T, usize>, of: T) {
    if let Entry::Occupied(mut count) = counts.entry(of) {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}
