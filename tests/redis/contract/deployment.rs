//! The backends that the contract runs on, and direct access to what they store.

use std::collections::BTreeMap;
use std::time::Duration;

use dist_lock::Backend;
use dist_lock::backend::redis::settings::Target;
use dist_lock::backend::redis::{self, cluster};
use dist_lock::backend::{AnyBackend, Settings, SharedStr, quorum};
use tokio::time::sleep;

use crate::support::server::Server;

/// The hash tag of every key, so that a Cluster has them in one slot.
pub const TAG: &str = "lock:{tag}:";

/// Servers, and the settings with which a process reaches them.
pub struct Deployment {
    settings: Settings,
    /// The servers that store every lock.
    servers: Vec<Server>,
    /// The Cluster node that imports the slot during [`Deployment::migrating`].
    importer: Option<Server>,
}

impl Deployment {
    pub fn memory() -> Self {
        let settings = Settings::Memory("contract".into());
        Deployment { settings, servers: Vec::new(), importer: None }
    }

    /// One server, and a user with these ACL rules.
    pub fn server(rules: &[&str]) -> Self {
        let server = Server::start();
        let settings = Settings::Redis(Box::new(server.settings_of_user("app", rules)));
        Deployment { settings, servers: vec![server], importer: None }
    }

    pub fn quorum() -> Self {
        let servers: Vec<_> = (0..3).map(|_| Server::start()).collect();
        let nodes = servers.iter().map(|one| Settings::Redis(Box::new(one.settings()))).collect();
        let node_timeout = Duration::from_secs(10);
        let settings = Settings::Quorum(quorum::Settings { nodes, node_timeout });
        Deployment { settings, servers, importer: None }
    }

    /// A Cluster in which one node owns all slots. With an importer, the slot of [`TAG`] can migrate.
    pub async fn cluster(has_importer: bool) -> Self {
        let owner = Server::start_cluster_node();
        let importer = has_importer.then(Server::start_cluster_node);
        owner.query::<()>(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        if let Some(importer) = &importer {
            let [_, bus_port]: [String; 2] = importer.query(&["CONFIG", "GET", "cluster-port"]);
            let port = importer.port().to_string();
            owner.query::<()>(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus_port]);
        }
        for node in importer.iter().chain([&owner]) {
            let reports =
                |command, text| node.query::<String>(&["CLUSTER", command]).contains(text);
            while !reports("INFO", "cluster_state:ok") || reports("NODES", "handshake") {
                sleep(Duration::from_millis(20)).await;
            }
        }
        let node: redis::Settings = owner.settings();
        let Target::Server(seed) = node.target.clone() else { unreachable!() };
        let settings = cluster::Settings { node, seeds: vec![seed], nat_map: BTreeMap::new() };
        Deployment {
            settings: Settings::Cluster(Box::new(settings)),
            servers: vec![owner],
            importer,
        }
    }

    /// The backend of the process with this number.
    pub fn process(&self, number: usize) -> AnyBackend {
        AnyBackend::open(format!("c{number:012}").into(), &self.settings).unwrap()
    }

    /// Runs `operations` while the slot is migrating, if this deployment has an importer.
    pub async fn migrating(&self, operations: impl Future<Output = ()>) {
        let Some(importer) = &self.importer else { return operations.await };
        let owner = &self.servers[0];
        let slot = owner.query::<u16>(&["CLUSTER", "KEYSLOT", TAG]).to_string();
        let id = |node: &Server| node.query::<String>(&["CLUSTER", "MYID"]);
        importer.query::<()>(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(owner)]);
        owner.query::<()>(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(importer)]);
        operations.await;
        for node in [owner, importer] {
            node.query::<()>(&["CLUSTER", "SETSLOT", &slot, "STABLE"]);
        }
    }

    /// How long `id` still holds `key`, as a majority of the servers have it. Zero if it does not.
    pub async fn ttl(&self, key: &SharedStr, id: &str) -> Duration {
        if self.servers.is_empty() {
            let listing = self.process(0).list(std::slice::from_ref(key)).await.unwrap();
            let holder = listing.iter().flat_map(|one| &one.holders).find(|one| one.id == id);
            return holder.and_then(|holder| holder.ttl_left).unwrap_or_default();
        }
        let mut ttls: Vec<_> = self.servers.iter().map(|one| stored_ttl(one, key, id)).collect();
        ttls.sort_unstable();
        Duration::from_millis(ttls[ttls.len() / 2].max(0) as u64)
    }

    /// Whether any server has `key`.
    pub async fn has(&self, key: &SharedStr) -> bool {
        if self.servers.is_empty() {
            return self.process(0).read(key).await.unwrap().is_some();
        }
        self.servers
            .iter()
            .chain(&self.importer)
            .any(|one| one.query::<Vec<String>>(&["KEYS", key]) == [&**key])
    }
}

/// The TTL of an exclusive lock or of one share, in milliseconds.
fn stored_ttl(server: &Server, key: &str, id: &str) -> i64 {
    let (holder, share): (Option<String>, Option<String>) =
        server.query(&["HMGET", key, "id", &format!("={id}")]);
    let key_ttl = server.query::<i64>(&["PTTL", key]);
    let Some(share) = share else { return if holder.as_deref() == Some(id) { key_ttl } else { 0 } };
    let expiry: i64 = share.split(' ').next().unwrap().parse().unwrap();
    let (seconds, microseconds): (i64, i64) = server.query(&["TIME"]);
    key_ttl.min(expiry - seconds * 1000 - microseconds / 1000)
}
