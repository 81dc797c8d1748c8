//! Maps each [`NativeOperation`] to a method of the locker, and its result to an [`Outcome`].

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_util::FutureExt;

use super::calls::Task;
use super::completions::CompletionQueue;
use super::grant::{AcquireCall, Granted, Locks, MultiLock, Wanted};
use super::listing;
use super::operation::NativeOperation;
use super::outcome::Outcome;
use crate::backend::AnyBackend;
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
        NativeOperation::Acquire(wanted) => acquire(AcquireCall { locker, wanted }),
        NativeOperation::Release { key, id } => complete(async move {
            Ok(locker.release_with_summary(&key, &id).await?.map_or(Outcome::No, Outcome::Yes))
        }),
        NativeOperation::ReleaseUnused { key, id } => {
            complete(async move { locker.release_unused(&key, &id).await.map(yes_or_no) })
        }
        NativeOperation::Extend { via, key, id, milliseconds } => complete(async move {
            let token = locker.leases().token(&id);
            Ok(Outcome::Extended(locker.extend_via(via, &key, &id, milliseconds).await?, token))
        }),
        NativeOperation::Read { key } => {
            complete(
                async move { Ok(locker.read(&key).await?.map_or(Outcome::Free, Outcome::Held)) },
            )
        }
        NativeOperation::ForceRelease { key } => {
            complete(async move { locker.force_release(&key).await.map(yes_or_no) })
        }
        NativeOperation::RevokeHolder { key, token } => {
            complete(async move { locker.revoke_holder(&key, token).await.map(yes_or_no) })
        }
        NativeOperation::List { key } => {
            let completions = completions.clone();
            complete(async move {
                listing::write(&locker.query_key(key).await?, |rows| {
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
        NativeOperation::ProbeScan => {
            complete(async move { locker.probe_scan().await.map(|()| Outcome::Text(None)) })
        }
        NativeOperation::Mode { prefix } => {
            complete(async move { locker.info(&prefix).await.map(Outcome::Mode) })
        }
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

fn yes_or_no(is_released: bool) -> Outcome {
    if is_released { Outcome::Yes(LeaseSummary::default()) } else { Outcome::No }
}

fn acquire(AcquireCall { locker, wanted: Wanted { request, multi } }: AcquireCall) -> Task {
    match multi {
        None => complete(acquire_one(locker, request)),
        Some(multi) => complete(acquire_multi(locker, request, multi)),
    }
}

/// Not an `async fn`, whose future would take more memory than the parked waiter for the whole
/// wait.
fn acquire_one(
    locker: Arc<Locker<AnyBackend>>,
    request: Box<Acquire>,
) -> impl Future<Output = Result<Outcome>> + Send {
    let mut acquiring = AcquireFuture::new(locker, request);
    poll_fn(move |context| {
        let Some((lock, request)) = ready!(acquiring.poll_unpin(context))? else {
            return Poll::Ready(Ok(Outcome::No));
        };
        let wanted = Wanted { request, multi: None };
        let call = AcquireCall { locker: acquiring.locker().clone(), wanted };
        Poll::Ready(Ok(Outcome::Granted(Granted::new(call, Locks::One(lock)))))
    })
}

async fn acquire_multi(
    locker: Arc<Locker<AnyBackend>>,
    request: Box<Acquire>,
    multi: Box<MultiLock>,
) -> Result<Outcome> {
    let locks = if multi.is_sequential {
        locker.acquire_sequentially(multi.keys.clone(), (*request).clone()).await?
    } else {
        locker.acquire_all(multi.keys.clone(), (*request).clone()).await?
    };
    let call = AcquireCall { locker, wanted: Wanted { request, multi: Some(multi) } };
    Ok(locks.map_or(Outcome::No, |locks| Outcome::Granted(Granted::new(call, Locks::Many(locks)))))
}

/// Releases a lock whose lease ended before JavaScript received it, and acquires it again. If that happens
/// twice in a row, the call fails. An adoption is not repeated, because the id that it names is no longer valid.
pub fn replace_expired(expired: Granted) -> Task {
    // Not inside the task, which may be cancelled before it starts.
    expired.start_rollback(next_sequence());
    if expired.call.wanted.request.is_adoption() {
        return complete(async { Ok(Outcome::Expired) });
    }
    if expired.follows_expired {
        return complete(async { Err(attempt::expired_grant()) });
    }
    Box::pin(acquire_again(expired.call).map(|outcome| match outcome {
        Outcome::Granted(grant) => Outcome::Granted(Granted { follows_expired: true, ..grant }),
        other => other,
    }))
}

/// Repeats a call whose grant did not reach JavaScript. It keeps its deadline, but gets one attempt
/// even if that has passed.
pub fn acquire_again(mut call: AcquireCall) -> Task {
    Box::pin(async move {
        call.wanted.request.schedule = call.wanted.request.schedule.clone().or_once();
        acquire(call).await
    })
}
