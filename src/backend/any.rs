//! [`AnyBackend`]: the backend that is selected at run time by its [`Settings`].

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::{
    AcquireAllReply, AcquireReply, Backend, GracePeriod, Heartbeat, Holder, Listing, Memory,
    Messages, Mode, Quorum, Redis, RepairTerms, SharedStr, StealFrom, Ttl, UpdateReply, Wait,
    Waiter, Window, memory, quorum, redis,
};
use crate::error::{Cause, Result};

/// Where locks are stored. Equal settings share one backend and its connections.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Settings {
    /// In the memory of this process, under this name.
    Memory(String),
    /// In a Redis server.
    Redis(Box<redis::Settings>),
    /// In a Redis Cluster.
    Cluster(Box<redis::cluster::Settings>),
    /// On a quorum of independent servers (Redlock).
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

/// A name for messages, without the password.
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

/// One of the backends that [`Settings`] can select.
#[derive(Debug)]
pub enum AnyBackend {
    /// In this process.
    Memory(memory::Client),
    /// In a Redis server.
    Redis(Box<Redis>),
    /// In a Redis Cluster.
    Cluster(Box<Redis<redis::Cluster>>),
    /// On a quorum of independent servers (Redlock).
    Quorum(Quorum<AnyBackend>),
}

impl AnyBackend {
    /// Creates the backend for `settings` and this process id. It connects on the first operation.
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

/// Forwards a method call to the selected backend.
macro_rules! forward {
    ($self:ident.$method:ident($($argument:expr),*).await) => {
        match $self {
            AnyBackend::Memory(backend) => backend.$method($($argument),*).await,
            AnyBackend::Redis(backend) => backend.$method($($argument),*).await,
            // Boxed, so that these large futures do not enlarge those of the other backends, and
            // because a quorum contains backends itself.
            AnyBackend::Cluster(backend) => Box::pin(backend.$method($($argument),*)).await,
            AnyBackend::Quorum(backend) => Box::pin(backend.$method($($argument),*)).await,
        }
    };
    ($self:ident.$method:ident($($argument:expr),*)) => {
        match $self {
            AnyBackend::Memory(backend) => backend.$method($($argument),*),
            AnyBackend::Redis(backend) => backend.$method($($argument),*),
            AnyBackend::Cluster(backend) => backend.$method($($argument),*),
            AnyBackend::Quorum(backend) => backend.$method($($argument),*),
        }
    };
}

#[deny(clippy::missing_trait_methods, reason = "a default would silently turn a safeguard off")]
impl Backend for AnyBackend {
    async fn acquire(&self, key: &SharedStr, waiter: &Waiter, wait: Wait) -> Result<AcquireReply> {
        forward!(self.acquire(key, waiter, wait).await)
    }

    async fn acquire_all(&self, wanted: &[(SharedStr, Waiter)]) -> Result<AcquireAllReply> {
        forward!(self.acquire_all(wanted).await)
    }

    async fn steal(
        &self,
        key: &SharedStr,
        waiter: &Waiter,
        from: &StealFrom,
    ) -> Result<AcquireReply> {
        forward!(self.steal(key, waiter, from).await)
    }

    async fn force_release(&self, key: &SharedStr) -> Result<UpdateReply> {
        forward!(self.force_release(key).await)
    }

    async fn names(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        forward!(self.names(prefix).await)
    }

    async fn probe_scan(&self) -> Result<()> {
        forward!(self.probe_scan().await)
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Listing>> {
        forward!(self.list(keys).await)
    }

    fn slot_of(&self, key: &SharedStr) -> u16 {
        forward!(self.slot_of(key))
    }

    fn window(&self, key: &SharedStr) -> Option<Arc<Window>> {
        forward!(self.window(key))
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        forward!(self.windows())
    }

    async fn locate(&self, key: &SharedStr) -> Result<()> {
        forward!(self.locate(key).await)
    }

    fn process(&self) -> &SharedStr {
        forward!(self.process())
    }

    async fn release(&self, key: &SharedStr, id: &SharedStr) -> Result<UpdateReply> {
        forward!(self.release(key, id).await)
    }

    async fn extend(&self, key: &SharedStr, id: &SharedStr, ttl: Ttl) -> Result<UpdateReply> {
        forward!(self.extend(key, id, ttl).await)
    }

    async fn extend_and_repair(
        &self,
        key: &SharedStr,
        id: &SharedStr,
        ttl: Ttl,
        terms: RepairTerms,
    ) -> Result<UpdateReply> {
        forward!(self.extend_and_repair(key, id, ttl, terms).await)
    }

    fn abandon_repairs(&self, key: &SharedStr, id: &SharedStr, delay: Duration) {
        forward!(self.abandon_repairs(key, id, delay))
    }

    async fn cancel(&self, key: &SharedStr, waiter: &Waiter) -> Result<UpdateReply> {
        forward!(self.cancel(key, waiter).await)
    }

    async fn heartbeat(
        &self,
        key: &SharedStr,
        first: &Waiter,
        delay: Duration,
    ) -> Result<Heartbeat> {
        forward!(self.heartbeat(key, first, delay).await)
    }

    async fn read(&self, key: &SharedStr) -> Result<Option<Holder>> {
        forward!(self.read(key).await)
    }

    async fn subscribe(&self) -> Result<Messages> {
        forward!(self.subscribe().await)
    }

    async fn mode(&self, key: Option<&SharedStr>) -> Result<Mode> {
        forward!(self.mode(key).await)
    }

    async fn check_primary(&self, prefix: &str) -> Result<()> {
        forward!(self.check_primary(prefix).await)
    }

    async fn describe(&self) -> Result<Option<String>> {
        forward!(self.describe().await)
    }

    async fn client_list(&self) -> String {
        forward!(self.client_list().await)
    }

    fn is_connected(&self) -> bool {
        forward!(self.is_connected())
    }

    fn pending_lookup(&self) -> Option<Cause> {
        forward!(self.pending_lookup())
    }

    async fn failed_over(&self) {
        forward!(self.failed_over().await)
    }

    fn waits_for_replicas(&self) -> bool {
        forward!(self.waits_for_replicas())
    }

    fn grace_period(&self) -> Option<GracePeriod> {
        forward!(self.grace_period())
    }

    fn is_quorum(&self) -> bool {
        forward!(self.is_quorum())
    }
}
