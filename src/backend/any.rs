//! The stores that settings can name, behind one type.

use std::fmt;
use std::time::Duration;

use super::{
    Acquired, AcquiredAll, Backend, Heartbeat, Holder, Listing, Memory, Messages, Mode, Quorum,
    Redis, Released, SharedStr, Ttl, Wait, Waiter, memory, quorum, redis,
};
use crate::clock::BootInstant;
use crate::error::Result;

/// Where locks are kept. Equal settings share one store and its connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Settings {
    /// In this process, under a name of their own.
    Memory(String),
    /// In a Redis server.
    Redis(Box<redis::Settings>),
    /// In a Redis Cluster.
    Cluster(Box<redis::cluster::Settings>),
    /// With a majority of several independent stores.
    Quorum(quorum::Settings),
}

impl Settings {
    /// How long a call waits for a connection.
    pub fn retry_limit(&self) -> Duration {
        match self {
            Settings::Memory(_) => Duration::ZERO,
            Settings::Redis(settings) => settings.connect_timeout,
            Settings::Cluster(settings) => settings.node.connect_timeout,
            Settings::Quorum(settings) => {
                settings.nodes.iter().map(Settings::retry_limit).max().unwrap_or_default()
            }
        }
    }
}

/// The name of the store for people to read, without its password.
impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Settings::Memory(name) => write!(f, "memory:{name}"),
            Settings::Redis(settings) => settings.target.fmt(f),
            Settings::Cluster(settings) => match settings.seeds.first() {
                Some(seed) => write!(f, "the Cluster of {seed}"),
                None => f.write_str("a Cluster"),
            },
            Settings::Quorum(settings) => write!(f, "{} servers", settings.nodes.len()),
        }
    }
}

/// The store that some [`Settings`] name.
#[derive(Debug)]
pub enum AnyBackend {
    /// In this process.
    Memory(memory::Client),
    /// In a Redis server.
    Redis(Box<Redis>),
    /// In a Redis Cluster.
    Cluster(Box<Redis<redis::Cluster>>),
    /// With a majority of several independent stores.
    Quorum(Quorum<AnyBackend>),
}

impl AnyBackend {
    /// The store for `settings`, for the process with this name; nothing is connected before the first step.
    pub fn open(process: SharedStr, settings: &Settings) -> Result<Self> {
        Ok(match settings {
            Settings::Memory(name) => AnyBackend::Memory(Memory::named(name).client_of(process)),
            Settings::Redis(settings) => {
                AnyBackend::Redis(Box::new(Redis::of(process, (**settings).clone())?))
            }
            Settings::Cluster(settings) => {
                AnyBackend::Cluster(Box::new(Redis::cluster(process, (**settings).clone())?))
            }
            Settings::Quorum(settings) => AnyBackend::Quorum(Quorum::open(process, settings)?),
        })
    }
}

/// Passes a step on to whichever store this is.
macro_rules! either {
    ($self:ident.$step:ident($($argument:expr),*)) => {
        match $self {
            AnyBackend::Memory(store) => store.$step($($argument),*).await,
            AnyBackend::Redis(store) => store.$step($($argument),*).await,
            // Boxed, so that the other stores' steps do not take as much memory as these, and
            // because a quorum consists of stores itself.
            AnyBackend::Cluster(store) => Box::pin(store.$step($($argument),*)).await,
            AnyBackend::Quorum(store) => Box::pin(store.$step($($argument),*)).await,
        }
    };
}

impl Backend for AnyBackend {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<Acquired> {
        either!(self.acquire(key, waiter, wait))
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquiredAll> {
        either!(self.acquire_all(wanted))
    }

    async fn steal(&self, key: &SharedStr, waiter: &Waiter) -> Result<Acquired> {
        either!(self.steal(key, waiter))
    }

    async fn force_release(&self, key: &SharedStr) -> Result<Released> {
        either!(self.force_release(key))
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        either!(self.names(prefix))
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        either!(self.list(keys))
    }

    fn slot_of(&self, key: &SharedStr) -> u16 {
        match self {
            AnyBackend::Redis(store) => store.slot_of(key),
            AnyBackend::Cluster(store) => store.slot_of(key),
            AnyBackend::Memory(_) | AnyBackend::Quorum(_) => 0,
        }
    }

    fn process(&self) -> &SharedStr {
        match self {
            AnyBackend::Memory(store) => store.process(),
            AnyBackend::Redis(store) => store.process(),
            AnyBackend::Cluster(store) => store.process(),
            AnyBackend::Quorum(store) => store.process(),
        }
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<Released> {
        either!(self.release(key, id))
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, lasts: Ttl) -> Result<Released> {
        either!(self.extend(key, id, lasts))
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<Released> {
        either!(self.cancel(key, waiter))
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        either!(self.heartbeat(key, first, delay))
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        either!(self.read(key))
    }

    async fn subscribe(&self) -> Result<Messages> {
        either!(self.subscribe())
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        either!(self.mode(key))
    }

    async fn describe(&self) -> Result<Option<String>> {
        either!(self.describe())
    }

    fn is_connected(&self) -> bool {
        match self {
            AnyBackend::Memory(store) => store.is_connected(),
            AnyBackend::Redis(store) => store.is_connected(),
            AnyBackend::Cluster(store) => store.is_connected(),
            AnyBackend::Quorum(store) => store.is_connected(),
        }
    }

    async fn failed_over(&self) {
        either!(self.failed_over())
    }

    fn waits_for_replicas(&self) -> bool {
        match self {
            AnyBackend::Memory(store) => store.waits_for_replicas(),
            AnyBackend::Redis(store) => store.waits_for_replicas(),
            AnyBackend::Cluster(store) => store.waits_for_replicas(),
            AnyBackend::Quorum(store) => store.waits_for_replicas(),
        }
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        match self {
            AnyBackend::Memory(store) => store.grace_period_end(),
            AnyBackend::Redis(store) => store.grace_period_end(),
            AnyBackend::Cluster(store) => store.grace_period_end(),
            AnyBackend::Quorum(store) => store.grace_period_end(),
        }
    }

    fn is_quorum(&self) -> bool {
        matches!(self, AnyBackend::Quorum(_))
    }
}
