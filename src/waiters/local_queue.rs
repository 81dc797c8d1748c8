//! The local queue: decides which call of this process may send a request for a lock, and when.
//!
//! All calls for one lock wait here in call order, until they have the lock, an entry in the Redis
//! queue, or a final result. The first call, the head, sends its attempts on behalf of all, so that
//! a thousand waiters cost Redis no more than one.
//!
//! This is a pure state machine. Its invariants are the [rules](Rule). `tests/model/acquire.rs`
//! checks them in every interleaving, and shows that each of them is necessary.

use std::collections::BTreeSet;
use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use tokio::time::Instant;

use super::small_map::SmallMap;
use crate::retry::Failure;
use crate::rules::Rules;

/// The sequence number of a call: its position among all calls of this process.
pub type Sequence = u64;

/// How long shared calls may follow a share that was granted to a poller. The limit keeps a process
/// with a backlog from starving the others.
const SHARED_TURN: Duration = Duration::from_secs(1);

/// The ordering rules of the local queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// No call sends a request while an earlier one is in the local queue.
    Order,
    /// A polling call stays in the local queue, and polls on behalf of all calls behind it.
    /// Otherwise one of those could find the lock free first.
    OneForAll,
    /// After a failure, only the head retries, so that a struggling server is not flooded.
    Failure,
    /// No call tries for a lock that a cancelled call may still hold, since it would wrongly find
    /// it busy.
    Rollback,
    /// Without Pub/Sub, no call sends a request ahead of earlier calls that have entries in the
    /// Redis queue. Redis would skip those entries.
    QueueEntry,
}

/// The kind of request that a call wants to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestKind {
    /// Acquire the lock, or join its queue.
    JoinQueue,
    /// Acquire the lock only if it is free.
    TryOnce,
    /// Acquire the lock, or join its queue and keep polling.
    PollInQueue,
    /// Poll ahead of the waiters that joined the queue after this call began.
    PollAhead,
    /// Make a last attempt, and leave the queue.
    LeaveQueue,
}

impl RequestKind {
    /// Whether a waiting call has to repeat this request until it gets the lock.
    pub fn is_poll(self) -> bool {
        matches!(self, RequestKind::TryOnce | RequestKind::PollInQueue | RequestKind::PollAhead)
    }
}

/// The calls for one lock that poll, or have no entry in the Redis queue.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct LocalQueue {
    callers: SmallMap<Sequence, Caller>,
    /// The calls that block all later ones. The others are shared calls on their first attempt,
    /// which block only exclusive calls.
    blocking: SmallMap<Sequence, ()>,
    /// The number of pending rollbacks of each call that has left.
    rollbacks: BTreeMap<Sequence, usize>,
    /// The calls whose rollback is failing, and why. Boxed, because few locks ever have one.
    #[expect(clippy::box_collection)]
    failing_rollbacks: Option<Box<BTreeMap<Sequence, Failure>>>,
    /// The calls that have an entry in the Redis queue, whether or not they are also in this queue.
    queued: BTreeSet<Sequence>,
    /// The calls that have timed out, and only wait for a reply to any attempt.
    timed_out: BTreeSet<Sequence>,
    /// The number of attempts that were sent on behalf of the queue.
    sent: u64,
    /// The number of the latest attempt that found the lock busy.
    last_busy: u64,
    /// The latest busy attempt that also applies to shared calls. A failed exclusive try-once does
    /// not.
    last_busy_shared: u64,
    /// Since when an attempt has had no reply, even if its sender has left.
    in_flight_since: Option<Instant>,
    last_reply: Option<Instant>,
    /// Boxed, because a process with Pub/Sub rarely polls.
    polling: Option<Box<Polling>>,
    /// The recent maximum round-trip time.
    took: Duration,
    /// The retry delays of the queued calls, each with the number of calls that use it.
    delays: BTreeMap<Duration, usize>,
    /// The current failure of the head's attempts.
    failure: Option<Box<Failure>>,
    woken: Vec<Sequence>,
    rules: Rules<Rule>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Polling {
    /// Since when the calls have polled without a grant. It outlasts a head that gives up.
    since: Option<Instant>,
    /// The end of the shared turn. It stays set until a call polls without that privilege, so that
    /// the last grant of one turn cannot start another.
    turn_end: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Caller {
    /// Whether the call requests a shared lock or a permit.
    shares: bool,
    /// The number of attempts that had been sent when the call joined.
    joined_at: u64,
    /// The number of the call's own latest attempt.
    attempt: u64,
    /// Whether the call should send an attempt now, without waiting for its retry delay.
    is_requested: bool,
    /// The call's retry delay.
    delay: Duration,
}

impl LocalQueue {
    /// A queue with one rule disabled, for the model checker.
    #[cfg(feature = "model-checking")]
    pub fn without(rule: Option<Rule>) -> Self {
        LocalQueue { rules: Rules::without(rule), ..LocalQueue::default() }
    }

    /// Whether this rule is enabled.
    pub fn keeps(&self, rule: Rule) -> bool {
        self.rules.contains(rule)
    }

    /// Whether there are no calls and no pending rollbacks.
    pub fn is_empty(&self) -> bool {
        self.callers.is_empty() && self.rollbacks.is_empty()
    }

    /// Takes the calls that must be woken, because their situation has changed.
    pub fn woken(&mut self) -> Vec<Sequence> {
        std::mem::take(&mut self.woken)
    }

    /// Adds a call with its retry `delay`. `shares`: it requests a shared lock or a permit.
    pub fn join(&mut self, sequence: Sequence, shares: bool, delay: Duration) {
        if self.delays.first_key_value().is_none_or(|(shortest, _)| delay < *shortest) {
            self.wake_first();
        }
        *self.delays.entry(delay).or_default() += 1;
        let joined_at = self.sent;
        self.blocking.insert(sequence, ());
        let caller = Caller { shares, joined_at, attempt: joined_at, is_requested: false, delay };
        self.callers.insert(sequence, caller);
    }

    /// Removes a call.
    pub fn leave(&mut self, sequence: Sequence) {
        self.timed_out.remove(&sequence);
        self.blocking.remove(&sequence);
        let Some(left) = self.callers.remove(&sequence) else { return };
        decrement(&mut self.delays, left.delay);
        // The next call takes over a requested attempt, since the lock may be free.
        if left.is_requested {
            self.request_attempt();
        } else {
            self.wake_first();
        }
        if self.callers.is_empty() {
            // The failures of earlier calls must not count against later ones.
            (self.in_flight_since, self.failure, self.polling) = (None, None, None);
            // An emptied B-tree keeps its root node, which is as large as several waiters.
            self.delays = BTreeMap::new();
        }
    }

    /// Records that a call has left, and that its attempt is being rolled back.
    pub fn rollback_started(&mut self, sequence: Sequence) {
        *self.rollbacks.entry(sequence).or_default() += 1;
    }

    /// Records that a rollback failed and will be retried. The next call inherits the failure.
    pub fn rollback_failed(&mut self, sequence: Sequence, failure: Failure) {
        self.failing_rollbacks.get_or_insert_default().insert(sequence, failure);
        self.wake_first();
    }

    /// Records that a rollback no longer blocks later calls.
    pub fn rollback_finished(&mut self, sequence: Sequence) {
        decrement(&mut self.rollbacks, sequence);
        if !self.rollbacks.contains_key(&sequence) {
            self.failing_rollbacks.take_if(|failing| {
                failing.remove(&sequence);
                failing.is_empty()
            });
        }
        self.wake_first();
    }

    /// Records that a call has an entry in the Redis queue.
    pub fn queued(&mut self, sequence: Sequence) {
        self.queued.insert(sequence);
    }

    /// Records that a call's entry in the Redis queue is gone, which may unblock the next call.
    pub fn unqueued(&mut self, sequence: Sequence) {
        self.queued.remove(&sequence);
        self.wake_first();
    }

    /// Whether an earlier call has an entry in the Redis queue.
    pub fn has_queued_before(&self, sequence: Sequence) -> bool {
        self.queued.first().is_some_and(|first| *first < sequence) && self.keeps(Rule::QueueEntry)
    }

    /// Whether a call may send this kind of request now.
    pub fn may_send(&self, sequence: Sequence, kind: RequestKind) -> bool {
        // A call that joins the queue gets the lock once the rollback is done, so it waits only for
        // a failing one. A try-once would be rejected, and so would a shared call if the cancelled
        // call used a different number of permits.
        let would_be_rejected = kind.is_poll() || self.shares(sequence);
        let is_blocked = match would_be_rejected {
            true => self.rollbacks.range(..sequence).next().is_some(),
            false => self.failure_before(sequence).is_some(),
        };
        self.is_next(sequence) && !(is_blocked && self.keeps(Rule::Rollback))
    }

    /// Whether no call in the local queue blocks this one.
    fn is_next(&self, sequence: Sequence) -> bool {
        let first = match self.shares(sequence) {
            true => self.blocking.first_key(),
            false => self.callers.first_key(),
        };
        first.is_none_or(|first| *first >= sequence) || !self.keeps(Rule::Order)
    }

    fn shares(&self, sequence: Sequence) -> bool {
        self.callers.get(&sequence).is_some_and(|caller| caller.shares)
    }

    /// The failing rollback that blocks a call which would otherwise be next.
    pub fn blocking_failure(&self, sequence: Sequence) -> Option<&Failure> {
        self.failure_before(sequence).filter(|_| self.is_next(sequence))
    }

    fn failure_before(&self, sequence: Sequence) -> Option<&Failure> {
        self.failing_rollbacks.as_ref()?.range(..sequence).next().map(|(_, failure)| failure)
    }

    /// Records that a call has sent an attempt on behalf of the queue.
    pub fn sent_for_all(&mut self, sequence: Sequence, now: Instant) {
        self.sent += 1;
        self.in_flight_since.get_or_insert(now);
        let Some(caller) = self.callers.get_mut(&sequence) else { return };
        let is_first = caller.attempt == caller.joined_at;
        (caller.is_requested, caller.attempt) = (false, self.sent);
        if is_first && caller.shares && self.failure.is_none() {
            self.blocking.remove(&sequence);
            self.wake_first();
        }
    }

    /// Records that an attempt found the lock busy, after a round trip of `took`. `waits`: the call
    /// is not a try-once.
    pub fn found_busy(&mut self, sequence: Sequence, waits: bool, took: Duration, now: Instant) {
        self.reply_received(now);
        // A slow round trip decays with each later one.
        self.took = took.max(self.took * 7 / 8);
        self.mark_blocking(sequence);
        // A call that has left sent only for itself. Scanning the timed-out calls for each such reply
        // would take quadratic time.
        let Some(&Caller { attempt, .. }) = self.callers.get(&sequence) else { return };
        self.last_busy = self.last_busy.max(attempt);
        if waits || self.shares(sequence) {
            self.last_busy_shared = self.last_busy_shared.max(attempt);
        }
        // One busy reply lets the calls that have timed out finish.
        let (finished, others): (BTreeSet<_>, _) =
            self.timed_out.iter().partition(|sequence| self.busy_replies(**sequence) > 0);
        self.woken.extend(finished);
        self.timed_out = others;
    }

    /// Records that a call found the lock busy, and will poll again.
    pub fn keeps_polling(&mut self, now: Instant) {
        self.polling.get_or_insert_default().since.get_or_insert(now);
    }

    /// Since when the calls have polled without a grant; `None` unless this call is the head.
    pub fn polling_since(&self, sequence: Sequence) -> Option<Instant> {
        self.polling.as_ref()?.since.filter(|_| self.callers.first_key() == Some(&sequence))
    }

    /// Records a grant. It does not count as busy for the other calls, which may share the lock.
    pub fn granted(&mut self, sequence: Sequence, now: Instant) {
        self.reply_received(now);
        let shares = self.shares(sequence);
        if let Some(polling) = &mut self.polling
            && polling.since.take().is_some()
            && shares
        {
            polling.turn_end.get_or_insert(now + SHARED_TURN);
        }
        // The next call takes over this request, and so tries while the share is still held.
        if self.has_shared_turn(now)
            && let Some(caller) = self.callers.get_mut(&sequence)
        {
            caller.is_requested |= shares;
        }
    }

    /// Whether shared calls may [poll ahead](RequestKind::PollAhead).
    pub fn has_shared_turn(&self, now: Instant) -> bool {
        self.polling.as_ref().is_some_and(|polling| Some(now) < polling.turn_end)
    }

    /// Forgets a shared turn that has ended, so that the next share starts another.
    pub fn forget_ended_turn(&mut self, now: Instant) {
        if let Some(polling) = &mut self.polling {
            polling.turn_end.take_if(|end| *end <= now);
        }
    }

    fn reply_received(&mut self, now: Instant) {
        (self.in_flight_since, self.last_reply, self.failure) = (None, Some(now), None);
    }

    /// Records a failed attempt. `failure` is set if the call will retry.
    pub fn failed(&mut self, sequence: Sequence, failure: Option<Failure>) {
        self.failure = failure.map(Box::new);
        self.mark_blocking(sequence);
    }

    fn mark_blocking(&mut self, sequence: Sequence) {
        if self.callers.contains_key(&sequence) {
            self.blocking.insert(sequence, ());
        }
    }

    /// Records that a call has timed out and needs only one reply to any attempt. Requests that
    /// attempt.
    pub fn await_any_reply(&mut self, sequence: Sequence) {
        if self.callers.contains_key(&sequence) {
            self.timed_out.insert(sequence);
        }
        self.request_attempt();
    }

    /// Makes the head send an attempt now.
    pub fn request_attempt(&mut self) {
        if let Some(first) = self.callers.first_mut() {
            first.is_requested = true;
            self.wake_first();
        }
    }

    /// Whether an attempt was [requested](Self::request_attempt) since this call's last one.
    pub fn is_attempt_requested(&self, sequence: Sequence) -> bool {
        self.callers.get(&sequence).is_some_and(|caller| caller.is_requested)
    }

    /// The number of busy replies to attempts that were sent after this call joined. Replies to
    /// earlier attempts may be outdated.
    pub fn busy_replies(&self, sequence: Sequence) -> u64 {
        let last_busy = if self.shares(sequence) { self.last_busy_shared } else { self.last_busy };
        self.callers.get(&sequence).map_or(0, |caller| last_busy.saturating_sub(caller.joined_at))
    }

    /// The number of attempts from when this call joined up to its own latest one.
    pub fn attempts(&self, sequence: Sequence) -> u64 {
        self.callers.get(&sequence).map_or(0, |caller| caller.attempt - caller.joined_at)
    }

    /// Since when an attempt has had no reply.
    pub fn in_flight_since(&self) -> Option<Instant> {
        self.in_flight_since
    }

    /// When the last reply arrived.
    pub fn last_reply(&self) -> Option<Instant> {
        self.last_reply
    }

    /// The recent round-trip time of a busy reply.
    pub fn round_trip(&self) -> Duration {
        self.took
    }

    /// When the head should retry: at its `own` time, or earlier if a later call has a shorter
    /// delay.
    pub fn next_try(&self, own: Instant) -> Instant {
        let shortest = self.delays.first_key_value().map(|(delay, _)| *delay);
        let due = self.last_reply.zip(shortest).and_then(|(last, delay)| last.checked_add(delay));
        due.map_or(own, |due| due.min(own))
    }

    /// The current failure of the head's attempts.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_deref()
    }

    /// Wakes all calls.
    pub fn wake_all(&mut self) {
        self.woken.extend(self.callers.iter().map(|(sequence, _)| sequence));
    }

    fn wake_first(&mut self) {
        self.woken.extend(self.blocking.first_key());
    }
}

/// Decrements a count, and removes it at zero.
fn decrement<T: Ord>(counts: &mut BTreeMap<T, usize>, key: T) {
    if let Entry::Occupied(mut count) = counts.entry(key) {
        *count.get_mut() -= 1;
        if *count.get() == 0 {
            count.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_to_a_call_that_has_left_does_not_scan_the_timed_out_calls() {
        let (mut queue, now) = (LocalQueue::default(), Instant::now());
        [1, 2].into_iter().for_each(|sequence| queue.join(sequence, false, Duration::ZERO));
        queue.sent_for_all(1, now);
        queue.found_busy(1, true, Duration::ZERO, now);
        // A scan wakes this call, because it has a busy reply.
        queue.await_any_reply(2);

        for (sender, is_scanned) in [(0, false), (1, true)] {
            queue.found_busy(sender, false, Duration::ZERO, now);
            assert_eq!(queue.woken().contains(&2), is_scanned);
        }
    }
}
