//! One store of a quorum, and whether it is worth asking.
//!
//! **A member in trouble is only asked to extend locks.** Whether it is down, hangs or answers too
//! slowly, its vote counts as failed at once, and one look in the background at a time tells when
//! it is back. So a dead server costs neither time nor a pile of steps. But if a firewall has
//! forgotten all connections, the members are in trouble together, and an extension without an
//! answer is what replaces a connection early enough to save the lock.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use crate::backend::{Acquired, Backend, Released, SharedStr, Ttl, Wait, Waiter};
use crate::error::{Cause, Error, Result};
use crate::retry::RetryBudget;
use crate::retry::Rollback;
use crate::task::lock;
use crate::task::{in_background, until};

/// The most releases that wait for one store in the background. If a store is away for long,
/// more would pile up than are worth remembering; the ttl ends the others.
const MOST_FREED: usize = 4096;

/// The key that is read to find out whether a store answers.
const LOOKED_AT: &str = "dist-lock:quorum";

/// One store of a quorum. While it is in trouble, it is only asked to extend locks, so that it costs
/// no time and is not hammered; it is checked in the background until it answers.
#[derive(Debug)]
pub struct QuorumNode<B: Backend> {
    name: SharedStr,
    store: B,
    trouble: Mutex<Option<Error>>,
    /// Notified when the trouble is over.
    recovered: Notify,
    freed: Arc<Semaphore>,
}

impl<B: Backend> QuorumNode<B> {
    /// A store with a name for people to read.
    pub fn new(name: SharedStr, store: B) -> Self {
        let freed = Arc::new(Semaphore::new(MOST_FREED));
        let (trouble, recovered) = Default::default();
        QuorumNode { name, store, trouble, recovered, freed }
    }

    /// Its name.
    pub fn name(&self) -> &SharedStr {
        &self.name
    }

    /// The store itself.
    pub fn backend(&self) -> &B {
        &self.store
    }

    /// Carries out a step, unless the store is in trouble.
    pub async fn send<T>(self: &Arc<Self>, step: impl Future<Output = Result<T>>) -> Result<T> {
        if let Some(error) = self.trouble().clone() {
            // This step was not sent, so its outcome is known.
            return Err(match error {
                Error::Unknown(cause) => Error::Unreachable(cause),
                error => error,
            });
        }
        self.heard(step.await)
    }

    /// Notes what the outcome of a step says about the store.
    fn heard<T>(self: &Arc<Self>, answer: Result<T>) -> Result<T> {
        match &answer {
            Err(error) if !is_answer(error) => self.fails(error.clone()),
            _ => self.answers(),
        }
        answer
    }

    /// Takes `key`, unless the store is known to settle.
    pub async fn take(self: &Arc<Self>, key: &SharedStr, waiter: &Waiter) -> Result<Acquired> {
        self.settled()?;
        self.send(self.store.acquire(key, waiter, Wait::No)).await
    }

    /// Sets the remaining time of `key`. Also sent to a store in trouble: only an extension without an answer
    /// replaces a connection that is stuck in time to save the lock.
    pub async fn extend(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        lasts: Ttl,
    ) -> Result<Released> {
        self.heard(self.store.extend(key, id, lasts).await)
    }

    /// Fails while the store may have forgotten who holds a lock: then its vote does not count.
    pub fn settled(&self) -> Result<()> {
        match self.store.grace_period_end() {
            Some(until) => Err(Error::grace_period(until.remaining())),
            None => Ok(()),
        }
    }

    /// Frees a vote in the background, trying for as long as it may last. Votes do not pile up, since a store in trouble
    /// is not asked for any.
    ///
    /// `lost`: the attempt to take it was never answered, and may still be carried out.
    pub fn free(self: &Arc<Self>, key: &SharedStr, id: &SharedStr, ttl: Duration, lost: bool) {
        in_background(self.clone().freeing(key.clone(), id.clone(), ttl, lost));
    }

    /// The same for a lock that has ended at the other stores, unless too many wait for this one.
    pub fn free_later(self: &Arc<Self>, key: &SharedStr, id: &SharedStr, ttl: Duration) {
        let Ok(permit) = self.freed.clone().try_acquire_owned() else { return };
        let freeing = self.clone().freeing(key.clone(), id.clone(), ttl, false);
        in_background(freeing.map(|()| drop(permit)));
    }

    async fn freeing(self: Arc<Self>, key: SharedStr, id: SharedStr, ttl: Duration, lost: bool) {
        let mut undo = Rollback::for_quorum_node(ttl, lost);
        // After the ttl the lock has ended, whether or not the store is back.
        let _ = timeout(ttl, async {
            loop {
                self.is_well().await;
                let released = self.send(self.store.release(&key, &id)).await;
                if !undo.should_retry(released.map(|released| released != Released::No)).await {
                    return;
                }
            }
        })
        .await;
    }

    /// The error for a caller that has waited for `limit` without an answer.
    pub fn timeout_error(&self, limit: Duration) -> Error {
        let cause = Cause::timeout("no answer", limit);
        if self.store.is_connected() { Error::Unknown(cause) } else { Error::Unreachable(cause) }
    }

    /// Notes that the store has not answered within `limit`. It is left alone until it does.
    pub fn mark_unresponsive(self: &Arc<Self>, limit: Duration) {
        self.fails(self.timeout_error(limit));
    }

    fn fails(self: &Arc<Self>, error: Error) {
        if self.trouble().replace(error).is_none() {
            in_background(look_after(Arc::downgrade(self)));
        }
    }

    fn answers(&self) {
        if self.trouble().take().is_some() {
            self.recovered.notify_waiters();
        }
    }

    async fn is_well(&self) {
        until(&self.recovered, || self.trouble().is_none().then_some(())).await
    }

    fn trouble(&self) -> MutexGuard<'_, Option<Error>> {
        lock(&self.trouble)
    }
}

/// Checks a store in trouble until it answers or is no longer in use.
async fn look_after<B: Backend>(member: Weak<QuorumNode<B>>) {
    let mut patience = RetryBudget::new(Duration::MAX);
    loop {
        patience.wait().await;
        let Some(member) = member.upgrade() else { return };
        if member.trouble().is_none() {
            return;
        }
        match member.store.read(&LOOKED_AT.into()).await {
            Err(error) if !is_answer(&error) => {
                member.trouble().replace(error);
            }
            _ => return member.answers(),
        }
    }
}

/// Whether the store itself answered with this error, rather than the network or a server that is
/// not ready yet.
fn is_answer(error: &Error) -> bool {
    let is_said =
        matches!(error, Error::Redis { .. } | Error::NotReplicated { .. } | Error::Unsupported(_));
    is_said && !error.is_transient()
}
