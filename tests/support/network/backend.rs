//! The `Backend` implementation of a simulated process, which sends each request over the network.

use std::time::Duration;

use dist_lock::backend::{
    Acquired, AcquiredAll, Heartbeat, Listing, LockMode, Messages, Mode, Released, SharedStr, Ttl,
    Wait, Waiter,
};
use dist_lock::clock::BootInstant;
use dist_lock::{Backend, Cause, Error, Holder, Result};
use tokio::time::{Instant, sleep};

use super::operations::{self, now};
use super::{Fact, Lie, Operation, Process};

/// A process retries a refused subscription within a second, so it has subscribed by this time if
/// it can.
pub const UNTIL_NEXT_TRY: Duration = Duration::from_millis(1500);

/// Delegates to the real Redis client if the process uses the Redis protocol.
macro_rules! or_over_a_connection {
    ($self:ident.$step:ident($($argument:expr),*)) => {
        if let Some(redis) = &$self.redis {
            return redis.$step($($argument),*).await;
        }
    };
}

impl Backend for Process {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        or_over_a_connection!(self.acquire(key, waiter, wait));
        let has_queue = self.network.has_queue;
        let wait = if has_queue { wait } else { Wait::No };
        let polls = matches!(wait, Wait::Poll(_));
        let (k, mut w) = (key.clone(), waiter.clone());
        if self.lies(Lie::OnePermitMore)
            && let LockMode::Permits(permits) = waiter.mode
        {
            w.mode = LockMode::from_capacity(permits.get() + 1);
        }
        let holds = self.lies(Lie::EverybodyHolds);
        let still = self.lies(Lie::TokensStandStill);
        self.ask("acquire", key, Some((&waiter.id, &waiter.owner)), polls, move |client, _| {
            let (mut answer, mut fact) = operations::acquire(client, &k, &w, wait);
            let is_lie = match &mut answer {
                Ok(Acquired::Held(Some(token))) if still => std::mem::replace(token, 1) != 1,
                Ok(other @ (Acquired::Busy | Acquired::Waiting(..))) if holds => {
                    *other = Acquired::Held(Some(u64::MAX));
                    true
                }
                _ => false,
            };
            if !has_queue && let Ok(answer) = &mut answer {
                *answer = match answer {
                    Acquired::Held(_) => Acquired::Held(None),
                    _ => Acquired::NoQueue,
                };
            }
            if is_lie || !has_queue {
                fact = operations::of_acquired(&answer, &w.id, wait);
            }
            (answer, fact)
        })
        .await
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<Released> {
        or_over_a_connection!(self.release(key, id));
        let (k, mut i) = (key.clone(), id.clone());
        let anybody = self.lies(Lie::AnybodyReleases);
        self.ask("release", key, Some((id, &"".into())), false, move |client, _| {
            if anybody && let Ok(Some(holder)) = now(client.read(&k)) {
                i = holder.id.into();
            }
            operations::release(client, &k, &i)
        })
        .await
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        or_over_a_connection!(self.extend(key, id, lasts));
        let (k, i) = (key.clone(), id.clone());
        let nothing = self.lies(Lie::ExtendsDoNothing);
        self.ask("extend", key, Some((id, &"".into())), false, move |client, _| match nothing {
            true => (Ok(Released::Yes), Fact { done: true, ..Fact::default() }),
            false => operations::extend(client, &k, &i, lasts),
        })
        .await
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<Released> {
        or_over_a_connection!(self.cancel(key, waiter));
        let (k, w) = (key.clone(), waiter.clone());
        let nothing = self.lies(Lie::AbandonsDoNothing);
        let of = Some((&waiter.id, &waiter.owner));
        self.ask("abandon", key, of, false, move |client, _| match nothing {
            true => (Ok(Released::No), Fact::default()),
            false => operations::abandon(client, &k, &w),
        })
        .await
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        or_over_a_connection!(self.heartbeat(key, first, delay));
        if self.lies(Lie::BeatsAreSwallowed) {
            return std::future::pending().await;
        }
        let (k, w) = (key.clone(), first.clone());
        let loses = self.lies(Lie::BeatsLoseThePlace);
        self.ask("beat", key, Some((&first.id, &first.owner)), false, move |client, _| {
            if loses {
                let _ = now(client.cancel(&k, &w));
            }
            operations::beat(client, &k, &w, delay)
        })
        .await
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        or_over_a_connection!(self.read(key));
        let k = key.clone();
        let read = move |client: &_, _: &_| (now(Backend::read(client, &k)), Fact::default());
        self.ask("read", key, None, false, read).await
    }

    async fn steal(&self, key: &SharedStr, waiter: &Waiter) -> Result<Acquired> {
        or_over_a_connection!(self.steal(key, waiter));
        let (k, w) = (key.clone(), waiter.clone());
        let steal = move |client: &_, _: &_| operations::steal(client, &k, &w);
        self.ask("steal", key, Some((&waiter.id, &waiter.owner)), false, steal).await
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquiredAll> {
        or_over_a_connection!(self.acquire_all(wanted));
        let wanted = wanted.to_vec();
        let Some((key, waiter)) = wanted.first().cloned() else {
            return Ok(AcquiredAll::Busy(0));
        };
        let audit = self.network.audit.clone();
        let all =
            move |client: &_, step: &Operation| operations::acquire_all(client, &wanted, step, &audit);
        self.ask("all", &key, Some((&waiter.id, &waiter.owner)), false, all).await
    }

    async fn force_release(&self, key: &SharedStr) -> Result<Released> {
        or_over_a_connection!(self.force_release(key));
        let k = key.clone();
        self.ask("force", key, None, false, move |client, _| operations::force(client, &k)).await
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        self.client.names(prefix).await
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        or_over_a_connection!(self.list(keys));
        self.client.list(keys).await
    }

    fn process(&self) -> &SharedStr {
        self.client.process()
    }

    async fn subscribe(&self) -> Result<Messages> {
        or_over_a_connection!(self.subscribe());
        self.stalled().await;
        if self.is_dead() {
            return std::future::pending().await;
        }
        let weather = self.network.weather();
        let delay = self.network.chance(|chance| chance.up_to(2 * weather.delay));
        sleep(delay).await;
        if self.network.is_out() || self.is_deaf() {
            self.disturbed(Instant::now() + UNTIL_NEXT_TRY);
            return Err(Error::Unreachable(Cause::new("refused")));
        }
        Ok(self.listen(now(self.client.subscribe())?))
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        or_over_a_connection!(self.mode(key));
        Ok(Mode::Queue)
    }

    async fn failed_over(&self) {
        match &self.redis {
            Some(redis) => redis.failed_over().await,
            None => std::future::pending().await,
        }
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        Process::settles_until(self)
    }

    fn is_connected(&self) -> bool {
        match &self.redis {
            Some(redis) => redis.is_connected(),
            None => !self.network.is_out(),
        }
    }
}
