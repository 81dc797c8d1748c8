//! Seeded random simulations of processes, networks and crashes.

use std::ops::Range;

mod below_capacity;
mod contended;
mod overlapping_lists;
mod passed_ids;
mod progress;
mod quorum;
mod slow_server;
mod uncontended;

/// The seeds that the environment selects, or else the first `count`.
fn seeds(count: u64) -> Range<u64> {
    let of = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    match of("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..of("SEEDS").unwrap_or(count),
    }
}

/// Runs a simulation on its own paused clock.
fn simulate<T>(simulation: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(simulation)
}

/// Like [`simulate`], for processes that use the Redis protocol.
fn simulate_with_sockets<T>(simulation: impl Future<Output = T>) -> T {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build();
    runtime.unwrap().block_on(simulation)
}
