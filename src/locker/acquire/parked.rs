//! A waiter is a row: all that is kept of a call while it has nothing but a place in the store's queue.
//!
//! That is how a call spends most of its time, and there may be a hundred thousand. So it keeps no future then, and
//! shares its key and its options with others.

use std::sync::{Arc, Mutex, Weak};

use tokio::time::Instant;

use super::attempt::Claim;
use super::state::Call;
use crate::backend::{Backend, SharedStr};
use crate::locker::{Acquire, Locker};
use crate::task::lock;
use crate::waiters::local_queue::Sequence;

/// A call that waits in the store's queue. Only its [`call`](Self::call) and its [`claim`](Self::claim) can give up
/// that place.
#[derive(Debug)]
pub struct Row {
    /// A request that differs from its own only in the key and in how far its schedule is.
    like: Arc<Acquire>,
    key: SharedStr,
    id: SharedStr,
    order: Sequence,
    started: Instant,
    tried: u32,
    attempts: u32,
}

/// The request of the last row, which the next one shares if it is alike.
#[derive(Debug, Default)]
pub struct LastRequest(Mutex<Weak<Acquire>>);

impl Row {
    /// The row for a call, if that says all there is to know of it. After trouble, there is more.
    pub fn of<B: Backend>(
        locker: &Locker<B>,
        request: &Acquire,
        call: &Call,
        claim: &Claim<B>,
    ) -> Option<Self> {
        if !claim.has_only_a_place() {
            return None;
        }
        let row = Row {
            like: locker.last_request.like(request),
            key: locker.callers().shared(claim.key()),
            id: claim.waiter().id.clone(),
            order: claim.order(),
            started: call.schedule().started(),
            tried: call.schedule().tries(),
            attempts: claim.attempts().try_into().ok()?,
        };
        (row.call(locker) == *call).then_some(row)
    }

    /// What it asks for.
    pub fn request(&self) -> Acquire {
        let schedule = self.like.schedule.at(self.started, self.tried);
        Acquire { key: self.key.clone(), schedule, ..Acquire::clone(&self.like) }
    }

    /// What the rules know of it.
    pub fn call<B: Backend>(&self, locker: &Locker<B>) -> Call {
        self.request().call(self.order, locker.retry_limit).with_place()
    }

    /// What it may have in the store.
    pub fn claim<B: Backend>(self, locker: &Locker<B>) -> Claim<B> {
        let (waiting, waiter) = (locker.waiters.clone(), self.like.waiter(self.id));
        Claim::with_place(waiting, self.key, waiter, self.order, self.attempts.into())
    }
}

impl LastRequest {
    fn like(&self, request: &Acquire) -> Arc<Acquire> {
        let mut last = lock(&self.0);
        let is_alike = |last: &Arc<Acquire>| {
            let schedule = request.schedule.at(last.schedule.started(), last.schedule.tries());
            Acquire { key: last.key.clone(), schedule, ..request.clone() } == **last
        };
        let like = last.upgrade().filter(is_alike).unwrap_or_else(|| Arc::new(request.clone()));
        *last = Arc::downgrade(&like);
        like
    }
}
