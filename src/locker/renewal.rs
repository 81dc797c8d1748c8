//! The renewal task. One task per [`crate::Locker`] renews all its leases and reports their expiry.
//! It also checks the held locks in the backend after a failover, and when Pub/Sub messages may
//! have been missed.
//!
//! Invariants:
//!
//! - Leases live in Rust, so a blocked event loop does not stop their renewal. JavaScript queries
//!   `remaining` and `state` only when the program reads them.
//! - The task reads the clock once per second, because timers stop during system sleep and the
//!   lease clock does not.

use std::collections::{HashMap, VecDeque};
use std::pin::pin;
use std::slice;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::extend::PendingExtend;
use crate::backend::window::Priority;
use crate::backend::{Backend, LockMode, SharedStr, Ttl};
use crate::clock::{BootInstant, CLOCK_CHECK_INTERVAL};
use crate::diagnostics;
use crate::diagnostics::Warning;
use crate::error::Result;
use crate::lease::expiry::Purpose;
use crate::lease::table::{Due, End, Expiry, Leases, RENEWAL_BATCH};
use crate::task::sleep_until_some;
use crate::waiters::Waiters;

/// The delay before a failed holder check is retried, and the maximum number of checks in flight.
const CHECK_RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_CHECKS_IN_FLIGHT: usize = 256;

/// A process subscribes to revocations once it has held a lock for this long. A process whose locks are all
/// released sooner needs no second connection: the reply to the release reveals a revocation.
const SUBSCRIBE_AFTER: Duration = Duration::from_millis(100);

/// Renews and checks `leases`. Never returns.
pub async fn run<B: Backend>(leases: Arc<Leases>, waiters: Arc<Waiters<B>>) {
    let mut batches = FuturesUnordered::new();
    let mut checks = FuturesUnordered::new();
    // Retries come last, so that checks for a node that is down do not delay the others.
    let mut failed_checks = VecDeque::new();
    let mut subscribing = pin!(subscribe_to_revocations(&leases, &waiters));
    loop {
        loop {
            let due = leases.take_due(RENEWAL_BATCH);
            if due.is_empty() {
                break;
            }
            batches.push(join_all(due.into_iter().map(|due| renew(&leases, &waiters, due))));
        }
        while checks.len() < MAX_CHECKS_IN_FLIGHT
            && let Some((to_check, is_retry)) = leases
                .next_key_to_check()
                .map(|new| (new, false))
                .or_else(|| failed_checks.pop_front().map(|failed| (failed, true)))
        {
            checks.push(check_holders(&leases, waiters.backend(), to_check, is_retry));
        }
        let wake_at = leases
            .next_due()
            .map(|next| Instant::now() + next.remaining().min(CLOCK_CHECK_INTERVAL));
        select! {
            () = sleep_until_some(wake_at) => {}
            () = leases.changed() => {}
            () = &mut subscribing => {}
            () = waiters.backend().failed_over() => {
                leases.check_granted_before(BootInstant::now());
                waiters.replay_releases();
            }
            until = waiters.subscription.missed() => leases.check_granted_before(until),
            Some(failed) = checks.next() => failed_checks.extend(failed),
            Some(_) = batches.next() => {}
        }
    }
}

/// Subscribes as soon as a lock has been held for [`SUBSCRIBE_AFTER`]. A new subscription checks all held locks,
/// which reveals the revocations before it. Never returns.
async fn subscribe_to_revocations<B: Backend>(leases: &Leases, waiters: &Waiters<B>) {
    loop {
        leases.added_unsubscribed.notified().await;
        sleep(SUBSCRIBE_AFTER).await;
        if leases.has_revocable_older_than(SUBSCRIBE_AFTER) {
            waiters.subscribe();
        }
    }
}

/// Reports the expiry of a lease that outlives its locker, and therefore the renewal task.
pub async fn expire_detached(leases: Arc<Leases>, id: SharedStr) {
    while let Some(left) = leases.validity(&id) {
        if left.is_zero() {
            leases.end(&id, End::Expired(Expiry::Ttl))
        } else {
            sleep(left.min(CLOCK_CHECK_INTERVAL)).await
        }
    }
}

async fn renew<B: Backend>(leases: &Arc<Leases>, waiters: &Arc<Waiters<B>>, due: Due) {
    let priority = Priority::Renewal(Instant::now() + due.valid_until.remaining());
    let (due, permit) = match waiters.admit(slice::from_ref(&due.key), priority).await {
        Ok(permit) if permit.has_waited() => match leases.restart_renewal(&due) {
            Some(due) => (due, Ok(permit)),
            None => return permit.return_unused(),
        },
        permit => (due, permit),
    };
    if let Some(max_hold) = due.ends_with {
        diagnostics::warn(Warning::MaxHold { key: due.key.clone(), max_hold });
    }
    let Due { id, key, update, .. } = &due;
    let ttl = match update.purpose {
        Purpose::Renews => Ttl::AtLeast(update.ttl),
        Purpose::Extends | Purpose::Corrects => Ttl::Exactly(update.ttl.as_millis() as f64),
    };
    let extending = PendingExtend { waiters, leases, key, id, update: Some(*update) };
    // `execute` records the outcome in the lease.
    // Boxed, so that a waiting renewal does not reserve memory for this future.
    if let Err(error) = Box::pin(extending.execute(ttl, permit)).await {
        // The text of an error reply may quote the command, with its lock ids.
        diagnostics::debug(|| match error.redis_code() {
            Some(code) => format!("failed to renew '{key}': {code}"),
            None => format!("failed to renew '{key}': {error}"),
        });
    }
}

/// A key, and the ids of the locks to check under it.
type KeyCheck = (SharedStr, Vec<SharedStr>);

/// Reads the holders of a key and updates the leases with these ids, unless all have expired.
/// Returns its argument if the read failed and must be retried.
async fn check_holders<B: Backend>(
    leases: &Leases,
    backend: &B,
    (key, ids): KeyCheck,
    is_retry: bool,
) -> Option<KeyCheck> {
    // The delay comes before a retry, not after a failure, so that a failed check frees its slot at once.
    if is_retry {
        sleep(CHECK_RETRY_DELAY).await;
    }
    ids.iter().find(|id| leases.validity(id).is_some_and(|left| !left.is_zero()))?;
    let start = |id| Some((id, leases.with_lease(&key, id, |lease, now| lease.start_check(now))?));
    let checks: Vec<_> = ids.iter().filter_map(start).collect();
    let Ok(holders) = holders(backend, &key).await else {
        return Some((key, ids));
    };
    for (id, check) in checks {
        leases.with_lease(&key, id, |lease, now| match holders.get(&**id) {
            Some(Some(left)) => lease.finish_check(check, *left, now),
            Some(None) => {}
            None => lease.not_held(now),
        });
    }
    None
}

/// The ids of all holders of a key, each with its remaining TTL if that is known.
async fn holders<B: Backend>(
    backend: &B,
    key: &SharedStr,
) -> Result<HashMap<String, Option<Duration>>> {
    let holders = match backend.read(key).await {
        Err(error) if error.is_wrong_type() => Vec::new(),
        // `read` returns only one holder of a shared lock.
        Ok(Some(holder)) if holder.mode != LockMode::Exclusive => {
            let listed = backend.list(std::slice::from_ref(key)).await?;
            listed.into_iter().flat_map(|listing| listing.holders).collect()
        }
        one => Vec::from_iter(one?),
    };
    Ok(holders.into_iter().map(|holder| (holder.id, holder.ttl_left)).collect())
}
