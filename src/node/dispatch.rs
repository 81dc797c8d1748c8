//! Maps each [`NativeOperation`] to a method of the locker, and its result to an [`Outcome`].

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
use crate::locker::{Acquire, AcquireFuture, Locker};
use crate::waiters::table::next_sequence;

/// Creates the task for a call. The parts of a long result go directly to `completions`.
pub fn execute(
    completions: &Arc<CompletionQueue>,
    call: u32,
    locker: Arc<Locker<AnyBackend>>,
    work: NativeOperation,
) -> Task {
    match work {
        NativeOperation::Acquire(request) => complete(acquire(locker, request)),
        NativeOperation::AcquireAll { keys, request, is_sequential } => {
            complete(acquire_all(locker, keys, request, is_sequential))
        }
        NativeOperation::Release { key, id } => complete(async move {
            Ok(locker.release_with_summary(&key, &id).await?.map_or(Outcome::No, Outcome::Yes))
        }),
        NativeOperation::ReleaseUnused { key, id } => complete(async move {
            let is_released = locker.release_unused(&key, &id).await?;
            Ok(if is_released { Outcome::Yes(LeaseSummary::default()) } else { Outcome::No })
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
            let completions = completions.clone();
            complete(async move {
                listing::write(&locker.list(&[key]).await?, |rows| {
                    completions.post_part(call, rows)
                });
                Ok(Outcome::Text(None))
            })
        }
        NativeOperation::Query { prefix } => {
            let completions = completions.clone();
            complete(async move {
                let emit =
                    |some: Vec<_>| listing::write(&some, |rows| completions.post_part(call, rows));
                locker.query(&prefix, emit).await?;
                Ok(Outcome::Text(None))
            })
        }
        NativeOperation::Mode => complete(async move { Ok(Outcome::Mode(locker.mode().await?)) }),
        NativeOperation::Describe => {
            complete(async move { Ok(Outcome::Text(locker.describe().await?)) })
        }
        NativeOperation::ClientList => {
            complete(async move { Ok(Outcome::Text(Some(locker.client_list().await))) })
        }
        NativeOperation::AwaitRollbacks => complete(async move {
            locker.rollbacks_sent().await;
            Ok(Outcome::Text(None))
        }),
    }
}

/// Boxes each kind of `work` separately, so that a task takes only the memory that its operation
/// needs.
fn complete(work: impl Future<Output = Result<Outcome>> + Send + 'static) -> Task {
    Box::pin(work.map(|outcome| outcome.unwrap_or_else(Outcome::Failed)))
}

/// Not an `async fn`, whose future would take more memory than the parked waiter for the whole
/// wait.
fn acquire(
    locker: Arc<Locker<AnyBackend>>,
    request: Box<Acquire>,
) -> impl Future<Output = Result<Outcome>> + Send {
    let mut acquiring = AcquireFuture::new(locker, request);
    poll_fn(move |context| {
        let Some((lock, request)) = ready!(acquiring.poll_unpin(context))? else {
            return Poll::Ready(Ok(Outcome::No));
        };
        let (key, ttl, renewal) =
            (request.key.clone(), request.initial_ttl(), request.renewal.clone());
        let (locker, retry_operation) =
            (acquiring.locker().clone(), Some(NativeOperation::Acquire(request)));
        let granted = Granted {
            locker,
            key,
            ttl,
            lock,
            others: None,
            renewal: None,
            retry_operation,
            follows_expired: false,
            watcher: 0,
        };
        Poll::Ready(Ok(Outcome::Granted(granted.defer_renewal(renewal))))
    })
}

async fn acquire_all(
    locker: Arc<Locker<AnyBackend>>,
    keys: Vec<SharedStr>,
    request: Box<Acquire>,
    is_sequential: bool,
) -> Result<Outcome> {
    let (ttl, renewal) = (request.initial_ttl(), request.renewal.clone());
    if request.waits_for_subscription {
        locker.subscribe_to_revocations();
    }
    let locks = if is_sequential {
        locker.acquire_sequentially(keys.clone(), (*request).clone()).await?
    } else {
        locker.acquire_all(keys.clone(), (*request).clone()).await?
    };
    let mut locks = keys.clone().into_iter().zip(locks.into_iter().flatten());
    let Some((key, lock)) = locks.next() else { return Ok(Outcome::No) };
    let (others, retry_operation) =
        (Some(locks.collect()), Some(NativeOperation::AcquireAll { keys, request, is_sequential }));
    let granted = Granted {
        locker,
        key,
        ttl,
        lock,
        others,
        renewal: None,
        retry_operation,
        follows_expired: false,
        watcher: 0,
    };
    Ok(Outcome::Granted(granted.defer_renewal(renewal)))
}

/// Releases a lock whose lease ended before JavaScript received it, and acquires it again. If that happens
/// twice in a row, the call fails.
pub fn replace_expired(mut expired: Granted) -> Task {
    let retry = expired.take_retry().filter(|_| !expired.follows_expired);
    // Not inside the task, which may be cancelled before it starts.
    expired.start_rollback(next_sequence());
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
        NativeOperation::AcquireAll { keys, request, is_sequential } => {
            acquire_all(locker, keys, with_one_attempt(request), is_sequential).await
        }
        _ => Err(attempt::expired_grant()),
    }
}
