//! Seeded random simulations of processes, networks and crashes.

mod contended;
mod quorum;
mod uncontended;
