//! The size of a congestion window: as many requests as the server answers in one round trip plus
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

/// The size for a server of unknown speed, which a first burst gets at once.
const INITIAL_SIZE: u64 = 512;

/// The smallest size, and the size while the server is silent.
const MIN_SIZE: u64 = 32;

/// The largest size for a nearby server. It keeps a fast server busy, and bounds the harm if that
/// server suddenly slows down. A distant one also gets [`MAX_RATE`] for its round trip.
const MAX_SIZE: u64 = 2048;

/// About the most requests per second that one Redis executes.
const MAX_RATE: f64 = 200_000.0;

/// A longer round trip is not due to distance.
const MAX_BASE_LATENCY: Duration = Duration::from_millis(300);

/// How much the size may grow in one round trip, and how much while it is reduced. A reduced window
/// may fit into one script, whose replies have no spread however slow the server is.
const MAX_GROWTH: f64 = 32.0;
const MAX_REDUCED_GROWTH: f64 = 2.0;

/// A reply that takes this many target delays shrinks the window even without spread: the server may
/// be serving many processes in turn.
const MAX_DELAY_FACTOR: u32 = 3;

/// How long after the last slow reply the initial size is restored.
const REDUCTION_TIME: Duration = Duration::from_secs(5);

/// A request in flight.
#[derive(Debug)]
pub struct Sent {
    /// When it was sent.
    pub at: Instant,
    number: u64,
    weight: u64,
    /// [`Limit::answered`] when it was sent.
    answered_before: u64,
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
    /// The weight of the requests in flight, including the `unawaited` ones.
    in_flight: u64,
    /// The weights of the requests that were abandoned or have failed, by number. The reply to a later
    /// request shows that the server is done with them.
    unawaited: BTreeMap<u64, u64>,
    /// The total weight of all replies.
    answered: u64,
    /// The latency of a request that does not queue.
    base_latency: Duration,
    /// The latencies of the last two round trips, and when the later one ended.
    latencies: [Duration; 2],
    sampled_at: Option<Instant>,
    last_reply: Option<Instant>,
    /// Since when the server has owed a reply.
    silent_since: Instant,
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
            in_flight: 0,
            unawaited: BTreeMap::new(),
            answered: 0,
            base_latency: MAX_BASE_LATENCY,
            latencies: [Duration::ZERO; 2],
            sampled_at: None,
            last_reply: None,
            silent_since: Instant::now(),
            next_reply: None,
        }
    }

    /// The weight that may be sent now.
    pub fn room(&self, now: Instant) -> u64 {
        let is_silent = self.in_flight > 0 && now > self.silent_since + self.horizon();
        (if is_silent { MIN_SIZE } else { self.size(now) }).saturating_sub(self.in_flight)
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
        self.in_flight += weight;
        self.next_number += 1;
        let first_reply = self.next_reply.get_or_insert_default().clone();
        Sent {
            at: now,
            number: self.next_number,
            weight,
            answered_before: self.answered,
            first_reply,
        }
    }

    /// Reverts [`send`](Self::send).
    pub fn unsend(&mut self, request: &Sent) {
        self.in_flight -= request.weight;
    }

    /// Records that nobody awaits the reply to `request`.
    pub fn abandoned(&mut self, request: &Sent) {
        self.unawaited.insert(request.number, request.weight);
    }

    /// Records that the connection of `request` has failed.
    pub fn failed(&mut self, request: &Sent, is_timeout: bool, now: Instant) {
        // One entry for all, because an outage may be long.
        let earlier: u64 = std::mem::take(&mut self.unawaited).into_values().sum();
        self.unawaited.insert(request.number, earlier + request.weight);
        // The next connection may lead to a server at another distance.
        self.base_latency = MAX_BASE_LATENCY;
        if is_timeout {
            (self.size, self.reduced_at) = (MIN_SIZE, Some(now));
        }
    }

    /// Records the reply to `request`.
    pub fn replied(&mut self, request: &Sent, now: Instant) {
        self.in_flight -= request.weight;
        self.answered += request.weight;
        while let Some(first) = self.unawaited.first_entry()
            && *first.key() < request.number
        {
            self.in_flight -= first.remove();
        }
        (self.last_reply, self.silent_since) = (Some(now), now);
        if let Some(first_reply) = self.next_reply.take() {
            let _ = first_reply.set(now);
        }

        let latency = now - request.at;
        if Some(request.at) >= self.sampled_at {
            (self.latencies, self.sampled_at) = ([self.latencies[1], latency], Some(now));
        }
        self.size = self.size(now);
        // If even the smallest window is slow, the path itself has become slower.
        let longest = if self.size == MIN_SIZE { MAX_BASE_LATENCY } else { self.base_latency };
        self.base_latency = latency.min(longest);
        let spread = request.first_reply.get().map_or(Duration::ZERO, |first| now - *first);
        self.resize(self.answered - request.answered_before, latency, spread, now);
    }

    /// Adapts the size to a request during whose `latency` the server has `answered` this weight, over
    /// a time of `spread`.
    fn resize(&mut self, answered: u64, latency: Duration, spread: Duration, now: Instant) {
        let max_latency = self.base_latency + MAX_DELAY_FACTOR * self.target;
        let by_spread = self.horizon().div_duration_f64(spread);
        let scaled = |factor: f64| (answered as f64 * factor) as u64;
        if spread > self.horizon() || latency > max_latency {
            // With so few requests ahead, the delay was not of this process's making.
            if answered >= MIN_SIZE {
                let factor = by_spread.min(max_latency.div_duration_f64(latency));
                (self.size, self.reduced_at) =
                    (scaled(factor).clamp(MIN_SIZE, self.size), Some(now));
            }
        } else if 4 * answered >= 3 * self.size {
            let growth = if self.size < INITIAL_SIZE { MAX_REDUCED_GROWTH } else { MAX_GROWTH };
            let max_size = MAX_SIZE + (self.base_latency.as_secs_f64() * MAX_RATE) as u64;
            self.size = scaled(by_spread.min(growth)).max(self.size).min(max_size);
        }
    }

    fn size(&self, now: Instant) -> u64 {
        let is_reduced = self.reduced_at.is_some_and(|at| now < at + REDUCTION_TIME);
        if is_reduced { self.size } else { self.size.max(INITIAL_SIZE) }
    }

    /// The time within which the server should answer a whole window.
    fn horizon(&self) -> Duration {
        self.base_latency + self.target
    }
}
