//! The [`Router`] trait, which sends operations to a single server or to the nodes of a Cluster.

use std::sync::Arc;

use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use redis::Value;

use super::command::error_reply::explain;
use super::command::operation::{Action, Operation};
use super::command::reply;
use super::command::script;
use super::command::script::ScriptOptions;
use super::connection::Connection;
use super::connector::Connector;
use super::pubsub;
use crate::backend::{Messages, Mode, SharedStr, Window};
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::key;
use crate::key::Slot;

/// The maximum `COUNT` of a `SCAN`, which bounds how long other clients are blocked.
const MAX_SCAN_COUNT: usize = 1000;

/// A `SCAN` reply with more bytes of keys than this reduces the next `COUNT`.
const LARGE_REPLY_BYTES: usize = 1 << 20;

/// How many `SCAN` replies to read from each server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pages {
    /// Only the first, which covers a few keys.
    First,
    /// As many as cover the database.
    All,
}

/// Sends the operations of a Redis backend to the right server.
pub trait Router: Send + Sync + 'static {
    /// Sends `operation` to the server that owns its key, and returns the reply.
    fn send(&self, operation: Operation) -> impl Future<Output = Result<Value>> + Send;

    /// The keys that start with `prefix`.
    fn scan(
        &self,
        prefix: &str,
        pages: Pages,
    ) -> impl Future<Output = Result<Vec<SharedStr>>> + Send;

    /// See [`crate::Backend::slot_of`].
    fn slot_of(&self, _key: &SharedStr) -> Slot {
        0
    }

    /// See [`crate::Backend::window`].
    fn window(&self, key: &SharedStr) -> Option<Arc<Window>>;

    /// See [`crate::Backend::windows`].
    fn windows(&self) -> Vec<Arc<Window>>;

    /// See [`crate::Backend::locate`].
    fn locate(&self, _key: &SharedStr) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// The replies to [`Action::list`] for `keys`. They are an atomic snapshot if one script can
    /// reach all keys.
    fn list(&self, keys: &[SharedStr]) -> impl Future<Output = Result<Vec<Value>>> + Send;

    /// The connector, or in a Cluster the template for the nodes' connectors.
    fn connector(&self) -> &Connector;

    /// See [`crate::Backend::subscribe`].
    fn subscribe(&self) -> impl Future<Output = Result<Messages>> + Send;

    /// See [`crate::Backend::mode`].
    fn mode(&self, key: Option<&SharedStr>) -> impl Future<Output = Result<Mode>> + Send;

    /// See [`crate::Backend::check_primary`]. A demoted Cluster node needs no check: it redirects to
    /// its successor.
    fn check_primary(&self, _prefix: &str) -> impl Future<Output = Result<()>> + Send {
        std::future::ready(Ok(()))
    }

    /// The server's `INFO` output, for diagnostics.
    fn describe(&self) -> impl Future<Output = Result<String>> + Send;

    /// See [`crate::Backend::client_list`].
    fn client_list(&self) -> impl Future<Output = String> + Send;

    /// See [`crate::Backend::is_connected`].
    fn is_connected(&self) -> bool;

    /// See [`crate::Backend::pending_lookup`].
    fn pending_lookup(&self) -> Option<Cause> {
        self.connector().pending_lookup()
    }

    /// The end of `failoverSettleTime`, while it is running.
    fn grace_period_end(&self) -> Option<BootInstant>;
}

impl Router for Connection {
    fn send(&self, operation: Operation) -> impl Future<Output = Result<Value>> + Send {
        self.send(operation).map_err(explain)
    }

    async fn scan(&self, prefix: &str, pages: Pages) -> Result<Vec<SharedStr>> {
        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        let mut count = 10;
        loop {
            let action = Action::Command(script::scan(&cursor, prefix, count));
            let reply = self.send(Operation::new(self.connector().process.clone(), action)).await;
            let (next, keys) = reply::scanned(reply.map_err(explain)?)?;
            // A key can be megabytes long, so even a few keys can make a large reply.
            let length: usize = keys.iter().map(|key| key.len()).sum();
            count = if length > LARGE_REPLY_BYTES {
                1.max(count / 10)
            } else {
                MAX_SCAN_COUNT.min(10 * count)
            };
            found.extend(keys);
            if next == b"0" || pages == Pages::First {
                return Ok(found);
            }
            cursor = next;
        }
    }

    fn slot_of(&self, key: &SharedStr) -> Slot {
        if self.connector().server().is_sharded { key::slot(key) } else { 0 }
    }

    fn window(&self, _key: &SharedStr) -> Option<Arc<Window>> {
        Some(self.window.clone())
    }

    fn windows(&self) -> Vec<Arc<Window>> {
        vec![self.window.clone()]
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Value>> {
        if !self.is_open() {
            // Connect first: the server's capabilities are known only after the handshake.
            match self.mode(None).await {
                // A replica still allows reads.
                Err(error) if error.redis_code() == Some("READONLY") => {}
                known => drop(known?),
            }
        }
        if self.connector().server().is_sharded {
            return list_by_slot(self, keys).await;
        }
        let operations: Vec<Operation> =
            keys.iter().map(|key| Operation::new(key.clone(), Action::list())).collect();
        // Use `EVAL`: listing is rare, and `EVALSHA` might have to be re-sent.
        let command = script::command(
            operations.iter(),
            ScriptOptions { uses_eval: true, ..self.connector().script_options() },
        );
        let operation = Operation::new(self.connector().process.clone(), Action::Command(command));
        let reply = self.send(operation).await.map_err(explain)?;
        reply::batch_results(reply, keys.len())?.into_iter().collect()
    }

    fn connector(&self) -> &Connector {
        Connection::connector(self)
    }

    async fn subscribe(&self) -> Result<Messages> {
        if self.connector().server().loses_messages {
            let reason =
                "Pub/Sub messages from some nodes behind this address do not reach subscribers";
            return Err(Error::Unsupported(Cause::new(reason)));
        }
        pubsub::subscribe(self.connector().clone()).await
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        // Any operation opens the connection. A release also fails if the handshake finds a replica.
        let unused = &self.connector().process;
        let operation = Operation::new(unused.clone(), Action::Release { id: unused.clone() });
        mode_after(self.connector(), self.send(operation).await.map(drop))
    }

    async fn check_primary(&self, prefix: &str) -> Result<()> {
        // Deleting a missing key changes nothing, and a server at `maxmemory` accepts it.
        let unused = format!("{prefix}{}", key::probe_key(None, &self.connector().process));
        let mut delete = redis::cmd("DEL");
        delete.arg(&unused);
        let operation = Operation::new(unused.into(), Action::Command(delete));
        mode_after(self.connector(), self.send(operation).await.map(drop)).map(drop)
    }

    async fn describe(&self) -> Result<String> {
        self.connector().describe().await
    }

    async fn client_list(&self) -> String {
        self.connector().client_list().await
    }

    fn is_connected(&self) -> bool {
        self.is_open()
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        self.connector().server().identity.grace_period_end()
    }
}

/// The [`Router::mode`] of a server, given the `result` of any operation on it. It does not matter
/// whether the operation itself was allowed.
pub fn mode_after(connector: &Connector, result: Result<()>) -> Result<Mode> {
    match result {
        // The handshake was rejected, so no operation can reach the server.
        Err(error) if connector.has_failed_with(&error) => Err(error),
        Err(error) if error.redis_code() == Some("READONLY") => Err(error),
        Ok(()) | Err(Error::Redis { .. } | Error::Unsupported(_)) => {
            Ok(connector.server().capabilities.mode())
        }
        Err(error) => Err(error),
    }
}

/// [`Router::list`] for servers on which a script can reach only one hash slot.
pub async fn list_by_slot(servers: &impl Router, keys: &[SharedStr]) -> Result<Vec<Value>> {
    let list = |key: &SharedStr| Router::send(servers, Operation::new(key.clone(), Action::list()));
    try_join_all(keys.iter().map(list)).await
}
