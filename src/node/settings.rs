//! Converts the connection settings from `lib/config/source.js` into those of the backends.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use napi_derive::napi;

use super::completions::CompletionQueue;
use crate::backend::Settings;
use crate::backend::quorum::Settings as Quorum;
use crate::backend::redis::cluster::Settings as Cluster;
use crate::backend::redis::handshake::credentials::Credentials;
use crate::backend::redis::handshake::login::Login;
use crate::backend::redis::handshake::provider::{
    Callback, PeerCertificate, PendingLogin, Provider,
};
use crate::backend::redis::handshake::refresh::RefreshableLogin;
use crate::backend::redis::settings::{
    Endpoint, Family, Replication, Sentinels, Settings as Redis, Target,
};
use crate::backend::redis::tls::{TlsSettings, Version};
use crate::error::{Cause, Error};

/// How to connect; absent fields are not set.
#[napi(object)]
pub struct ConnectionSettings {
    /// The nodes of a quorum (Redlock). If set, all other fields except `node_timeout` are ignored.
    pub nodes: Option<Vec<ConnectionSettings>>,
    /// How long to wait for one node while the others have no majority, in milliseconds.
    pub node_timeout: Option<f64>,
    /// The name of an in-memory backend, instead of a server.
    pub memory: Option<String>,
    /// Name or address of the server.
    pub host: Option<String>,
    /// The TCP port.
    pub port: Option<u16>,
    /// The IP version: 4 or 6.
    pub family: Option<u8>,
    /// The seed nodes of a Cluster, instead of host and port.
    pub cluster: Option<ClusterSettings>,
    /// The path of a unix socket, in place of host and port.
    pub path: Option<String>,
    /// The number of the database.
    pub db: Option<u32>,
    /// The ACL user.
    pub username: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// The number of a provider that is called for the client's password if `password` is refused.
    pub password_provider: Option<u32>,
    /// The number of a provider that is called for credentials before each connection.
    pub provider: Option<u32>,
    /// The TLS options.
    pub tls: Option<TlsOptions>,
    /// The Sentinels and the name of their primary, instead of host and port.
    pub sentinels: Option<SentinelSettings>,
    /// The timeout of a connection attempt, in milliseconds.
    pub connect_timeout: f64,
    /// The timeout of a command, in milliseconds.
    pub command_timeout: f64,
    /// The failover grace period, during which no lock is granted, in milliseconds.
    pub failover_settle_time: f64,
    /// The number of replicas that must acknowledge a grant.
    pub min_replicas: u32,
    /// The timeout of that acknowledgement, in milliseconds.
    pub replica_timeout: f64,
}

/// The Sentinels to query for the address of a primary.
#[napi(object)]
pub struct SentinelSettings {
    /// The addresses of the Sentinels.
    pub addresses: Vec<Address>,
    /// The name of the primary.
    pub name: String,
    /// The ACL user on the Sentinels.
    pub username: Option<String>,
    /// The password on the Sentinels.
    pub password: Option<String>,
    /// The number of a provider that is called for the client's password if `password` is refused.
    pub password_provider: Option<u32>,
    /// The TLS options for the Sentinels.
    pub tls: Option<TlsOptions>,
    /// Maps each announced `host:port` to a reachable address.
    pub nat_map: Option<HashMap<String, Address>>,
}

/// The settings of a Cluster.
#[napi(object)]
pub struct ClusterSettings {
    /// The addresses of the seed nodes.
    pub addresses: Vec<Address>,
    /// Maps each announced `host:port` to a reachable address.
    pub nat_map: Option<HashMap<String, Address>>,
}

/// The TCP address of a server.
#[napi(object)]
pub struct Address {
    /// The host name or IP address.
    pub host: String,
    /// The TCP port.
    pub port: u16,
    /// The IP version: 4 or 6.
    pub family: Option<u8>,
}

/// The supported options of Node's `tls.connect`.
#[napi(object)]
pub struct TlsOptions {
    /// CA certificates, in PEM format.
    pub ca: Option<Vec<String>>,
    /// The number of Node's default CA list, from `rememberAuthorities`.
    pub default_ca: Option<u32>,
    /// Whether the platform's CA certificates are also trusted.
    pub platform_ca: Option<bool>,
    /// Whether any certificate in `ca` can be a trust anchor, not only a root.
    pub partial_chain: Option<bool>,
    /// The client certificate, in PEM format.
    pub cert: Option<String>,
    /// The private key of the client certificate, in PEM format.
    pub key: Option<String>,
    /// The name for which the server's certificate must be valid.
    pub servername: Option<String>,
    /// The number of a provider that verifies the server's identity (`checkServerIdentity`).
    pub verify_identity: Option<u32>,
    /// `false` accepts any server certificate.
    pub reject_unauthorized: Option<bool>,
    /// `TLSv1.2` or `TLSv1.3`.
    pub min_version: Option<String>,
    /// `TLSv1.2` or `TLSv1.3`.
    pub max_version: Option<String>,
}

impl ConnectionSettings {
    /// Converts these into the core's settings.
    pub fn read(self, providers: &mut Providers) -> napi::Result<Settings> {
        if let Some(nodes) = self.nodes {
            let node_timeout = self.node_timeout.unwrap_or(0.0);
            let read = |member: ConnectionSettings| {
                // `WAIT` must time out before the node does, or the node could not report its
                // missing replicas.
                let replica_timeout = member.replica_timeout.min(node_timeout / 2.0);
                ConnectionSettings { replica_timeout, ..member }.read(providers)
            };
            return Ok(Settings::Quorum(Quorum {
                nodes: nodes.into_iter().map(read).collect::<napi::Result<_>>()?,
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
        let credentials = match self.provider {
            Some(provider) => Credentials::Dynamic(providers.create(provider)),
            None => providers.credentials(self.username, self.password, self.password_provider),
        };
        let (seeds, nat_map) = self.cluster.map(ClusterSettings::read).unwrap_or_default();
        let target = match (seeds.first(), self.sentinels, self.path, self.host, self.port) {
            (Some(seed), ..) => Target::Server(seed.clone()),
            (_, Some(sentinels), ..) => Target::Primary(Box::new(sentinels.read(providers)?)),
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
            tls: self.tls.map(|tls| tls.read(providers)).transpose()?,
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

/// Maps each announced `host:port` to a reachable host and port.
type NatMap = BTreeMap<String, (String, u16)>;

fn nat_map(map: Option<HashMap<String, Address>>) -> NatMap {
    let outside = |address: Address| (address.host, address.port);
    map.into_iter().flatten().map(|(inside, address)| (inside, outside(address))).collect()
}

impl SentinelSettings {
    fn read(self, providers: &mut Providers) -> napi::Result<Sentinels> {
        Ok(Sentinels {
            endpoints: self.addresses.into_iter().map(Address::read).collect(),
            name: self.name,
            credentials: providers.credentials(
                self.username,
                self.password,
                self.password_provider,
            ),
            tls: self.tls.map(|tls| tls.read(providers)).transpose()?,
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
    fn read(self, providers: &Providers) -> napi::Result<TlsSettings> {
        Ok(TlsSettings {
            ca: self.ca.unwrap_or_default(),
            default_ca: self.default_ca.map(|number| number as usize),
            platform_ca: self.platform_ca == Some(true),
            partial_chain: self.partial_chain == Some(true),
            cert: self.cert,
            key: self.key,
            servername: self.servername,
            verify_identity: self
                .verify_identity
                .map(|verify_identity| providers.create(verify_identity)),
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

/// A JavaScript function, which Rust calls by its number.
struct JsProvider {
    completions: Weak<CompletionQueue>,
    provider: u32,
}

/// Creates the providers of one locker's settings.
pub struct Providers {
    completions: Weak<CompletionQueue>,
    /// The providers of clients' passwords. Logins refer to them weakly, because a shared locker
    /// can outlive any number of clients.
    clients: Vec<Provider>,
}

impl Providers {
    /// Provider requests reach JavaScript through `completions`.
    pub fn new(completions: &Arc<CompletionQueue>) -> Self {
        Providers { completions: Arc::downgrade(completions), clients: Vec::new() }
    }

    fn create(&self, provider: u32) -> Provider {
        Provider(Arc::new(JsProvider { completions: self.completions.clone(), provider }))
    }

    fn credentials(
        &mut self,
        username: Option<String>,
        password: Option<String>,
        password_provider: Option<u32>,
    ) -> Credentials {
        let Some(password) = password else { return Credentials::None };
        let client = password_provider.map(|provider| self.create(provider));
        let login = RefreshableLogin::new(Login { username, password }, client.as_ref());
        self.clients.extend(client);
        Credentials::Fixed(login)
    }
}

impl Callback for JsProvider {
    fn call(&self, shown: Option<PeerCertificate>) -> PendingLogin {
        let (completions, provider) = (self.completions.upgrade(), self.provider);
        Box::pin(async move {
            match completions {
                Some(completions) => completions.call_provider(provider, shown).await,
                None => Err(Error::Unreachable(Cause::new(
                    "the thread that owns the callback has ended",
                ))),
            }
        })
    }

    fn identity(&self) -> (usize, u32) {
        (self.completions.as_ptr() as usize, self.provider)
    }
}
