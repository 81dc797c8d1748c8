//! The `Backend` implementation of a simulated process, which sends each request over the network.

use std::sync::Arc;
use std::time::Duration;

use dist_lock::backend::{
    AcquireAllReply, AcquireReply, GracePeriod, Heartbeat, Listing, LockMode, Messages, Mode,
    SharedStr, StealFrom, Ttl, UpdateReply, Wait, Waiter, Window,
};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Holder, Result};
use tokio::time::{Instant, sleep};

use super::operations::{self, now};
use super::{Bug, Effects, Operation, Process};

/// A process retries a refused subscription within a second, so it has subscribed by this time if
/// it can.
pub const RESUBSCRIBE_TIME: Duration = Duration::from_millis(1500);

/// Delegates to the real Redis client if the process uses the Redis protocol.
macro_rules! delegate_to_redis {
    ($self:ident.$method:ident($($argument:expr),*)) => {
        if let Some(redis) = &$self.redis {
            return redis.$method($($argument),*).await;
        }
    };
}

impl Backend for Process {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<AcquireReply> {
        delegate_to_redis!(self.acquire(key, waiter, wait));
        let has_queue = self.network.has_queue;
        let wait = if has_queue { wait } else { Wait::No };
        let polls = wait.poll_delay().is_some();
        let (k, mut w) = (key.clone(), waiter.clone());
        if self.has_bug(Bug::OnePermitMore)
            && let LockMode::Permits(permits) = waiter.mode
        {
            w.mode = LockMode::from_capacity(permits.get() + 1);
        }
        let holds = self.has_bug(Bug::GrantsEveryAcquire);
        let still = self.has_bug(Bug::ConstantToken);
        self.send("acquire", key, Some((&waiter.id, &waiter.owner)), polls, move |client, _| {
            let (mut reply, mut effects) = operations::acquire(client, &k, &w, wait);
            let is_falsified = match &mut reply {
                Ok(AcquireReply::Held(Some(token))) if still => std::mem::replace(token, 1) != 1,
                Ok(other @ (AcquireReply::Busy | AcquireReply::Waiting(..))) if holds => {
                    *other = AcquireReply::Held(Some(u64::MAX));
                    true
                }
                _ => false,
            };
            if !has_queue && let Ok(reply) = &mut reply {
                *reply = match reply {
                    AcquireReply::Held(_) => AcquireReply::Held(None),
                    _ => AcquireReply::NoQueue,
                };
            }
            if is_falsified || !has_queue {
                effects = operations::of_acquired(&reply, &w.id, wait);
            }
            (reply, effects)
        })
        .await
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<UpdateReply> {
        delegate_to_redis!(self.release(key, id));
        let (k, mut i) = (key.clone(), id.clone());
        let anybody = self.has_bug(Bug::AnybodyReleases);
        self.send("release", key, Some((id, &"".into())), false, move |client, _| {
            if anybody && let Ok(Some(holder)) = now(client.read(&k)) {
                i = holder.id.into();
            }
            operations::release(client, &k, &i)
        })
        .await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, duration: Ttl) -> Result<UpdateReply> {
        delegate_to_redis!(self.extend(key, id, duration));
        let (k, i) = (key.clone(), id.clone());
        let nothing = self.has_bug(Bug::ExtendsDoNothing);
        self.send("extend", key, Some((id, &"".into())), false, move |client, _| match nothing {
            true => (Ok(UpdateReply::Applied), Effects { done: true, ..Effects::default() }),
            false => operations::extend(client, &k, &i, duration),
        })
        .await
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<UpdateReply> {
        delegate_to_redis!(self.cancel(key, waiter));
        let (k, w) = (key.clone(), waiter.clone());
        let nothing = self.has_bug(Bug::CancelsDoNothing);
        let of = Some((&waiter.id, &waiter.owner));
        self.send("abandon", key, of, false, move |client, _| match nothing {
            true => (Ok(UpdateReply::NotHeld), Effects::default()),
            false => operations::cancel(client, &k, &w),
        })
        .await
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        delegate_to_redis!(self.heartbeat(key, first, delay));
        if self.has_bug(Bug::HeartbeatsHang) {
            return std::future::pending().await;
        }
        let (k, w) = (key.clone(), first.clone());
        let loses = self.has_bug(Bug::HeartbeatsDequeue);
        self.send("beat", key, Some((&first.id, &first.owner)), false, move |client, _| {
            if loses {
                let _ = now(client.cancel(&k, &w));
            }
            operations::heartbeat(client, &k, &w, delay)
        })
        .await
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        delegate_to_redis!(self.read(key));
        let k = key.clone();
        let read = move |client: &_, _: &_| (now(Backend::read(client, &k)), Effects::default());
        self.send("read", key, None, false, read).await
    }

    async fn steal(
        &self,
        key: &SharedStr,
        waiter: &Waiter,
        from: &StealFrom,
    ) -> Result<AcquireReply> {
        delegate_to_redis!(self.steal(key, waiter, from));
        let (k, w, from) = (key.clone(), waiter.clone(), from.clone());
        let steal = move |client: &_, _: &_| operations::steal(client, &k, &w, &from);
        self.send("steal", key, Some((&waiter.id, &waiter.owner)), false, steal).await
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquireAllReply> {
        delegate_to_redis!(self.acquire_all(wanted));
        let wanted = wanted.to_vec();
        let Some((key, waiter)) = wanted.first().cloned() else {
            return Ok(AcquireAllReply::Busy(0));
        };
        let audit = self.network.audit.clone();
        let all = move |client: &_, operation: &Operation| {
            operations::acquire_all(client, &wanted, operation, &audit)
        };
        self.send("all", &key, Some((&waiter.id, &waiter.owner)), false, all).await
    }

    async fn force_release(&self, key: &SharedStr) -> Result<UpdateReply> {
        delegate_to_redis!(self.force_release(key));
        let k = key.clone();
        self.send("force", key, None, false, move |client, _| operations::force(client, &k)).await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        self.client.names(prefix).await
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        delegate_to_redis!(self.list(keys));
        self.client.list(keys).await
    }

    fn window(&self, _key: &SharedStr) -> Option<Arc<Window>> {
        self.window.clone()
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        Vec::from_iter(self.window.clone())
    }

    fn process(&self) -> &SharedStr {
        self.client.process()
    }

    async fn subscribe(&self) -> Result<Messages> {
        delegate_to_redis!(self.subscribe());
        self.stalled().await;
        if self.is_dead() {
            return std::future::pending().await;
        }
        let conditions = self.network.conditions();
        let delay = self.network.rng(|rng| rng.up_to(2 * conditions.delay));
        sleep(delay).await;
        if self.network.is_down() || self.is_pubsub_blocked() {
            self.disturbed(Instant::now() + RESUBSCRIBE_TIME);
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        Ok(self.listen(now(self.client.subscribe())?))
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        delegate_to_redis!(self.mode(key));
        Ok(Mode::Queue)
    }

    async fn failed_over(&self) {
        match &self.redis {
            Some(redis) => redis.failed_over().await,
            None => std::future::pending().await,
        }
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        Process::grace_period_deadline(self).map(GracePeriod::Settling)
    }

    fn is_connected(&self) -> bool {
        match &self.redis {
            Some(redis) => redis.is_connected(),
            None => !self.network.is_down(),
        }
    }
}
