//! Helpers for tests of a lock holder: renewal, extension and end-of-lease notifications.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use dist_lock::backend::SharedStr;
use dist_lock::lease::table::{End, Renewal, State, Via};
use dist_lock::{Acquire, Backend, Result};
use tokio::time::{Instant, sleep};

use super::process::{KEY, Process, TTL, id_of, milliseconds, processes, request};

pub fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

impl Process {
    pub fn renewal(&self, max_hold: Option<Duration>) -> Option<Renewal> {
        Some(Renewal { max_hold, ..Renewal::new(Arc::downgrade(&self.holder)) })
    }

    pub fn scoped_renewal(&self, max_hold: Option<Duration>) -> Option<Renewal> {
        self.renewal(max_hold).map(|renewal| Renewal { is_scoped: true, ..renewal })
    }

    pub async fn acquire(&self, ttl: Duration, renewal: Option<Renewal>) -> SharedStr {
        let request = Acquire { renewal, ..request(ttl, None) };
        self.locker
            .acquire(request)
            .await
            .unwrap()
            .expect("an acquire without a timeout returns a lock")
            .id
    }

    /// Acquires locks on other keys, which makes the process evict old lease records.
    pub async fn acquire_others(&self, count: usize) {
        for number in 0..count {
            let key = format!("{number} of {count}").into();
            self.locker.acquire(Acquire { key, ..request(TTL, None) }).await.unwrap();
        }
    }

    pub async fn extend(&self, id: &SharedStr, ttl: Duration) -> Result<bool> {
        self.locker.extend(&KEY.into(), id, ttl.as_millis() as f64).await
    }

    pub async fn extend_by_id(&self, id: &SharedStr, ttl: Duration) -> Result<bool> {
        Ok(self
            .locker
            .extend_via(Via::Id, &KEY.into(), id, ttl.as_millis() as f64)
            .await?
            .is_valid())
    }

    pub fn has_valid_lease(&self, id: &SharedStr) -> bool {
        matches!(self.state(id), State::Held | State::Suspect)
    }

    pub fn remaining(&self, id: &SharedStr) -> Duration {
        self.locker.leases().remaining(id)
    }

    /// Records each end-of-lease notification for this lock, with its time.
    pub fn watch(&self, id: &SharedStr) -> Arc<Mutex<Vec<(End, Instant)>>> {
        let notified = Arc::<Mutex<Vec<_>>>::default();
        let sink = notified.clone();
        let on_end = move |end| sink.lock().unwrap().push((end, Instant::now()));
        self.locker.watch(id, Box::new(on_end));
        notified
    }

    /// Whether the backend has `id` as the holder of the lock.
    pub async fn is_holder(&self, id: &SharedStr) -> bool {
        let observer = self.backend.memory().clone().client();
        let holder = observer.read(&KEY.into()).await.unwrap();
        holder.is_some_and(|holder| *holder.id == **id)
    }
}

/// Returns two processes and a lock that the first has handed off to the second by Pub/Sub.
pub async fn handed_off() -> (Process, Process, SharedStr) {
    let [first, second] = processes();
    let held = first.acquire(TTL, None).await;
    let waiter = second.spawn_waiter();
    sleep(seconds(1)).await;
    first.release(&held).await;
    let id = id_of(waiter).await;
    (first, second, id)
}

/// Compares with a tolerance, because the clock includes the suspend time, which is never exact.
pub fn about(left: Duration, right: Duration) -> bool {
    left.abs_diff(right) <= milliseconds(3)
}
