//! One node of a quorum, with a circuit breaker.
//!
//! While a node is down, hanging or too slow, its votes fail at once, and one background health
//! check detects its recovery. A dead server therefore adds no latency and accumulates no requests.
//!
//! Extensions bypass the circuit breaker. If a firewall drops all connections, all nodes fail
//! together, and only an extension that gets no reply replaces a connection early enough to save
//! the lock.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::unresolved::UnresolvedRepairs;
use crate::backend::{AcquireReply, Backend, SharedStr, Ttl, UpdateReply, Wait, Waiter};
use crate::error::{Cause, Error, Result};
use crate::retry::Rollback;
use crate::retry::{Requests, RetryBudget};
use crate::task::lock;
use crate::task::{in_background, until};

/// The maximum number of background releases that wait for one node. During a long outage, further
/// locks expire by their TTL instead.
const MAX_PENDING_RELEASES: usize = 4096;

/// The key that the health check reads.
const HEALTH_CHECK_KEY: &str = "dist-lock:quorum";

/// One node of a quorum.
#[derive(Debug)]
pub struct QuorumNode<B: Backend> {
    name: SharedStr,
    backend: B,
    failure: Mutex<Option<Error>>,
    /// Notified when the node has recovered.
    recovered: Notify,
    release_permits: Arc<Semaphore>,
    repairs: UnresolvedRepairs,
}

impl<B: Backend> QuorumNode<B> {
    /// Wraps `backend`. The name appears in error messages.
    pub fn new(name: SharedStr, backend: B) -> Self {
        let release_permits = Arc::new(Semaphore::new(MAX_PENDING_RELEASES));
        let (failure, recovered, repairs) = Default::default();
        QuorumNode { name, backend, failure, recovered, release_permits, repairs }
    }

    /// The node's name for error messages.
    pub fn name(&self) -> &SharedStr {
        &self.name
    }

    /// The node's backend.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// The repairs that may still execute on this node.
    pub fn repairs(&self) -> &UnresolvedRepairs {
        &self.repairs
    }

    /// Runs an operation, or fails at once if the node is unhealthy.
    pub async fn send<T>(
        self: &Arc<Self>,
        operation: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        if let Some(error) = self.failure().clone() {
            return Err(error.for_unsent());
        }
        self.record(operation.await)
    }

    /// Updates the node's health from the result of an operation.
    fn record<T>(self: &Arc<Self>, result: Result<T>) -> Result<T> {
        match &result {
            Err(error) if !is_server_reply(error) => self.mark_unhealthy(error.clone()),
            _ => self.mark_healthy(),
        }
        result
    }

    /// Acquires `key`, unless the node is known to be in its failover grace period.
    pub async fn acquire(
        self: &Arc<Self>,
        key: &SharedStr,
        waiter: &Waiter,
    ) -> Result<AcquireReply> {
        self.check_grace_period()?;
        self.send(self.backend.acquire(key, waiter, Wait::No)).await
    }

    /// Sets the TTL of `key`, even if the node is unhealthy.
    pub async fn extend(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Ttl,
    ) -> Result<UpdateReply> {
        self.record(self.backend.extend(key, id, ttl).await)
    }

    /// Fails during the failover grace period, when the node may have lost locks and must not vote.
    pub fn check_grace_period(&self) -> Result<()> {
        match self.backend.grace_period() {
            Some(period) => Err(Error::Unreachable(period.cause())),
            None => Ok(()),
        }
    }

    /// Rolls back a vote in the background, retrying for up to `ttl`. These tasks cannot
    /// accumulate, since an unhealthy node gets no acquires.
    pub fn roll_back(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Duration,
        requests: Requests,
    ) {
        in_background(self.clone().release_with_retries(key.clone(), id.clone(), ttl, requests));
    }

    /// Releases, in the background, a lock that has ended on the other nodes. Does nothing if too
    /// many releases are pending.
    pub fn release_later(self: &Arc<Self>, key: &SharedStr, id: &SharedStr, ttl: Duration) {
        let Ok(permit) = self.release_permits.clone().try_acquire_owned() else { return };
        let release_with_retries =
            self.clone().release_with_retries(key.clone(), id.clone(), ttl, Requests::InFlight);
        in_background(release_with_retries.map(|()| drop(permit)));
    }

    async fn release_with_retries(
        self: Arc<Self>,
        key: SharedStr,
        id: SharedStr,
        ttl: Duration,
        requests: Requests,
    ) {
        let mut rollback = Rollback::for_quorum_node(ttl, requests);
        // After the TTL the lock has expired, whether or not the node has recovered.
        let _ = timeout(ttl, async {
            loop {
                self.wait_until_healthy().await;
                let released = self.send(self.backend.release(&key, &id)).await;
                if !rollback
                    .should_retry(released.map(|released| released != UpdateReply::NotHeld))
                    .await
                {
                    return;
                }
            }
        })
        .await;
    }

    /// The error for a caller that has waited for `limit` without a reply.
    pub fn timeout_error(&self, limit: Duration) -> Error {
        let cause = Cause::timeout("no reply", limit);
        if self.backend.is_connected() {
            Error::Unknown(cause)
        } else {
            Error::Unreachable(self.backend.pending_lookup().unwrap_or(cause))
        }
    }

    /// Marks the node as unhealthy, because it has not replied within `limit`.
    pub fn mark_unresponsive(self: &Arc<Self>, limit: Duration) {
        self.mark_unhealthy(self.timeout_error(limit));
    }

    fn mark_unhealthy(self: &Arc<Self>, error: Error) {
        if self.failure().replace(error).is_none() {
            in_background(check_health(Arc::downgrade(self)));
        }
    }

    fn mark_healthy(&self) {
        if self.failure().take().is_some() {
            self.recovered.notify_waiters();
        }
    }

    async fn wait_until_healthy(&self) {
        until(&self.recovered, || self.failure().is_none().then_some(())).await
    }

    fn failure(&self) -> MutexGuard<'_, Option<Error>> {
        lock(&self.failure)
    }
}

/// Checks an unhealthy node, with backoff, until it replies or is dropped.
async fn check_health<B: Backend>(node: Weak<QuorumNode<B>>) {
    let mut backoff = RetryBudget::new(Duration::MAX);
    loop {
        backoff.wait().await;
        let Some(node) = node.upgrade() else { return };
        if node.failure().is_none() {
            return;
        }
        match node.backend.read(&HEALTH_CHECK_KEY.into()).await {
            Err(error) if !is_server_reply(&error) => {
                node.failure().replace(error);
            }
            _ => return node.mark_healthy(),
        }
    }
}

/// Whether this error is the reply of a working server, rather than a network failure or a server
/// that is not ready yet.
fn is_server_reply(error: &Error) -> bool {
    let is_reply =
        matches!(error, Error::Redis { .. } | Error::NotReplicated { .. } | Error::Unsupported(_));
    is_reply && !error.is_transient()
}
