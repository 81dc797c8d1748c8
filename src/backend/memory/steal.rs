//! Revocation: steal, adoption, forced release, and the notification of former holders.

use super::expiry::{after, is_earlier};
use super::locks::Lock;
use super::operation::Operation;
use crate::backend::{AcquireReply, Handoff, Message, SharedStr, StealFrom, UpdateReply, Waiter};
use crate::id;

impl Operation<'_> {
    /// Revokes the lock from its holders, and acquires it ahead of all waiters.
    pub fn steal(&mut self, key: &SharedStr, waiter: &Waiter, from: &StealFrom) -> AcquireReply {
        if let StealFrom::Holder { id, is_renewed } = from {
            return self.adopt(key, waiter, id, *is_renewed);
        }
        let revoked = self.revoke(key);
        let taken = self.take_ahead(key, waiter);
        self.publish_lost(revoked);
        taken
    }

    /// Replaces the exclusive holder `id` with the waiter. Shortens the lock only if it `is_renewed`.
    fn adopt(
        &mut self,
        key: &SharedStr,
        waiter: &Waiter,
        id: &SharedStr,
        is_renewed: bool,
    ) -> AcquireReply {
        let is_adoptable =
            |lock: &mut Lock| lock.id == *id && lock.shares.is_none() && lock.token.is_some();
        let Some(mut lock) = self.locks.entry(key).lock.take_if(is_adoptable) else {
            self.locks.delete_if_empty(key);
            return AcquireReply::Busy;
        };
        let revoked = lock.token.map(|token| Handoff { id: id.clone(), token });
        let token = Some(self.locks.next_number());
        (lock.id, lock.owner, lock.token) = (waiter.id.clone(), waiter.owner.clone(), token);
        let expires = after(waiter.ttl);
        let (is_shorter, has_waiters) = (is_earlier(expires, lock.expires), lock.queued.is_some());
        if is_renewed || !is_shorter {
            lock.expires = expires;
        }
        self.locks.entry(key).lock = Some(lock);
        self.publish_lost(revoked);
        if is_renewed && is_shorter && has_waiters {
            self.notify_first(key, 0);
        }
        AcquireReply::Held(token)
    }

    /// Revokes the lock from its holders, and hands it off to the first waiter.
    pub fn force_release(&mut self, key: &SharedStr) -> UpdateReply {
        let lock = &self.locks.entry(key).lock;
        let queued = lock.as_ref().map(|lock| lock.queued.unwrap_or(0));
        let revoked = self.revoke(key);
        self.locks.next_number();
        let released = match queued {
            None => UpdateReply::NotHeld,
            Some(queued) => self.hand_off(key, queued),
        };
        self.publish_lost(revoked);
        self.locks.delete_if_empty(key);
        released
    }

    /// Removes the lock, and returns the holders to notify. Version 2 holders are left out: they
    /// have no tokens, and receive no messages.
    fn revoke(&mut self, key: &SharedStr) -> Vec<Handoff> {
        let lock = self.locks.entry(key).lock.take();
        let holders = lock.iter().flat_map(Lock::holders);
        let revoked = holders
            .filter_map(|holder| Some(Handoff { id: holder.id.into(), token: holder.token? }));
        revoked.collect()
    }

    /// The holder `id`, if it belongs to another process, which must be notified of a release.
    pub fn remote_holder(&mut self, key: &SharedStr, id: &SharedStr) -> Option<Handoff> {
        let lock = self
            .locks
            .entry(key)
            .lock
            .as_ref()
            .filter(|_| id::process_of(id) != &**self.process)?;
        let token = lock.holders().into_iter().find(|holder| *holder.id == **id)?.token?;
        Some(Handoff { id: id.clone(), token })
    }

    /// Notifies these holders that their locks were revoked.
    pub fn publish_lost(&self, revoked: impl IntoIterator<Item = Handoff>) {
        for lock in revoked {
            (self.publish)(&id::process_of(&lock.id).into(), Message::Revoked(lock));
        }
    }
}
