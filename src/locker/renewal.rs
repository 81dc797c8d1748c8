//! Keeps leases alive, and tells when one is over, in one task for all locks of a
//! [`crate::Locker`]. When another server takes over, the task asks whether that one knows the
//! locks held here, and so it does when messages may have been missed.
//!
//! **Leases are kept in Rust.** JavaScript asks for `remaining` and `state` only when somebody
//! reads them. One task renews and ends the leases of all locks of a connection, and a blocked
//! event loop does not stop it. It looks at the clock once a second, because timers stand still
//! while the machine sleeps, and the lease's clock does not.

use std::collections::{HashMap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::extend::PendingExtend;
use super::throttle::Throttle;
use crate::backend::{Backend, LockMode, SharedStr, Ttl};
use crate::clock::{BootInstant, CLOCK_CHECK_INTERVAL};
use crate::diagnostics;
use crate::diagnostics::Warning;
use crate::error::Result;
use crate::lease::expiry::Purpose;
use crate::lease::table::{Due, End, Leases, RENEWAL_BATCH};
use crate::task::sleep_until_some;
use crate::waiters::Waiters;

/// The pause before asking again who holds a key, and the most keys to ask about at a time.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);
const MOST_LOOKS: usize = 256;

/// A process subscribes to revocations once it has held a lock for this long. A process whose locks are all
/// released sooner needs no second connection: the reply to the release reveals a revocation.
const SUBSCRIBE_AFTER: Duration = Duration::from_millis(100);

/// Looks after `holds` for as long as it is polled.
pub async fn run<B: Backend>(holds: Arc<Leases>, waiting: Arc<Waiters<B>>) {
    let mut pace = Throttle::default();
    let mut told = FuturesUnordered::new();
    let mut looks = FuturesUnordered::new();
    // They come last: those for a node that is down must not keep the others waiting.
    let mut failed_looks = VecDeque::new();
    let mut subscribing = pin!(subscribe_to_revocations(&holds, &waiting));
    loop {
        loop {
            let due = holds.take_due(pace.room().min(RENEWAL_BATCH));
            if due.is_empty() {
                break;
            }
            let number = pace.send(due.len());
            let renewals = due.into_iter().map(|due| Box::pin(renew(&holds, &waiting, due)));
            told.push(Together { number, renewals: renewals.collect() }.some_answered());
        }
        while looks.len() < MOST_LOOKS
            && let Some(to_look_up) = holds.next_key_to_check().or_else(|| failed_looks.pop_front())
        {
            looks.push(look_up(&holds, waiting.backend(), to_look_up));
        }
        let look = holds
            .next_due()
            .map(|next| Instant::now() + next.remaining().min(CLOCK_CHECK_INTERVAL));
        select! {
            () = sleep_until_some([look, pace.next_room()].into_iter().flatten().min()) => {}
            () = holds.changed() => {}
            () = &mut subscribing => {}
            () = waiting.backend().failed_over() => {
                holds.check_granted_before(BootInstant::now());
                waiting.replay_releases();
            }
            until = waiting.subscription.missed() => holds.check_granted_before(until),
            Some(failed) = looks.next() => failed_looks.extend(failed),
            Some(together) = told.next() => {
                pace.completed(together.number, together.renewals.len());
                if !together.renewals.is_empty() {
                    told.push(together.some_answered());
                }
            }
        }
    }
}

/// Subscribes as soon as a lock has been held for [`SUBSCRIBE_AFTER`]. A new subscription checks all held locks,
/// which reveals the revocations before it. Never returns.
async fn subscribe_to_revocations<B: Backend>(holds: &Leases, waiting: &Waiters<B>) {
    loop {
        holds.added_unsubscribed.notified().await;
        sleep(SUBSCRIBE_AFTER).await;
        if holds.has_revocable_older_than(SUBSCRIBE_AFTER) {
            waiting.subscribe();
        }
    }
}

/// Tells when a lease is over that outlives the locker, and so the task above.
pub async fn expire_detached(holds: Arc<Leases>, id: SharedStr) {
    while let Some(left) = holds.validity(&id) {
        if left.is_zero() {
            holds.end(&id, End::Expired)
        } else {
            sleep(left.min(CLOCK_CHECK_INTERVAL)).await
        }
    }
}

/// Renewals that were sent together and have no answer yet.
struct Together<F> {
    number: u64,
    renewals: Vec<Pin<Box<F>>>,
}

impl<F: Future<Output = ()>> Together<F> {
    /// Waits until some of them are answered: usually all, by one reply.
    async fn some_answered(mut self) -> Self {
        let before = self.renewals.len();
        poll_fn(|context| {
            self.renewals.retain_mut(|renewal| renewal.as_mut().poll(context).is_pending());
            if self.renewals.len() < before { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self
    }
}

async fn renew<B: Backend>(holds: &Leases, waiting: &Arc<Waiters<B>>, due: Due) {
    if let Some(max_hold) = due.ends_with {
        diagnostics::warn(Warning::MaxHold { key: due.key.clone(), max_hold });
    }
    let Due { id, key, update: step, .. } = &due;
    let lasts = match step.purpose {
        Purpose::Renews => Ttl::AtLeast(step.ttl),
        Purpose::Extends | Purpose::Corrects => Ttl::Exactly(step.ttl.as_millis() as f64),
    };
    let extending = PendingExtend { waiters: waiting, leases: holds, key, id, update: Some(*step) };
    // The hold hears of it.
    let _ = extending.execute(lasts).await;
}

/// A key, and the ids of the locks to look up there.
type Looks = (SharedStr, Vec<SharedStr>);

/// Tells the holds with these ids what the store knows of them, unless their leases are over. Returns them if that has failed.
async fn look_up<B: Backend>(holds: &Leases, backend: &B, (key, ids): Looks) -> Option<Looks> {
    ids.iter().find(|id| holds.validity(id).is_some_and(|left| !left.is_zero()))?;
    let looking = |id| Some((id, holds.with_lease(&key, id, |hold, now| hold.start_check(now))?));
    let looks: Vec<_> = ids.iter().filter_map(looking).collect();
    let Ok(holders) = holders(backend, &key).await else {
        sleep(BETWEEN_LOOKS).await;
        return Some((key, ids));
    };
    for (id, look) in looks {
        holds.with_lease(&key, id, |hold, now| match holders.get(&**id) {
            Some(Some(left)) => hold.finish_check(look, *left, now),
            Some(None) => {}
            None => hold.not_held(now),
        });
    }
    None
}

/// The ids of all who hold a key, each with the time that it has left, if that is known.
async fn holders<B: Backend>(
    backend: &B,
    key: &SharedStr,
) -> Result<HashMap<String, Option<Duration>>> {
    let holders = match backend.read(key).await {
        Err(error) if error.is_wrong_type() => Vec::new(),
        // This is only one of several.
        Ok(Some(holder)) if holder.mode != LockMode::Exclusive => {
            let listed = backend.list(std::slice::from_ref(key)).await?;
            listed.into_iter().flat_map(|listing| listing.holders).collect()
        }
        one => Vec::from_iter(one?),
    };
    Ok(holders.into_iter().map(|holder| (holder.id, holder.ttl_left)).collect())
}
