//! A call for one lock from its beginning to its end: a future while it has something to do, and a [`Row`] while it
//! waits in the store's queue.

use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::attempt::Claim;
use super::driver::{Caller, Stop};
use super::parked::Row;
use super::state::Call;
use crate::backend::Backend;
use crate::error::Result;
use crate::id;
use crate::locker::{Acquire, Lock, Locker};
use crate::task::Timer;

/// The lock, and the request that asks for it again; `None` if others held it all the time.
type Outcome = Result<Option<(Lock, Box<Acquire>)>>;

/// A locker that is borrowed or shared.
pub trait AtLocker: Deref<Target = Locker<Self::Backend>> + Clone + Send + Sync + Unpin {
    /// Its store.
    type Backend: Backend;
}

impl<B: Backend, L: Deref<Target = Locker<B>> + Clone + Send + Sync + Unpin> AtLocker for L {
    type Backend = B;
}

/// The future of [`Locker::acquire`]. Dropping it gives up.
pub struct Acquiring<'a, L: AtLocker> {
    locker: L,
    phase: Phase<'a>,
}

enum Phase<'a> {
    Goes(BoxFuture<'a, Stop<Outcome, (Row, Option<Instant>)>>),
    Rests { row: Row, _wakes_in_time: Timer },
    HasEnded,
}

impl<'a, L: AtLocker + 'a> Acquiring<'a, L> {
    /// A call that is made now, and so comes before all that are made later.
    pub fn new(locker: L, request: Box<Acquire>) -> Self {
        let waiter = request.waiter(id::unique(locker.backend().process(), request.group));
        let (waiting, key) = (locker.waiters.clone(), request.key.clone());
        let claim = Claim::new(waiting, key, waiter, request.schedule.waits());
        let call = request.call(claim.order(), locker.retry_limit);
        Acquiring { phase: Phase::go(locker.clone(), request, call, claim), locker }
    }

    /// The locker that makes it.
    pub fn locker(&self) -> &L {
        &self.locker
    }
}

impl<'a, L: AtLocker + 'a> Future for Acquiring<'a, L> {
    type Output = Outcome;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        let Acquiring { locker, phase } = self.get_mut();
        loop {
            // Whatever has woken a row, the rules say what that means.
            if let Some(row) = phase.take_row() {
                let (request, call) = (Box::new(row.request()), row.call(locker));
                *phase = Phase::go(locker.clone(), request, call, row.claim(locker));
            }
            let Phase::Goes(going) = phase else { return Poll::Pending };
            match ready!(going.as_mut().poll(context)) {
                Stop::Ends(outcome) => {
                    *phase = Phase::HasEnded;
                    return Poll::Ready(outcome);
                }
                Stop::Rests((row, until)) => {
                    let mut timer = Timer::default();
                    let is_due = timer.poll(until, context);
                    *phase = Phase::Rests { row, _wakes_in_time: timer };
                    ready!(is_due);
                }
            }
        }
    }
}

impl<L: AtLocker> Drop for Acquiring<'_, L> {
    /// A row gives up as any caller does.
    fn drop(&mut self) {
        if let Some(row) = self.phase.take_row() {
            let (mut call, mut claim) = (row.call(&self.locker), row.claim(&self.locker));
            drop(Caller::new(&self.locker, &mut claim, &mut call));
        }
    }
}

impl<'a> Phase<'a> {
    fn go<L: AtLocker + 'a>(
        locker: L,
        mut request: Box<Acquire>,
        mut call: Call,
        mut claim: Claim<L::Backend>,
    ) -> Self {
        Phase::Goes(Box::pin(async move {
            let granted = if request.steal {
                let stolen =
                    locker.steal(&mut claim, call.schedule(), request.waits_for_subscription);
                Box::pin(stolen).await.map(|grant| Some((grant, 1)))
            } else {
                let row = |call: &_, claim: &_| Row::of(&locker, &request, call, claim);
                match Caller::new(&locker, &mut claim, &mut call).ends_or_rests(row).await {
                    Stop::Ends(granted) => granted,
                    Stop::Rests(rest) => return Stop::Rests(rest),
                }
            };
            request.schedule = call.schedule().clone();
            let keep = |(grant, attempts)| (locker.keep(claim, &request, grant, attempts), request);
            Stop::Ends(granted.map(|granted| granted.map(keep)))
        }))
    }

    fn take_row(&mut self) -> Option<Row> {
        match std::mem::replace(self, Phase::HasEnded) {
            Phase::Rests { row, .. } => Some(row),
            other => {
                *self = other;
                None
            }
        }
    }
}
