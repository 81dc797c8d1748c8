//! The handshake of a command connection: authenticates, selects the database, loads the scripts,
//! and detects the server's role, identity and capabilities.

use std::sync::Mutex;

use redis::{Pipeline, Value};

use super::client::Client;
use super::command::{error_reply, proxy, reply, script};
use super::sentinel::primary::Candidate;
use super::settings::Login;
use crate::error::{Cause, Error, Result};
use crate::key::LAST_SLOT;
use crate::task::lock;
use auth::{check_primary, exchange, exchange_with_access, log_in, not_primary};
use server::Server;

pub mod auth;
pub mod capabilities;
pub mod credentials;
pub mod eviction;
pub mod identity;
pub mod login;
pub mod name;
pub mod provider;
pub mod refresh;
pub mod server;

/// The parameters of a handshake.
#[derive(Debug)]
pub struct Handshake<'g> {
    /// The credentials, if any.
    pub login: Option<&'g Login>,
    /// The database number.
    pub database: u32,
    /// The process id under which this process's waiters are queued.
    pub process: &'g str,
    /// The shared server state, which the handshake updates.
    pub server: &'g Mutex<Server>,
    /// The server that is expected to be the primary.
    pub candidate: &'g Candidate,
    /// Whether the handshake fails on a replica.
    pub must_be_primary: bool,
}

/// What a handshake found out about the server.
#[derive(Debug)]
pub struct HandshakeInfo {
    /// Whether the server is a read-only replica.
    pub is_replica: bool,
    /// Whether the server differs from the previous one. `None` if that is unknown, as it is for a
    /// replica.
    pub is_new_server: Option<bool>,
}

impl Handshake<'_> {
    /// Authenticates, selects the database, loads the scripts, and detects the server's role and
    /// capabilities.
    pub async fn perform(&self, client: &mut Client) -> Result<HandshakeInfo> {
        let name = name::of(self.process);
        let are_loaded = log_in(client, self.login, &name, Some(script::are_loaded())).await?;
        let slot = lock(self.server).slot;
        let mut commands = Pipeline::new();
        if self.must_be_primary {
            commands.cmd("ROLE");
        }
        if self.database != 0 {
            commands.cmd("SELECT").arg(self.database);
        }
        // The scripts are 85 kB, which would delay a slow server that many processes reconnect to.
        if are_loaded != Some(Value::Array(vec![Value::Int(1); 2])) {
            for load in script::load() {
                commands.add_command(load);
            }
        }
        if slot.is_some() {
            commands.cmd("CLUSTER").arg("SLOTS");
        }
        commands
            .add_command(script::detect_version_2())
            .add_command(script::probe(self.process, slot))
            .add_command(script::server_id(self.process, slot));

        let mut replies = exchange_with_access(client, &commands).await?;
        let (mut server_id, mut probed, version_2) = (replies.pop(), replies.pop(), replies.pop());
        if let Some(cause) = probed.iter().chain(&server_id).find_map(proxy::failure) {
            return Err(Error::Unreachable(cause));
        }
        if slot.is_some()
            && let Some(Err(error)) = replies.pop().map(error_reply::into_result)
            && error_reply::is_cluster_disabled(&error)
        {
            // A standalone server at a former node's address would grant any lock.
            let message = format!("{}: no longer a Cluster node", self.candidate.endpoint);
            return Err(Error::Unreachable(Cause::new(message)));
        }
        let mut replies = replies.into_iter();
        if self.must_be_primary {
            check_primary(&self.candidate.endpoint, replies.next())
                .inspect_err(|_| lock(self.server).is_replica = true)?;
        }
        if self.database != 0
            && let Some(selected) = replies.next()
        {
            error_reply::into_result(selected)?;
        }
        if slot.is_none() {
            let refusal = probed.clone().map(error_reply::into_result).and_then(Result::err);
            let is_sharded = match refusal {
                _ if probed.as_ref().is_some_and(error_reply::is_cross_slot) => true,
                // These errors may take precedence over `CROSSSLOT`, and hide it.
                Some(error) if matches!(error.redis_code(), Some("CLUSTERDOWN" | "TRYAGAIN")) => {
                    return Err(error);
                }
                // Other errors, such as a proxy timeout, say nothing about sharding.
                Some(_) => lock(self.server).is_sharded,
                None => false,
            };
            lock(self.server).is_sharded = is_sharded;
            if is_sharded {
                probed = Some(self.probe_slots(client).await?);
            }
        }
        let refusal = server_id.clone().map(error_reply::into_result).and_then(Result::err);
        let refusal = refusal.as_ref().and_then(Error::redis_code);
        let mut is_replica = refusal == Some("READONLY");
        if matches!(refusal, Some("NOPERM" | "CLUSTERDOWN" | "MOVED" | "ASK")) {
            let info = fetch_info(client).await?;
            let is_in_cluster = info.contains("_mode:cluster");
            // In a Cluster, a replica redirects operations to its primary.
            is_replica = !is_in_cluster && info.contains("slave_read_only:1");
            // Without a slot, connections may reach different nodes, so the run id is meaningless.
            server_id = (!is_in_cluster || slot.is_some()).then(|| Value::BulkString(info.into()));
        }
        let mut server = lock(self.server);
        server.is_replica = is_replica;
        // The ACL may have denied `ROLE`, so the check above is not enough.
        if is_replica && self.must_be_primary {
            return Err(not_primary(&self.candidate.endpoint, "slave"));
        }
        if let Some(version_2) = version_2 {
            server.record_version_2(&version_2);
        }
        if let Some(probed) = probed {
            server.probed(probed)?;
        }
        // If several nodes share one address, each connection may see a different run id.
        let server_id = server_id.filter(|_| !server.is_sharded && !is_replica);
        let (endpoint, is_suspected) = (&self.candidate.endpoint, self.candidate.is_suspected());
        let is_new_server = server_id
            .and_then(|server_id| server.identity.record(endpoint, &server_id, is_suspected));
        Ok(HandshakeInfo { is_replica, is_new_server })
    }

    /// Probes whether the queue works in all hash slots. A single Cluster node, unlike a proxy for
    /// the whole Cluster, usually rejects the first or the last slot.
    async fn probe_slots(&self, client: &mut Client) -> Result<Value> {
        let mut probes = Pipeline::new();
        for slot in [0, LAST_SLOT] {
            probes.add_command(script::probe(self.process, Some(slot)));
        }
        let replies = exchange(client, &probes).await?;
        Ok(replies.into_iter().reduce(capabilities::worse).unwrap_or(Value::Nil))
    }
}

/// Fetches `INFO` when the server rejects the key of [`script::server_id`]. The ACL may deny that
/// key, or a Cluster node may not serve its slot, as in the first seconds after a start. Empty if
/// `INFO` is denied too.
async fn fetch_info(client: &mut Client) -> Result<String> {
    let mut commands = Pipeline::new();
    // Two commands, because the ACL may allow only one of the sections.
    commands.cmd("INFO").arg("server").cmd("INFO").arg("replication");
    let replies = exchange(client, &commands).await?;
    Ok(replies.into_iter().filter_map(reply::info).collect::<Vec<_>>().join("\n"))
}
