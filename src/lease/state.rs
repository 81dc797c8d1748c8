//! The state machine of one lease: what the holder may assume, and which TTL updates to send.
//!
//! `tests/model/lease.rs` checks every order of events with these invariants, and again with each
//! one disabled:
//!
//! 1. **Earliest expiry.** A holder relies on the earliest possible expiry of its lock
//!    (`expiry.rs`).
//! 2. **Expiry is final.** Once a lease was reported as expired, no delayed reply revives it.
//! 3. **Rollback.** If a delayed reply shows that the backend kept an expired lock, the lock is
//!    rolled back. A lock whose holder was given its id is not: another process may have extended
//!    it and rely on that.
//! 4. **Resend.** If only a new update can establish when the lock expires, the TTL is sent again.
//! 5. **Release.** Once a release begins, the lease is invalid and no more TTL updates are sent. A
//!    release without a reply continues in the background, so the lock counts as released.
//! 6. **Revocation.** A "not held" reply ends the lease, unless our own release may have caused it.
//! 7. **Renewals never shorten.** A renewal may run after a longer extension, so it only sets a
//!    minimum TTL. A TTL is shortened again only if the holder has shortened it, and the lock is
//!    being renewed or its holder was not given the id. Otherwise another process may have extended
//!    it meanwhile.
//! 8. **Minimum hold.** No TTL update and no release lets the key expire before the minimum hold
//!    time has passed (`min_hold.rs`). So the lease lasts at least that long.
//! 9. **Stall.** No renewal is sent while the holder's event loop has hung for longer than its
//!    limit (`stall.rs`). The lease is not ended for that: it expires unless the event loop resumes.
//!
//! These invariants assume a backend that loses no writes. After a failover,
//! [`Lease::finish_check`] applies what the new primary reports; `tests/core/watch.rs` tests that
//! by example.

use std::time::Duration;

use super::expiry::{ExpiryBounds, Purpose, TtlUpdate};
use super::min_hold::MinHold;
use super::stall::StallCheck;
use super::{Grant, validity};
use crate::clock::BootInstant;
use crate::error::Result;
use crate::retry::Backoff;

/// The backoff after a failed renewal.
const RENEWAL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// The state of a lock, as its holder sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// The lock is known to be ours.
    Held,
    /// The last renewal failed or is overdue, but the lease has time left.
    Suspect,
    /// The lock was revoked, or its lease has expired.
    Lost,
    /// The holder has begun or finished a release. The backend may not have executed it yet.
    Released,
    /// The table has no record of the lock: it was released, or it ended and nothing refers to it.
    Unknown,
}

/// The outcome of a TTL update or a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum UpdateOutcome {
    /// The request was executed.
    Executed,
    /// A quorum has executed the request, and the remaining nodes may still do so.
    ExecutedByQuorum,
    /// The lock is not ours.
    NotHeld,
    /// The request was rejected or never sent.
    NotExecuted,
    /// The request may have been executed, or may still be.
    Unknown,
}

impl UpdateOutcome {
    /// Classifies the result of a backend request.
    pub fn of(result: &Result<bool>) -> Self {
        match result {
            Ok(true) => UpdateOutcome::Executed,
            Ok(false) => UpdateOutcome::NotHeld,
            Err(error) if error.is_wrong_type() => UpdateOutcome::NotHeld,
            Err(error) if error.may_have_executed() => UpdateOutcome::Unknown,
            Err(_) => UpdateOutcome::NotExecuted,
        }
    }

    /// Whether the request counts as executed for its caller.
    pub fn is_executed(self) -> bool {
        matches!(self, UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum)
    }
}

/// How a lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum End {
    /// The holder released the lock.
    Released,
    /// The backend reports that the lock is no longer ours: it has another holder, or none.
    Revoked,
    /// The lease ran out.
    Expired(Expiry),
}

/// Why a lease ran out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Expiry {
    /// It was not renewed or extended in time.
    Ttl,
    /// Renewal reached its deadline, or an extension outlasted that.
    MaxHold,
    /// Renewal was paused, because the holder's event loop hung.
    MaxStall,
    /// The holder had begun a release in time, but its reply had not arrived.
    DuringRelease,
}

/// What a release sends to the backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReleaseAction {
    /// Delete the lock.
    Delete,
    /// Set the TTL to what is left of this minimum hold time.
    Expire(MinHold),
    /// Nothing: an earlier release has left the lock to expire.
    Skip,
}

/// What a finished release does to the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum ReleaseEffect {
    /// The lock is deleted, at once or in the background.
    Deletes,
    /// The lock is left to expire, and other processes may still extend it by its id.
    LeavesToExpire,
}

/// A holder check in flight, which reads the lock from the backend.
#[derive(Debug, Clone, Copy)]
pub struct HolderCheck {
    sent_at: BootInstant,
    /// [`Lease::known_since`] when the check was sent.
    known_since: BootInstant,
}

/// The retry of a failed renewal.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct RenewalRetry {
    backoff: Duration,
    at: BootInstant,
}

/// The lease of one lock, which may have ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Lease {
    expiry: ExpiryBounds,
    /// The TTL that the holder set last.
    ttl: Duration,
    /// The number of the extension that set `ttl`.
    extended: u32,
    /// The longest TTL that the lock may have had.
    longest_ttl: Duration,
    /// The renewal deadline: no renewal makes the lock last beyond it. It is kept when renewal
    /// stops.
    renewed_until: Option<BootInstant>,
    /// Whether an extension lasts beyond `renewed_until`, so that a renewal would shorten the
    /// lease.
    outlasts_renewal: bool,
    is_stopped: bool,
    /// How much earlier than usual the first renewal is due. A `Duration` would be twice the size.
    early_micros: u64,
    /// The number of releases in flight. During a release, the lock may already have a new holder.
    releases: u32,
    /// Set by a release that was executed or continues in the background, also after the lease has
    /// ended.
    release: Option<ReleaseEffect>,
    /// How the lease ended. Set when the end is first observed, and never changed.
    ended: Option<End>,
    /// Set if the last renewal failed. Boxed like the next two fields, because few locks have one.
    retry: Option<Box<RenewalRetry>>,
    min_hold: Option<Box<MinHold>>,
    stall: Option<Box<StallCheck>>,
}

impl Lease {
    /// The lease of a new grant. It is renewed until `renewed_until`, if that is given.
    pub fn new(grant: &Grant, renewed_until: Option<BootInstant>) -> Self {
        Lease {
            expiry: ExpiryBounds::new(grant.ttl, grant.since),
            ttl: grant.ttl,
            extended: 0,
            longest_ttl: grant.ttl,
            renewed_until,
            outlasts_renewal: false,
            is_stopped: false,
            early_micros: 0,
            releases: 0,
            release: None,
            ended: None,
            retry: None,
            min_hold: None,
            stall: None,
        }
    }

    /// When the lease expires, unless it ends earlier.
    pub fn valid_until(&self) -> BootInstant {
        let until = self.expiry.earliest(|update| validity(update.ttl));
        self.min_hold.as_ref().map_or(until, |min_hold| until.max(min_hold.valid_until))
    }

    /// The remaining validity; zero once the lease has ended or a release has begun.
    pub fn remaining(&self, now: BootInstant) -> Duration {
        if self.is_open() { self.valid_until() - now } else { Duration::ZERO }
    }

    /// The state of the lock at `now`.
    pub fn state(&self, now: BootInstant) -> State {
        match self.ended {
            Some(End::Revoked | End::Expired(_)) => State::Lost,
            Some(End::Released) => State::Released,
            None if self.releases > 0 => State::Released,
            None if self.valid_until() <= now => State::Lost,
            None if self.suspect_at().is_some_and(|at| at <= now) => State::Suspect,
            None => State::Held,
        }
    }

    /// From when the lock is suspect: a past time if the last renewal failed, or else when a renewal
    /// will have been in flight for half the renewal interval.
    pub fn suspect_at(&self) -> Option<BootInstant> {
        let at = match self.retry {
            Some(_) => self.known_since(),
            None => self.expiry.renewing_since()? + renewal_interval(self.ttl) / 2,
        };
        self.is_renewed().then_some(at)
    }

    /// The TTL that the holder set last, which renewals also use.
    pub fn ttl(&self) -> Duration {
        self.ttl
    }

    /// The longest time for which the backend may keep the lock after any update.
    pub fn longest_ttl(&self) -> Duration {
        self.longest_ttl
    }

    /// When the last confirmed request was sent. The lock was certainly ours at some point after
    /// that.
    pub fn known_since(&self) -> BootInstant {
        self.expiry.known_since()
    }

    /// Whether the lease has not been marked as ended and no release is in flight. Does not check
    /// the time.
    pub fn is_open(&self) -> bool {
        self.ended.is_none() && self.releases == 0
    }

    /// Whether a release is in flight, was executed or continues in the background.
    pub fn has_release(&self) -> bool {
        self.releases > 0 || self.release.is_some()
    }

    /// Whether anyone may rely on the lock, so that no cleanup may delete it: it is held or being
    /// released, or another process may have extended it beyond an expiry or an early release.
    pub fn is_in_use(&self) -> bool {
        match self.ended {
            None | Some(End::Expired(_)) => true,
            Some(End::Released) => self.release == Some(ReleaseEffect::LeavesToExpire),
            Some(End::Revoked) => false,
        }
    }

    /// Whether overlapping updates have left the expiry uncertain, so that the TTL must be sent
    /// again.
    fn is_expiry_uncertain(&self) -> bool {
        self.is_open() && self.expiry.unsure_until(self.ttl).is_some()
    }

    /// How the lease ended, if its end has been observed.
    pub fn ended(&self) -> Option<End> {
        self.ended
    }

    /// Returns whether the lease has not ended, and marks it as expired for good if its time has
    /// run out. This also applies during a release, so that watchers need not wait for the reply.
    pub fn is_held(&mut self, now: BootInstant) -> bool {
        if self.ended.is_none() && self.valid_until() <= now {
            self.end(End::Expired(self.expiry_reason()));
        }
        self.ended.is_none()
    }

    fn expiry_reason(&self) -> Expiry {
        // TTLs are rounded down to whole milliseconds.
        let key_expiry = self.expiry.earliest(|update| update.ttl) + Duration::from_millis(1);
        // Once renewal has been stopped, an extension would have run out without a deadline too.
        let deadline = if self.is_stopped { self.renewal_ends() } else { self.renewed_until };
        if self.releases > 0 {
            Expiry::DuringRelease
        } else if self.is_paused() {
            Expiry::MaxStall
        } else if deadline.is_some_and(|deadline| deadline <= key_expiry) {
            Expiry::MaxHold
        } else {
            Expiry::Ttl
        }
    }

    /// Ends the lease. If it has already ended, the first reason is kept.
    pub fn end(&mut self, end: End) {
        self.ended.get_or_insert(end);
    }

    /// Applies a "not held" reply: the lease is revoked, or expired if its time has run out. The
    /// reply is ignored during a release, which may have caused it.
    pub fn not_held(&mut self, now: BootInstant) {
        if self.is_open() && self.is_held(now) {
            self.end(End::Revoked);
        }
    }

    /// Starts a holder check. Call this just before the lock is read from the backend.
    pub fn start_check(&self, now: BootInstant) -> HolderCheck {
        HolderCheck { sent_at: now, known_since: self.known_since() }
    }

    /// Applies a holder check that found the lock ours, with the TTL `left`. After a failover, the
    /// new primary may lack the update on which the lease is based. An update that was confirmed
    /// since the check began takes precedence.
    pub fn finish_check(&mut self, check: HolderCheck, left: Duration, now: BootInstant) {
        if check.known_since == self.known_since() && now + left < self.valid_until() {
            self.expiry.shorten(check.sent_at + left);
            self.outlasts_renewal &= self.renewal_ends_before(check.sent_at + left);
            if let Some(min_hold) = &mut self.min_hold {
                min_hold.valid_until = min_hold.valid_until.min(check.sent_at + validity(left));
            }
        }
    }

    /// Records the start of a release; from now on the lock may have a new holder. A lease that has
    /// already expired counts as lost.
    pub fn releasing(&mut self, now: BootInstant) -> ReleaseAction {
        self.is_held(now);
        self.min_hold.take_if(|min_hold| min_hold.until <= now);
        let action = match self.running_min_hold(now) {
            None => ReleaseAction::Delete,
            Some(_) if self.state(now) == State::Released => return ReleaseAction::Skip,
            Some(min_hold) => ReleaseAction::Expire(min_hold),
        };
        self.releases += 1;
        self.is_stopped = true;
        action
    }

    /// Applies the outcome of a release. Without a reply, the release continues in the background,
    /// so the lock counts as released. After a rejection, the lock is still held but no longer
    /// renewed.
    pub fn released(&mut self, outcome: UpdateOutcome, now: BootInstant) {
        // The release may have begun before the lease was added to the table.
        self.releases = self.releases.saturating_sub(1);
        match outcome {
            UpdateOutcome::Executed | UpdateOutcome::ExecutedByQuorum | UpdateOutcome::Unknown => {
                self.release.get_or_insert(ReleaseEffect::Deletes);
                self.end(End::Released)
            }
            UpdateOutcome::NotHeld => self.not_held(now),
            UpdateOutcome::NotExecuted => {}
        }
    }

    /// Records that an early release has only set the TTL of a lock whose id may have been passed
    /// on. Call this before [`released`](Self::released).
    pub fn leave_to_expire(&mut self) {
        self.release = Some(ReleaseEffect::LeavesToExpire);
    }

    /// Records an extension that is about to be sent.
    pub fn extending(&mut self, ttl: Duration, now: BootInstant) -> TtlUpdate {
        self.longest_ttl = self.longest_ttl.max(ttl);
        self.expiry.sending(ttl, now, Purpose::Extends)
    }

    /// Sets the renewal deadline. `None` stops renewal.
    pub fn renew_until(&mut self, until: Option<BootInstant>) {
        self.is_stopped = until.is_none();
        self.renewed_until = until.or(self.renewed_until);
    }

    /// Whether the lease is being renewed automatically.
    pub fn is_renewed(&self) -> bool {
        self.is_open() && !self.is_stopped && self.renewal_ends().is_some()
    }

    fn renewal_ends_before(&self, end: BootInstant) -> bool {
        self.renewed_until.is_some_and(|until| until < end)
    }

    fn renewal_ends(&self) -> Option<BootInstant> {
        self.renewed_until.filter(|_| !self.outlasts_renewal)
    }

    /// Brings the first renewal forward by this fraction of the renewal interval.
    pub fn stagger(&mut self, share: f64) {
        self.early_micros = renewal_interval(self.ttl).mul_f64(share).as_micros() as u64;
    }

    /// When the next TTL update is due, if any. It is due early if the expiry is uncertain.
    pub fn next(&self) -> Option<BootInstant> {
        let unsure = self.expiry.unsure_until(self.ttl).filter(|_| self.is_open());
        let is_wanted = (unsure.is_some() || self.is_renewed()) && !self.is_paused();
        if self.expiry.renewing_since().is_some() || !is_wanted {
            return None;
        }
        // Renewals near the deadline have shrinking TTLs, but must not become more frequent.
        let is_truncated = |update: &TtlUpdate| {
            self.renewal_ends().is_some_and(|end| end <= update.sent_at + update.ttl)
        };
        let ttl = |update: &TtlUpdate| if is_truncated(update) { self.ttl } else { update.ttl };
        let renewal = self.expiry.earliest(|update| renewal_interval(ttl(update)))
            - Duration::from_micros(self.early_micros);
        let planned = unsure.map_or(renewal, |until| until.min(renewal));
        Some(self.retry.as_ref().map_or(planned, |retry| retry.at))
    }

    /// Whether a TTL update is due. It may be up to `early` ahead of time, but at most a sixteenth
    /// of the TTL.
    pub fn is_due(&self, now: BootInstant, early: Duration) -> bool {
        self.next().is_some_and(|next| next <= now + early.min(self.ttl / 16))
    }

    /// Records a renewal that is about to be sent. Returns `None` if no more renewals are needed.
    /// `is_scoped`: the holder was not given the lock id.
    pub fn renewing(&mut self, now: BootInstant, is_scoped: bool) -> Option<TtlUpdate> {
        let ttl = self.renewal_ends().map_or(self.ttl, |until| self.ttl.min(until - now));
        if ttl < Duration::from_millis(1) {
            self.renewed_until = None;
            return None;
        }
        let is_wanted = (self.is_expiry_uncertain() || self.is_renewed()) && !self.is_paused();
        let may_shorten = is_scoped || self.is_renewed();
        let corrects = may_shorten && self.expiry.may_exceed(self.ttl, self.extended);
        let purpose = if corrects { Purpose::Corrects } else { Purpose::Renews };
        is_wanted.then(|| self.expiry.sending(ttl, now, purpose))
    }

    /// Forgets an update that was never sent. Unlike a failure, this delays no renewal.
    pub fn withdraw(&mut self, update: TtlUpdate) {
        self.expiry.not_executed(update);
    }

    /// Whether this renewal may be the last: its TTL is so short that the next one may come too
    /// late.
    pub fn is_last(&self, renewal: TtlUpdate) -> bool {
        renewal.ttl <= self.ttl / 2
    }

    /// Applies the outcome of a TTL update, and returns whether it was executed and the lock is still
    /// held. No error is final, because a retry may still succeed.
    pub fn update_finished(
        &mut self,
        update: TtlUpdate,
        outcome: UpdateOutcome,
        now: BootInstant,
    ) -> bool {
        match outcome {
            UpdateOutcome::Executed => self.confirm(update, None),
            UpdateOutcome::ExecutedByQuorum => self.confirm(update, Some(now)),
            UpdateOutcome::NotHeld => {
                self.not_held(now);
                // Calls by id outlast the lease, and their refusals must not accumulate.
                if self.ended.is_some() {
                    self.expiry.not_executed(update);
                }
            }
            UpdateOutcome::NotExecuted => self.expiry.not_executed(update),
            UpdateOutcome::Unknown => self.expiry.maybe_executed(update, now),
        }
        if !outcome.is_executed() && update.purpose != Purpose::Extends {
            let previous = self.retry.as_ref().map_or(Duration::ZERO, |retry| retry.backoff);
            let backoff = RENEWAL_BACKOFF.next(previous);
            // Retry more often as the lease runs out: the backend may recover just in time.
            let longest =
                ((self.valid_until() - now) / 3).max(RENEWAL_BACKOFF.initial).min(self.ttl / 8);
            self.retry = Some(Box::new(RenewalRetry { backoff, at: now + backoff.min(longest) }));
        }
        outcome.is_executed() && self.is_held(now)
    }

    /// Whether a quorum may write the lock, with the TTL of `update`, to nodes that lack it. Does
    /// not check the time.
    pub fn allows_repair(&self, update: TtlUpdate) -> bool {
        self.is_renewed() && self.expiry.is_current(update)
    }

    fn confirm(&mut self, update: TtlUpdate, lost: Option<BootInstant>) {
        self.expiry.executed(update, lost);
        (self.retry, self.early_micros) = (None, 0);
        if update.purpose == Purpose::Extends && update.number > self.extended {
            (self.extended, self.ttl) = (update.number, update.ttl);
            self.outlasts_renewal = self.renewal_ends_before(update.sent_at + update.ttl);
        }
    }
}

/// The minimum hold time.
impl Lease {
    /// Sets the minimum hold time. `None` removes it, so that a rollback deletes the lock at once.
    pub fn set_min_hold(&mut self, min_hold: Option<MinHold>) {
        self.min_hold = min_hold.map(Box::new);
    }

    /// Moves the end of the minimum hold time to `until`. The next TTL update applies it.
    pub fn prolong_min_hold(&mut self, until: BootInstant) {
        if let Some(min_hold) = &mut self.min_hold {
            min_hold.until = min_hold.until.max(until);
        }
    }

    /// The shortest TTL that may be sent at `now`; zero once the minimum hold time has passed.
    pub fn min_ttl(&self, now: BootInstant) -> Duration {
        self.running_min_hold(now).map_or(Duration::ZERO, |min_hold| min_hold.left(now))
    }

    /// Whether the last release began within the minimum hold time, and so may only have set the TTL.
    /// The key then outlasts that time by as long as the request took to arrive.
    pub fn was_released_early(&self) -> bool {
        self.has_release() && self.min_hold.is_some() && self.ended != Some(End::Revoked)
    }

    fn running_min_hold(&self, now: BootInstant) -> Option<MinHold> {
        let min_hold = **self.min_hold.as_ref()?;
        (now < min_hold.until && self.ended != Some(End::Revoked)).then_some(min_hold)
    }
}

/// The stall limit.
impl Lease {
    /// Applies a check of the holder's event loop, which pauses or resumes renewal.
    pub fn stall_checked(&mut self, check: StallCheck) {
        **self.stall.get_or_insert_with(|| Box::new(check)) = check;
    }

    /// When the holder's event loop must be checked next, if at all.
    pub fn next_stall_check(&self) -> Option<BootInstant> {
        let check = self.stall.as_ref()?;
        match self.is_paused() {
            true => Some(check.next_while_paused(self.ttl)),
            false => Some(check.next_before(self.next()?)),
        }
    }

    fn is_paused(&self) -> bool {
        self.stall.as_ref().is_some_and(|check| check.is_exceeded()) && self.is_renewed()
    }
}

/// The renewal interval. It leaves time for two renewals to fail.
fn renewal_interval(ttl: Duration) -> Duration {
    ttl / 3
}
