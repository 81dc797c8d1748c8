//! The waiters of this process: the local queue, its entries in the Redis queue, heartbeats and
//! Pub/Sub.
//!
//! Invariants:
//!
//! - A release hands the lock to the first waiter in the same script, so nobody can barge in
//!   between. A waiter in the releasing process learns of it from the reply, and has its full TTL.
//! - A Pub/Sub message alone never grants a lock, because it may be delayed. The grant behind it is
//!   provisional and lasts 2 seconds, which limits the delay that a crashed process causes. The
//!   waiter confirms it with an acquire, and has its full TTL before its caller starts to work.
//! - A grant that no local waiter expects is rolled back.

use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::backend::window::{Permit, Priority};
use crate::backend::{
    AcquireReply, Backend, Handoff, Held, SharedStr, Ticket, Ttl, UpdateReply, View, Wait, Waiter,
};
use crate::clock::BootInstant;
use crate::diagnostics::{self, Warning};
use crate::error::{Cause, Error, Result};
use crate::id;
use crate::lease::state::UpdateOutcome;
use crate::lease::table::Leases;
use crate::retry::{MIN_REPLY_TIMEOUT, Requests};
use entries::GrantSource;
use heartbeat::Interval;
use local_queue::Sequence;

pub mod entries;
pub mod heartbeat;
pub mod local_queue;
mod replay;
mod rollback;
mod small_map;
pub mod subscription;
pub mod table;
mod worker;

use replay::RecentReleases;
pub use rollback::RollbackDone;
use subscription::Subscription;
use table::Callers;

/// The waiters of this process for one backend. Operations that can hand a lock off go through this
/// type, so that the new holder is notified. Their callers need a permit from [`admit`](Self::admit).
#[derive(Debug)]
pub struct Waiters<B: Backend> {
    backend: B,
    retry_limit: Duration,
    leases: Arc<Leases>,
    /// The pending acquire calls, by key.
    pub callers: Callers,
    /// Whether the backend turned out to have no queue.
    has_no_queue: AtomicBool,
    /// The state of the Pub/Sub subscription.
    pub subscription: Subscription,
    /// Recent releases, to replay after a failover.
    pub(crate) recent_releases: RecentReleases,
}

impl<B: Backend> Waiters<B> {
    /// Creates the waiters for `backend`. A wait fails once failures have lasted for `retry_limit`.
    pub fn new(backend: B, leases: Arc<Leases>, callers: Callers, retry_limit: Duration) -> Self {
        Waiters {
            leases,
            backend,
            retry_limit,
            callers,
            has_no_queue: AtomicBool::default(),
            subscription: Subscription::default(),
            recent_releases: RecentReleases::default(),
        }
    }

    /// The backend.
    pub fn backend(&self) -> &B {
        &self.backend
    }

    /// Waits until the congestion window admits a request for `keys`, which are on one server.
    pub async fn admit(&self, keys: &[SharedStr], priority: Priority) -> Result<Permit> {
        let Some(key) = keys.first() else { return Ok(Permit::UNLIMITED) };
        let mut window = self.backend.window(key);
        if window.is_none() {
            self.backend.locate(key).await?;
            window = self.backend.window(key);
        }
        let Some(window) = window else { return Ok(Permit::UNLIMITED) };
        window.admit(keys, priority).await
    }

    /// Starts a `request` for `key` once it is [admitted](Self::admit).
    pub async fn send<T, F: Future<Output = Result<T>>>(
        &self,
        key: &SharedStr,
        priority: Priority,
        request: impl FnOnce() -> F,
    ) -> Result<T> {
        let permit = self.admit(slice::from_ref(key), priority).await?;
        // Boxed, so that a request in the backlog does not reserve memory for this future.
        permit.finish(Box::pin(request()).await)
    }

    /// Whether the server of `key` is slow, but has replied within [`MIN_REPLY_TIMEOUT`].
    pub fn is_slow(&self, key: &SharedStr) -> bool {
        self.backend.window(key).is_some_and(|window| window.is_progressing(MIN_REPLY_TIMEOUT))
    }

    /// [`Backend::acquire`]. If the reply names a local waiter as the holder, that waiter is
    /// notified.
    pub async fn acquire(
        &self,
        key: &SharedStr,
        waiter: &Waiter,
        wait: Wait,
    ) -> Result<AcquireReply> {
        if wait.joins_queue() {
            self.callers.with(key, |callers| callers.entries.joining(&waiter.id));
        }
        let mut result = self.backend.acquire(key, waiter, wait).await?;
        if let AcquireReply::Mismatch(existing, reply) = result {
            let (key, client) = (key.clone(), id::client_of(&waiter.id).into());
            diagnostics::warn(Warning::MixedPermits {
                key,
                client,
                requested: waiter.mode,
                existing,
            });
            result = *reply;
        }
        if let AcquireReply::Waiting(view, _) = &result {
            self.observe(key, view);
        }
        Ok(result)
    }

    /// [`Backend::release`]. Notifies the local waiters that the lock was handed off to.
    pub async fn release(self: &Arc<Self>, key: &SharedStr, id: &SharedStr) -> Result<bool> {
        let sent = BootInstant::now();
        Ok(self.released(key, id, self.backend.release(key, id).await?, sent))
    }

    /// [`Backend::extend`]. `sent` is the current time.
    pub async fn extend(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Ttl,
        sent: BootInstant,
    ) -> Result<bool> {
        Ok(self.dispatch_handoffs(key, self.backend.extend(key, id, ttl).await?, sent))
    }

    /// What the result of a release or an extension means for the lease.
    pub fn outcome_of(&self, result: &Result<bool>) -> UpdateOutcome {
        match result {
            // Even if a majority failed, one node may have executed it.
            Err(_) if self.backend.is_quorum() => UpdateOutcome::Unknown,
            Ok(true) if self.backend.is_quorum() => UpdateOutcome::ExecutedByQuorum,
            result => UpdateOutcome::of(result),
        }
    }

    /// [`Backend::cancel`]. Notifies the local waiters that the lock was handed off to.
    pub async fn cancel(self: &Arc<Self>, key: &SharedStr, waiter: &Waiter) -> Result<bool> {
        let sent = BootInstant::now();
        let result = self.backend.cancel(key, waiter).await?;
        self.forget(key, &waiter.id);
        if result != UpdateReply::NotHeld {
            // Local calls may have found the lock busy in the meantime, and a poller gets no
            // event for a handoff.
            self.callers.request_attempt(key);
        }
        Ok(self.released(key, &waiter.id, result, sent))
    }

    /// Forgets a waiter that has the lock or gave up. A later grant to its id is rolled back,
    /// unless this process holds that lock.
    pub fn forget(&self, key: &SharedStr, id: &SharedStr) {
        self.callers.with(key, |callers| callers.entries.forget(id));
    }

    /// [`Backend::force_release`]. Notifies the local waiters that the lock was handed off to.
    pub async fn force_release(self: &Arc<Self>, key: &SharedStr) -> Result<bool> {
        let sent = BootInstant::now();
        Ok(self.dispatch_handoffs(key, self.backend.force_release(key).await?, sent))
    }

    /// Whether the Pub/Sub subscription is active, so that a waiter need not poll.
    pub fn is_subscribed(&self) -> bool {
        self.subscription.is_ready()
    }

    /// Whether the backend turned out to have no queue.
    pub fn has_no_queue(&self) -> bool {
        self.has_no_queue.load(Ordering::Relaxed)
    }

    /// Records whether the backend has a queue.
    pub fn set_has_queue(&self, has_queue: bool) {
        self.has_no_queue.store(!has_queue, Ordering::Relaxed);
    }

    /// Starts the Pub/Sub subscription in the background, unless it has been started.
    pub fn subscribe(&self) {
        if self.subscription.request() {
            self.callers.wake_worker();
        }
    }

    /// Subscribes, and waits for the outcome. Returns `false` on failure; after a transient
    /// failure, retries continue in the background.
    pub async fn subscribed(&self) -> bool {
        self.subscribe();
        let known = self.subscription.known_now();
        timeout(self.retry_limit.max(MIN_REPLY_TIMEOUT), known).await.unwrap_or(false)
    }

    /// The error for a call for `key` that has `waited` this long without a reply. `was_sent`: an
    /// operation of the call may have executed.
    pub fn timeout_error(&self, key: &SharedStr, was_sent: bool, waited: Duration) -> Error {
        if !self.backend.is_connected()
            && let Some(cause) = self.backend.pending_lookup()
        {
            return Error::Unreachable(cause);
        }
        let was_held_back = !was_sent
            && self.backend.is_connected()
            && self.backend.window(key).is_some_and(|window| window.had_backlog_within(waited));
        let cause = if was_held_back {
            Cause::overload(waited)
        } else {
            Cause::timeout("no reply", waited)
        };
        self.failure(was_sent, cause)
    }

    /// The error for a call without a reply: an unknown outcome if something `was_sent` on a live
    /// connection, otherwise unreachable.
    pub fn failure(&self, was_sent: bool, cause: Cause) -> Error {
        if was_sent && self.backend.is_connected() {
            Error::Unknown(cause)
        } else {
            Error::Unreachable(cause)
        }
    }

    /// The error to report during the [failover grace period](Backend::grace_period), if there
    /// is one.
    pub fn grace_period_error(&self) -> Option<Error> {
        self.backend.grace_period().map(|period| Error::Unreachable(period.cause()))
    }

    /// Replaces the cause of a connection error with the failover grace period, if Redis is back and
    /// only that period has kept the call from its lock. The error keeps its code.
    pub fn blame_grace_period(&self, mut error: Error) -> Error {
        if let Error::Unreachable(cause) | Error::Unknown(cause) = &mut error
            && let Some(period) = self.backend.grace_period()
            && self.backend.is_connected()
        {
            *cause = period.cause();
        }
        error
    }

    /// Why the subscription failed, if it did.
    pub fn subscription_error(&self) -> Option<Error> {
        self.subscription.error()
    }

    /// Records that a call has joined the Redis queue of `key` with this ticket. `delay` is its
    /// polling interval behind a holder that publishes nothing.
    pub fn add_entry(
        &self,
        key: &SharedStr,
        sequence: Sequence,
        waiter: &Waiter,
        (view, ticket): (&View, Ticket),
        delay: Duration,
    ) {
        let next = Interval::of(waiter.ttl, delay).next_heartbeat(view, rand::random());
        let now = Instant::now();
        self.callers.with(key, |callers| {
            callers.entries.queued(sequence, waiter, ticket, delay, now + next, now);
        });
    }

    /// Notifies a waiter of its grant, or rolls the grant back if no waiter expects it. After a
    /// failover, Redis may grant a lock to a waiter that has already left, and nobody would release
    /// it.
    fn dispatch_grant(self: &Arc<Self>, key: &SharedStr, id: &SharedStr, source: GrantSource) {
        let is_expected = self.callers.with(key, |callers| callers.entries.granted(id, source));
        if !is_expected && !self.leases.is_in_use(id) {
            self.roll_back(
                key,
                Waiter::with_id(id.clone(), self.retry_limit.max(MIN_REPLY_TIMEOUT)),
                Requests::InFlight,
            );
        }
    }

    /// Processes the lock state in a reply. If the holder is a local waiter, notifies it.
    fn observe(&self, key: &SharedStr, view: &View) {
        self.callers.with(key, |callers| {
            callers.entries.heartbeats.succeeded();
            if let Held::Exclusive(Handoff { id, .. }) = &view.held {
                callers.entries.seen_as_holder(id);
            }
        });
    }

    /// Dispatches the handoffs of a release, and records the release for replay.
    fn released(
        self: &Arc<Self>,
        key: &SharedStr,
        id: &SharedStr,
        released: UpdateReply,
        sent: BootInstant,
    ) -> bool {
        let is_released = self.dispatch_handoffs(key, released, sent);
        if is_released {
            self.recent_releases.record(key, id);
        }
        is_released
    }

    fn dispatch_handoffs(
        self: &Arc<Self>,
        key: &SharedStr,
        released: UpdateReply,
        sent: BootInstant,
    ) -> bool {
        match released {
            UpdateReply::NotHeld => false,
            UpdateReply::Applied => true,
            UpdateReply::HandedOff(handoffs) => {
                for Handoff { id, token } in handoffs {
                    self.dispatch_grant(key, &id, GrantSource::Local(token, sent));
                }
                true
            }
        }
    }
}
