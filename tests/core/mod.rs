//! Example-based tests of the core, on a paused clock and a backend that injects faults.

mod concurrent_extend;
mod crashes;
mod delayed_attempts;
mod extend;
mod faults;
mod first_request;
mod grants;
mod leases;
mod many_locks;
mod memory_backend;
mod multi_lock;
mod outages;
mod overload;
mod parked_waiters;
mod polling;
mod queue;
mod quorum;
mod quorum_votes;
mod renewal;
mod revocation;
mod sequential;
mod shared_locks;
mod steal;
mod version_2;
mod watch;
mod without_pubsub;
