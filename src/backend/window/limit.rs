//! The size of a congestion window: as many requests as the server completes in one round trip plus
//! the target delay.
//!
//! The server's speed is measured by the *spread* of replies: the time from the first reply after a
//! request was sent until its own. Latency alone would mislead. If the server is far away, or this
//! process is short of CPU, replies are late but arrive together, and a smaller window would only
//! lower the throughput.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::Instant;

/// The size for a nearby server of unknown speed, which a first burst gets at once.
const INITIAL_SIZE: u64 = 512;

/// The smallest size. Hundreds of processes may share the server.
const MIN_SIZE: u64 = 4;

/// The most requests in flight while the server is silent. So few delay no server by themselves.
const SMALL_SIZE: u64 = 32;

/// The largest size for a nearby server. It keeps a fast server busy, and bounds the harm if that
/// server suddenly slows down.
const MAX_SIZE: u64 = 2048;

/// A distant server's initial and largest size are higher by these requests per millisecond of its round trip.
const INITIAL_RATE: u64 = 50;
const MAX_RATE: u64 = 200;

/// A longer round trip is hardly due to distance.
const MAX_DISTANCE: Duration = Duration::from_millis(300);

/// The most latency that is accepted as unavoidable. Processes that overload a server together would
/// otherwise each accept the delay that the others cause.
const MAX_BASE_LATENCY: Duration = Duration::from_millis(700);

/// How much the size may grow in one round trip, and how much while it is reduced. A reduced window
/// may fit into one script, whose replies have no spread however slow the server is.
const MAX_GROWTH: f64 = 32.0;
const MAX_REDUCED_GROWTH: f64 = 2.0;

/// A reply that is this late shrinks the window even without spread: the server may be serving many
/// processes in turn. It may also be busy with another client's slow commands, and then a small window
/// only starves this process. So the lower bound applies only while callers give up on requests in flight.
const MAX_DELAY: Duration = Duration::from_secs(2);
const MAX_DELAY_WITH_TIMEOUTS: Duration = Duration::from_millis(300);

/// How long a caller that gave up on a late request is remembered.
const TIMEOUT_MEMORY: Duration = Duration::from_secs(30);

/// The initial size is restored once a smaller one has not been needed for this long.
const REDUCTION_TIME: Duration = Duration::from_secs(5);

/// A request in flight.
#[derive(Debug)]
pub struct Sent {
    /// When it was sent.
    pub at: Instant,
    number: u64,
    weight: u64,
    /// The weight of the requests that awaited their replies then, including this one.
    awaited: u64,
    /// [`Limit::completed`] when it was sent.
    completed_before: u64,
    /// When the first reply to any request arrived after that.
    first_reply: Arc<OnceLock<Instant>>,
}

/// Counts the requests in flight, and estimates how many the server can take.
#[derive(Debug)]
pub struct Limit {
    target: Duration,
    size: u64,
    reduced_at: Option<Instant>,
    next_number: u64,
    /// The weight of the requests that await their replies.
    awaited: u64,
    /// The same, including the `unawaited` ones.
    in_flight: u64,
    /// The weights of the requests that were abandoned or have failed, by number. The reply to a later
    /// request shows that the server is done with them.
    unawaited: BTreeMap<u64, u64>,
    /// The total weight of all replies.
    completed: u64,
    /// The latency of a request that does not queue.
    base_latency: Duration,
    /// The latencies of the last two round trips, and when the later one ended.
    latencies: [Duration; 2],
    sampled_at: Option<Instant>,
    last_reply: Option<Instant>,
    /// Since when the server has owed a reply.
    silent_since: Instant,
    /// The length and the end of the last silence that exceeded the target.
    last_stall: Option<(Duration, Instant)>,
    /// When a caller last gave up on a late request.
    timed_out_at: Option<Instant>,
    /// The [`Sent::first_reply`] of the requests since the last reply.
    next_reply: Option<Arc<OnceLock<Instant>>>,
}

impl Limit {
    pub fn new(target: Duration) -> Self {
        Limit {
            target,
            size: INITIAL_SIZE,
            reduced_at: None,
            next_number: 0,
            awaited: 0,
            in_flight: 0,
            unawaited: BTreeMap::new(),
            completed: 0,
            base_latency: MAX_BASE_LATENCY,
            latencies: [Duration::ZERO; 2],
            sampled_at: None,
            last_reply: None,
            silent_since: Instant::now(),
            last_stall: None,
            timed_out_at: None,
            next_reply: None,
        }
    }

    /// The weight that may be sent now.
    pub fn room(&self, now: Instant) -> u64 {
        let is_silent =
            self.in_flight > 0 && now > self.silent_since + self.distance() + self.target;
        self.size(now)
            .min(if is_silent { SMALL_SIZE } else { u64::MAX })
            .saturating_sub(self.in_flight)
    }

    /// When the server last replied.
    pub fn last_reply(&self) -> Option<Instant> {
        self.last_reply
    }

    /// A generous estimate of the next request's latency. One stall does not raise it.
    pub fn round_trip(&self) -> Duration {
        let latency = self.latencies[0].min(self.latencies[1]);
        latency + latency.saturating_sub(self.base_latency)
    }

    /// Counts a request that is sent now.
    pub fn send(&mut self, weight: u64, now: Instant) -> Sent {
        if self.in_flight == 0 {
            self.silent_since = now;
        }
        self.awaited += weight;
        self.in_flight += weight;
        self.next_number += 1;
        let first_reply = self.next_reply.get_or_insert_default().clone();
        Sent {
            at: now,
            number: self.next_number,
            weight,
            awaited: self.awaited,
            completed_before: self.completed,
            first_reply,
        }
    }

    /// Reverts [`send`](Self::send).
    pub fn unsend(&mut self, request: &Sent) {
        self.awaited -= request.weight;
        self.in_flight -= request.weight;
    }

    /// Records that nobody awaits the reply to `request`.
    pub fn abandoned(&mut self, request: &Sent, now: Instant) {
        if now - request.at > self.base_latency + MAX_DELAY_WITH_TIMEOUTS {
            self.timed_out_at = Some(now);
        }
        self.awaited -= request.weight;
        self.unawaited.insert(request.number, request.weight);
    }

    /// Records that the connection of `request` has failed.
    pub fn failed(&mut self, request: &Sent, is_timeout: bool, now: Instant) {
        self.awaited -= request.weight;
        // One entry for all, because an outage may be long.
        let earlier: u64 = std::mem::take(&mut self.unawaited).into_values().sum();
        self.unawaited.insert(request.number, earlier + request.weight);
        // The next connection may lead to a server at another distance.
        self.base_latency = MAX_BASE_LATENCY;
        // A quorum's node times out behind a full window, although it keeps replying.
        if is_timeout && 2 * request.awaited >= self.size(now) {
            self.reduce(request.awaited / 2, now);
        }
    }

    /// Records the reply to `request`.
    pub fn replied(&mut self, request: &Sent, now: Instant) {
        self.awaited -= request.weight;
        self.in_flight -= request.weight;
        self.completed += request.weight;
        while let Some(first) = self.unawaited.first_entry()
            && *first.key() < request.number
        {
            self.in_flight -= first.remove();
        }
        if now - self.silent_since > self.target {
            self.last_stall = Some((now - self.silent_since, now));
        }
        (self.last_reply, self.silent_since) = (Some(now), now);
        if let Some(first_reply) = self.next_reply.take() {
            let _ = first_reply.set(now);
        }

        let latency = now - request.at;
        if Some(request.at) >= self.sampled_at {
            (self.latencies, self.sampled_at) = ([self.latencies[1], latency], Some(now));
        }
        // If even a small window is slow, the path itself has become slower.
        let is_small = self.size(now) <= if self.has_timeouts(now) { MIN_SIZE } else { SMALL_SIZE };
        let longest = if is_small { MAX_BASE_LATENCY } else { self.base_latency };
        self.base_latency = latency.min(longest);
        let spread = request.first_reply.get().map_or(Duration::ZERO, |first| now - *first);
        self.resize(self.completed - request.completed_before, latency, spread, now);
    }

    /// Adapts the size to a request during whose `latency` the server has `completed` this weight, over
    /// a time of `spread`.
    fn resize(&mut self, completed: u64, latency: Duration, spread: Duration, now: Instant) {
        let horizon = self.base_latency + self.target;
        let has_timeouts = self.has_timeouts(now);
        let max_latency = horizon + if has_timeouts { MAX_DELAY_WITH_TIMEOUTS } else { MAX_DELAY };
        // One stall says nothing about the server's speed.
        let stall = self.last_stall.filter(|(_, end)| now - *end < spread);
        let horizon = horizon + stall.map_or(Duration::ZERO, |(length, _)| length);
        let scaled = |weight: u64, factor: f64| (weight as f64 * factor) as u64;
        if spread > horizon || latency > max_latency {
            // A few requests delay a server only if many processes send them.
            if completed >= SMALL_SIZE || has_timeouts && latency > max_latency {
                let by_spread = scaled(completed, horizon.div_duration_f64(spread));
                let by_latency =
                    scaled(completed + self.awaited, max_latency.div_duration_f64(latency));
                self.reduce(by_spread.max(SMALL_SIZE).min(by_latency), now);
            }
        } else if 4 * completed >= 3 * self.size(now) {
            let growth =
                if self.size(now) < INITIAL_SIZE { MAX_REDUCED_GROWTH } else { MAX_GROWTH };
            let growth = (self.distance() + self.target).div_duration_f64(spread).min(growth);
            let max_size = MAX_SIZE + u64::from(self.distance().subsec_millis()) * MAX_RATE;
            self.size = scaled(completed, growth).max(self.size(now)).min(max_size);
            self.reduced_at = self.reduced_at.filter(|_| self.is_reduced(now)).and(Some(now));
        }
    }

    fn reduce(&mut self, size: u64, now: Instant) {
        (self.size, self.reduced_at) = (size.clamp(MIN_SIZE, self.size(now)), Some(now));
    }

    fn has_timeouts(&self, now: Instant) -> bool {
        self.timed_out_at.is_some_and(|at| now < at + TIMEOUT_MEMORY)
    }

    fn is_reduced(&self, now: Instant) -> bool {
        self.reduced_at.is_some_and(|at| now < at + REDUCTION_TIME)
    }

    fn size(&self, now: Instant) -> u64 {
        if self.is_reduced(now) {
            return self.size;
        }
        // It takes two round trips to know the distance, because the first includes the handshake.
        let distance = self.distance().min(self.latencies[0]).min(self.latencies[1]);
        self.size.max(INITIAL_SIZE + u64::from(distance.subsec_millis()) * INITIAL_RATE)
    }

    fn distance(&self) -> Duration {
        self.base_latency.min(MAX_DISTANCE)
    }
}
