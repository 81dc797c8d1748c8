//! Replays recent releases after a failover.
//!
//! The new primary may have missed the latest releases, and waiters would then wait until those
//! locks expire. The replay is delayed: the new primary may also have missed the next grant of such
//! a lock, and that holder must detect its loss before anybody else acquires the lock.
//!
//! A replay is a rollback, so it also waits for the end of the lock's minimum hold time.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Waiters;
use crate::backend::{Backend, SharedStr, Waiter};
use crate::retry::{MAX_ROLLBACK_TIME, Requests};
use crate::task::in_background;
use crate::task::lock;

/// The maximum number of recorded releases: about one second's worth in a busy process, which is
/// how long it takes to notice a failover.
const MAX_RECORDED: usize = 1024;

/// Releases this much older than the latest one are dropped. They have most likely been replicated,
/// and a new primary is already busy with reconnecting clients.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The time within which all holders have checked their locks on the new primary. A Cluster's
/// topology is refreshed once per second.
const REPLAY_DELAY: Duration = Duration::from_secs(2);

/// The key, id and time of each recent release.
#[derive(Debug, Default)]
pub struct RecentReleases(Mutex<VecDeque<(SharedStr, SharedStr, Instant)>>);

impl RecentReleases {
    /// Records a successful release.
    pub fn record(&self, key: &SharedStr, id: &SharedStr) {
        let (mut recent_releases, now) = (lock(&self.0), Instant::now());
        while recent_releases.len() == MAX_RECORDED
            || recent_releases.front().is_some_and(|(_, _, released)| now - *released > MAX_AGE)
        {
            recent_releases.pop_front();
        }
        recent_releases.push_back((key.clone(), id.clone(), now));
    }
}

impl<B: Backend> Waiters<B> {
    /// Replays the recent releases after [`REPLAY_DELAY`]. The record is kept, since another
    /// failover may lose them again.
    pub fn replay_releases(self: &Arc<Self>) {
        let (waiters, released) = (self.clone(), lock(&self.recent_releases.0).clone());
        in_background(async move {
            sleep(REPLAY_DELAY).await;
            for (key, id, _) in released {
                waiters.roll_back(&key, Waiter::with_id(id, MAX_ROLLBACK_TIME), Requests::InFlight);
            }
        });
    }
}
