//! What people ask about locks and their store, and how they free a lock that is in the way.

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesOrdered;
use tokio::time::timeout;

use super::Locker;
use super::chunks::chunks;
use crate::backend::{Backend, Holder, Listing, Mode, SharedStr};
use crate::error::{Error, Result};
use crate::retry::MIN_REPLY_TIMEOUT;

/// So many portions of a survey are asked for at a time: the store need not wait for us between two.
const UNDER_WAY: usize = 3;

impl<B: Backend> Locker<B> {
    /// Who holds `key` now, if anybody.
    pub async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        self.retry_budget().retry(|| self.backend().read(key)).await
    }

    /// Tells who holds and who waits for the keys that begin with `prefix`, some at a time. Earlier
    /// calls of this process have asked for their locks by then, and those that were aborted have left.
    pub async fn query(&self, prefix: &str, mut tell: impl FnMut(Vec<Listing>)) -> Result<()> {
        self.yield_to_pending_acquires().await;
        self.rollbacks_sent().await;
        let mut keys = self.retry_budget().retry(|| self.backend().names(prefix)).await?;
        // Those of one part of the store share scripts.
        keys.sort_by_cached_key(|key| (self.backend().slot_of(key), key.clone()));
        keys.dedup();
        let mut under_way = FuturesOrdered::new();
        for some in chunks(&keys) {
            under_way.push_back(self.list(some));
            if under_way.len() == UNDER_WAY
                && let Some(listings) = under_way.next().await
            {
                tell(listings?);
            }
        }
        while let Some(listings) = under_way.next().await {
            tell(listings?);
        }
        Ok(())
    }

    /// Waits until the store has been told what callers have given up; not for long, since it may say nothing.
    pub async fn rollbacks_sent(&self) {
        let _ = timeout(MIN_REPLY_TIMEOUT, self.callers().unsent_rollbacks().closed()).await;
    }

    /// Who holds and who waits for `keys`, without those for which nobody does.
    pub async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        // A majority may be undecided while a lock changes hands, so each name is tried again by itself.
        let together = if self.backend().is_quorum() { 1 } else { usize::MAX };
        let list = async |some| self.retry_budget().retry(|| self.backend().list(some)).await;
        let listings = try_join_all(keys.chunks(together).map(list)).await?.into_iter().flatten();
        Ok(listings.filter(|one| !(one.holders.is_empty() && one.waiters.is_empty())).collect())
    }

    /// Frees a key, whoever holds it, and tells the holders. Returns `false` if nobody holds it.
    pub async fn force_release(&self, key: &SharedStr) -> Result<bool> {
        let last = self.leases().last_token(key);
        let released = self
            .retry_budget()
            .retry(|| async move {
                match self.waiters.force_release(key).await {
                    // A second try might take the lock from the waiter that got it by the first.
                    Err(error @ Error::Unknown(_)) => Ok(Err(error)),
                    answer => answer.map(Ok),
                }
            })
            .await?;
        self.leases().revoke_key(key, last.filter(|_| released.is_ok()));
        self.waiters.callers.request_attempt(key);
        released
    }

    /// How waiting works here; connects to find out. Fails on a replica, where nobody gets a lock.
    pub async fn mode(&self) -> Result<Mode> {
        let mode = self.retry_budget().retry(|| self.backend().mode(None)).await?;
        if mode == Mode::Queue && !self.subscribed().await {
            match self.waiters.subscription_error() {
                // As that of a server that is full.
                Some(error) if error.is_retryable() && !error.is_transient() => {}
                refusal => {
                    let reason = refusal.map(|error| error.to_string());
                    return Ok(Mode::Classic(reason.unwrap_or_default()));
                }
            }
        }
        Ok(mode)
    }

    /// What the server says about itself, for people; `None` where there is no server.
    pub async fn describe(&self) -> Result<Option<String>> {
        self.retry_budget().retry(|| self.backend().describe()).await
    }
}
