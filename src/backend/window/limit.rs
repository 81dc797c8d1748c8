//! The size of a congestion window: as many requests as the server completes within the accepted latency.
//!
//! **Delay alone is no evidence of an overload; wasted work is.** Stalls, distance, jitter and other
//! clients' slow commands all delay replies, and a smaller window would only add to that. So:
//!
//! - The accepted latency is generous, and rises after a silence, which no queue of ours explains.
//! - It falls to the target only if requests time out or use up their leases, while all replies are late
//!   or the window is *saturated*: calls keep waiting, and the server's rate allows no larger size.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use tokio::time::Instant;

use super::Delays;
use crate::error::Error;

/// The initial size, which a first burst gets at once, and the largest, which bounds the harm if the
/// server suddenly slows down. Both are higher by these rates for each millisecond of distance.
const INITIAL_SIZE: u64 = 512;
const INITIAL_RATE: u64 = 50;
const MAX_SIZE: u64 = 2048;
const MAX_RATE: u64 = 200;
const MAX_GROWTH_PER_ROUND_TRIP: f64 = 32.0;

/// The smallest size that batches well. An overloaded window goes lower only if this takes three times the
/// target delay, as when hundreds of processes share the server.
pub const EFFICIENT_SIZE: u64 = 32;
const MIN_SIZE: u64 = 4;

/// The most latency that counts as distance, and as unavoidable. Processes that overload a server
/// together would otherwise each accept the delay that the others cause.
const MAX_DISTANCE: Duration = Duration::from_millis(300);
const MAX_BASE_LATENCY: Duration = Duration::from_millis(700);
const MAX_PATH_LATENCY: Duration = Duration::from_millis(1800);

/// The shortest [`Interval`], and how many whole ones with waiting calls make the window saturated.
const INTERVAL: Duration = Duration::from_millis(300);
const SATURATED_INTERVALS: u64 = 2;

/// After this long without a reply, abandoned requests close the window, since more would need a rollback.
const MAX_SILENCE: Duration = Duration::from_secs(2);

/// An overload ends this long after the last wasted work, or with the congestion: after this long without
/// a backlog or a reduction. Then the initial size returns too.
const OVERLOAD_MEMORY: Duration = Duration::from_secs(30);
const CONGESTION_MEMORY: Duration = Duration::from_secs(5);

/// A request in flight.
#[derive(Debug)]
pub struct Sent {
    pub at: Instant,
    pub weight: u64,
    /// The TTL of the lease that it starts, if any.
    pub ttl: Option<Duration>,
    number: u64,
    /// The weight in flight when it was sent, which the server completes within its latency.
    in_flight: u64,
}

/// The period over which the server's rate is measured. It begins and ends with a reply.
#[derive(Debug, Default)]
struct Interval {
    start: Option<Instant>,
    completed: u64,
    wasted: u64,
    has_wasted_lease: bool,
    has_timely_reply: bool,
}

/// Counts the requests in flight, and estimates how many the server can take.
#[derive(Debug, Default)]
pub struct Limit {
    pub delays: Delays,
    pub size: u64,
    next_number: u64,
    /// The weight of the requests that the server may still have to execute.
    in_flight: u64,
    /// The weights of those that nobody awaits, by number, and their sum. A later reply removes them.
    unawaited: BTreeMap<u64, u64>,
    pub wasted: u64,
    /// The latency of a request that does not queue.
    base_latency: Duration,
    /// The same plus the longest silence, until a faster reply arrives: the server may have moved away.
    path_latency: Duration,
    /// The latencies of the last two round trips, and when the later one ended. A stall raises only one.
    latencies: [Duration; 2],
    sampled_at: Option<Instant>,
    pub last_reply: Option<Instant>,
    /// Since when the server has owed a reply.
    silent_since: Option<Instant>,
    /// The length and the end of the longest silence in the last round trip.
    longest_silence: (Duration, Option<Instant>),
    interval: Interval,
    /// The intervals without much growth since a reply last found no call waiting.
    backlogged_intervals: u64,
    congested_at: Option<Instant>,
    overloaded_at: Option<Instant>,
}

impl Limit {
    pub fn new(delays: Delays) -> Self {
        Limit { delays, size: INITIAL_SIZE, base_latency: MAX_BASE_LATENCY, ..Limit::default() }
    }

    /// The weight that may be sent now.
    pub fn room(&self, now: Instant) -> u64 {
        let is_futile =
            self.wasted >= EFFICIENT_SIZE && elapsed(self.last_reply, now) > MAX_SILENCE;
        if is_futile { 0 } else { self.size.saturating_sub(self.in_flight) }
    }

    /// How long requests now take for other reasons than their number.
    pub fn unavoidable_latency(&self, now: Instant) -> Duration {
        self.path_latency.max(elapsed(self.silent_since, now))
    }

    /// A generous estimate of the next request's latency, if the server cannot keep up with the calls.
    pub fn saturated_latency(&self) -> Option<Duration> {
        self.is_saturated()
            .then(|| self.latency() + self.latency().saturating_sub(self.base_latency))
    }

    /// Counts a request that is sent now.
    pub fn send(&mut self, weight: u64, now: Instant) -> Sent {
        if self.in_flight == 0 {
            self.silent_since = Some(now);
        }
        if self.congested_at.is_none_or(|at| now - at > CONGESTION_MEMORY) {
            // It takes two round trips to know the distance, because the first includes the handshake.
            let initial = INITIAL_SIZE + at_rate(INITIAL_RATE, self.distance().min(self.latency()));
            (self.size, self.overloaded_at) = (self.size.max(initial), None);
        }
        self.in_flight += weight;
        self.next_number += 1;
        Sent { at: now, weight, ttl: None, number: self.next_number, in_flight: self.in_flight }
    }

    /// Reverts [`send`](Self::send).
    pub fn unsend(&mut self, request: &Sent) {
        self.in_flight -= request.weight;
    }

    /// Records that nobody awaits the reply to `request`.
    pub fn abandoned(&mut self, request: &Sent) {
        self.wasted += request.weight;
        self.unawaited.insert(request.number, request.weight);
    }

    /// Records that the connection of `request` has failed.
    pub fn failed(&mut self, request: &Sent, error: &Error, now: Instant) {
        match error.may_have_executed() {
            true => self.abandoned(request),
            false => self.unsend(request),
        }
        // One entry for all, because an outage may be long.
        self.unawaited = BTreeMap::from([(request.number, self.wasted)]);
        self.silent_since = Some(now);
        // A quorum's node times out behind a full window, although it keeps replying.
        if error.may_have_executed() && error.is_timeout() && 2 * request.in_flight >= self.size {
            let is_replying = self.last_reply > Some(request.at + self.delays.tolerated);
            self.overloaded_at = self.overloaded_at.max(is_replying.then_some(now));
            self.reduce(request.in_flight / 2, now);
        }
    }

    /// Records the reply to `request`, and whether calls are waiting for room.
    pub fn replied(&mut self, request: &Sent, has_backlog: bool, now: Instant) {
        let mut wasted = 0;
        while let Some(first) = self.unawaited.first_entry()
            && *first.key() < request.number
        {
            wasted += first.remove();
        }
        let latency = self.measure(request, wasted, now);
        self.wasted -= wasted;
        self.in_flight -= request.weight + wasted;
        self.interval.completed += request.weight + wasted;
        self.interval.wasted += wasted;
        let wastes_lease = |ttl: Duration| latency > ttl.min(self.path_latency + ttl / 4);
        self.interval.has_wasted_lease |= request.ttl.is_some_and(wastes_lease);
        match has_backlog {
            true => self.congested_at = Some(now),
            false => self.backlogged_intervals = 0,
        }
        if now - *self.interval.start.get_or_insert(now) >= INTERVAL {
            self.end_interval(latency, now);
        }
        self.interval.has_timely_reply |= latency <= self.accepted_latency();
        // A burst cannot wait for the interval to end, so the spread of its replies stands in for the rate.
        if 4 * request.in_flight >= 3 * self.size.max(INITIAL_SIZE) && self.overloaded_at.is_none()
        {
            let spread = latency.saturating_sub(self.longest_silence.0);
            let growth = (self.distance() + self.delays.target).div_duration_f64(spread);
            let size = (request.in_flight as f64 * growth.min(MAX_GROWTH_PER_ROUND_TRIP)) as u64;
            self.size = size.min(self.max_size()).max(self.size);
        }
    }

    /// Updates the latencies and silences with the reply to `request`, and returns its latency. Nobody
    /// has seen the replies to the `wasted` weight before it, so the time for that is no silence.
    fn measure(&mut self, request: &Sent, wasted: u64, now: Instant) -> Duration {
        let busy = self.delays.tolerated.mul_f64((wasted as f64 / self.size as f64).min(1.0));
        let silence = elapsed(self.silent_since, now).saturating_sub(busy);
        let latency = now - request.at;
        (self.last_reply, self.silent_since) = (Some(now), Some(now));
        if silence >= self.longest_silence.0 || self.longest_silence.1 <= Some(request.at) {
            self.longest_silence = (silence, Some(now));
        }
        if Some(request.at) >= self.sampled_at {
            (self.latencies, self.sampled_at) = ([self.latencies[1], latency], Some(now));
        }
        // A request that was alone in flight has not queued, so it may also raise the base latency.
        // So may one in an overloaded window that is already small. Under steady traffic no request
        // is alone, and a server that has moved away would otherwise keep the window that small.
        let is_alone = request.in_flight.max(self.in_flight) == request.weight;
        let is_small = self.overloaded_at.is_some() && request.in_flight <= EFFICIENT_SIZE;
        let max_latency = if is_alone || is_small { MAX_BASE_LATENCY } else { self.base_latency };
        self.base_latency = latency.min(max_latency);
        let path_latency = self.path_latency.max(self.base_latency + silence);
        self.path_latency = path_latency.min(latency).min(MAX_PATH_LATENCY);
        latency
    }

    /// Adapts the size to the rate of the interval that ends with a reply of this `latency`.
    fn end_interval(&mut self, latency: Duration, now: Instant) {
        let last = take(&mut self.interval);
        self.interval.start = Some(now);
        let rate = last.completed as f64 / elapsed(last.start, now).as_secs_f64();
        // Under load, the base latency does not show that the server has moved away.
        let max_size = self.max_size().max(at_rate(INITIAL_RATE, latency));
        let size_for = |latency: Duration| max_size.min((rate * latency.as_secs_f64()) as u64);
        let is_growing = size_for(self.accepted_latency()) > self.size * 5 / 4;
        self.backlogged_intervals += u64::from(!is_growing);
        self.overloaded_at.take_if(|at| now - *at > OVERLOAD_MEMORY);
        let is_late = !last.has_timely_reply && latency > self.accepted_latency();
        let has_waste = last.has_wasted_lease || 8 * (last.wasted + self.wasted) > last.completed;
        if has_waste && (is_late || self.is_saturated()) {
            self.overloaded_at = Some(now);
        }
        let size = size_for(self.accepted_latency());
        let is_long_stall = self.path_latency == MAX_PATH_LATENCY;
        match latency <= self.accepted_latency() || is_long_stall && last.has_timely_reply {
            true => self.size = self.size.clamp(size, max_size),
            false => self.reduce(size, now),
        }
        let affordable = self.overloaded_at.map(|_| size_for(3 * self.delays.target));
        self.size = self.size.max(affordable.unwrap_or(u64::MAX).min(EFFICIENT_SIZE));
    }

    fn is_saturated(&self) -> bool {
        self.backlogged_intervals > SATURATED_INTERVALS || self.overloaded_at.is_some()
    }

    fn accepted_latency(&self) -> Duration {
        let Delays { target, tolerated } = self.delays;
        match self.overloaded_at {
            Some(_) => self.base_latency + target,
            None => (self.base_latency + tolerated).max(self.path_latency + 2 * target),
        }
    }

    fn reduce(&mut self, size: u64, now: Instant) {
        (self.size, self.congested_at) = (size.min(self.size).max(MIN_SIZE), Some(now));
    }

    fn max_size(&self) -> u64 {
        MAX_SIZE + at_rate(MAX_RATE, self.distance())
    }

    fn latency(&self) -> Duration {
        self.latencies[0].min(self.latencies[1])
    }

    fn distance(&self) -> Duration {
        self.base_latency.min(MAX_DISTANCE)
    }
}

/// The number of requests in `time`.
pub fn at_rate(per_millisecond: u64, time: Duration) -> u64 {
    per_millisecond * time.as_millis() as u64
}

fn elapsed(since: Option<Instant>, now: Instant) -> Duration {
    since.map_or(Duration::ZERO, |since| now - since)
}
