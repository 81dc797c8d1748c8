//! What each kind of [`NativeOperation`] asks of a locker.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_util::FutureExt;

use super::calls::Task;
use super::completions::CompletionQueue;
use super::listing;
use super::operation::NativeOperation;
use super::outcome::{Granted, Outcome, Retry};
use crate::backend::{AnyBackend, SharedStr};
use crate::error::Result;
use crate::lease::table::LeaseSummary;
use crate::locker::acquire::attempt;
use crate::locker::{Acquire, Acquiring, Locker};
use crate::waiters::table::next_sequence;

/// Makes a call. `mailbox` takes the parts of a long answer.
pub fn carry_out(
    mailbox: &Arc<CompletionQueue>,
    call: u32,
    locker: Arc<Locker<AnyBackend>>,
    work: NativeOperation,
) -> Task {
    match work {
        NativeOperation::Acquire(request) => complete(acquire(locker, request)),
        NativeOperation::AcquireAll { keys, request, in_turn } => {
            complete(acquire_all(locker, keys, request, in_turn))
        }
        NativeOperation::Release { key, id } => complete(async move {
            Ok(locker.release_with_summary(&key, &id).await?.map_or(Outcome::No, Outcome::Yes))
        }),
        NativeOperation::Extend { key, id, milliseconds } => complete(async move {
            let token = locker.leases().token(&id);
            Ok(if locker.extend(&key, &id, milliseconds).await? {
                Outcome::Yes(LeaseSummary { token, held: None })
            } else {
                Outcome::No
            })
        }),
        NativeOperation::Read { key } => {
            complete(
                async move { Ok(locker.read(&key).await?.map_or(Outcome::Free, Outcome::Held)) },
            )
        }
        NativeOperation::ForceRelease { key } => complete(async move {
            Ok(if locker.force_release(&key).await? {
                Outcome::Yes(LeaseSummary { token: None, held: None })
            } else {
                Outcome::No
            })
        }),
        NativeOperation::List { key } => {
            let mailbox = mailbox.clone();
            complete(async move {
                listing::write(&locker.list(&[key]).await?, |rows| mailbox.tell(call, rows));
                Ok(Outcome::Text(None))
            })
        }
        NativeOperation::Query { prefix } => {
            let mailbox = mailbox.clone();
            complete(async move {
                let tell = |some: Vec<_>| listing::write(&some, |rows| mailbox.tell(call, rows));
                locker.query(&prefix, tell).await?;
                Ok(Outcome::Text(None))
            })
        }
        NativeOperation::Mode => complete(async move { Ok(Outcome::Mode(locker.mode().await?)) }),
        NativeOperation::Describe => {
            complete(async move { Ok(Outcome::Text(locker.describe().await?)) })
        }
        NativeOperation::Undone => complete(async move {
            locker.rollbacks_sent().await;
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
    locker: Arc<Locker<AnyBackend>>,
    request: Box<Acquire>,
) -> impl Future<Output = Result<Outcome>> + Send {
    let mut acquiring = Acquiring::new(locker, request);
    poll_fn(move |context| {
        let Some((lock, request)) = ready!(acquiring.poll_unpin(context))? else {
            return Poll::Ready(Ok(Outcome::No));
        };
        let (key, ttl, renewal) = (request.key.clone(), request.ttl, request.renewal.clone());
        let (locker, again) = (acquiring.locker().clone(), Some(NativeOperation::Acquire(request)));
        let granted = Granted {
            locker,
            key,
            ttl,
            lock,
            others: None,
            renewal: None,
            again,
            follows_expired: false,
        };
        Poll::Ready(Ok(Outcome::Granted(granted.keep_for(renewal))))
    })
}

async fn acquire_all(
    locker: Arc<Locker<AnyBackend>>,
    keys: Vec<SharedStr>,
    request: Box<Acquire>,
    in_turn: bool,
) -> Result<Outcome> {
    let (ttl, renewal) = (request.ttl, request.renewal.clone());
    let locks = if in_turn {
        locker.acquire_sequentially(keys.clone(), (*request).clone()).await?
    } else {
        locker.acquire_all(keys.clone(), (*request).clone()).await?
    };
    let mut locks = keys.clone().into_iter().zip(locks.into_iter().flatten());
    let Some((key, lock)) = locks.next() else { return Ok(Outcome::No) };
    let (others, again) =
        (Some(locks.collect()), Some(NativeOperation::AcquireAll { keys, request, in_turn }));
    let granted =
        Granted { locker, key, ttl, lock, others, renewal: None, again, follows_expired: false };
    Ok(Outcome::Granted(granted.keep_for(renewal)))
}

/// Releases a lock whose lease ended before JavaScript received it, and acquires it again. If that happens
/// twice in a row, the call fails.
pub fn replace_expired(mut expired: Granted) -> Task {
    let retry = expired.take_retry().filter(|_| !expired.follows_expired);
    // Not inside the task, which may be cancelled before it starts.
    expired.undo(next_sequence());
    complete(async move {
        Ok(match acquire_again(retry.ok_or_else(attempt::expired_grant)?).await? {
            Outcome::Granted(grant) => Outcome::Granted(Granted { follows_expired: true, ..grant }),
            other => other,
        })
    })
}

/// Queues a call again whose grant was withdrawn.
pub fn replace_withdrawn(retry: Retry) -> Task {
    complete(acquire_again(retry))
}

/// The call keeps its deadline, but gets one attempt even if that has passed.
async fn acquire_again(Retry { locker, work }: Retry) -> Result<Outcome> {
    let with_one_attempt = |mut request: Box<Acquire>| {
        request.schedule = request.schedule.or_once();
        request
    };
    match work {
        NativeOperation::Acquire(request) => acquire(locker, with_one_attempt(request)).await,
        NativeOperation::AcquireAll { keys, request, in_turn } => {
            acquire_all(locker, keys, with_one_attempt(request), in_turn).await
        }
        _ => Err(attempt::expired_grant()),
    }
}
