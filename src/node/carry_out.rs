//! What each kind of [`Work`] asks of a locker.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_util::FutureExt;

use super::calls::Task;
use super::completion::{Granted, Outcome};
use super::listing;
use super::mailbox::Mailbox;
use super::work::Work;
use crate::backend::{Store, Text};
use crate::claim;
use crate::error::Result;
use crate::holds::Past;
use crate::locker::{Acquire, Acquiring, Locker};
use crate::waiting::callers::next_order;

/// Makes a call. `mailbox` takes the parts of a long answer.
pub fn carry_out(
    mailbox: &Arc<Mailbox>,
    call: u32,
    locker: Arc<Locker<Store>>,
    work: Work,
) -> Task {
    match work {
        Work::Acquire(request) => complete(acquire(locker, request)),
        Work::AcquireAll { keys, request, in_turn } => {
            complete(acquire_all(locker, keys, request, in_turn))
        }
        Work::Release { key, id } => complete(async move {
            Ok(locker.let_go(&key, &id).await?.map_or(Outcome::No, Outcome::Yes))
        }),
        Work::Extend { key, id, milliseconds } => complete(async move {
            let token = locker.holds().token(&id);
            Ok(if locker.extend(&key, &id, milliseconds).await? {
                Outcome::Yes(Past { token, held: None })
            } else {
                Outcome::No
            })
        }),
        Work::Read { key } => {
            complete(
                async move { Ok(locker.read(&key).await?.map_or(Outcome::Free, Outcome::Held)) },
            )
        }
        Work::ForceRelease { key } => complete(async move {
            Ok(if locker.force_release(&key).await? {
                Outcome::Yes(Past { token: None, held: None })
            } else {
                Outcome::No
            })
        }),
        Work::List { key } => {
            let mailbox = mailbox.clone();
            complete(async move {
                listing::write(&locker.list(&[key]).await?, |rows| mailbox.tell(call, rows));
                Ok(Outcome::Text(None))
            })
        }
        Work::Query { prefix } => {
            let mailbox = mailbox.clone();
            complete(async move {
                let tell = |some: Vec<_>| listing::write(&some, |rows| mailbox.tell(call, rows));
                locker.survey(&prefix, tell).await?;
                Ok(Outcome::Text(None))
            })
        }
        Work::Mode => complete(async move { Ok(Outcome::Mode(locker.mode().await?)) }),
        Work::Describe => complete(async move { Ok(Outcome::Text(locker.describe().await?)) }),
        Work::Undone => complete(async move {
            locker.undone().await;
            Ok(Outcome::Text(None))
        }),
    }
}

/// A task for this `work` alone, so that it takes no more memory than this kind of work needs.
fn complete(work: impl Future<Output = Result<Outcome>> + Send + 'static) -> Task {
    Box::pin(work.map(|outcome| outcome.unwrap_or_else(Outcome::Failed)))
}

/// No `async fn`, which would keep more than a waiter's row for as long as it waits.
fn acquire(
    locker: Arc<Locker<Store>>,
    request: Box<Acquire>,
) -> impl Future<Output = Result<Outcome>> + Send {
    let mut acquiring = Acquiring::new(locker, request);
    poll_fn(move |context| {
        let Some((lock, request)) = ready!(acquiring.poll_unpin(context))? else {
            return Poll::Ready(Ok(Outcome::No));
        };
        let (key, ttl, renewal) = (request.key.clone(), request.ttl, request.renewal.clone());
        let (locker, again) = (acquiring.locker().clone(), Some(Work::Acquire(request)));
        let granted = Granted { locker, key, ttl, lock, others: None, renewal: None, again };
        Poll::Ready(Ok(Outcome::Granted(granted.keep_for(renewal))))
    })
}

async fn acquire_all(
    locker: Arc<Locker<Store>>,
    keys: Vec<Text>,
    request: Box<Acquire>,
    in_turn: bool,
) -> Result<Outcome> {
    let (ttl, renewal) = (request.ttl, request.renewal.clone());
    let locks = if in_turn {
        locker.acquire_in_turn(keys.clone(), (*request).clone()).await?
    } else {
        locker.acquire_all(keys.clone(), (*request).clone()).await?
    };
    let mut locks = keys.clone().into_iter().zip(locks.into_iter().flatten());
    let Some((key, lock)) = locks.next() else { return Ok(Outcome::No) };
    let (others, again) =
        (Some(locks.collect()), Some(Work::AcquireAll { keys, request, in_turn }));
    let granted = Granted { locker, key, ttl, lock, others, renewal: None, again };
    Ok(Outcome::Granted(granted.keep_for(renewal)))
}

/// JavaScript was about to get a lock whose lease is over: gives it back and asks again, once.
pub fn acquire_again(mut stale: Granted) -> Task {
    let (locker, again) = (stale.locker.clone(), stale.again.take());
    // Now: the call may be cancelled before it goes on.
    stale.undo(next_order());
    complete(async move {
        let in_time = |mut request: Box<Acquire>| {
            request.schedule = request.schedule.or_once();
            request
        };
        let outcome = match again {
            Some(Work::Acquire(request)) => acquire(locker, in_time(request)).await?,
            Some(Work::AcquireAll { keys, request, in_turn }) => {
                acquire_all(locker, keys, in_time(request), in_turn).await?
            }
            _ => return Err(claim::stale_grant()),
        };
        Ok(match outcome {
            Outcome::Granted(grant) => Outcome::Granted(Granted { again: None, ..grant }),
            other => other,
        })
    })
}
