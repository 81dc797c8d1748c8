//! Slot discovery: sends `CLUSTER SLOTS` to one node after another until one of them replies.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use redis::Value;
use tokio::select;
use tokio::time::{Instant, sleep};

use super::node::Node;
use super::settings::Address;
use super::slots;
use super::slots::Range;
use crate::backend::redis::command::error_reply;
use crate::backend::redis::connector::Connector;
use crate::backend::redis::connector::race;
use crate::backend::redis::settings::Endpoint;
use crate::error::{Cause, Error, Result};
use crate::task::lock;

/// While some nodes hang, the nodes that failed are retried at this interval, because they may have
/// recovered.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of nodes that a timeout error describes.
const MAX_NODES_IN_ERROR: usize = 3;

/// A `CLUSTER SLOTS` query to one node. It uses a dedicated connection, because the command
/// connection may be stuck.
struct NodeQuery {
    endpoint: Endpoint,
    connector: Connector,
    /// The error of the latest attempt, if that failed.
    failure: Mutex<Option<Error>>,
}

/// Returns the slot ranges from the first of `endpoints` that replies, connecting with the settings
/// of `connector`. Fails once all nodes have failed, or after `connectTimeout`.
pub async fn discover_slots(endpoints: Vec<Endpoint>, connector: &Connector) -> Result<Vec<Range>> {
    let nodes: Vec<_> =
        endpoints.into_iter().map(|endpoint| NodeQuery::new(endpoint, connector)).collect();
    let mut retries: FuturesUnordered<_> =
        nodes.iter().map(NodeQuery::retry_until_success).collect();
    let (started, limit) = (Instant::now(), connector.settings.connect_timeout);
    let timed_out = |node: &NodeQuery| node.failure().is_some_and(|error| error.is_timeout());
    select! {
        biased;
        result = race::first_success(Vec::from_iter(nodes.iter().map(NodeQuery::run)), race::head_start(limit, nodes.len())) => match result {
            Err(_) if nodes.iter().any(timed_out) => Err(timeout_error(&nodes, started.elapsed())),
            result => result.map_err(most_relevant),
        },
        Some(ranges) = retries.next() => Ok(ranges),
        () = sleep(limit) => Err(timeout_error(&nodes, started.elapsed())),
    }
}

/// Like [`discover_slots`], over the command connections of known `nodes`. While handshakes are slow,
/// the dedicated connections of many processes would keep the nodes overloaded.
pub async fn discover_slots_in_band(nodes: Vec<Arc<Node>>, limit: Duration) -> Result<Vec<Range>> {
    let query =
        async |node: &Arc<Node>| ranges_of(node.query(slots::command()).await, node.endpoint());
    let queries = Vec::from_iter(nodes.iter().map(query));
    race::first_success(queries, race::head_start(limit, nodes.len())).await.map_err(most_relevant)
}

/// The slot ranges in the `reply` of the node at `endpoint`.
fn ranges_of(reply: Result<Value>, endpoint: &Endpoint) -> Result<Vec<Range>> {
    match slots::read(&reply.map_err(explain)?, &Address::from(endpoint)) {
        ranges if ranges.is_empty() => Err(Error::Redis {
            code: "CLUSTERDOWN".into(),
            message: format!("{endpoint} reports no hash slots"),
        }),
        ranges => Ok(ranges),
    }
}

/// The error for an empty list of nodes.
pub fn no_node() -> Error {
    Error::Unreachable(Cause::new("no Cluster node is known"))
}

/// Picks the most informative failure: a permanent error is preferred to a transient one.
pub fn most_relevant(failures: Vec<Error>) -> Error {
    failures.into_iter().min_by_key(Error::is_transient).unwrap_or_else(no_node)
}

/// The error to report when some nodes have not replied after `elapsed`.
fn timeout_error(nodes: &[NodeQuery], elapsed: Duration) -> Error {
    // The nodes that hang would return the same authentication or ACL error.
    let is_refusal =
        |error: &Error| error.is_auth_failure() || error.redis_code() == Some("NOPERM");
    if let Some(refusal) = nodes.iter().filter_map(NodeQuery::failure).find(is_refusal) {
        return refusal;
    }
    let statuses: Vec<_> = nodes.iter().take(MAX_NODES_IN_ERROR).map(NodeQuery::status).collect();
    let mut cause = Cause::timeout("no Cluster node replied", elapsed);
    cause.message += &format!(" ({})", statuses.join("; "));
    Error::Unreachable(cause)
}

impl NodeQuery {
    fn new(endpoint: Endpoint, connector: &Connector) -> Self {
        NodeQuery {
            connector: connector.for_endpoint(endpoint.clone()),
            endpoint,
            failure: Mutex::default(),
        }
    }

    async fn run(&self) -> Result<Vec<Range>> {
        let ranges = ranges_of(self.connector.query(slots::command()).await, &self.endpoint);
        ranges.inspect_err(|error| *lock(&self.failure) = Some(error.clone()))
    }

    /// Retries the query after each failure, and returns the first successful reply.
    async fn retry_until_success(&self) -> Vec<Range> {
        loop {
            sleep(RETRY_INTERVAL).await;
            if self.failure().is_some()
                && let Ok(ranges) = self.run().await
            {
                return ranges;
            }
        }
    }

    fn failure(&self) -> Option<Error> {
        lock(&self.failure).clone()
    }

    /// Describes why the node has not replied, for an error message.
    fn status(&self) -> String {
        match self.failure() {
            None => self.connector.describe_progress(),
            // The cause already contains the node's address.
            Some(Error::Unreachable(cause)) => cause.to_string(),
            Some(error) => format!("{}: {error}", self.endpoint),
        }
    }
}

/// Adds a remedy to the error of a server that has Cluster support disabled.
fn explain(error: Error) -> Error {
    match error {
        Error::Redis { code, .. } if error_reply::is_cluster_disabled(&error) => {
            let message = "this server is not a node of a Redis Cluster: \
                create the manager from its URL or { host, port }";
            Error::Redis { code, message: message.into() }
        }
        error => error,
    }
}
