//! Flow control: a congestion window limits the requests in flight to one server.
//!
//! A request needs a [`Permit`]. Without room, it waits in the [`backlog`], where it costs the server
//! nothing: an acquire that gives up there needs no rollback. [`limit`] adapts the window's size to
//! the server's speed.
//!
//! Invariants:
//!
//! - Only a reply makes room. A request that was abandoned or has failed keeps its place until a
//!   later one has a reply. So a stall or an outage of any length leaves about one window of attempts
//!   to roll back.
//! - Renewals, extensions and follow-ups do not depend on the size, so calls never hold them back.
//! - Every wait ends. Each other kind of request has a minimum share of the window, and a connection
//!   failure fails all that wait, except renewals.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::SharedStr;
use crate::error::{Error, Result};
use crate::task::{lock, yield_to_woken};

mod backlog;
mod limit;

use backlog::{Backlog, LANES, Lane, Number};
pub use backlog::{Call, Priority};
use limit::{EFFICIENT_SIZE, Limit, Sent, at_rate};

/// The renewals, the extensions and the follow-ups that may be in flight even in a full window, and how
/// many more for each millisecond of distance or silence.
const RESERVED_SIZE: u64 = 2048;
const RESERVED_RATE: u64 = 8;

/// A key of this many bytes counts as one more request.
const BYTES_PER_REQUEST: usize = 256;

/// How long requests may queue at a server: the `target` under an overload, and else the `tolerated` time.
#[derive(Debug, Clone, Copy, Default)]
pub struct Delays {
    pub(super) target: Duration,
    pub(super) tolerated: Duration,
}

/// The delays for an ordinary server.
pub const DELAYS: Delays =
    Delays { target: Duration::from_millis(150), tolerated: Duration::from_millis(800) };

/// The congestion window of one server.
#[derive(Debug)]
pub struct Window(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    limit: Limit,
    backlog: Backlog,
    /// By lane: the weight of the admitted requests whose callers still await a reply.
    awaited: [u64; LANES.len()],
    /// The weight of the requests that were admitted from the backlog, and are about to be sent.
    reserved: u64,
    /// When a request last left the backlog.
    backlogged_at: Option<Instant>,
    /// Until when releases and rollbacks are unlimited; see [`Window::flush`].
    flush_end: Option<Instant>,
}

impl Window {
    /// A window that keeps the queueing delay at its server within `delays`.
    pub fn new(delays: Delays) -> Arc<Self> {
        Arc::new(Window(Mutex::new(State { limit: Limit::new(delays), ..State::default() })))
    }

    /// Changes the delays from the next reply on.
    pub fn set_delays(&self, delays: Delays) {
        self.state().limit.delays = delays;
    }

    /// Waits until a request for `keys` may be sent. The caller must send it without awaiting
    /// anything else, so that it keeps its order.
    ///
    /// Fails if the connection fails meanwhile, or with an [overload](Error::is_overload) if the
    /// reply would come after the timeout of the [`Call`].
    pub async fn admit(self: Arc<Self>, keys: &[SharedStr], priority: Priority) -> Result<Permit> {
        let (ticket, admitted, would_overtake) = {
            let (mut state, now, lane) = (self.state(), Instant::now(), priority.lane());
            if state.backlog.is_empty() && state.is_open(lane, now) {
                let sent = state.limit.send(weigh(keys), now);
                state.awaited[lane as usize] += sent.weight;
                drop(state);
                return Ok(Permit(Some(InFlight { window: self, lane, sent, submitted: now })));
            }
            let (sender, admitted) = oneshot::channel();
            let number = state.backlog.push(keys, priority, now, sender);
            state.fill(now);
            // Admitted at once, while earlier requests have been woken and have not run yet.
            let would_overtake =
                lane == Lane::Call && !admitted.is_empty() && state.reserved > weigh(keys);
            drop(state);
            (Ticket { window: self, number, submitted: now }, admitted, would_overtake)
        };
        if would_overtake {
            yield_to_woken().await;
        }
        match admitted.await {
            Ok(Err(error)) => Err(ticket.window.state().excuse(error, ticket.submitted, None)),
            _ => Ok(ticket.redeem()),
        }
    }

    /// Whether a request has waited for room within the last `period`.
    pub fn had_backlog_within(&self, period: Duration) -> bool {
        let state = self.state();
        !state.backlog.is_empty() || state.backlogged_at.is_some_and(|at| at.elapsed() <= period)
    }

    /// Whether the server has replied within the last `period`, while requests had to wait for room.
    pub fn is_progressing(&self, period: Duration) -> bool {
        let last_reply = self.state().limit.last_reply;
        last_reply.is_some_and(|at| at.elapsed() <= period) && self.had_backlog_within(period)
    }

    /// Lifts the limit from releases and rollbacks for `duration`, because the process may then exit.
    pub fn flush(&self, duration: Duration) {
        let (mut state, now) = (self.state(), Instant::now());
        state.flush_end = Some(now + duration);
        state.fill(now);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

impl State {
    /// Whether a request of `lane` may be sent now.
    fn is_open(&self, lane: Lane, now: Instant) -> bool {
        let Limit { size, wasted, .. } = self.limit;
        let share = size.div_ceil(16);
        let minimum = || match lane {
            Lane::Deferred | Lane::FollowUp if Some(now) < self.flush_end => u64::MAX,
            Lane::Renewal | Lane::Extension | Lane::FollowUp => {
                RESERVED_SIZE + at_rate(RESERVED_RATE, self.limit.unavoidable_latency(now))
            }
            // Calls that keep timing out must not get their share again and again.
            Lane::Call if self.awaited != [0; LANES.len()] => share.saturating_sub(wasted),
            Lane::Deferred | Lane::Resumed | Lane::Call => share,
        };
        // Waiting requests leave together, because a slow server executes a batch much faster.
        let starts_batch = self.reserved == 0 && !self.backlog.is_empty();
        let needed = if starts_batch { EFFICIENT_SIZE.min(size / 2) } else { self.reserved + 1 };
        self.limit.room(now) >= needed || self.awaited[lane as usize] < minimum()
    }

    /// Admits waiting requests for as long as there is room.
    fn fill(&mut self, now: Instant) {
        while !self.backlog.is_empty() {
            let open = LANES.map(|lane| self.is_open(lane, now));
            let latency = self.limit.saturated_latency();
            let Some((lane, keys)) = self.backlog.admit_next(open, latency, now) else { return };
            self.reserved += weigh(keys);
            self.awaited[lane as usize] += weigh(keys);
        }
    }

    /// Adds to `error` how long the server kept replying while the request was in the backlog.
    fn excuse(&self, mut error: Error, submitted: Instant, sent_at: Option<Instant>) -> Error {
        if let Error::Unreachable(cause) | Error::Unknown(cause) = &mut error {
            let last_reply = self.limit.last_reply.unwrap_or(submitted);
            let end = sent_at.map_or(last_reply, |sent_at| sent_at.min(last_reply));
            cause.set_queued_for(end.saturating_duration_since(submitted));
        }
        error
    }
}

/// The number of ordinary requests that one for `keys` is worth.
fn weigh(keys: &[SharedStr]) -> u64 {
    keys.iter().map(|key| 1 + (key.len() / BYTES_PER_REQUEST) as u64).sum()
}

/// A request's entry in the backlog. Dropping it removes the entry if it is still there, and admits others.
struct Ticket {
    window: Arc<Window>,
    number: Number,
    submitted: Instant,
}

impl Ticket {
    /// Turns an admitted entry into a request in flight.
    fn redeem(self) -> Permit {
        let (mut state, now) = (self.window.state(), Instant::now());
        let admitted = state.backlog.remove(self.number);
        let Some((Some(lane), keys)) = admitted else { return Permit::UNLIMITED };
        state.reserved -= weigh(&keys);
        let sent = state.limit.send(weigh(&keys), now);
        let window = self.window.clone();
        Permit(Some(InFlight { window, lane, sent, submitted: self.submitted }))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let (mut state, now) = (self.window.state(), Instant::now());
        state.backlog.record_give_up(self.number, now);
        if let Some((Some(lane), keys)) = state.backlog.remove(self.number) {
            state.reserved -= weigh(&keys);
            state.awaited[lane as usize] -= weigh(&keys);
        }
        state.backlogged_at = Some(now);
        state.fill(now);
    }
}

/// The permission to send one request. Dropping it abandons the request.
#[derive(Debug)]
pub struct Permit(Option<InFlight>);

#[derive(Debug)]
struct InFlight {
    window: Arc<Window>,
    lane: Lane,
    sent: Sent,
    submitted: Instant,
}

impl Permit {
    /// A permit for a backend without a window.
    pub const UNLIMITED: Permit = Permit(None);

    /// Whether the request has waited in the backlog.
    pub fn has_waited(&self) -> bool {
        self.0.as_ref().is_some_and(|request| request.submitted < request.sent.at)
    }

    /// Notes that the request starts a lease of `ttl`, if any, which a late reply wastes.
    pub fn for_lease(mut self, ttl: Option<Duration>) -> Self {
        self.0.iter_mut().for_each(|request| request.sent.ttl = ttl);
        self
    }

    /// Records the `result` of the request, and returns it.
    pub fn finish<T>(mut self, result: Result<T>) -> Result<T> {
        let Some(request) = self.0.take() else { return result };
        request.end(|state, now| match result {
            Err(error) if error.is_connection_lost() => {
                state.limit.failed(&request.sent, &error, now);
                state.backlog.fail(&error.clone().for_unsent());
                Err(state.excuse(error, request.submitted, Some(request.sent.at)))
            }
            result => {
                state.limit.replied(&request.sent, state.backlog.has_calls(), now);
                result
            }
        })
    }

    /// Returns the permit of a request that is not sent after all.
    pub fn return_unused(mut self) {
        let Some(request) = self.0.take() else { return };
        request.end(|state, _| state.limit.unsend(&request.sent));
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Some(request) = self.0.take() else { return };
        request.end(|state, _| state.limit.abandoned(&request.sent));
    }
}

impl InFlight {
    /// Stops awaiting the reply, applies `record`, and admits the requests that have room then.
    fn end<T>(&self, record: impl FnOnce(&mut State, Instant) -> T) -> T {
        let (mut state, now) = (self.window.state(), Instant::now());
        state.awaited[self.lane as usize] -= self.sent.weight;
        let recorded = record(&mut state, now);
        state.fill(now);
        recorded
    }
}
