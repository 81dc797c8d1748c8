//! What the holder of a lock may believe, and what the store is told meanwhile. `tests/model/lease.rs` goes through every
//! order of events with these rules, and again without each of them:
//!
//! 1. **The earliest end.** A holder relies on the earliest of all possible ends of its lock (`ends.rs`).
//! 2. **What was told stays true.** Once somebody was told that the lease is over, no late answer brings it back.
//! 3. **Giving back.** If a late answer says that the lock was kept all the same, it is given back; unless its
//!    id was given out: another process may have extended it, too, and rely on that.
//! 4. **Once more.** Where only another step can tell when the lock ends, the store is told its ttl once more.
//! 5. **Letting go.** From when its holder releases it, nobody believes in it, and the store is told no ttl. A
//!    release without an answer goes on in the background, so the lock counts as released.
//! 6. **Not ours.** The store's word that the lock is not ours ends it, unless a release may be the reason.
//! 7. **Never shorter.** A renewal takes no time away, since it may be carried out after a longer extension. Only
//!    what its holder has shortened is shortened once more.
//!
//! Those rules rely on a store that forgets nothing. What a server says that took over is [`Lease::seen`], which
//! `tests/core/watch.rs` tests by example.

use std::time::Duration;

use super::expiry::{ExpiryBounds, Purpose, TtlUpdate};
use super::{Grant, validity};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::retry::Backoff;

/// The pause after a failed renewal; each further failure doubles it.
const RENEWAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// What a holder may know about its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Known to be ours.
    Held,
    /// The last renewal failed or is overdue, but the lease has time left.
    Suspect,
    /// Somebody else has it, or its lease is over.
    Lost,
    /// Its holder has released it, or is about to, whether the store knows that or not.
    Released,
    /// Not among the locks held here: released, or lost some time ago.
    Unknown,
}

/// What became of a step for a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UpdateOutcome {
    /// It was carried out.
    Executed,
    /// Most of several stores have carried it out, and the others may do so yet.
    ExecutedByQuorum,
    /// The lock is not ours.
    NotHeld,
    /// It was refused, or never sent.
    NotExecuted,
    /// It was carried out, or not, or may be yet.
    Unknown,
}

impl UpdateOutcome {
    /// What an answer of the store says, or the lack of one.
    pub fn of(answer: &Result<bool>) -> Self {
        match answer {
            Ok(true) => UpdateOutcome::Executed,
            Ok(false) => UpdateOutcome::NotHeld,
            Err(error) if error.is_wrong_type() => UpdateOutcome::NotHeld,
            Err(error) if error.may_have_executed() => UpdateOutcome::Unknown,
            Err(_) => UpdateOutcome::NotExecuted,
        }
    }

    /// Whether it was carried out, for all that its caller has to know.
    pub fn is_executed(self) -> bool {
        matches!(self, UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum)
    }
}

/// How a hold ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum End {
    /// Its holder released it.
    Released,
    /// It is no longer ours in the store: somebody else has the lock, or nobody.
    Revoked,
    /// Its lease is over.
    Expired,
}

/// A look at a lock in the store that is under way.
#[derive(Debug, Clone, Copy)]
pub struct HolderCheck {
    asked: BootInstant,
    /// [`Lease::known_since`] at that moment.
    known_since: BootInstant,
}

/// One lock that is held, or was.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    ends: ExpiryBounds,
    /// The ttl that its holder has last set.
    ttl: Duration,
    /// The number of the extension that set it.
    extended: u32,
    /// The longest ttl that it may have had.
    longest_ttl: Duration,
    /// Until when it is renewed, or was to be: no renewal makes it last longer.
    renewed_until: Option<BootInstant>,
    /// Whether an extension makes it last longer than that, so that a renewal would shorten it.
    outlasts_renewal: bool,
    is_stopped: bool,
    /// By how much its first renewal comes early.
    early: Duration,
    /// The pause after the last renewal, if that failed, and when it ends.
    failed: Option<(Duration, BootInstant)>,
    /// How many releases are under way: it may be somebody else's already.
    releases: u32,
    /// How it ended, once somebody was told.
    ended: Option<End>,
}

impl Lease {
    /// A lock as it was granted. It is renewed until then, if at all.
    pub fn new(grant: &Grant, renewed_until: Option<BootInstant>) -> Self {
        Lease {
            ends: ExpiryBounds::new(grant.ttl, grant.since),
            ttl: grant.ttl,
            extended: 0,
            longest_ttl: grant.ttl,
            renewed_until,
            outlasts_renewal: false,
            is_stopped: false,
            early: Duration::ZERO,
            failed: None,
            releases: 0,
            ended: None,
        }
    }

    /// Until when its holder may believe in it, unless it has ended.
    pub fn valid_until(&self) -> BootInstant {
        self.ends.earliest(|step| validity(step.ttl))
    }

    /// For how long its holder may still believe in it.
    pub fn remaining(&self, now: BootInstant) -> Duration {
        if self.is_open() { self.valid_until() - now } else { Duration::ZERO }
    }

    /// What its holder may know about it.
    pub fn state(&self, now: BootInstant) -> State {
        match self.ended {
            Some(End::Revoked | End::Expired) => State::Lost,
            Some(End::Released) => State::Released,
            None if self.releases > 0 => State::Released,
            None if self.valid_until() <= now => State::Lost,
            None if self.is_renewed() && (self.failed.is_some() || self.is_overdue(now)) => {
                State::Suspect
            }
            None => State::Held,
        }
    }

    /// Whether a renewal has had no answer for half the time until the next.
    fn is_overdue(&self, now: BootInstant) -> bool {
        self.ends.renewing_since().is_some_and(|sent| now - sent >= period(self.ttl) / 2)
    }

    /// The ttl that its holder has last set, and with which it is renewed.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// How long the store may keep it at most after a step.
    pub fn longest_ttl(&self) -> Duration {
        self.longest_ttl
    }

    /// A moment after which it was surely ours.
    pub fn known_since(&self) -> BootInstant {
        self.ends.known_since()
    }

    /// Whether its holder still believes in it, as far as the lease allows.
    pub fn is_open(&self) -> bool {
        self.ended.is_none() && self.releases == 0
    }

    /// Whether only another step can tell when it ends, because others overlapped.
    fn is_unsure(&self) -> bool {
        self.is_open() && self.ends.unsure_until(self.ttl).is_some()
    }

    /// How it ended, once somebody was told.
    pub fn ended(&self) -> Option<End> {
        self.ended
    }

    /// Somebody is told now whether its end was not told yet: if its lease is over, that is final. Whoever waits for
    /// the end need not wait for the answer to a release.
    pub fn is_held(&mut self, now: BootInstant) -> bool {
        if self.ended.is_none() && self.valid_until() <= now {
            self.end(End::Expired);
        }
        self.ended.is_none()
    }

    /// Its `end` is certain, unless another one was told: nobody may believe in it any more.
    pub fn end(&mut self, end: End) {
        self.ended.get_or_insert(end);
    }

    /// The store says that it is not ours. Unless a release is under way, which may be the reason, it was lost: taken
    /// away, if its lease is not over.
    pub fn not_held(&mut self, now: BootInstant) {
        if self.is_open() && self.is_held(now) {
            self.end(End::Revoked);
        }
    }

    /// The store is about to be asked for it.
    pub fn start_check(&self, now: BootInstant) -> HolderCheck {
        HolderCheck { asked: now, known_since: self.known_since() }
    }

    /// The store says that it is ours, and has so much time `left`. A server that took over may have missed the
    /// step on which the lease rests; one that was answered since the look began counts for more.
    pub fn finish_check(&mut self, look: HolderCheck, left: Duration, now: BootInstant) {
        if look.known_since == self.known_since() && now + left < self.valid_until() {
            self.ends.shorten(look.asked + left);
            self.outlasts_renewal &= self.renewal_ends_before(look.asked + left);
        }
    }

    /// Its holder is about to release it: from now on it may be somebody else's. One that is over counts as lost.
    pub fn releasing(&mut self, now: BootInstant) {
        self.is_held(now);
        self.releases += 1;
        self.is_stopped = true;
    }

    /// What became of a release. One without an answer goes on in the background, so the lock counts as released.
    /// After a refusal it is held as before, but no longer renewed.
    pub fn released(&mut self, answer: UpdateOutcome, now: BootInstant) {
        // It may have begun before the lock was known to be held here.
        self.releases = self.releases.saturating_sub(1);
        match answer {
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum | UpdateOutcome::Unknown => {
                self.end(End::Released)
            }
            UpdateOutcome::NotHeld => self.not_held(now),
            UpdateOutcome::NotExecuted => {}
        }
    }

    /// Its holder is about to set its ttl.
    pub fn extending(&mut self, ttl: Duration, now: BootInstant) -> TtlUpdate {
        self.longest_ttl = self.longest_ttl.max(ttl);
        self.ends.sending(ttl, now, Purpose::Extends)
    }

    /// Renews it until then, or no more.
    pub fn renew_until(&mut self, until: Option<BootInstant>) {
        self.is_stopped = until.is_none();
        self.renewed_until = until.or(self.renewed_until);
    }

    /// Whether it is renewed.
    pub fn is_renewed(&self) -> bool {
        self.is_open() && !self.is_stopped && self.renewal_ends().is_some()
    }

    fn renewal_ends_before(&self, end: BootInstant) -> bool {
        self.renewed_until.is_some_and(|until| until < end)
    }

    fn renewal_ends(&self) -> Option<BootInstant> {
        self.renewed_until.filter(|_| !self.outlasts_renewal)
    }

    /// Brings the first renewal forward by this share of the usual time.
    pub fn stagger(&mut self, share: f64) {
        self.early = period(self.ttl).mul_f64(share);
    }

    /// When to tell the store its ttl next: at once where that alone can tell when the lock ends.
    pub fn next(&self) -> Option<BootInstant> {
        let unsure = self.ends.unsure_until(self.ttl).filter(|_| self.is_open());
        if self.ends.renewing_since().is_some() || !(unsure.is_some() || self.is_renewed()) {
            return None;
        }
        // The last renewals have less and less, but come no more often.
        let is_cut = |step: &TtlUpdate| {
            self.renewal_ends().is_some_and(|end| end <= step.sent_at + step.ttl)
        };
        let ttl = |step: &TtlUpdate| if is_cut(step) { self.ttl } else { step.ttl };
        let renewal = self.ends.earliest(|step| period(ttl(step))) - self.early;
        let planned = unsure.map_or(renewal, |until| until.min(renewal));
        Some(self.failed.map_or(planned, |(_, pause_ends)| pause_ends))
    }

    /// Whether to do so now. It may come up to `early` ahead of time, but no more than a small part of the ttl.
    pub fn is_due(&self, now: BootInstant, early: Duration) -> bool {
        self.next().is_some_and(|next| next <= now + early.min(self.ttl / 16))
    }

    /// The step that tells the store its ttl. `None`: it is renewed no more.
    pub fn renewing(&mut self, now: BootInstant) -> Option<TtlUpdate> {
        let ttl = self.renewal_ends().map_or(self.ttl, |until| self.ttl.min(until - now));
        if ttl < Duration::from_millis(1) {
            self.renewed_until = None;
            return None;
        }
        let is_wanted = self.is_unsure() || self.is_renewed();
        let corrects = self.ends.may_exceed(self.ttl, self.extended);
        let purpose = if corrects { Purpose::Corrects } else { Purpose::Renews };
        is_wanted.then(|| self.ends.sending(ttl, now, purpose))
    }

    /// Whether this renewal may leave no time for another one: its lease is shorter, and the next may be late.
    pub fn is_last(&self, renewal: TtlUpdate) -> bool {
        renewal.ttl <= self.ttl / 2
    }

    /// What became of a step that sets its ttl. Returns whether the lock is held. No error is final: a renewal may
    /// work again before the lease is over.
    pub fn update_finished(
        &mut self,
        step: TtlUpdate,
        answer: UpdateOutcome,
        now: BootInstant,
    ) -> bool {
        match answer {
            UpdateOutcome::Executed => self.done(step, None),
            UpdateOutcome::ExecutedByQuorum => self.done(step, Some(now)),
            UpdateOutcome::NotHeld => self.not_held(now),
            UpdateOutcome::NotExecuted => self.ends.not_executed(step),
            UpdateOutcome::Unknown => self.ends.maybe_executed(step, now),
        }
        if !answer.is_executed() && step.purpose != Purpose::Extends {
            let pause =
                RENEWAL_BACKOFF.next(self.failed.map_or(Duration::ZERO, |(pause, _)| pause));
            // Towards the end of the lease, the tries come closer again: the store may be back just in time.
            let longest =
                ((self.valid_until() - now) / 3).max(RENEWAL_BACKOFF.initial).min(self.ttl / 8);
            self.failed = Some((pause, now + pause.min(longest)));
        }
        self.is_held(now)
    }

    fn done(&mut self, step: TtlUpdate, lost: Option<BootInstant>) {
        self.ends.executed(step, lost);
        (self.failed, self.early) = (None, Duration::ZERO);
        if step.purpose == Purpose::Extends && step.number > self.extended {
            (self.extended, self.ttl) = (step.number, step.ttl);
            self.outlasts_renewal = self.renewal_ends_before(step.sent_at + step.ttl);
        }
    }
}

/// Locks are renewed often enough that two renewals may fail.
fn period(ttl: Duration) -> Duration {
    ttl / 3
}
