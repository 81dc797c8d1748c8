//! Who is told how a lock ends, and which locks have to be looked up in the store for that.
//!
//! **The end of a lock is reported by a message, and looked up once where a message may have been
//! missed**, or another server has taken over: also a lock that was granted before that, and is added
//! afterwards. Locks of one key are looked up together, since a thousand may share it.

use std::time::Duration;

use super::{End, Leases, OnEnd};
use crate::backend::SharedStr;
use crate::clock::BootInstant;

impl Leases {
    /// Tells `on_end` how a lock ends, at once if it has ended already.
    pub fn watch(&self, id: &SharedStr, on_end: OnEnd) {
        let mut on_end = Some(on_end);
        self.change(id, |entry, now| {
            entry.hold.is_held(now);
            entry.on_end.extend(on_end.take());
        });
        // Nobody remembers how it ended.
        on_end.into_iter().for_each(|on_end| on_end(End::Expired));
    }

    /// The connection is closed over which these locks were acquired. Returns the ids of those that are watched, each
    /// only once, however many connections come later.
    pub fn detach(&self) -> Vec<SharedStr> {
        let mut table = self.table();
        let left = table.by_id.iter_mut().filter_map(|(id, entry)| {
            let is_new = !std::mem::replace(&mut entry.is_detached, true);
            (is_new && entry.hold.is_open() && entry.is_watched()).then(|| id.clone())
        });
        left.collect()
    }

    /// Whatever was granted `until` then may have been lost unnoticed, be it held already or about to be.
    pub fn check_granted_before(&self, until: BootInstant) {
        let mut table = self.table();
        table.unsure_until = table.unsure_until.max(Some(until));
        drop(table);
        self.schedule_checks(self.open(|entry| entry.hold.known_since() <= until));
    }

    /// Whether a lock whose revocation would be published has been held for at least `duration`.
    pub fn has_revocable_older_than(&self, duration: Duration) -> bool {
        let now = BootInstant::now();
        self.table().by_id.values().any(|entry| {
            entry.token.is_some() && entry.age() >= duration && !entry.hold.remaining(now).is_zero()
        })
    }

    pub(super) fn schedule_checks(&self, locks: impl IntoIterator<Item = (SharedStr, SharedStr)>) {
        for (key, id) in locks {
            self.table().to_look_up.entry(key).or_default().push(id);
            self.changed.notify_one();
        }
    }

    /// Takes a key, and the ids of the locks to look up there.
    pub fn next_key_to_check(&self) -> Option<(SharedStr, Vec<SharedStr>)> {
        self.table().to_look_up.pop_first()
    }
}
