//! What carries the steps of a store: one server, or the nodes of a Cluster.

use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use redis::Value;

use super::command::operation::{Action, Operation};
use super::command::reply;
use super::command::reply::explain;
use super::command::script;
use super::command::script::ScriptOptions;
use super::connection::Connection;
use super::connector::Connector;
use super::pubsub;
use crate::backend::{Messages, Mode, SharedStr};
use crate::clock::BootInstant;
use crate::error::{Cause, Error, Result};
use crate::key;
use crate::key::Slot;

/// The most keys that Redis looks at before others have their turn.
const MOST_SCANNED: usize = 1000;

/// So many bytes of keys take a while.
const LONG_REPLY: usize = 1 << 20;

/// What carries the steps of a store.
pub trait Router: Send + Sync + 'static {
    /// Sends `step` to the server that has its key, and returns the reply.
    fn send(&self, step: Operation) -> impl Future<Output = Result<Value>> + Send;

    /// The keys that begin with `prefix`.
    fn scan(&self, prefix: &str) -> impl Future<Output = Result<Vec<SharedStr>>> + Send;

    /// [`crate::Backend::part`].
    fn slot_of(&self, _key: &SharedStr) -> Slot {
        0
    }

    /// The answers to [`Action::list`] for `keys`; at one moment, where one script reaches them all.
    fn list(&self, keys: &[SharedStr]) -> impl Future<Output = Result<Vec<Value>>> + Send;

    /// What connections are made from.
    fn connector(&self) -> &Connector;

    /// [`crate::Backend::subscribe`].
    fn subscribe(&self) -> impl Future<Output = Result<Messages>> + Send;

    /// [`crate::Backend::mode`].
    fn mode(&self, key: Option<&SharedStr>) -> impl Future<Output = Result<Mode>> + Send;

    /// What a server says of itself, for people: the text of `INFO`.
    fn describe(&self) -> impl Future<Output = Result<String>> + Send;

    /// [`crate::Backend::is_connected`].
    fn is_connected(&self) -> bool;

    /// [`crate::Backend::settles_until`].
    fn grace_period_end(&self) -> Option<BootInstant>;
}

impl Router for Connection {
    fn send(&self, step: Operation) -> impl Future<Output = Result<Value>> + Send {
        self.send(step).map_err(explain)
    }

    async fn scan(&self, prefix: &str) -> Result<Vec<SharedStr>> {
        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        let mut count = 10;
        loop {
            let action = Action::Command(script::scan(&cursor, prefix, count));
            let reply = self.send(Operation::new(self.connector().process.clone(), action)).await;
            let (next, keys) = reply::scanned(reply.map_err(explain)?)?;
            // Keys may have millions of letters, and then few of them are a long reply.
            let length: usize = keys.iter().map(|key| key.len()).sum();
            count =
                if length > LONG_REPLY { 1.max(count / 10) } else { MOST_SCANNED.min(10 * count) };
            found.extend(keys);
            if next == b"0" {
                return Ok(found);
            }
            cursor = next;
        }
    }

    fn slot_of(&self, key: &SharedStr) -> Slot {
        if self.connector().server().is_sharded { key::slot(key) } else { 0 }
    }

    async fn list(&self, keys: &[SharedStr]) -> Result<Vec<Value>> {
        if !self.is_open() {
            // Only then is it known what the server can do.
            match self.mode(None).await {
                // It lets look all the same.
                Err(error) if error.redis_code() == Some("READONLY") => {}
                known => drop(known?),
            }
        }
        if self.connector().server().is_sharded {
            return list_by_slot(self, keys).await;
        }
        let steps: Vec<Operation> =
            keys.iter().map(|key| Operation::new(key.clone(), Action::list())).collect();
        // With its text: this is rare, and a script sent by name might have to be sent again.
        let command = script::command(
            steps.iter(),
            ScriptOptions { uses_eval: true, ..self.connector().dialect() },
        );
        let step = Operation::new(self.connector().process.clone(), Action::Command(command));
        let reply = self.send(step).await.map_err(explain)?;
        reply::batch_results(reply, keys.len())?.into_iter().collect()
    }

    fn connector(&self) -> &Connector {
        Connection::connector(self)
    }

    async fn subscribe(&self) -> Result<Messages> {
        if self.connector().server().loses_messages {
            let some = "Pub/Sub messages from some nodes behind this address do not reach subscribers";
            return Err(Error::Unsupported(Cause::new(some)));
        }
        pubsub::subscribe(self.connector().clone()).await
    }

    async fn mode(&self, _key: Option<&SharedStr>) -> Result<Mode> {
        // Any step connects. A replica refuses even to release what nobody holds.
        let nobody = &self.connector().process;
        let step = Operation::new(nobody.clone(), Action::Release { id: nobody.clone() });
        mode_after(self.connector(), self.send(step).await.map(drop))
    }

    async fn describe(&self) -> Result<String> {
        self.connector().describe().await
    }

    fn is_connected(&self) -> bool {
        self.is_open()
    }

    fn grace_period_end(&self) -> Option<BootInstant> {
        self.connector().server().identity.grace_period_end()
    }
}

/// [`Router::mode`] of a server, once some `step` was sent to it. Whether that one is allowed does not matter.
pub fn mode_after(opener: &Connector, step: Result<()>) -> Result<Mode> {
    match step {
        // It was the connection that was refused, so no step would get there.
        Err(error) if opener.has_failed_with(&error) => Err(error),
        Err(error) if error.redis_code() == Some("READONLY") => Err(error),
        Ok(()) | Err(Error::Redis { .. } | Error::Unsupported(_)) => {
            Ok(opener.server().capabilities.mode())
        }
        Err(error) => Err(error),
    }
}

/// [`Router::list`] where a script reaches one slot only.
pub async fn list_by_slot(servers: &impl Router, keys: &[SharedStr]) -> Result<Vec<Value>> {
    let ask = |key: &SharedStr| Router::send(servers, Operation::new(key.clone(), Action::list()));
    try_join_all(keys.iter().map(ask)).await
}
