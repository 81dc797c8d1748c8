//! Orders a result behind the releases of its thread that may have caused it.
//!
//! A program often clears its own record of a lock after the release. If the next holder, or the
//! `false` of an extension, came first, the program would clear the wrong record or report a loss.
//!
//! Invariants:
//!
//! - Such a result is queued after the release's own, whether that succeeds, fails or is cancelled
//!   ([`PendingReleases`]). Only a grant whose call has reached its deadline goes ahead.
//! - It is never drained in the same batch as the release ([`BatchReleases`]). JavaScript runs the
//!   promise reactions of one batch before it drains the next.
//! - Errors and notifications, such as a loss, follow no release.

use std::collections::VecDeque;
use std::collections::hash_map::Entry;

use rustc_hash::FxHashMap;

use super::outcome::{Completion, Outcome};
use super::subject::{Holders, KeyHash, Subject};
use crate::clock::BootInstant;
use crate::locker::Extension;
use crate::waiters::local_queue::Sequence;

/// The releases in flight of one env, each with the calls that wait for it.
///
/// Replies on one connection keep their order, so usually no call waits. A result can overtake a
/// release if it needs no request, if the release is retried, or if Redlock's majorities differ.
pub struct PendingReleases<Call> {
    /// In call order.
    by_key: FxHashMap<KeyHash, VecDeque<Release<Call>>>,
}

struct Release<Call> {
    sequence: Sequence,
    started: BootInstant,
    holders: Holders,
    followers: Vec<Call>,
}

impl<Call> PendingReleases<Call> {
    /// An empty table.
    pub fn new() -> Self {
        PendingReleases { by_key: FxHashMap::default() }
    }

    /// Records a release that starts now.
    pub fn insert(&mut self, key: KeyHash, holders: Holders, sequence: Sequence) {
        let started = BootInstant::now();
        let releases = self.by_key.entry(key).or_insert_with(|| VecDeque::with_capacity(1));
        releases.push_back(Release { sequence, started, holders, followers: Vec::new() });
    }

    /// Removes a release that has completed, and returns the calls that waited for it.
    pub fn remove(&mut self, key: KeyHash, sequence: Sequence) -> Option<Vec<Call>> {
        let Entry::Occupied(mut releases) = self.by_key.entry(key) else { return None };
        let at = releases.get().binary_search_by_key(&sequence, |one| one.sequence).ok()?;
        let release = releases.get_mut().remove(at)?;
        if releases.get().is_empty() {
            releases.remove();
        }
        Some(release.followers)
    }

    /// The followers of the latest release that may have caused the `outcome` of a call. `None` if
    /// the call can complete now.
    pub fn followers_of_cause(
        &mut self,
        subject: Subject,
        sequence: Sequence,
        outcome: &Outcome,
    ) -> Option<&mut Vec<Call>> {
        if self.by_key.is_empty() || !may_be_caused_by_release(outcome) {
            return None;
        }
        let (key, at) = match (outcome, subject) {
            (Outcome::Granted(grant), _) => {
                grant.key_hashes().zip(grant.locks()).find_map(|(key, lock)| {
                    self.latest(key, Holders::ALL, |release| release.started <= lock.requested_at)
                })
            }
            // The retry of an extension is also refused for a release that was called later.
            (
                Outcome::Extended(Extension::Releasing(refused_at), _),
                Subject::Lock(key, holders),
            ) => self.latest(key, holders, |release| release.started <= *refused_at),
            (_, Subject::Release(key, holders) | Subject::Lock(key, holders)) => {
                self.latest(key, holders, |release| release.sequence < sequence)
            }
            _ => None,
        }?;
        Some(&mut self.by_key.get_mut(&key)?[at].followers)
    }

    fn latest(
        &self,
        key: KeyHash,
        holders: Holders,
        is_earlier: impl Fn(&Release<Call>) -> bool,
    ) -> Option<(KeyHash, usize)> {
        let releases = self.by_key.get(&key)?;
        let mut earlier = releases.range(..releases.partition_point(is_earlier));
        Some((key, earlier.rposition(|release| release.holders.overlap(holders))?))
    }
}

/// The keys of the releases in the batch that is being drained.
#[derive(Default)]
pub struct BatchReleases(Vec<KeyHash>);

impl BatchReleases {
    /// Adds a completion to the batch. Returns `false` if it belongs in the next batch.
    pub fn admit(&mut self, Completion { subject, outcome, .. }: &Completion) -> bool {
        if self.may_have_caused(*subject, outcome) {
            return false;
        }
        if let Subject::Release(key, _) = subject {
            self.0.push(*key);
        }
        true
    }

    fn may_have_caused(&self, subject: Subject, outcome: &Outcome) -> bool {
        if self.0.is_empty() || !may_be_caused_by_release(outcome) {
            return false;
        }
        match (outcome, subject) {
            (Outcome::Granted(grant), _) => grant.key_hashes().any(|key| self.0.contains(&key)),
            (_, Subject::Release(key, _) | Subject::Lock(key, _)) => self.0.contains(&key),
            (_, Subject::AllLocks) => true,
            (_, Subject::Acquire | Subject::Unrelated) => false,
        }
    }
}

/// Whether an outcome can show that a lock has been released.
fn may_be_caused_by_release(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Granted(_)
            | Outcome::No
            | Outcome::Extended(Extension::Refused | Extension::Releasing(_), _)
            | Outcome::Free
            | Outcome::Held(_)
            | Outcome::Text(_)
    )
}
