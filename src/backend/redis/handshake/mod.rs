//! What is said on a new connection for steps before the first of them: the database, the scripts, and what we have to know
//! of the server.

use std::sync::Mutex;

use redis::Pipeline;

use super::client::Client;
use super::command::{proxy, reply, script};
use super::sentinel::primary::Candidate;
use super::settings::Login;
use crate::error::{Cause, Error, Result};
use crate::key::LAST_SLOT;
use crate::task::lock;
use auth::{authenticate, check_primary, exchange, not_primary};
use server::Server;

pub mod auth;
pub mod capabilities;
pub mod credentials;
pub mod eviction;
pub mod identity;
pub mod server;

/// What is said to a server before anything else.
#[derive(Debug)]
pub struct Handshake<'g> {
    /// Who we are.
    pub login: Option<&'g Login>,
    /// The number of the database.
    pub database: u32,
    /// The name under which our waiters queue.
    pub process: &'g str,
    /// Where to note what the server says about itself.
    pub server: &'g Mutex<Server>,
    /// Why it is asked.
    pub candidate: &'g Candidate,
    /// Whether a replica will not do.
    pub must_be_primary: bool,
}

/// What a server turned out to be when it was greeted.
#[derive(Debug)]
pub struct Met {
    /// Whether it refuses to write.
    pub is_replica: bool,
    /// Whether it has taken over from the server before; `None` if that is not known, as with a replica.
    pub is_new_server: Option<bool>,
}

impl Handshake<'_> {
    /// Logs in, selects the database, loads the scripts, and finds out what the server is and can
    /// do.
    pub async fn perform(&self, client: &mut Client) -> Result<Met> {
        let slot = lock(self.server).slot;
        let mut greeting = Pipeline::new();
        if self.must_be_primary {
            greeting.cmd("ROLE");
        }
        if self.database != 0 {
            greeting.cmd("SELECT").arg(self.database);
        }
        for load in script::load() {
            greeting.add_command(load);
        }
        if slot.is_some() {
            greeting.cmd("CLUSTER").arg("SLOTS");
        }
        greeting
            .add_command(script::detect_version_2())
            .add_command(script::probe(self.process, slot))
            .add_command(script::server_id(self.process, slot));

        let mut replies = authenticate(client, self.login, greeting).await?;
        let (mut run, mut probed, found) = (replies.pop(), replies.pop(), replies.pop());
        if let Some(cause) = probed.iter().chain(&run).find_map(proxy::failure) {
            return Err(Error::Unreachable(cause));
        }
        if slot.is_some()
            && let Some(Err(error)) = replies.pop().map(reply::into_result)
            && reply::is_cluster_disabled(&error)
        {
            // It would grant any lock.
            let other = format!("{}: no longer a Cluster node", self.candidate.endpoint);
            return Err(Error::Unreachable(Cause::new(other)));
        }
        let mut replies = replies.into_iter();
        if self.must_be_primary {
            check_primary(&self.candidate.endpoint, replies.next())?;
        }
        if self.database != 0
            && let Some(selected) = replies.next()
        {
            reply::into_result(selected)?;
        }
        if slot.is_none() {
            let refusal = probed.clone().map(reply::into_result).and_then(Result::err);
            let is_divided = match refusal {
                _ if probed.as_ref().is_some_and(reply::is_cross_slot) => true,
                // Such a refusal may come before that for the slots.
                Some(error) if matches!(error.redis_code(), Some("CLUSTERDOWN" | "TRYAGAIN")) => {
                    return Err(error);
                }
                // Any other refusal says nothing about them, such as the timeout of a gateway.
                Some(_) => lock(self.server).is_sharded,
                None => false,
            };
            lock(self.server).is_sharded = is_divided;
            if is_divided {
                probed = Some(self.probe_slots(client).await?);
            }
        }
        let refusal = run.clone().map(reply::into_result).and_then(Result::err);
        let refusal = refusal.as_ref().and_then(Error::redis_code);
        let mut is_replica = refusal == Some("READONLY");
        if matches!(refusal, Some("NOPERM" | "CLUSTERDOWN" | "MOVED" | "ASK")) {
            let info = ask_without_key(client).await?;
            let is_in_cluster = info.contains("_mode:cluster");
            // There, a replica sends steps on to its primary.
            is_replica = !is_in_cluster && info.contains("slave_read_only:1");
            // Without a slot, it is not known to be always the same node.
            run = (!is_in_cluster || slot.is_some()).then(|| redis::Value::BulkString(info.into()));
        }
        // The user may have no right to ask for its role.
        if is_replica && self.must_be_primary {
            return Err(not_primary(&self.candidate.endpoint, "slave"));
        }
        let mut server = lock(self.server);
        if let Some(found) = found {
            server.record_version_2(&found);
        }
        if let Some(probed) = probed {
            server.probed(probed)?;
        }
        server.is_replica = is_replica;
        // Behind one address for several nodes, each connection may hear of another one.
        let run = run.filter(|_| !server.is_sharded && !is_replica);
        let (endpoint, is_doubted) = (&self.candidate.endpoint, self.candidate.is_suspected());
        let is_another = run.and_then(|run| server.identity.record(endpoint, &run, is_doubted));
        Ok(Met { is_replica, is_new_server: is_another })
    }

    /// Finds out whether there can be a queue in each slot. A single node of a Cluster, unlike one
    /// address for all of them, mostly refuses the first slot or the last.
    async fn probe_slots(&self, client: &mut Client) -> Result<redis::Value> {
        let mut probes = Pipeline::new();
        for slot in [0, LAST_SLOT] {
            probes.add_command(script::probe(self.process, Some(slot)));
        }
        let replies = exchange(client, &probes).await?;
        Ok(replies.into_iter().reduce(capabilities::worse).unwrap_or(redis::Value::Nil))
    }
}

/// Asks a server what it is where it refuses the key that [`script::find_run`] takes: the user may not touch it, or a node
/// of a Cluster does not serve its slot, as in the first seconds after it was started. Empty if it does not say.
async fn ask_without_key(client: &mut Client) -> Result<String> {
    let mut question = Pipeline::new();
    // The user may have the right to only one of them.
    question.cmd("INFO").arg("server").cmd("INFO").arg("replication");
    let replies = exchange(client, &question).await?;
    Ok(replies.into_iter().filter_map(reply::info).collect::<Vec<_>>().join("\n"))
}
