//! The steps in plain Rust on tokio's clock: `memory:` for applications and their tests, and
//! the specification that the scripts in `src/backend/redis/lua` are compared with.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

use super::{
    Acquired, AcquiredAll, Backend, Heartbeat, Holder, Listing, Message, Messages, Mode, Released,
    SharedStr, Ttl, Wait, Waiter,
};
use crate::error::Result;
use crate::id;
use crate::task::lock;

mod expiry;
mod handoff;
mod locks;
mod operation;
mod queue;
mod shares;
mod steal;

use locks::Locks;

/// Locks in this process.
#[derive(Debug, Default)]
pub struct Memory {
    locks: Mutex<Locks>,
    subscribers: Mutex<HashMap<SharedStr, UnboundedSender<Message>>>,
}

/// The stores that have names. A store lives as long as it is in use or one of its locks is held:
/// in Redis, too, a lock outlives the program that took it.
static NAMED: LazyLock<Mutex<Named>> = LazyLock::new(Mutex::default);

#[derive(Debug, Default)]
struct Named {
    by_name: HashMap<String, Arc<Memory>>,
    /// Once there are this many stores, those that nobody needs are removed.
    sweep_above: usize,
}

impl Memory {
    /// The store of this process with this name.
    pub fn named(name: &str) -> Arc<Self> {
        let mut named = lock(&NAMED);
        if named.by_name.len() >= named.sweep_above {
            let is_needed = |store: &Arc<Memory>| {
                Arc::strong_count(store) > 1 || lock(&store.locks).has_live_entry()
            };
            named.by_name.retain(|_, store| is_needed(store));
            named.sweep_above = 2 * named.by_name.len() + 64;
        }
        named.by_name.entry(name.to_owned()).or_default().clone()
    }

    /// A client with waiters of its own: what a process is to Redis.
    pub fn client(self: Arc<Self>) -> Client {
        self.client_of(id::process())
    }

    /// The same for a process that has this name.
    pub fn client_of(self: Arc<Self>, process: SharedStr) -> Client {
        Client { memory: self, process }
    }

    /// Takes `key` as a version-2 process would: without regard to the queue, and without telling
    /// anybody when the lock is free.
    pub fn acquire_as_version_2(&self, key: &SharedStr, id: &SharedStr, ttl: Duration) -> bool {
        lock(&self.locks).take_as_version_2(key, id, ttl)
    }

    /// Releases `key` as a version-2 process would.
    pub fn release_as_version_2(&self, key: &SharedStr, id: &SharedStr) -> bool {
        lock(&self.locks).free(key, id)
    }

    /// Ends the lock of `key`, as its time to live does.
    pub fn expire(&self, key: &SharedStr) {
        lock(&self.locks).expire(key);
    }

    /// Forgets everything, as `FLUSHALL` does.
    pub fn clear(&self) {
        lock(&self.locks).clear();
    }

    /// Sends `message` to a process, and returns whether it is heard.
    fn tell(&self, process: &SharedStr, message: Message) -> bool {
        let subscribers = lock(&self.subscribers);
        subscribers.get(process).is_some_and(|subscriber| subscriber.send(message).is_ok())
    }
}

/// One user of a [`Memory`].
#[derive(Debug)]
pub struct Client {
    memory: Arc<Memory>,
    process: SharedStr,
}

impl Client {
    fn step<T>(&self, act: impl FnOnce(&mut operation::Operation<'_>) -> T) -> T {
        let tell = |process: &SharedStr, message| self.memory.tell(process, message);
        let mut locks = lock(&self.memory.locks);
        act(&mut operation::Operation { locks: &mut locks, process: &self.process, publish: &tell })
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Another one may have the same name by now.
        lock(&self.memory.subscribers).retain(|_, subscriber| !subscriber.is_closed());
    }
}

impl Backend for Client {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        self.step(|step| step.acquire(key, waiter, wait))
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquiredAll> {
        Ok(self.step(|step| step.acquire_all(wanted)))
    }

    async fn steal(&self, key: &SharedStr, waiter: &Waiter) -> Result<Acquired> {
        Ok(self.step(|step| step.steal(key, waiter)))
    }

    async fn force_release(&self, key: &SharedStr) -> Result<Released> {
        Ok(self.step(|step| step.force(key)))
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        Ok(self.step(|step| step.locks.names(prefix)))
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        Ok(self.step(|step| keys.iter().map(|key| step.list(key)).collect()))
    }

    fn process(&self) -> &SharedStr {
        &self.process
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<Released> {
        Ok(self.step(|step| step.release(key, id)))
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        self.step(|step| step.extend(key, id, lasts))
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<Released> {
        Ok(self.step(|step| step.cancel(key, waiter)))
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        Ok(self.step(|step| step.heartbeat(key, first, delay)))
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        Ok(self.step(|step| step.locks.holder(key)))
    }

    async fn subscribe(&self) -> Result<Messages> {
        let (sender, messages) = unbounded_channel();
        lock(&self.memory.subscribers).insert(self.process.clone(), sender);
        Ok(messages)
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        Ok(Mode::Queue)
    }

    fn is_connected(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backend::LockMode;
    use tokio::time::advance;

    const TTL: Duration = Duration::from_secs(30);

    fn waiter(id: &str, ttl: Duration) -> Waiter {
        Waiter { id: id.into(), owner: "".into(), ttl, mode: LockMode::Exclusive }
    }

    async fn takes(client: &Client, key: &str, id: &str, ttl: Duration) -> bool {
        let acquired = client.acquire(&key.into(), &waiter(id, ttl), Wait::No).await.unwrap();
        matches!(acquired, Acquired::Held(_))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lock_is_free_again_at_the_end_of_its_ttl() {
        let client = Arc::<Memory>::default().client();
        assert!(takes(&client, "k", "a", TTL).await);

        advance(TTL - Duration::from_millis(1)).await;
        assert!(!takes(&client, "k", "b", TTL).await);
        advance(Duration::from_millis(1)).await;

        assert_eq!(client.read(&"k".into()).await.unwrap(), None);
        assert!(takes(&client, "k", "b", TTL).await);
        let released = client.release(&"k".into(), &"a".into()).await.unwrap();
        assert_eq!(released, Released::No, "the first holder lost it");
    }

    #[tokio::test(start_paused = true)]
    async fn a_named_store_outlives_its_users_while_a_lock_in_it_lives() {
        assert!(takes(&Memory::named("outlives").client(), "k", "a", TTL).await);
        for number in 0..1000 {
            Memory::named(&format!("outlives-{number}"));
        }

        let client = Memory::named("outlives").client();
        assert!(client.read(&"k".into()).await.unwrap().is_some());
        assert!(lock(&NAMED).by_name.len() < 200);
    }

    #[tokio::test(start_paused = true)]
    async fn ended_locks_do_not_pile_up() {
        let client = Arc::<Memory>::default().client();
        for round in 0..100 {
            for key in 0..100 {
                takes(&client, &format!("{round}:{key}"), "a", Duration::from_millis(1)).await;
            }
            advance(Duration::from_millis(2)).await;
        }

        assert!(lock(&client.memory.locks).len() <= 200);
    }
}
