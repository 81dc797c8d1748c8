//! When the store may end a lock. Steps that set its ttl may overlap, fail, or lose their answer, so there can
//! be several possible ends.
//!
//! Each step adds a possible end before it is sent. A refusal, or a request that was never sent, takes it back; a
//! lost answer does not. An answer leaves only its own end, and those of steps that overlapped, since nobody knows
//! which came last. If one of those did, it came after the answered step was sent, and its end counts from then.
//! The same goes for a step whose connection broke a moment before: a proxy may hold it, and pass it on. Where most of
//! several stores decide, it goes for every step, since one of them may have lost it.

use std::time::Duration;

use crate::clock::BootInstant;

/// How much later a step may be carried out whose connection has broken.
const LATE: Duration = Duration::from_secs(1);

/// The possible ends of a lock in the store.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ExpiryBounds {
    /// Of the steps that were surely carried out, the one that was sent last.
    known: Sent,
    /// Those that may have been carried out after it, or may be yet.
    others: Vec<Sent>,
    /// Counts the steps and their answers.
    events: u32,
}

/// A step that sets the ttl in the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TtlUpdate {
    /// Larger than the numbers of all earlier steps for the same lock.
    pub number: u32,
    /// The new ttl.
    pub ttl: Duration,
    /// A moment before it is sent.
    pub sent_at: BootInstant,
    /// Why it is sent.
    pub purpose: Purpose,
}

/// Why the ttl is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// The holder asked for this ttl.
    Extends,
    /// The lock is to last so long at least. However late this step is carried out, it undoes no extension.
    Renews,
    /// The holder has asked for a shorter ttl, and a step with the longer one may have come last: that is taken back.
    Corrects,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Sent {
    step: TtlUpdate,
    /// The number of its answer; zero while it is under way.
    answer: u32,
    /// When it was clear that it has none.
    lost: Option<BootInstant>,
    /// Whether most of several stores have carried it out, so that only the others may do so yet.
    is_done_by_most: bool,
}

impl Sent {
    /// Whether it may be carried out after a `later` step that was answered.
    fn may_be_late(&self, later: &TtlUpdate) -> bool {
        self.lost.is_some_and(|lost| later.sent_at < lost + LATE)
    }
}

impl ExpiryBounds {
    /// A lock that was granted for `ttl`, no earlier than `since`.
    pub fn new(ttl: Duration, since: BootInstant) -> Self {
        let step = TtlUpdate { number: 0, ttl, sent_at: since, purpose: Purpose::Extends };
        ExpiryBounds {
            known: Sent { step, answer: 1, lost: None, is_done_by_most: false },
            others: Vec::new(),
            events: 1,
        }
    }

    /// The earliest moment that is so long after the step that counts.
    pub fn earliest(&self, after: impl Fn(&TtlUpdate) -> Duration) -> BootInstant {
        let known = self.known.step;
        // If another one counts, it was carried out after the known one was sent.
        let other = |other: &Sent| other.step.sent_at.max(known.sent_at) + after(&other.step);
        self.others.iter().map(other).fold(known.sent_at + after(&known), BootInstant::min)
    }

    /// A moment after which it was surely ours.
    pub fn known_since(&self) -> BootInstant {
        self.known.step.sent_at
    }

    /// From when on another step can tell if the lock has this `ttl`, if only that can.
    pub fn unsure_until(&self, ttl: Duration) -> Option<BootInstant> {
        let TtlUpdate { number, sent_at: sent, ttl: known, .. } = self.known.step;
        // A few of several stores cannot make it last longer.
        let is_harmless =
            |other: &Sent| other.is_done_by_most && other.answer <= number && other.step.ttl > ttl;
        let differs = |other: &&Sent| other.step.ttl != ttl && !is_harmless(other) || known != ttl;
        let others = self.others.iter().filter(|other| other.answer > 0).filter(differs);
        let lost = |other: &Sent| other.lost.filter(|_| other.answer <= number);
        others.map(|other| lost(other).map_or(sent, |lost| lost + LATE)).min()
    }

    /// When the renewal was sent that has no answer yet.
    pub fn renewing_since(&self) -> Option<BootInstant> {
        let renews = |other: &&Sent| other.answer == 0 && other.step.purpose != Purpose::Extends;
        self.others.iter().find(renews).map(|renewal| renewal.step.sent_at)
    }

    /// Whether a step may have set more than this `ttl`, other than an extension after the one with this `number`.
    pub fn may_exceed(&self, ttl: Duration, number: u32) -> bool {
        let is_wanted = |step: &TtlUpdate| step.purpose == Purpose::Extends && step.number > number;
        let mut steps = self.others.iter().chain([&self.known]).map(|sent| &sent.step);
        steps.any(|step| step.ttl > ttl && !is_wanted(step))
    }

    /// A step that sets the ttl is sent at `sent`.
    pub fn sending(&mut self, ttl: Duration, sent: BootInstant, purpose: Purpose) -> TtlUpdate {
        let step = TtlUpdate { number: self.next(), ttl, sent_at: sent, purpose };
        self.others.push(Sent { step, answer: 0, lost: None, is_done_by_most: false });
        step
    }

    /// The step was carried out. `lost`: but one of several stores may do so yet, of which that is clear since then.
    pub fn executed(&mut self, step: TtlUpdate, lost: Option<BootInstant>) {
        self.not_executed(step);
        let mut other = Sent { step, answer: self.next(), lost, is_done_by_most: lost.is_some() };
        if step.sent_at >= self.known.step.sent_at {
            std::mem::swap(&mut self.known, &mut other);
        }
        self.others.push(other);
        // What was answered before this step was sent, this step has changed. Of steps that
        // overlapped, nobody knows which one came last.
        self.others.retain(|other| {
            other.answer == 0 || other.answer > step.number || other.may_be_late(&step)
        });
    }

    /// The step was carried out or not, or may be yet: it is clear `now` that there is no answer.
    pub fn maybe_executed(&mut self, step: TtlUpdate, now: BootInstant) {
        let answer = self.next();
        let sent = self.others.iter_mut().find(|other| other.step == step);
        sent.into_iter().for_each(|sent| (sent.answer, sent.lost) = (answer, Some(now)));
    }

    /// The store has said that the step that was known to be carried out lasts only until this `end`.
    pub fn shorten(&mut self, end: BootInstant) {
        let step = &mut self.known.step;
        step.ttl = step.ttl.min(end - step.sent_at);
    }

    /// The step was refused or never sent.
    pub fn not_executed(&mut self, step: TtlUpdate) {
        self.others.retain(|other| other.step != step);
    }

    fn next(&mut self) -> u32 {
        self.events += 1;
        self.events
    }
}
