//! The behaviour of a simulated caller.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dist_lock::backend::{LockMode, SharedStr, StealFrom};
use dist_lock::clock::BootInstant;
use dist_lock::lease::stall::StallLimit;
use dist_lock::lease::table::Renewal;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Error, Lock};
use tokio::time::{Instant, sleep};

use super::{KEYS, LONGEST_TTL, MODES, Run, TTLS};
use crate::support::network::{Audit, Bug, Thread};
use crate::support::rng::Rng;

const MIN_HOLDS: [u64; 4] = [50, 400, 1500, 4000];
const MAX_STALLS: [u64; 4] = [20, 200, 1000, 2500];

impl Run {
    /// Acquires a lock, uses it, and then releases it or forgets to.
    pub(super) async fn call(&self, process: usize, thread: &Thread, rng: &mut Rng) {
        let locker = &thread.locker;
        let name = self.names.fetch_add(1, Ordering::Relaxed);
        let owner = SharedStr::from(format!("call {name};"));
        let key = SharedStr::from(rng.one_of(&KEYS));
        let ttl = Duration::from_millis(rng.one_of(&TTLS));
        let holder = Arc::new(());
        let most = rng.per_mille(300).then(|| rng.up_to(2 * LONGEST_TTL));
        let max_stall = (self.plan.stalls && rng.per_mille(600))
            .then(|| Duration::from_millis(rng.one_of(&MAX_STALLS)));
        let stall_limit = max_stall
            .filter(|_| self.plan.bug != Some(Bug::RenewalsIgnoreStalls))
            .map(|max_stall| {
                Arc::new(StallLimit { max_stall, event_loop: thread.event_loop.clone() })
            });
        let renewal = rng.per_mille(500).then(|| Renewal {
            max_hold: most,
            stall_limit,
            ..Renewal::new(Arc::downgrade(&holder))
        });
        let min_hold =
            if self.plan.min_holds && rng.per_mille(250) { rng.one_of(&MIN_HOLDS) } else { 0 };
        // The API rejects a `min_hold` above `max_hold`.
        let min_hold = Some(Duration::from_millis(min_hold))
            .filter(|min_hold| most.is_none_or(|most| *min_hold <= most))
            .unwrap_or_default();
        let renews = renewal.is_some();
        // `max_hold` caps the lease.
        let lease = most.filter(|_| renews).map_or(ttl, |most| ttl.min(most));
        let delay = Duration::from_millis(50);
        let (retries, limit) = match rng.below(10) {
            0 => (Some(0), None),
            1 => (Some(rng.below(60) as u32), None),
            2 => (None, Some(Duration::ZERO)),
            3..6 => (None, Some(rng.up_to(Duration::from_secs(8)))),
            _ => (None, None),
        };
        let gives_up = rng.per_mille(150).then(|| rng.up_to(Duration::from_secs(3)));

        let steal = self.choose_steal(&key, renews, rng);
        let mode = if self.plan.shares && steal.is_none() && rng.per_mille(700) {
            match self.plan.mixed_permits {
                true => LockMode::from_capacity(rng.below(4) as u32),
                false => MODES[KEYS.iter().position(|name| *name == &*key).unwrap()],
            }
        } else {
            LockMode::Exclusive
        };
        if self.plan.steals && rng.per_mille(10) {
            let _ = thread.call(locker.force_release(&key)).await;
        }

        let is_alone = steal.is_none() && mode == LockMode::Exclusive;
        let is_sequential =
            (self.plan.multi_locks && is_alone && rng.per_mille(300)).then(|| rng.per_mille(500));
        // A multi-lock call keeps waiting after one grant, so exempt it from the grant latency
        // check.
        let lease = if is_sequential.is_some() { Duration::ZERO } else { lease };
        thread.wait_until_idle().await;
        let call = self.checker.record_call(process, &owner, lease, mode);
        let schedule = Schedule::new(delay, retries, limit);
        let (started, deadline) = (Instant::now(), schedule.deadline());
        let request = Acquire::new(key.clone(), owner, ttl, schedule);
        let waits_for_subscription = rng.per_mille(300);
        let request = Acquire {
            renewal,
            min_hold,
            mode,
            steal: steal.clone(),
            waits_for_subscription,
            ..request
        };
        let request = Acquire { mixed_permits: self.plan.mixed_permits, ..request };
        let keys = match is_sequential {
            None => vec![key.clone()],
            Some(true) if rng.per_mille(600) => KEYS.map(SharedStr::from).into(),
            Some(_) => {
                KEYS.iter().filter(|name| ***name != *key).map(|name| (*name).into()).collect()
            }
        };
        let most = gives_up.unwrap_or(Duration::MAX);
        let acquire = thread.call_for(most, async {
            let reply = match is_sequential {
                None => locker.acquire(request).await.map(|lock| lock.map(|lock| vec![lock])),
                Some(true) => locker.acquire_sequentially(keys.clone(), request).await,
                Some(false) => locker.acquire_all(keys.clone(), request).await,
            };
            (reply, Instant::now())
        });
        let Some((reply, ended)) = acquire.await else { return self.checker.record_failure(call) };
        if let Some(deadline) = deadline
            && ended > deadline + Duration::from_millis(2)
        {
            let details = format!("call {name} took {:?}, not {limit:?}", ended - started);
            self.checker.record_violation("12: every call ends by its deadline", details);
        }
        if let Err(error @ (Error::Permits(_) | Error::Unsupported(_))) = &reply {
            self.checker.record_violation(
                "a matching lock mode is accepted",
                format!("call {name}: {error}"),
            );
        }
        let Ok(Some(locks)) = reply else { return self.checker.record_failure(call) };
        if let Some(StealFrom::Holder { id: sender, .. }) = &steal {
            self.checker.record_adoption(sender, &locks[0].id);
        }
        if locks.iter().any(|lock| locker.has_expired(lock, BootInstant::now())) {
            // The lease expired while the thread was busy.
            let roll_back = |(key, lock): (&SharedStr, Lock)| {
                locker.roll_back(key.clone(), lock.id, ttl.max(min_hold))
            };
            keys.iter().zip(locks).for_each(roll_back);
            return self.checker.record_failure(call);
        }
        for (key, lock) in keys.iter().zip(&locks) {
            self.checker.record_grant(call, key, lock);
            self.checker.record_min_hold(&lock.id, min_hold);
            if steal.is_none() {
                self.sent_ids.lock().unwrap().insert(key.clone(), lock.id.clone());
            }
        }
        if let Some(max_stall) = max_stall.filter(|_| renews && rng.per_mille(400)) {
            let duration = rng.up_to(max_stall + ttl.min(Duration::from_secs(3)) * 3 / 2);
            locks.iter().for_each(|lock| self.checker.record_stall(&lock.id, max_stall, duration));
            self.checker.disturbed(process, Instant::now() + duration);
            thread.block_for(duration);
            thread.wait_until_idle().await;
        }
        for (key, lock) in keys.iter().zip(&locks) {
            self.hold(thread, key, lock, ttl, rng).await;
        }
        if renews {
            locks.iter().for_each(|lock| self.checker.record_drop(&lock.id));
        }
        drop(holder);
    }

    fn choose_steal(&self, key: &SharedStr, is_renewed: bool, rng: &mut Rng) -> Option<StealFrom> {
        match self.plan.steals.then(|| rng.below(100))? {
            0 => Some(StealFrom::Anyone),
            1..10 => self
                .sent_ids
                .lock()
                .unwrap()
                .get(key)
                .cloned()
                .map(|id| StealFrom::Holder { id, is_renewed }),
            _ => None,
        }
    }

    async fn hold(
        &self,
        thread: &Thread,
        key: &SharedStr,
        lock: &Lock,
        ttl: Duration,
        rng: &mut Rng,
    ) {
        let locker = &thread.locker;
        let mut holds = match rng.below(4) {
            0 => Duration::ZERO,
            1 => rng.up_to(2 * ttl),
            _ => rng.up_to(Duration::from_millis(300)),
        };
        if rng.per_mille(200) {
            let part = rng.up_to(holds);
            holds -= part;
            sleep(part).await;
            let time = rng.one_of(&[ttl, 2 * ttl, Duration::from_millis(100), ttl / 2]);
            self.checker.record_extension(&lock.id);
            let time = time.as_millis() as f64;
            let _ = thread.call(locker.extend(key, &lock.id, time)).await;
        }
        sleep(holds).await;
        match rng.below(20) {
            // The caller forgets to release, or ends the lock with an extension to zero.
            0 | 1 => {}
            2 => {
                self.checker.record_release(&lock.id);
                let _ = thread.call(locker.extend(key, &lock.id, 0.0)).await;
            }
            3 => {
                let _ = locker.release(key, &"another's".into()).await;
                let _ = locker.extend(key, &"another's".into(), 1000.0).await;
                self.release(thread, key, lock).await;
            }
            _ => self.release(thread, key, lock).await,
        }
    }

    async fn release(&self, thread: &Thread, key: &SharedStr, lock: &Lock) {
        self.checker.record_release(&lock.id);
        let _ = match self.plan.bug {
            Some(Bug::ReleasesIgnoreMinHold) => {
                thread.call(thread.locker.release_unused(key, &lock.id)).await
            }
            _ => thread.call(thread.locker.release(key, &lock.id)).await,
        };
    }
}
