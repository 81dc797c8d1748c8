//! Locating the primary, at a fixed address or through Sentinel, and signalling failovers to
//! connections.
//!
//! Invariant: the connections of a process never keep using two primaries. After a failover, recent
//! writes may be missing, and the old primary still replies for seconds.
//!
//! With Sentinel, each connection closes when a different server is announced as the primary. At a
//! fixed address, connections close when a handshake finds a different server
//! (`handshake/identity.rs`). Held locks are then checked, because a holder that learns of a loss
//! immediately does less harm than one that learns of it at its next renewal. A failover needs no
//! other special handling: operations fail and are retried, and waiters send their requests again.
//!
//! A replica detaches up to a second before it is announced. So from the election of a failover's
//! leader until that announcement, grants are held back. The connections stay open meanwhile, because
//! the failover may abort.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use redis::Value;
use tokio::select;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::{ReportedPrimary, Sentinel};
use crate::backend::redis::command::error_reply;
use crate::backend::redis::handshake::auth;
use crate::backend::redis::settings::{Endpoint, Target};
use crate::backend::redis::subscriber::Subscriber;
use crate::clock::BootInstant;
use crate::diagnostics;
use crate::error::{Cause, Error, Result};
use crate::retry::Backoff;
use crate::task::{Task, lock};

/// The backoff before resubscribing to a sentinel, which may be down permanently.
///
/// The maximum is low on purpose. If this process was partitioned together with the old primary,
/// that server grants locks until the sentinels demote it, 8 seconds after the partition heals. The
/// process should learn of the failover before then.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(4));

/// If no sentinel replies within this time, or within half the attempt timeout, the last known
/// primary is tried.
const FALLBACK_DELAY: Duration = Duration::from_millis(1500);

/// The longest that grants are held back for a promotion.
const MAX_PROMOTION_TIME: Duration = Duration::from_secs(2);

/// How long they still are after the announcement: a handoff from the old primary may have been
/// received but not yet processed.
const PROMOTION_TAIL: Duration = Duration::from_millis(50);

/// How the primary is located.
#[derive(Debug)]
pub enum Primary {
    /// At a fixed address. The channel signals a suspected failover to the connections.
    Fixed(Endpoint, watch::Sender<()>),
    /// Through Sentinel, with one subscription task per sentinel.
    Sentinel(Arc<MonitoredPrimary>, OnceLock<Vec<Task>>),
}

/// The state of a primary that is monitored by Sentinel.
#[derive(Debug)]
pub struct MonitoredPrimary {
    sentinel: Sentinel,
    /// How long to wait for the sentinels before the last known primary is tried.
    fallback_delay: Duration,
    /// The last known address, either announced by a sentinel or confirmed by the server itself.
    address: watch::Sender<Option<Endpoint>>,
    /// Whether the last known primary was unusable when it was tried without a sentinel's report.
    has_fallback_failed: AtomicBool,
    /// Notified when another server becomes the primary.
    failed_over: Arc<Notify>,
    /// Whether a primary has been reached, which starts the subscriptions to the sentinels.
    is_subscribed: AtomicBool,
    /// Until when grants are held back for the latest promotion.
    promotion_end: Mutex<Option<BootInstant>>,
}

/// A server that is expected to be the primary.
#[derive(Debug)]
pub struct Candidate {
    /// The server's address.
    pub endpoint: Endpoint,
    origin: Source,
}

/// Where a candidate's address came from.
#[derive(Debug)]
enum Source {
    /// The fixed address. The receiver sees a change if a failover has been suspected since.
    Fixed(watch::Receiver<()>),
    Sentinel(SentinelCandidate),
}

/// A candidate from Sentinel. Dropping it without [confirmation](Candidate::confirm) makes the next
/// attempt prefer another source.
#[derive(Debug)]
struct SentinelCandidate {
    monitored: Arc<MonitoredPrimary>,
    /// The sentinel that reported it. `None` if no sentinel replied and this is the last known
    /// primary.
    source: Option<Endpoint>,
    /// The known address of the primary when the query started.
    before: Option<Endpoint>,
    is_confirmed: bool,
}

/// Sends `ROLE` to the server at an address.
pub type RoleQuery = Arc<dyn Fn(Endpoint) -> Role + Send + Sync>;

type Role = Pin<Box<dyn Future<Output = Result<Value>> + Send>>;

/// Signals a connection that its server is no longer the primary.
#[derive(Debug)]
pub enum FailoverSignal {
    /// Fires when a different server may be behind the fixed address.
    Suspected(watch::Receiver<()>),
    /// Fires when an address other than this endpoint is announced.
    Announced(watch::Receiver<Option<Endpoint>>, Endpoint),
}

impl Primary {
    /// Creates the locator for `target`. `limit` is the reply timeout for sentinels, and `attempt`
    /// the timeout of a connection attempt. `failed_over` is notified when the sentinels report a
    /// new primary. An error names the invalid setting.
    pub fn new(
        target: &Target,
        limit: Duration,
        attempt: Duration,
        failed_over: Arc<Notify>,
    ) -> Result<Self> {
        Ok(match target {
            Target::Server(endpoint) => Primary::fixed(endpoint.clone()),
            Target::Primary(sentinels) => {
                let monitored = MonitoredPrimary {
                    sentinel: Sentinel::new(sentinels, limit, attempt)?,
                    fallback_delay: FALLBACK_DELAY.min(attempt / 2),
                    address: watch::Sender::new(None),
                    has_fallback_failed: AtomicBool::new(false),
                    failed_over,
                    is_subscribed: AtomicBool::new(false),
                    promotion_end: Mutex::default(),
                };
                Primary::Sentinel(Arc::new(monitored), OnceLock::new())
            }
        })
    }

    /// The primary at a fixed address.
    pub fn fixed(endpoint: Endpoint) -> Self {
        Primary::Fixed(endpoint, watch::Sender::new(()))
    }

    /// Records that a server turned out not to be the primary. A fixed address may now lead to a
    /// different server, so all existing connections are closed. Otherwise two connections could
    /// reach two servers.
    pub fn suspect_failover(&self) {
        if let Primary::Fixed(_, suspected) = self {
            suspected.send_replace(());
        }
    }

    /// Records that `candidate` is the current server, which clears any suspicion raised while
    /// connecting. If it `is_different` from the previous server, the connections to that server
    /// are closed, because it may still act as a primary.
    pub fn record_handshake(&self, candidate: &mut Candidate, is_different: bool) {
        if is_different {
            self.suspect_failover();
        }
        if let Source::Fixed(suspected) = &mut candidate.origin {
            suspected.mark_unchanged();
        }
    }

    /// Whether the primary is located through Sentinel.
    pub fn uses_sentinel(&self) -> bool {
        matches!(self, Primary::Sentinel(..))
    }

    /// Whether a sentinel reports another server than the known primary. That signals no failover
    /// until the server confirms its role, which it cannot do while it refuses new connections.
    pub fn is_disputed(&self) -> bool {
        let Primary::Sentinel(monitored, _) = self else { return false };
        let known = monitored.address.borrow().clone();
        known.is_some_and(|known| monitored.sentinel.reports_other(&known))
    }

    /// Until when grants are held back, while Sentinel is promoting a replica.
    pub fn promotion_end(&self) -> Option<BootInstant> {
        let Primary::Sentinel(monitored, _) = self else { return None };
        lock(&monitored.promotion_end).filter(|end| !end.has_passed())
    }

    /// Returns the server that is currently expected to be the primary.
    pub async fn find(&self) -> Result<Candidate> {
        match self {
            Primary::Fixed(endpoint, suspected) => Ok(Candidate {
                endpoint: endpoint.clone(),
                origin: Source::Fixed(suspected.subscribe()),
            }),
            Primary::Sentinel(monitored, _) => monitored.find().await,
        }
    }

    /// Subscribes to the sentinels' announcements, unless that has already happened. `make` creates
    /// the query that verifies the role of a reported primary.
    pub fn follow(&self, make: impl FnOnce() -> RoleQuery) {
        if let Primary::Sentinel(monitored, listening) = self {
            listening.get_or_init(|| {
                let query_role = make();
                let listen = |sentinel: &Endpoint| {
                    Task::start(listen(monitored.clone(), sentinel.clone(), query_role.clone()))
                };
                monitored.sentinel.all().iter().map(listen).collect()
            });
        }
    }
}

impl MonitoredPrimary {
    async fn find(self: &Arc<Self>) -> Result<Candidate> {
        let before = self.address.borrow().clone();
        // Votes are current only while subscribed. Otherwise a sentinel may have changed its view
        // unnoticed.
        let is_subscribed = self.is_subscribed.load(Ordering::Relaxed);
        let query = self.sentinel.find(before.as_ref().filter(|_| is_subscribed));
        // If the last known primary was unreachable, only every other attempt falls back to it
        // early.
        let result = if before.is_some() && !self.has_fallback_failed.swap(false, Ordering::Relaxed)
        {
            timeout(self.fallback_delay, query).await.unwrap_or_else(|_| {
                Err(Error::Unreachable(Cause::timeout("no sentinel answered", self.fallback_delay)))
            })
        } else {
            query.await
        };
        let (endpoint, source) = match (result, &before) {
            (Ok(ReportedPrimary { endpoint, source }), _) => (endpoint, Some(source)),
            (Err(error), Some(last)) if error.is_transient() => (last.clone(), None),
            (Err(error), _) => return Err(error),
        };
        let reported =
            SentinelCandidate { monitored: self.clone(), source, before, is_confirmed: false };
        Ok(Candidate { endpoint, origin: Source::Sentinel(reported) })
    }

    /// Polls the sentinels until they report a server other than `endpoint`. That counts as an
    /// announcement, unless the known address has changed from `before` in the meantime.
    async fn poll_for_failover(&self, endpoint: &Endpoint, before: &Option<Endpoint>) {
        loop {
            sleep(self.fallback_delay).await;
            if let Ok(report) = self.sentinel.find(None).await
                && report.endpoint != *endpoint
            {
                return self.set_address(&report.endpoint, |at| at == before);
            }
        }
    }

    /// Subscribes to the announcements of `sentinel`. Returns `None` if its report cannot be
    /// verified or it denies the subscription. The caller then retries later.
    async fn subscribe(&self, sentinel: &Endpoint, query_role: &RoleQuery) -> Option<Subscriber> {
        let (report, announcements) = self.sentinel.listen(sentinel).await.ok()?;
        self.verify(&report, query_role).await.then_some(announcements)?
    }

    /// Verifies a sentinel's report, which may be stale, and adopts it if the server confirms its
    /// role.
    async fn verify(
        &self,
        ReportedPrimary { endpoint, source }: &ReportedPrimary,
        query_role: &RoleQuery,
    ) -> bool {
        let at = self.address.borrow().clone();
        match &at {
            Some(at) if at == endpoint => return true,
            Some(at) if !self.sentinel.is_preferred(endpoint, at) => return false,
            _ => {}
        }
        let is_primary = match query_role(endpoint.clone()).await {
            Ok(role) => auth::check_primary(endpoint, Some(role)).is_ok(),
            // A server that denies or lacks `ROLE` is assumed to be the primary.
            Err(Error::Redis { code, message }) => {
                code == "NOPERM" || error_reply::is_unknown_command(&message)
            }
            Err(_) => false,
        };
        if is_primary {
            self.set_address(endpoint, |_| true)
        } else {
            self.sentinel.deprioritize(source)
        }
        is_primary
    }

    /// Processes a message from `sentinel`.
    fn on_announcement(&self, sentinel: &Endpoint, payload: &[u8]) {
        if let Some(endpoint) = self.sentinel.announced(sentinel, payload) {
            self.set_address(&endpoint, |_| true);
        } else if let Some(old) = self.sentinel.failing_over(payload)
            && self.address.borrow().as_ref() == Some(&old)
        {
            diagnostics::debug(|| format!("failover: Sentinel is replacing {old}"));
            let mut end = lock(&self.promotion_end);
            let running = end.filter(|end| !end.has_passed());
            *end = running.or(Some(BootInstant::now() + MAX_PROMOTION_TIME));
        }
    }

    /// Records the primary's address if `condition` accepts the previous one. A change closes the
    /// connections to other servers.
    fn set_address(&self, endpoint: &Endpoint, condition: impl FnOnce(&Option<Endpoint>) -> bool) {
        let has_moved = self.address.send_if_modified(|at| {
            if !condition(at) {
                return false;
            }
            let before = at.replace(endpoint.clone());
            before.as_ref().is_some_and(|before| before != endpoint)
        });
        // Notify after the update, so that held locks are not checked over connections to the old
        // primary.
        if has_moved {
            diagnostics::debug(|| format!("failover: the primary is now {endpoint}"));
            self.failed_over.notify_one();
            if let Some(end) = &mut *lock(&self.promotion_end) {
                *end = (BootInstant::now() + PROMOTION_TAIL).min(*end);
            }
        }
    }
}

impl Candidate {
    /// Whether a failover behind the fixed address has been suspected since this candidate was
    /// found.
    pub fn is_suspected(&self) -> bool {
        matches!(&self.origin, Source::Fixed(suspected) if suspected.has_changed().unwrap_or(false))
    }

    /// Waits until Sentinel reports a different primary than this candidate. Whenever `limit` has
    /// passed, all sentinels are queried.
    pub async fn replaced(&self, limit: Duration) {
        let Source::Sentinel(reported) = &self.origin else { return std::future::pending().await };
        select! {
            () = reported.failed_over(&self.endpoint) => {}
            () = reported.outvoted(&self.endpoint, limit) => {}
        }
    }

    /// Records that the server has confirmed its role as the primary.
    pub fn confirm(self) -> FailoverSignal {
        let Candidate { endpoint, origin } = self;
        let mut reported = match origin {
            Source::Fixed(suspected) => return FailoverSignal::Suspected(suspected),
            Source::Sentinel(reported) => reported,
        };
        reported.is_confirmed = true;
        let SentinelCandidate { monitored, source, before, .. } = &reported;
        if !monitored.is_subscribed.swap(true, Ordering::Relaxed) {
            // No subscription has kept the earlier votes current. Those for this primary stay, or
            // stale sentinels would win by replying first.
            monitored.sentinel.retain_votes(&endpoint);
        }
        monitored.has_fallback_failed.store(false, Ordering::Relaxed);
        if let Some(source) = source {
            monitored.sentinel.prioritize(source);
        }
        // If another primary was announced in the meantime, it is kept and the signal fires
        // immediately.
        monitored.set_address(&endpoint, |at| at == before);
        FailoverSignal::Announced(monitored.address.subscribe(), endpoint)
    }
}

impl SentinelCandidate {
    /// Waits for a failover to a server other than `endpoint`.
    async fn failed_over(&self, endpoint: &Endpoint) {
        let SentinelCandidate { monitored, before, .. } = self;
        // The subscriptions start only after a primary has been reached, so poll until then.
        if !monitored.is_subscribed.load(Ordering::Relaxed) {
            return monitored.poll_for_failover(endpoint, before).await;
        }
        let is_different =
            |at: &Option<Endpoint>| at != before && at.as_ref().is_some_and(|at| at != endpoint);
        // This cannot fail, because `monitored` owns the sender.
        let _ = monitored.address.subscribe().wait_for(is_different).await;
    }

    /// Polls all sentinels until more of them report another server than `endpoint`. A stale sentinel
    /// keeps reporting an old primary that hangs, and announces nothing.
    ///
    /// A tie is not enough: `endpoint` may be the current primary in a stall, and the other server an
    /// old one that would grant its locks again.
    async fn outvoted(&self, endpoint: &Endpoint, interval: Duration) {
        loop {
            sleep(interval).await;
            let reports = self.monitored.sentinel.query_all().await;
            let votes = |one: &Endpoint| reports.iter().filter(|it| it.endpoint == *one).count();
            if let Some(winner) = reports.iter().find(|it| votes(&it.endpoint) > votes(endpoint)) {
                return self.monitored.sentinel.prioritize(&winner.source);
            }
        }
    }
}

impl Drop for SentinelCandidate {
    fn drop(&mut self) {
        match &self.source {
            _ if self.is_confirmed => {}
            // A newer announcement takes precedence.
            _ if *self.monitored.address.borrow() != self.before => {}
            Some(source) => self.monitored.sentinel.deprioritize(source),
            None => {
                self.monitored.has_fallback_failed.store(true, Ordering::Relaxed);
                self.monitored.sentinel.forget_announced();
            }
        }
    }
}

/// Follows the announcements of one sentinel, so that a failover is noticed immediately. The old
/// primary may keep replying until it is demoted, and the locks that it grants in that time are
/// lost.
async fn listen(monitored: Arc<MonitoredPrimary>, sentinel: Endpoint, query_role: RoleQuery) {
    let mut delay = BACKOFF.initial;
    loop {
        if let Some(mut announcements) = monitored.subscribe(&sentinel, &query_role).await {
            delay = BACKOFF.initial;
            while let Some(payload) = announcements.next().await {
                monitored.on_announcement(&sentinel, &payload);
            }
        }
        sleep(delay).await;
        delay = BACKOFF.next(delay);
    }
}

impl FailoverSignal {
    /// Waits until the server is no longer the primary.
    pub async fn wait(&mut self) {
        let is_signalled = match self {
            FailoverSignal::Suspected(suspected) => suspected.changed().await.is_ok(),
            FailoverSignal::Announced(primary, endpoint) => {
                let is_different =
                    |at: &Option<Endpoint>| at.as_ref().is_some_and(|at| at != endpoint);
                primary.wait_for(is_different).await.is_ok()
            }
        };
        if !is_signalled {
            // The sender was dropped, so no signal will ever come.
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests;
