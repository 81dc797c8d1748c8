//! Operator commands: inspecting locks and the backend, and revoking a lock.

use futures_util::StreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesOrdered;
use tokio::time::timeout;

use super::Locker;
use super::chunks::chunks;
use crate::backend::window::Priority;
use crate::backend::{Backend, Holder, Listing, Mode, SharedStr, Token};
use crate::diagnostics;
use crate::error::{Error, Result};
use crate::retry::MIN_REPLY_TIMEOUT;

/// The number of chunks of a query that are in flight at once, so that the backend is never idle
/// between two.
const CHUNKS_IN_FLIGHT: usize = 3;

impl<B: Backend> Locker<B> {
    /// The current holder of `key`, if any.
    pub async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        let read = || self.waiters.send(key, Priority::call(), || self.backend().read(key));
        self.retry_budget().retry(read).await
    }

    /// Lists the holders and waiters of all keys that begin with `prefix`, and passes them to
    /// `emit` in chunks.
    pub async fn query(&self, prefix: &str, mut emit: impl FnMut(Vec<Listing>)) -> Result<()> {
        self.yield_to_earlier_calls().await;
        let scan = || async {
            // Waits for the earlier calls in each backlog.
            for window in self.backend().windows() {
                window.admit(&[], Priority::call()).await?.return_unused();
            }
            self.backend().names(prefix).await
        };
        let mut keys = self.retry_budget().retry(scan).await?;
        // Keys in the same hash slot can share a script call.
        keys.sort_by_cached_key(|key| (self.backend().slot_of(key), key.clone()));
        keys.dedup();
        let mut in_flight = FuturesOrdered::new();
        for chunk in chunks(&keys) {
            in_flight.push_back(self.list(chunk));
            if in_flight.len() == CHUNKS_IN_FLIGHT
                && let Some(listings) = in_flight.next().await
            {
                emit(listings?);
            }
        }
        while let Some(listings) = in_flight.next().await {
            emit(listings?);
        }
        Ok(())
    }

    /// Returns once the servers that a [`query`](Self::query) needs have replied to one request,
    /// and no listing is being retried. A Cluster that is down still replies to `SCAN`.
    pub async fn probe_scan(&self) -> Result<()> {
        self.retry_budget().retry(|| self.backend().probe_scan()).await?;
        self.retried_listings.closed().await;
        Ok(())
    }

    /// Like [`query`](Self::query), for one key and without a scan.
    pub async fn query_key(&self, key: SharedStr) -> Result<Vec<Listing>> {
        self.yield_to_earlier_calls().await;
        let keys = [key];
        let list = || self.waiters.send(&keys[0], Priority::call(), || self.backend().list(&keys));
        Ok(in_use(self.retry_budget().retry(list).await?))
    }

    /// Lets earlier acquires of this process send their requests, and aborted ones leave the queue.
    async fn yield_to_earlier_calls(&self) {
        self.yield_to_pending_acquires().await;
        self.rollbacks_sent().await;
    }

    /// Waits until pending rollbacks have been sent. The wait is short, because the backend may not
    /// reply.
    pub async fn rollbacks_sent(&self) {
        let _ = timeout(MIN_REPLY_TIMEOUT, self.callers().unsent_rollbacks().closed()).await;
    }

    /// The holders and waiters of `keys`. Keys that have neither are omitted.
    pub async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        // A quorum may be split while a lock changes hands, so each key is retried separately.
        let chunk_size = if self.backend().is_quorum() { 1 } else { usize::MAX };
        let list = async |chunk| {
            let mut retried = None;
            let on_retry = |_: &_| retried = Some(self.retried_listings.subscribe());
            self.retry_budget().retry_with(|| self.backend().list(chunk), on_retry).await
        };
        Ok(in_use(try_join_all(keys.chunks(chunk_size).map(list)).await?.into_iter().flatten()))
    }

    /// Releases a key regardless of who holds it, and notifies the holders. Returns `false` if it
    /// was free.
    pub async fn force_release(&self, key: &SharedStr) -> Result<bool> {
        let last = self.leases().last_token(key);
        let released = self
            .retry_budget()
            .retry(|| async move {
                let release = || self.waiters.force_release(key);
                match self.waiters.send(key, Priority::call(), release).await {
                    // A retry might revoke the lock of the waiter that got it through the first
                    // attempt.
                    Err(error @ Error::Unknown(_)) => Ok(Err(error)),
                    result => result.map(Ok),
                }
            })
            .await?;
        self.leases().revoke_key(key, last.filter(|_| released.is_ok()));
        self.waiters.callers.request_attempt(key);
        if released == Ok(true) {
            diagnostics::debug(|| format!("force-released '{key}'"));
        }
        released
    }

    /// Releases only the holder of `key` that has this fencing token, and notifies it. Returns
    /// `false` if there is none. The release names the holder's id, so it cannot affect a later holder.
    pub async fn revoke_holder(&self, key: &SharedStr, token: Token) -> Result<bool> {
        let listings = self.list(std::slice::from_ref(key)).await?;
        let mut holders = listings.iter().flat_map(|listing| &listing.holders);
        match holders.find(|holder| holder.token == Some(token)) {
            Some(holder) => self.release(key, &holder.id.as_str().into()).await,
            None => Ok(false),
        }
    }

    /// Connects and returns the waiting mode: queue or polling. Fails on a replica, which grants no
    /// locks. `prefix` is that of the caller's keys.
    pub async fn info(&self, prefix: &str) -> Result<Mode> {
        // One after the other: of two rejected writes in flight, only the first counts as final.
        let check = || async {
            self.backend().check_primary(prefix).await?;
            self.backend().mode(None).await
        };
        let mode = self.retry_budget().retry(check).await?;
        if mode == Mode::Queue && !self.subscribed().await {
            match self.waiters.subscription_error() {
                // For example, the server has reached its client limit.
                Some(error) if error.is_retryable() && !error.is_transient() => {}
                error => {
                    let reason = error.map(|error| error.to_string());
                    return Ok(Mode::Classic(reason.unwrap_or_default()));
                }
            }
        }
        Ok(mode)
    }

    /// The server's description of itself, for diagnostics; `None` for a backend without a server.
    pub async fn describe(&self) -> Result<Option<String>> {
        self.retry_budget().retry(|| self.backend().describe()).await
    }

    /// The connections of the servers; see [`Backend::client_list`].
    pub async fn client_list(&self) -> String {
        self.backend().client_list().await
    }
}

/// The `listings` of the keys that have holders or waiters.
fn in_use(listings: impl IntoIterator<Item = Listing>) -> Vec<Listing> {
    listings.into_iter().filter(|one| !(one.holders.is_empty() && one.waiters.is_empty())).collect()
}
