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

use super::extend::Extending;
use super::throttle::Pace;
use crate::backend::{Backend, Lasts, Sharing, Text};
use crate::clock::{LOOK, Moment};
use crate::diagnostics;
use crate::diagnostics::Notice;
use crate::error::Result;
use crate::lease::expiry::Purpose;
use crate::lease::table::{Due, End, Holds, TOGETHER};
use crate::task::pause_until;
use crate::waiters::Waiting;

/// The pause before asking again who holds a key, and the most keys to ask about at a time.
const BETWEEN_LOOKS: Duration = Duration::from_millis(100);
const MOST_LOOKS: usize = 256;

/// A process subscribes to revocations once it has held a lock for this long. A process whose locks are all
/// released sooner needs no second connection: the reply to the release reveals a revocation.
const SUBSCRIBE_AFTER: Duration = Duration::from_millis(100);

/// Looks after `holds` for as long as it is polled.
pub async fn run<B: Backend>(holds: Arc<Holds>, waiting: Arc<Waiting<B>>) {
    let mut pace = Pace::default();
    let mut told = FuturesUnordered::new();
    let mut looks = FuturesUnordered::new();
    // They come last: those for a node that is down must not keep the others waiting.
    let mut failed_looks = VecDeque::new();
    let mut subscribing = pin!(subscribe_to_revocations(&holds, &waiting));
    loop {
        loop {
            let due = holds.take_due(pace.room().min(TOGETHER));
            if due.is_empty() {
                break;
            }
            let number = pace.send(due.len());
            let renewals = due.into_iter().map(|due| Box::pin(renew(&holds, &waiting, due)));
            told.push(Together { number, renewals: renewals.collect() }.some_answered());
        }
        while looks.len() < MOST_LOOKS
            && let Some(to_look_up) = holds.next_to_look_up().or_else(|| failed_looks.pop_front())
        {
            looks.push(look_up(&holds, waiting.backend(), to_look_up));
        }
        let look = holds.next_due().map(|next| Instant::now() + next.left().min(LOOK));
        select! {
            () = pause_until([look, pace.next_room()].into_iter().flatten().min()) => {}
            () = holds.changed() => {}
            () = &mut subscribing => {}
            () = waiting.backend().moved() => {
                holds.may_be_lost(Moment::now());
                waiting.release_again();
            }
            until = waiting.subscription.missed() => holds.may_be_lost(until),
            Some(failed) = looks.next() => failed_looks.extend(failed),
            Some(together) = told.next() => {
                pace.answered(together.number, together.renewals.len());
                if !together.renewals.is_empty() {
                    told.push(together.some_answered());
                }
            }
        }
    }
}

/// Subscribes as soon as a lock has been held for [`SUBSCRIBE_AFTER`]. A new subscription checks all held locks,
/// which reveals the revocations before it. Never returns.
async fn subscribe_to_revocations<B: Backend>(holds: &Holds, waiting: &Waiting<B>) {
    loop {
        holds.added_unsubscribed.notified().await;
        sleep(SUBSCRIBE_AFTER).await;
        if holds.has_revocable_older_than(SUBSCRIBE_AFTER) {
            waiting.listen();
        }
    }
}

/// Tells when a lease is over that outlives the locker, and so the task above.
pub async fn end_in_time(holds: Arc<Holds>, id: Text) {
    while let Some(left) = holds.lease(&id) {
        if left.is_zero() { holds.end(&id, End::Over) } else { sleep(left.min(LOOK)).await }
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

async fn renew<B: Backend>(holds: &Holds, waiting: &Arc<Waiting<B>>, due: Due) {
    if let Some(max_hold) = due.ends_with {
        diagnostics::tell(Notice::MaxHold { key: due.key.clone(), max_hold });
    }
    let Due { id, key, step, .. } = &due;
    let lasts = match step.purpose {
        Purpose::Renews => Lasts::AtLeast(step.ttl),
        Purpose::Extends | Purpose::Corrects => Lasts::Exactly(step.ttl.as_millis() as f64),
    };
    let extending = Extending { waiting, holds, key, id, step: Some(*step) };
    // The hold hears of it.
    let _ = extending.to(lasts).await;
}

/// A key, and the ids of the locks to look up there.
type Looks = (Text, Vec<Text>);

/// Tells the holds with these ids what the store knows of them, unless their leases are over. Returns them if that has failed.
async fn look_up<B: Backend>(holds: &Holds, backend: &B, (key, ids): Looks) -> Option<Looks> {
    ids.iter().find(|id| holds.lease(id).is_some_and(|left| !left.is_zero()))?;
    let looking = |id| Some((id, holds.of(&key, id, |hold, now| hold.looking(now))?));
    let looks: Vec<_> = ids.iter().filter_map(looking).collect();
    let Ok(holders) = holders(backend, &key).await else {
        sleep(BETWEEN_LOOKS).await;
        return Some((key, ids));
    };
    for (id, look) in looks {
        holds.of(&key, id, |hold, now| match holders.get(&**id) {
            Some(Some(left)) => hold.seen(look, *left, now),
            Some(None) => {}
            None => hold.not_ours(now),
        });
    }
    None
}

/// The ids of all who hold a key, each with the time that it has left, if that is known.
async fn holders<B: Backend>(backend: &B, key: &Text) -> Result<HashMap<String, Option<Duration>>> {
    let holders = match backend.read(key).await {
        Err(error) if error.is_of_foreign_key() => Vec::new(),
        // This is only one of several.
        Ok(Some(holder)) if holder.sharing != Sharing::Exclusive => {
            let listed = backend.list(std::slice::from_ref(key)).await?;
            listed.into_iter().flat_map(|listing| listing.holders).collect()
        }
        one => Vec::from_iter(one?),
    };
    Ok(holders.into_iter().map(|holder| (holder.id, holder.left)).collect())
}
