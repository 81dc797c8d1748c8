//! The behaviour of a simulated caller.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dist_lock::backend::{LockMode, SharedStr};
use dist_lock::clock::BootInstant;
use dist_lock::lease::table::Renewal;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Error, Lock};
use tokio::time::{Instant, sleep};

use super::{KEYS, LONGEST_TTL, Run, SHARING, TTLS};
use crate::support::rng::Chance;
use crate::support::network::Thread;

impl Run {
    /// Acquires a lock, uses it, and then releases it or forgets to.
    pub(super) async fn call(&self, process: usize, thread: &Thread, chance: &mut Chance) {
        let locker = &thread.locker;
        let name = self.names.fetch_add(1, Ordering::Relaxed);
        let owner = SharedStr::from(format!("call {name};"));
        let key = SharedStr::from(chance.one_of(&KEYS));
        let ttl = Duration::from_millis(chance.one_of(&TTLS));
        let holder = Arc::new(());
        let most = chance.per_mille(300).then(|| chance.up_to(2 * LONGEST_TTL));
        let renewal = chance.per_mille(500).then(|| Renewal {
            max_hold: most,
            holder: Arc::downgrade(&holder),
            is_scoped: false,
        });
        let renews = renewal.is_some();
        // `max_hold` caps the lease.
        let lease = most.filter(|_| renews).map_or(ttl, |most| ttl.min(most));
        let delay = Duration::from_millis(50);
        let (retries, limit) = match chance.below(10) {
            0 => (Some(0), None),
            1 => (Some(chance.below(60) as u32), None),
            2 => (None, Some(Duration::ZERO)),
            3..6 => (None, Some(chance.up_to(Duration::from_secs(8)))),
            _ => (None, None),
        };
        let gives_up = chance.per_mille(150).then(|| chance.up_to(Duration::from_secs(3)));

        let steal = self.plan.steals && chance.per_mille(10);
        let sharing = if self.plan.shares && !steal && chance.per_mille(700) {
            SHARING[KEYS.iter().position(|name| *name == &*key).unwrap()]
        } else {
            LockMode::Exclusive
        };
        if self.plan.steals && chance.per_mille(10) {
            let _ = thread.call(locker.force_release(&key)).await;
        }

        let is_alone = !steal && sharing == LockMode::Exclusive;
        let in_turn =
            (self.plan.several && is_alone && chance.per_mille(300)).then(|| chance.per_mille(500));
        // A multi-lock call keeps waiting after one grant, so exempt it from the grant latency
        // check.
        let lease = if in_turn.is_some() { Duration::ZERO } else { lease };
        thread.has_time().await;
        let call = self.witness.calls(process, &owner, lease, sharing);
        let schedule = Schedule::new(delay, retries, limit);
        let (started, deadline) = (Instant::now(), schedule.deadline());
        let request = Acquire::new(key.clone(), owner, ttl, schedule);
        let lines_up = chance.per_mille(300);
        let request =
            Acquire { renewal, mode: sharing, steal, waits_for_subscription: lines_up, ..request };
        let keys = match in_turn {
            None => vec![key.clone()],
            Some(_) => {
                KEYS.iter().filter(|name| ***name != *key).map(|name| (*name).into()).collect()
            }
        };
        let most = gives_up.unwrap_or(Duration::MAX);
        let acquire = thread.call_for(most, async {
            let answer = match in_turn {
                None => locker.acquire(request).await.map(|lock| lock.map(|lock| vec![lock])),
                Some(true) => locker.acquire_sequentially(keys.clone(), request).await,
                Some(false) => locker.acquire_all(keys.clone(), request).await,
            };
            (answer, Instant::now())
        });
        let Some((answer, ended)) = acquire.await else { return self.witness.ended(call) };
        if let Some(deadline) = deadline
            && ended > deadline + Duration::from_millis(2)
        {
            let words = format!("call {name} took {:?}, not {limit:?}", ended - started);
            self.witness.breaks("12: every call ends by its deadline", words);
        }
        if let Err(error @ (Error::Permits(_) | Error::Unsupported(_))) = &answer {
            self.witness.breaks("a matching lock mode is accepted", format!("call {name}: {error}"));
        }
        let Ok(Some(locks)) = answer else { return self.witness.ended(call) };
        if locks.iter().any(|lock| locker.has_expired(lock, BootInstant::now())) {
            // The lease expired while the thread was busy.
            let give_back =
                |(key, lock): (&SharedStr, Lock)| locker.roll_back(key.clone(), lock.id, ttl);
            keys.iter().zip(locks).for_each(give_back);
            return self.witness.ended(call);
        }
        for (key, lock) in keys.iter().zip(&locks) {
            self.witness.got(call, key, lock);
        }
        for (key, lock) in keys.iter().zip(&locks) {
            self.hold(thread, key, lock, ttl, chance).await;
        }
        if renews {
            locks.iter().for_each(|lock| self.witness.drops(&lock.id));
        }
        drop(holder);
    }

    async fn hold(
        &self,
        thread: &Thread,
        key: &SharedStr,
        lock: &Lock,
        ttl: Duration,
        chance: &mut Chance,
    ) {
        let locker = &thread.locker;
        let mut holds = match chance.below(4) {
            0 => Duration::ZERO,
            1 => chance.up_to(2 * ttl),
            _ => chance.up_to(Duration::from_millis(300)),
        };
        if chance.per_mille(200) {
            let part = chance.up_to(holds);
            holds -= part;
            sleep(part).await;
            let time = chance.one_of(&[ttl, 2 * ttl, Duration::from_millis(100), ttl / 2]);
            self.witness.extends(&lock.id);
            let time = time.as_millis() as f64;
            let _ = thread.call(locker.extend(key, &lock.id, time)).await;
        }
        sleep(holds).await;
        match chance.below(20) {
            // The caller forgets to release, or ends the lock with an extension to zero.
            0 | 1 => {}
            2 => {
                self.witness.lets_go(&lock.id);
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
        self.witness.lets_go(&lock.id);
        let _ = thread.call(thread.locker.release(key, &lock.id)).await;
    }
}
