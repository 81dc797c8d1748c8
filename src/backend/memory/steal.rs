//! Locks that are taken from their holders.

use super::locks::Lock;
use super::operation::Operation;
use crate::backend::{Acquired, Handoff, Message, Released, SharedStr, Waiter};
use crate::id;

impl Operation<'_> {
    /// Takes the lock from whoever holds it.
    pub fn steal(&mut self, key: &SharedStr, waiter: &Waiter) -> Acquired {
        if let Some(held) = self.renew(key, waiter) {
            return held;
        }
        let victims = self.take_away(key);
        let taken = self.take_ahead(key, waiter);
        self.publish_lost(victims);
        taken
    }

    /// Frees the lock for the first waiter, whoever holds it.
    pub fn force(&mut self, key: &SharedStr) -> Released {
        let lock = &self.locks.entry(key).lock;
        let queued = lock.as_ref().map(|lock| lock.queued.unwrap_or(0));
        let victims = self.take_away(key);
        self.locks.next_number();
        let released = match queued {
            None => Released::No,
            Some(queued) => self.hand_off(key, queued),
        };
        self.publish_lost(victims);
        self.locks.tidy(key);
        released
    }

    /// Removes the lock and returns its holders, except version-2 processes, which have no tokens
    /// and are told nothing.
    fn take_away(&mut self, key: &SharedStr) -> Vec<Handoff> {
        let lock = self.locks.entry(key).lock.take();
        let holders = lock.iter().flat_map(Lock::holders);
        let handed = holders
            .filter_map(|holder| Some(Handoff { id: holder.id.into(), token: holder.token? }));
        handed.collect()
    }

    /// The lock with this id, if another process holds it and is to be told of its release.
    pub fn of_another(&mut self, key: &SharedStr, id: &SharedStr) -> Option<Handoff> {
        let lock = self
            .locks
            .entry(key)
            .lock
            .as_ref()
            .filter(|_| id::process_of(id) != &**self.process)?;
        let token = lock.holders().into_iter().find(|holder| *holder.id == **id)?.token?;
        Some(Handoff { id: id.clone(), token })
    }

    /// Tells the processes of these locks that they were taken away.
    pub fn publish_lost(&self, victims: impl IntoIterator<Item = Handoff>) {
        for lock in victims {
            (self.publish)(&id::process_of(&lock.id).into(), Message::Revoked(lock));
        }
    }
}
