//! Everything that decides which server to connect to, and as whom.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

pub use super::handshake::credentials::{Credentials, Login};
use super::tls::TlsSettings;

/// How to connect. Equal settings share one connection.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// Which server is meant.
    pub target: Target,
    /// The number of the database.
    pub database: u32,
    /// Who we are.
    pub credentials: Credentials,
    /// Encryption, if any.
    pub tls: Option<TlsSettings>,
    /// How long a call waits for a connection.
    pub connect_timeout: Duration,
    /// How long one command may wait for its reply.
    pub command_timeout: Duration,
    /// For how long nothing is granted after another server took over, since that one may not know
    /// all locks that are held.
    pub grace_period: Duration,
    /// How many replicas must have what is granted, if any.
    pub replication: Option<Replication>,
}

/// How to prove that replicas know of a grant, too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Replication {
    /// The least number of replicas that have it.
    pub replicas: u32,
    /// How long they may take.
    pub timeout: Duration,
}

impl Settings {
    /// How long one attempt to connect may take. Several fit into the time that a call waits, since another server
    /// may have to be found.
    pub(super) fn attempt_timeout(&self) -> Duration {
        (self.connect_timeout / 4).max(LEAST_ATTEMPT).min(self.connect_timeout)
    }

    /// Whether the program is asked something about each new connection. It cannot answer while its event loop
    /// is blocked.
    pub(super) fn calls_javascript(&self) -> bool {
        let has_judge = |tls: &TlsSettings| tls.judge.is_some();
        let sentinels = match &self.target {
            Target::Primary(sentinels) => sentinels.tls.as_ref(),
            Target::Server(_) => None,
        };
        matches!(self.credentials, Credentials::Dynamic(_))
            || self.tls.as_ref().is_some_and(has_judge)
            || sentinels.is_some_and(has_judge)
    }
}

/// Enough for the several round trips that TLS takes, even around the world.
const LEAST_ATTEMPT: Duration = Duration::from_secs(2);

/// Which server is meant.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Target {
    /// The one that listens there.
    Server(Endpoint),
    /// The primary that sentinels name.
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

/// Sentinels, and the primary they are asked for.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Sentinels {
    /// Where they listen.
    pub endpoints: Vec<Endpoint>,
    /// What they call the primary.
    pub name: String,
    /// Who we are to them.
    pub login: Option<Login>,
    /// Encryption of what is said to them, if any.
    pub tls: Option<TlsSettings>,
    /// Where to reach a server that sentinels say is at `host:port`.
    pub nat_map: BTreeMap<String, (String, u16)>,
}

/// Where a server listens.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Endpoint {
    /// A host name or address and a port.
    Tcp {
        /// Name or address, an IPv6 one without brackets.
        host: String,
        /// Port.
        port: u16,
        /// The kind of address to use if the name has several.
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

/// A kind of internet address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}
