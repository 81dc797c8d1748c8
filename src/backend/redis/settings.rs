//! Connection settings for a single server or a Sentinel-managed primary.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use super::handshake::credentials::Credentials;
pub use super::handshake::login::Login;
use super::tls::TlsSettings;

/// How to connect. Equal settings share one connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The server to connect to.
    pub target: Target,
    /// The database number.
    pub database: u32,
    /// How to authenticate.
    pub credentials: Credentials,
    /// The TLS settings, or `None` for plaintext.
    pub tls: Option<TlsSettings>,
    /// How long a call waits for a connection.
    pub connect_timeout: Duration,
    /// How long a connection may be silent while commands await their replies.
    pub command_timeout: Duration,
    /// How long no lock is granted after a failover, because the new primary may be missing held
    /// locks.
    pub grace_period: Duration,
    /// The replica acknowledgement that a grant needs, if any.
    pub replication: Option<Replication>,
}

/// The arguments of the `WAIT` that follows a grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Replication {
    /// The minimum number of replicas that must acknowledge.
    pub replicas: u32,
    /// How long to wait for them.
    pub timeout: Duration,
}

impl Settings {
    /// The credentials for the server, and for its sentinels if it has any.
    pub fn all_credentials(&self) -> Vec<&Credentials> {
        match &self.target {
            Target::Server(_) => vec![&self.credentials],
            Target::Primary(sentinels) => vec![&self.credentials, &sentinels.credentials],
        }
    }

    /// The timeout of one connection attempt. Several attempts fit into `connect_timeout`, because
    /// a different server may have to be found.
    pub(super) fn attempt_timeout(&self) -> Duration {
        (self.connect_timeout / 4).max(MIN_ATTEMPT_TIMEOUT).min(self.connect_timeout)
    }

    /// Whether each new connection needs a JavaScript callback, which cannot run while the event
    /// loop is blocked.
    pub(super) fn calls_javascript(&self) -> bool {
        let has_identity_check = |tls: &TlsSettings| tls.verify_identity.is_some();
        let sentinels = match &self.target {
            Target::Primary(sentinels) => sentinels.tls.as_ref(),
            Target::Server(_) => None,
        };
        matches!(self.credentials, Credentials::Dynamic(_))
            || self.tls.as_ref().is_some_and(has_identity_check)
            || sentinels.is_some_and(has_identity_check)
    }
}

/// Enough for the round trips of a TLS handshake, even between continents.
const MIN_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The server to connect to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Target {
    /// The server at a fixed address.
    Server(Endpoint),
    /// The primary that the sentinels report.
    Primary(Box<Sentinels>),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Server(endpoint) => endpoint.fmt(f),
            Target::Primary(sentinels) => write!(f, "the primary {:?}", sentinels.name),
        }
    }
}

/// The sentinels and the primary that they monitor.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Sentinels {
    /// The sentinels' addresses.
    pub endpoints: Vec<Endpoint>,
    /// The primary's name in the Sentinel configuration.
    pub name: String,
    /// The credentials for the sentinels.
    pub credentials: Credentials,
    /// The TLS settings for the sentinels, or `None` for plaintext.
    pub tls: Option<TlsSettings>,
    /// Maps a reported `host:port` to the address that is reachable from this process.
    pub nat_map: BTreeMap<String, (String, u16)>,
}

/// The address of a server.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// A host name or address and a port.
    Tcp {
        /// A host name or IP address. An IPv6 address has no brackets.
        host: String,
        /// The TCP port.
        port: u16,
        /// The IP version to use if the name resolves to both.
        family: Option<Family>,
    },
    /// The path of a unix socket.
    Unix(PathBuf),
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Tcp { host, port, .. } if host.contains(':') => write!(f, "[{host}]:{port}"),
            Endpoint::Tcp { host, port, .. } => write!(f, "{host}:{port}"),
            Endpoint::Unix(path) => write!(f, "{}", path.display()),
        }
    }
}

/// An IP version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}
