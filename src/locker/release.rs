//! What becomes of locks that are held: they are released, extended or given back.
//!
//! **A release whose first reply was lost never answers "not ours".** The second try finds nothing,
//! and nobody can tell whether the first one freed the lock. So the call fails with
//! `ERR_LOCK_UNKNOWN`, though the lock is certainly not ours any more.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::extend::Extending;
use super::{Lock, Locker};
use crate::backend::{Backend, Lasts, Text, Waiter, is_time};
use crate::clock::Moment;
use crate::error::{Error, Result};
use crate::lease::SHORTEST_TTL;
use crate::lease::state::{Answer, Hold};
use crate::lease::table::{End, OnEnd, Past, State};
use crate::retry::{Patience, Trouble};
use crate::retry::{RELEASE_FOR, Undo};
use crate::waiters::local_queue::Order;
use crate::waiters::table::next_order;

impl<B: Backend> Locker<B> {
    /// Releases a lock. Returns `false` if `id` does not hold it (any more). If the store cannot be
    /// reached, or refuses only [for now](Error::is_passing), this goes on in the background for as
    /// long as the lock may live.
    pub async fn release(&self, key: &Text, id: &Text) -> Result<bool> {
        Ok(self.let_go(key, id).await?.is_some())
    }

    /// [`release`](Self::release) that returns what is known about the lock it released.
    pub async fn let_go(&self, key: &Text, id: &Text) -> Result<Option<Past>> {
        self.holds.of(key, id, Hold::releasing);
        let unfinished = Unfinished { locker: self, key, id, order: next_order() };
        let answer = match self.release_patiently(key, id, unfinished.order).await {
            Err(error) if error.is_passing() => return Err(error),
            answer => answer,
        };
        std::mem::forget(unfinished);
        let past = self.holds.released(key, id, self.waiting.understood(&answer));
        if answer? {
            if past.is_none() && id.starts_with(&**self.backend().process()) {
                // The program may have read the id from Redis while the grant is still on its way to the caller.
                self.holds.is_gone(id, None);
            }
            self.waiting.callers.call(key);
            // It may have to be released once more, also if this process never acquires anything.
            self.look_after_holds();
            return Ok(Some(past.unwrap_or_default()));
        }
        Ok(None)
    }

    async fn release_patiently(&self, key: &Text, id: &Text, order: Order) -> Result<bool> {
        let mut patience = Patience::new(self.patience);
        let mut leaving = None;
        loop {
            let asked = Instant::now();
            let answer = match self.waiting.release(key, id).await {
                Ok(true) => return Ok(true),
                Err(error) if error.is_transient() => {
                    patience.note(error, asked, Instant::now())?;
                    // Who asks later must not come before the next try, and be told that the lock is taken.
                    let left = leaving.get_or_insert_with(|| self.waiting.callers.undo(key, order));
                    patience.trouble().into_iter().for_each(|trouble| left.failed(trouble.clone()));
                    patience.wait().await;
                    continue;
                }
                answer => answer,
            };
            return match patience.trouble() {
                // An earlier try had no answer, and may have released the lock.
                Some(Trouble { error: error @ Error::Unknown(_), .. }) => Err(error.clone()),
                _ => answer,
            };
        }
    }

    /// Sets the ttl of a lock to `milliseconds` from now. Less than any lock can have [releases](Self::release)
    /// it: nobody could rely on the rest. Returns `false` if `id` does not hold it (any more).
    pub async fn extend(&self, key: &Text, id: &Text, milliseconds: f64) -> Result<bool> {
        // The store will refuse such a number, so the hold stays as it is.
        let is_refused = !is_time(milliseconds);
        if milliseconds < SHORTEST_TTL.as_millis() as f64 && !is_refused {
            return self.release(key, id).await;
        }
        // What its holder was told stays true.
        if self.holds.of(key, id, |hold, _| hold.ended()).flatten().is_some() {
            return Ok(false);
        }
        // It may have been acquired over an earlier connection, and has to be renewed if an answer is lost.
        self.look_after_holds();
        let mut patience = Patience::new(self.patience);
        let lasts = Lasts::Exactly(milliseconds);
        let ttl = lasts.duration().unwrap_or_default();
        loop {
            if self.holds.of(key, id, |hold, now| hold.state(now)) == Some(State::Released) {
                return Ok(false);
            }
            let sets = |hold: &mut Hold, now| hold.extending(ttl, now);
            let step = if is_refused { None } else { self.holds.of(key, id, sets) };
            let extending = Extending { waiting: &self.waiting, holds: &self.holds, key, id, step };
            let asked = Instant::now();
            match extending.to(lasts).await {
                // Until the next try, the lock has to be renewed.
                Err(error) => patience.bear(error, asked).await?,
                is_extended => return is_extended,
            }
        }
    }

    /// Whether the lease of a lock is over by `now`, when its caller is about to get it.
    pub fn is_stale(&self, lock: &Lock, now: Moment) -> bool {
        lock.valid_until <= now && self.holds.remaining(&lock.id).is_zero()
    }

    /// Releases, in the background, a lock that was granted but that nobody is going to use.
    pub fn give_back(&self, key: Text, id: Text, ttl: Duration) {
        self.give_back_for(next_order(), key, id, ttl);
    }

    /// The same for the call with this number: all later ones wait until it is done.
    pub fn give_back_for(&self, order: Order, key: Text, id: Text, ttl: Duration) {
        self.holds.given_back(&key, &id);
        self.waiting.undo_for(order, &key, Waiter::only(id, ttl), Undo::new(ttl, false));
    }

    /// Undoes an attempt for a lock that was never answered, once that lock has ended: it may still be carried
    /// out, and take the lock again or a place in the queue. But not when only its lease is over: another process may
    /// have its id, and have extended it.
    pub(crate) fn undo_at_end(&self, key: &Text, waiter: Waiter) -> OnEnd {
        let (waiting, key) = (Arc::downgrade(&self.waiting), key.clone());
        // The end may be noticed by any thread.
        let runtime = Handle::try_current();
        Box::new(move |end| {
            let _entered = runtime.as_ref().map(Handle::enter);
            if let Some(waiting) = waiting.upgrade().filter(|_| end != End::Over) {
                waiting.undo(&key, waiter, true);
            }
        })
    }

    /// Releases the locks that are held for `holder` and nobody else.
    pub async fn end_for(&self, holder: &Arc<()>) {
        let locks = self.holds.only_for(holder);
        // What fails is done in the background.
        join_all(locks.iter().map(|(key, id)| self.release(key, id))).await;
    }
}

/// A release that has no final answer. If this is dropped, because there is none or because nobody
/// waits for it any more, the release goes on in the background, and the lock counts as released.
struct Unfinished<'a, B: Backend> {
    locker: &'a Locker<B>,
    key: &'a Text,
    id: &'a Text,
    /// Its number in the order of the calls of this process.
    order: Order,
}

impl<B: Backend> Drop for Unfinished<'_, B> {
    fn drop(&mut self) {
        let Unfinished { locker, key, id, order } = self;
        let ttl = locker.holds.of(key, id, |hold, _| hold.longest_ttl()).unwrap_or(RELEASE_FOR);
        locker.waiting.undo_for(
            *order,
            key,
            Waiter::only((*id).clone(), ttl),
            Undo::new(ttl, false),
        );
        locker.holds.released(key, id, Answer::Unknown);
    }
}
