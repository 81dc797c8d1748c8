//! Helpers for multi-lock tests, atomic or sequential, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::Memory;
use dist_lock::{Backend, Error, Lock, Locker, Result};
use tokio::time::{Instant, sleep};

use super::flaky::Flaky;
use super::process::RETRY_BUDGET;

/// Longer than a round trip.
pub const SHORT_DELAY: Duration = Duration::from_millis(100);

pub fn process_on(memory: &Arc<Memory>) -> (Flaky, Arc<Locker<Flaky>>) {
    let backend = Flaky::on(memory);
    (backend.clone(), Arc::new(Locker::new(backend, RETRY_BUDGET)))
}

/// Returns the id of the holder of `key`.
pub async fn holder(memory: &Arc<Memory>, key: &str) -> Option<String> {
    let holder = memory.clone().client().read(&key.into()).await.unwrap();
    holder.map(|holder| holder.id)
}

/// Asserts that a call failed after exactly `limit` and left no lock behind.
pub async fn assert_failed_at_deadline(
    outcome: Result<Option<Vec<Lock>>>,
    started: Instant,
    limit: Duration,
    memory: &Arc<Memory>,
) {
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
    assert_eq!(started.elapsed(), limit);
    sleep(SHORT_DELAY).await;
    assert_eq!((holder(memory, "a").await, holder(memory, "b").await), (None, None));
}
