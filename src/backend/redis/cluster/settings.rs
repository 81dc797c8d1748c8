//! Connection settings for a Redis Cluster.

use std::collections::BTreeMap;

use crate::backend::redis;
use crate::backend::redis::settings::Endpoint;

/// How to connect to a Cluster. Equal settings share one connection to each node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Settings {
    /// The settings for each node, apart from its address.
    pub node: redis::Settings,
    /// The seed nodes, from which the other nodes are discovered.
    pub seeds: Vec<Endpoint>,
    /// Maps an announced `host:port` to the address that is reachable from this process.
    pub nat_map: BTreeMap<String, (String, u16)>,
}

/// A node address as the Cluster announces it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Address {
    /// A host name or IP address. An IPv6 address has no brackets.
    pub host: String,
    /// The TCP port.
    pub port: u16,
}

impl Settings {
    /// Translates an announced address into the endpoint to connect to.
    pub fn endpoint_for(&self, Address { host, port }: Address) -> Endpoint {
        let mapped = self.nat_map.get(&format!("{host}:{port}")).cloned();
        let (host, port) = mapped.unwrap_or((host, port));
        let family = self.seeds.iter().find_map(|seed| match seed {
            Endpoint::Tcp { family, .. } => *family,
            Endpoint::Unix(_) => None,
        });
        Endpoint::Tcp { host, port, family }
    }
}

impl From<&Endpoint> for Address {
    fn from(endpoint: &Endpoint) -> Self {
        match endpoint {
            Endpoint::Tcp { host, port, .. } => Address { host: host.clone(), port: *port },
            // A Cluster node always has a TCP port, so this address is never announced.
            Endpoint::Unix(path) => Address { host: path.display().to_string(), port: 0 },
        }
    }
}
