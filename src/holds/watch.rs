//! Who is told how a lock ends, and which locks have to be looked up in the store for that.
//!
//! **The end of a lock is reported by a message, and looked up once where a message may have been
//! missed.** That is when messages begin to reach the process, or when somebody begins to watch a
//! lock acquired before that. Locks of one key are looked up together, since a thousand may share
//! it.

use super::{End, Entry, Holds, OnEnd};
use crate::backend::Text;
use crate::clock::Moment;

impl Holds {
    /// Tells `on_end` how a lock ends, at once if it has ended already. `missed` says until when
    /// messages may have failed to reach this process, if ever.
    pub fn watch(&self, id: &Text, on_end: OnEnd, missed: impl FnOnce() -> Option<Moment>) {
        let mut on_end = Some(on_end);
        let to_look_up = self.change(id, |entry, now| {
            entry.hold.is_held(now);
            entry.on_end.extend(on_end.take());
            // The lock is watched from now on, so it is checked whenever messages may have been missed.
            let missed = missed().is_some_and(|missed| entry.hold.known_since() < missed);
            missed.then(|| (entry.key.clone(), id.clone()))
        });
        self.look_up(to_look_up.flatten());
        // Nobody remembers how it ended.
        on_end.into_iter().for_each(|on_end| on_end(End::Over));
    }

    /// The connection is closed over which these locks were acquired. Returns the ids of those that are watched, each
    /// only once, however many connections come later.
    pub fn leave(&self) -> Vec<Text> {
        let mut table = self.table();
        let left = table.by_id.iter_mut().filter_map(|(id, entry)| {
            let is_new = !std::mem::replace(&mut entry.is_left, true);
            (is_new && entry.hold.is_open() && entry.is_watched()).then(|| id.clone())
        });
        left.collect()
    }

    /// These of the locks that are held may have been taken away unnoticed.
    pub fn look_up_those(&self, is_meant: impl Fn(&Entry) -> bool) {
        self.look_up(self.open(is_meant));
    }

    /// Another server took over, which may not know the locks that are held, or about to be.
    pub fn moved(&self) {
        self.table().moved = Some(Moment::now());
        self.look_up_those(|_| true);
    }

    pub(super) fn look_up(&self, locks: impl IntoIterator<Item = (Text, Text)>) {
        for (key, id) in locks {
            self.table().to_look_up.entry(key).or_default().push(id);
            self.changed.notify_one();
        }
    }

    /// Takes a key, and the ids of the locks to look up there.
    pub fn next_to_look_up(&self) -> Option<(Text, Vec<Text>)> {
        self.table().to_look_up.pop_first()
    }
}
