//! Locks that were taken away: by this process itself, or before it knew that it had them.

use std::collections::HashMap;
use std::time::Duration;

use super::{Entry, Holds};
use crate::backend::{Handed, Text, Token};
use crate::clock::Moment;
use crate::id_hash::BuildIdHasher;

/// How long after the message that takes a lock away the answer that grants it may still arrive.
const KEPT: Duration = Duration::from_secs(60);
/// From this many on, old ones are forgotten.
const MOST: usize = 1024;

impl Holds {
    /// The highest token with which `key` is held here.
    pub fn last_token(&self, key: &Text) -> Option<Token> {
        let table = self.table();
        let open = table.by_id.values().filter(|entry| entry.key == *key && entry.hold.is_open());
        open.filter_map(|entry| entry.token).max()
    }

    /// This process has taken `key` from its holders: from those with a token up to `last` for certain. The
    /// others may have got it afterwards, and are looked up.
    pub fn robbed(&self, key: &Text, last: Option<Token>) {
        let is_older = |entry: &Entry| entry.token.is_some() && entry.token <= last;
        for (_, id) in self.open(|entry| entry.key == *key && is_older(entry)) {
            self.change(&id, |entry, _| entry.hold.not_ours());
        }
        self.look_up_those(|entry| entry.key == *key);
    }
}

/// The tokens of locks that were taken away, by id, and when this process heard of it.
#[derive(Debug, Default)]
pub struct Thefts(HashMap<Text, (Token, Moment), BuildIdHasher>);

impl Thefts {
    /// Notes that a lock was taken away that is not held here, or not yet.
    pub fn note(&mut self, Handed { id, token }: &Handed) {
        if self.0.len() >= MOST {
            self.0.retain(|_, (_, heard)| !(*heard + KEPT).is_over());
        }
        self.0.insert(id.clone(), (*token, Moment::now()));
    }

    /// Whether the lock with this token, which is about to be added to the holds, was taken away
    /// already. Forgets what was noted for its id.
    pub fn meant(&mut self, id: &Text, token: Option<Token>) -> bool {
        self.0.remove(id).is_some_and(|(taken, _)| token == Some(taken))
    }
}
