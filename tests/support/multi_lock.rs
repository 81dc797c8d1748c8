//! Helpers for multi-lock tests, atomic or sequential, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::Memory;
use dist_lock::{Backend, Error, Lock, Locker, Result};
use tokio::time::{Instant, sleep};

use super::flaky::Flaky;
use super::process::PATIENCE;

/// Longer than a round trip.
pub const MOMENT: Duration = Duration::from_millis(100);

pub fn process_on(memory: &Arc<Memory>) -> (Flaky, Arc<Locker<Flaky>>) {
    let store = Flaky::on(memory);
    (store.clone(), Arc::new(Locker::new(store, PATIENCE)))
}

/// Returns the id of the holder of `key`.
pub async fn holder(memory: &Arc<Memory>, key: &str) -> Option<String> {
    let holder = memory.clone().client().read(&key.into()).await.unwrap();
    holder.map(|holder| holder.id)
}

/// Asserts that a call failed after exactly `limit` and left no lock behind.
pub async fn failed_at_its_deadline(
    outcome: Result<Option<Vec<Lock>>>,
    started: Instant,
    limit: Duration,
    memory: &Arc<Memory>,
) {
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
    assert_eq!(started.elapsed(), limit);
    sleep(MOMENT).await;
    assert_eq!((holder(memory, "a").await, holder(memory, "b").await), (None, None));
}
