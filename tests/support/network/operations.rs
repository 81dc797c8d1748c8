//! Executes each operation on the memory backend and derives its effects for the audit.

use std::sync::Arc;

use dist_lock::backend::memory::Client;
use dist_lock::backend::{
    AcquireAllReply, AcquireReply, Handoff, Heartbeat, Held, SharedStr, StealFrom, Token, Ttl,
    UpdateReply, View, Wait, Waiter,
};
use dist_lock::{Backend, Result};
use futures_util::FutureExt;

use super::audit::{Audit, Effects, Operation};

/// Resolves a future of the memory backend, which is always ready.
pub fn now<T>(reply: impl Future<Output = T>) -> T {
    reply.now_or_never().expect("the memory backend is always ready")
}

fn seen(view: &View) -> Vec<(SharedStr, Token)> {
    match &view.held {
        Held::Exclusive(Handoff { id, token }) => vec![(id.clone(), *token)],
        _ => Vec::new(),
    }
}

fn of_released(released: Result<UpdateReply>) -> (Result<UpdateReply>, Effects) {
    let tokens = match &released {
        Ok(UpdateReply::HandedOff(handed)) => {
            handed.iter().map(|Handoff { id, token }| (id.clone(), *token)).collect()
        }
        _ => Vec::new(),
    };
    let done = matches!(released, Ok(UpdateReply::Applied | UpdateReply::HandedOff(_)));
    (released, Effects { tokens, done, ..Effects::default() })
}

pub fn acquire(
    client: &Client,
    key: &SharedStr,
    waiter: &Waiter,
    wait: Wait,
) -> (Result<AcquireReply>, Effects) {
    let reply = now(client.acquire(key, waiter, wait));
    let effects = of_acquired(&reply, &waiter.id, wait);
    (reply, effects)
}

/// Derives the effects from the reply to an acquire.
pub fn of_acquired(reply: &Result<AcquireReply>, id: &SharedStr, wait: Wait) -> Effects {
    let polls_ahead = matches!(wait, Wait::PollAhead { .. });
    let mut effects = Effects { polls_ahead, ..Effects::default() };
    match reply {
        Ok(AcquireReply::Held(Some(token))) => effects.tokens.push((id.clone(), *token)),
        Ok(AcquireReply::Waiting(view, ticket)) => {
            effects.tokens = seen(view);
            effects.queued = ticket.is_some();
        }
        Ok(AcquireReply::Mismatch(_, reply)) => return of_acquired(&Ok(*reply.clone()), id, wait),
        Ok(AcquireReply::Polling(_)) => effects.queued = true,
        _ => {}
    }
    effects.done = wait == Wait::LeaveQueue
        && matches!(reply, Ok(AcquireReply::Busy | AcquireReply::Waiting(..)));
    effects
}

pub fn steal(
    client: &Client,
    key: &SharedStr,
    waiter: &Waiter,
    from: &StealFrom,
) -> (Result<AcquireReply>, Effects) {
    let reply = now(client.steal(key, waiter, from));
    let effects = of_acquired(&reply, &waiter.id, Wait::No);
    (reply, effects)
}

/// `first` is the operation for the first lock, which the process reports to the audit itself.
pub fn acquire_all(
    client: &Client,
    wanted: &[(SharedStr, Waiter)],
    first: &Operation,
    audit: &Arc<dyn Audit>,
) -> (Result<AcquireAllReply>, Effects) {
    let others = &wanted[1..];
    others.iter().for_each(|(key, _)| audit.before(key));
    let reply = now(client.acquire_all(wanted));
    for (key, Waiter { id, owner, .. }) in others.iter().cloned() {
        audit.after(&Operation { key, id, owner, ..first.clone() }, &Effects::default());
    }
    (reply, Effects::default())
}

pub fn force(client: &Client, key: &SharedStr) -> (Result<UpdateReply>, Effects) {
    of_released(now(client.force_release(key)))
}

pub fn release(client: &Client, key: &SharedStr, id: &SharedStr) -> (Result<UpdateReply>, Effects) {
    of_released(now(client.release(key, id)))
}

pub fn extend(
    client: &Client,
    key: &SharedStr,
    id: &SharedStr,
    to: Ttl,
) -> (Result<UpdateReply>, Effects) {
    of_released(now(client.extend(key, id, to)))
}

pub fn cancel(client: &Client, key: &SharedStr, waiter: &Waiter) -> (Result<UpdateReply>, Effects) {
    of_released(now(client.cancel(key, waiter)))
}

pub fn heartbeat(
    client: &Client,
    key: &SharedStr,
    first: &Waiter,
    delay: std::time::Duration,
) -> (Result<Heartbeat>, Effects) {
    let reply = now(client.heartbeat(key, first, delay));
    let mut effects = Effects::default();
    if let Ok(Heartbeat::Known(view) | Heartbeat::Lost(view)) = &reply {
        effects.tokens = seen(view);
    }
    effects.done = matches!(reply, Ok(Heartbeat::Known(_)));
    (reply, effects)
}
