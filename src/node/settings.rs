//! Connection settings as `lib/config/source.js` reads them from a client, a URL or an object.

use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use napi_derive::napi;

use super::completions::CompletionQueue;
use crate::backend::Settings;
use crate::backend::quorum::Settings as Quorum;
use crate::backend::redis::cluster::Settings as Cluster;
use crate::backend::redis::handshake::credentials::{
    Callback, Credentials, Login, Provider, Shown,
};
use crate::backend::redis::settings::{
    Endpoint, Family, Replication, Sentinels, Settings as Redis, Target,
};
use crate::backend::redis::tls::{TlsSettings, Version};
use crate::error::{Cause, Error, Result};

/// How to connect; absent fields are not set.
#[napi(object)]
pub struct ConnectionSettings {
    /// Independent servers, a majority of which holds a lock. All other fields but `node_timeout`
    /// are then ignored.
    pub members: Option<Vec<ConnectionSettings>>,
    /// Milliseconds to wait for one of them while the others cannot decide.
    pub node_timeout: Option<f64>,
    /// The name of a store in this process, in place of a server.
    pub memory: Option<String>,
    /// Name or address of the server.
    pub host: Option<String>,
    /// Its port.
    pub port: Option<u16>,
    /// 4 or 6, the kind of address to use.
    pub family: Option<u8>,
    /// Some nodes of a Cluster, in place of host and port.
    pub cluster: Option<ClusterSettings>,
    /// The path of a unix socket, in place of host and port.
    pub path: Option<String>,
    /// The number of the database.
    pub db: Option<u32>,
    /// The ACL user.
    pub username: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// The number of a function that is asked for credentials before each connection.
    pub provider: Option<u32>,
    /// Encryption.
    pub tls: Option<TlsOptions>,
    /// Sentinels and the primary they name, in place of host and port.
    pub sentinels: Option<SentinelSettings>,
    /// Milliseconds an attempt to connect may take.
    pub connect_timeout: f64,
    /// Milliseconds a command may wait for its reply.
    pub command_timeout: f64,
    /// Milliseconds for which nothing is granted after another server took over.
    pub failover_settle_time: f64,
    /// How many replicas must have what is granted.
    pub min_replicas: u32,
    /// Milliseconds the replicas may take.
    pub replica_timeout: f64,
}

/// Sentinels, and the primary they are asked for.
#[napi(object)]
pub struct SentinelSettings {
    /// Where they listen.
    pub addresses: Vec<Address>,
    /// What they call the primary.
    pub name: String,
    /// Our ACL user there.
    pub username: Option<String>,
    /// Our password there.
    pub password: Option<String>,
    /// Encryption of what is said to them.
    pub tls: Option<TlsOptions>,
    /// Where to reach a server that they say is at `host:port`.
    pub nat_map: Option<HashMap<String, Address>>,
}

/// Some nodes of a Cluster.
#[napi(object)]
pub struct ClusterSettings {
    /// Where they listen.
    pub addresses: Vec<Address>,
    /// Where to reach a node that says it is at `host:port`.
    pub nat_map: Option<HashMap<String, Address>>,
}

/// Where a server listens.
#[napi(object)]
pub struct Address {
    /// Its name or address.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// 4 or 6, the kind of address to use.
    pub family: Option<u8>,
}

/// The options of Node's `tls.connect` that are honoured.
#[napi(object)]
pub struct TlsOptions {
    /// PEM texts of authorities.
    pub ca: Option<Vec<String>>,
    /// The number of the list of those that Node trusts by default, from `rememberAuthorities`.
    pub default_ca: Option<u32>,
    /// Whether those of the platform are trusted, too.
    pub platform_ca: Option<bool>,
    /// Whether any authority in `ca` may end a chain.
    pub partial_chain: Option<bool>,
    /// PEM text of our certificate.
    pub cert: Option<String>,
    /// PEM text of its private key.
    pub key: Option<String>,
    /// The name the server must prove.
    pub servername: Option<String>,
    /// The number of a function that says whether a certificate is that of the server.
    pub judge: Option<u32>,
    /// `false`: any server will do.
    pub reject_unauthorized: Option<bool>,
    /// `TLSv1.2` or `TLSv1.3`.
    pub min_version: Option<String>,
    /// `TLSv1.2` or `TLSv1.3`.
    pub max_version: Option<String>,
}

impl ConnectionSettings {
    /// Converts them into the core's settings; `mailbox` passes on what its functions are asked.
    pub fn read(self, mailbox: &Arc<CompletionQueue>) -> napi::Result<Settings> {
        if let Some(members) = self.members {
            let node_timeout = self.node_timeout.unwrap_or(0.0);
            let read = |member: ConnectionSettings| {
                // A server that waited for its replicas as long as we wait for it could not say what they lack.
                let replica_timeout = member.replica_timeout.min(node_timeout / 2.0);
                ConnectionSettings { replica_timeout, ..member }.read(mailbox)
            };
            return Ok(Settings::Quorum(Quorum {
                nodes: members.into_iter().map(read).collect::<napi::Result<_>>()?,
                node_timeout: milliseconds(node_timeout),
            }));
        }
        if let Some(name) = self.memory {
            if self.min_replicas > 0 {
                let reason = "`minReplicas` needs a Redis with replicas: `memory:` has none";
                return Err(napi::Error::from_reason(reason));
            }
            return Ok(Settings::Memory(name));
        }
        let credentials = match (self.provider, self.password) {
            (Some(provider), _) => Credentials::Dynamic(asked(mailbox, provider)),
            (None, Some(password)) => {
                Credentials::Fixed(Login { username: self.username, password })
            }
            (None, None) => Credentials::None,
        };
        let (seeds, nat_map) = self.cluster.map(ClusterSettings::read).unwrap_or_default();
        let target = match (seeds.first(), self.sentinels, self.path, self.host, self.port) {
            (Some(seed), ..) => Target::Server(seed.clone()),
            (_, Some(sentinels), ..) => Target::Primary(Box::new(sentinels.read(mailbox)?)),
            (_, _, Some(path), ..) => Target::Server(Endpoint::Unix(path.into())),
            (_, _, None, Some(host), Some(port)) => {
                Target::Server(Address { host, port, family: self.family }.read())
            }
            _ => return Err(napi::Error::from_reason("expected `path`, or `host` and `port`")),
        };
        let redis = Redis {
            target,
            database: self.db.unwrap_or(0),
            credentials,
            tls: self.tls.map(|tls| tls.read(mailbox)).transpose()?,
            connect_timeout: milliseconds(self.connect_timeout),
            command_timeout: milliseconds(self.command_timeout),
            grace_period: milliseconds(self.failover_settle_time),
            replication: (self.min_replicas > 0).then(|| Replication {
                replicas: self.min_replicas,
                timeout: milliseconds(self.replica_timeout),
            }),
        };
        Ok(if seeds.is_empty() {
            Settings::Redis(Box::new(redis))
        } else {
            Settings::Cluster(Box::new(Cluster { node: redis, seeds, nat_map }))
        })
    }
}

impl ClusterSettings {
    fn read(self) -> (Vec<Endpoint>, NatMap) {
        (self.addresses.into_iter().map(Address::read).collect(), nat_map(self.nat_map))
    }
}

/// Where to reach a server that is said to be at `host:port`.
type NatMap = BTreeMap<String, (String, u16)>;

fn nat_map(map: Option<HashMap<String, Address>>) -> NatMap {
    let outside = |address: Address| (address.host, address.port);
    map.into_iter().flatten().map(|(inside, address)| (inside, outside(address))).collect()
}

impl SentinelSettings {
    fn read(self, mailbox: &Arc<CompletionQueue>) -> napi::Result<Sentinels> {
        Ok(Sentinels {
            endpoints: self.addresses.into_iter().map(Address::read).collect(),
            name: self.name,
            login: self.password.map(|password| Login { username: self.username, password }),
            tls: self.tls.map(|tls| tls.read(mailbox)).transpose()?,
            nat_map: nat_map(self.nat_map),
        })
    }
}

impl Address {
    fn read(self) -> Endpoint {
        Endpoint::Tcp { host: self.host, port: self.port, family: family(self.family) }
    }
}

fn milliseconds(number: f64) -> Duration {
    Duration::from_secs_f64(number / 1000.0)
}

impl TlsOptions {
    fn read(self, mailbox: &Arc<CompletionQueue>) -> napi::Result<TlsSettings> {
        Ok(TlsSettings {
            ca: self.ca.unwrap_or_default(),
            default_ca: self.default_ca.map(|number| number as usize),
            platform_ca: self.platform_ca == Some(true),
            partial_chain: self.partial_chain == Some(true),
            cert: self.cert,
            key: self.key,
            servername: self.servername,
            judge: self.judge.map(|judge| asked(mailbox, judge)),
            accept_any: self.reject_unauthorized == Some(false),
            min_version: version(self.min_version)?,
            max_version: version(self.max_version)?,
        })
    }
}

fn version(name: Option<String>) -> napi::Result<Option<Version>> {
    match name.as_deref() {
        None => Ok(None),
        Some("TLSv1.2") => Ok(Some(Version::Tls12)),
        Some("TLSv1.3") => Ok(Some(Version::Tls13)),
        Some(other) => Err(napi::Error::from_reason(format!("unknown TLS version: {other:?}"))),
    }
}

fn family(number: Option<u8>) -> Option<Family> {
    match number {
        Some(4) => Some(Family::V4),
        Some(6) => Some(Family::V6),
        _ => None,
    }
}

/// A function of an environment, which Rust asks by its number.
struct Asked {
    mailbox: Weak<CompletionQueue>,
    provider: u32,
}

fn asked(mailbox: &Arc<CompletionQueue>, provider: u32) -> Provider {
    Provider(Arc::new(Asked { mailbox: Arc::downgrade(mailbox), provider }))
}

impl Callback for Asked {
    fn call(
        &self,
        shown: Option<Shown>,
    ) -> Pin<Box<dyn Future<Output = Result<Option<Login>>> + Send>> {
        let (mailbox, provider) = (self.mailbox.upgrade(), self.provider);
        Box::pin(async move {
            match mailbox {
                Some(mailbox) => mailbox.ask(provider, shown).await,
                None => Err(Error::Unreachable(Cause::new(
                    "the thread that owns the callback has ended",
                ))),
            }
        })
    }

    fn identity(&self) -> (usize, u32) {
        (self.mailbox.as_ptr() as usize, self.provider)
    }
}
