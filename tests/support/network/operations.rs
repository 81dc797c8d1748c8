//! Executes each operation on the memory backend and derives its effects for the audit.

use std::sync::Arc;

use dist_lock::backend::memory::Client;
use dist_lock::backend::{
    Acquired, AcquiredAll, Handoff, Heartbeat, Held, Released, SharedStr, Token, Ttl, View, Wait,
    Waiter,
};
use dist_lock::{Backend, Result};
use futures_util::FutureExt;

use super::audit::{Audit, Fact, Operation};

/// Resolves a future of the memory backend, which is always ready.
pub fn now<T>(answer: impl Future<Output = T>) -> T {
    answer.now_or_never().expect("the memory backend is always ready")
}

fn seen(view: &View) -> Vec<(SharedStr, Token)> {
    match &view.held {
        Held::Ours(Handoff { id, token }) => vec![(id.clone(), *token)],
        _ => Vec::new(),
    }
}

fn of_released(released: Result<Released>) -> (Result<Released>, Fact) {
    let tokens = match &released {
        Ok(Released::HandedOff(handed)) => {
            handed.iter().map(|Handoff { id, token }| (id.clone(), *token)).collect()
        }
        _ => Vec::new(),
    };
    let done = matches!(released, Ok(Released::Yes | Released::HandedOff(_)));
    (released, Fact { tokens, done, queued: false })
}

pub fn acquire(
    client: &Client,
    key: &SharedStr,
    waiter: &Waiter,
    wait: Wait,
) -> (Result<Acquired>, Fact) {
    let answer = now(client.acquire(key, waiter, wait));
    let fact = of_acquired(&answer, &waiter.id, wait);
    (answer, fact)
}

/// Derives the effects from the reply to an acquire.
pub fn of_acquired(answer: &Result<Acquired>, id: &SharedStr, wait: Wait) -> Fact {
    let mut fact = Fact::default();
    match answer {
        Ok(Acquired::Held(Some(token))) => fact.tokens.push((id.clone(), *token)),
        Ok(Acquired::Waiting(view, _)) => {
            fact.tokens = seen(view);
            fact.queued = wait == Wait::JoinQueue;
        }
        _ => {}
    }
    fact.done =
        wait == Wait::LeaveQueue && matches!(answer, Ok(Acquired::Busy | Acquired::Waiting(..)));
    fact
}

pub fn steal(client: &Client, key: &SharedStr, waiter: &Waiter) -> (Result<Acquired>, Fact) {
    let answer = now(client.steal(key, waiter));
    let fact = of_acquired(&answer, &waiter.id, Wait::No);
    (answer, fact)
}

/// `first` is the operation for the first lock, which the process reports to the audit itself.
pub fn acquire_all(
    client: &Client,
    wanted: &[(SharedStr, Waiter)],
    first: &Operation,
    audit: &Arc<dyn Audit>,
) -> (Result<AcquiredAll>, Fact) {
    let others = &wanted[1..];
    others.iter().for_each(|(key, _)| audit.before(key));
    let answer = now(client.acquire_all(wanted));
    for (key, Waiter { id, owner, .. }) in others.iter().cloned() {
        audit.step(&Operation { key, id, owner, ..first.clone() }, &Fact::default());
    }
    (answer, Fact::default())
}

pub fn force(client: &Client, key: &SharedStr) -> (Result<Released>, Fact) {
    of_released(now(client.force_release(key)))
}

pub fn release(client: &Client, key: &SharedStr, id: &SharedStr) -> (Result<Released>, Fact) {
    of_released(now(client.release(key, id)))
}

pub fn extend(
    client: &Client,
    key: &SharedStr,
    id: &SharedStr,
    to: Ttl,
) -> (Result<Released>, Fact) {
    of_released(now(client.extend(key, id, to)))
}

pub fn abandon(client: &Client, key: &SharedStr, waiter: &Waiter) -> (Result<Released>, Fact) {
    of_released(now(client.cancel(key, waiter)))
}

pub fn beat(
    client: &Client,
    key: &SharedStr,
    first: &Waiter,
    delay: std::time::Duration,
) -> (Result<Heartbeat>, Fact) {
    let answer = now(client.heartbeat(key, first, delay));
    let mut fact = Fact::default();
    if let Ok(Heartbeat::Known(view) | Heartbeat::Lost(view)) = &answer {
        fact.tokens = seen(view);
    }
    fact.done = matches!(answer, Ok(Heartbeat::Known(_)));
    (answer, fact)
}
