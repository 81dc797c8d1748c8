//! What carries the steps of a store: one server, or the nodes of a Cluster.

use futures_util::TryFutureExt;
use futures_util::future::try_join_all;
use redis::Value;

use super::command::operation::{Action, Step};
use super::command::reply;
use super::command::reply::explain;
use super::command::script;
use super::command::script::Dialect;
use super::connection::Connection;
use super::connector::Opener;
use super::pubsub;
use crate::backend::{Messages, Mode, Text};
use crate::clock::Moment;
use crate::error::{Cause, Error, Result};
use crate::key;
use crate::key::Slot;

/// The most keys that Redis looks at before others have their turn.
const MOST_SCANNED: usize = 1000;

/// So many bytes of keys take a while.
const LONG_REPLY: usize = 1 << 20;

/// What carries the steps of a store.
pub trait Servers: Send + Sync + 'static {
    /// Sends `step` to the server that has its key, and returns the reply.
    fn ask(&self, step: Step) -> impl Future<Output = Result<Value>> + Send;

    /// The keys that begin with `prefix`.
    fn scan(&self, prefix: &str) -> impl Future<Output = Result<Vec<Text>>> + Send;

    /// [`crate::Backend::part`].
    fn part(&self, _key: &Text) -> Slot {
        0
    }

    /// The answers to [`Action::list`] for `keys`; at one moment, where one script reaches them all.
    fn list(&self, keys: &[Text]) -> impl Future<Output = Result<Vec<Value>>> + Send;

    /// What connections are made from.
    fn opener(&self) -> &Opener;

    /// [`crate::Backend::subscribe`].
    fn subscribe(&self) -> impl Future<Output = Result<Messages>> + Send;

    /// [`crate::Backend::mode`].
    fn mode(&self, key: Option<&Text>) -> impl Future<Output = Result<Mode>> + Send;

    /// What a server says of itself, for people: the text of `INFO`.
    fn describe(&self) -> impl Future<Output = Result<String>> + Send;

    /// [`crate::Backend::is_connected`].
    fn is_connected(&self) -> bool;

    /// [`crate::Backend::settles_until`].
    fn settles_until(&self) -> Option<Moment>;
}

impl Servers for Connection {
    fn ask(&self, step: Step) -> impl Future<Output = Result<Value>> + Send {
        self.ask(step).map_err(explain)
    }

    async fn scan(&self, prefix: &str) -> Result<Vec<Text>> {
        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        let mut count = 10;
        loop {
            let action = Action::Command(script::scan(&cursor, prefix, count));
            let reply = self.ask(Step::new(self.opener().process.clone(), action)).await;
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

    fn part(&self, key: &Text) -> Slot {
        if self.opener().server().is_divided { key::slot(key) } else { 0 }
    }

    async fn list(&self, keys: &[Text]) -> Result<Vec<Value>> {
        if !self.is_open() {
            // Only then is it known what the server can do.
            match self.mode(None).await {
                // It lets look all the same.
                Err(error) if error.redis_code() == Some("READONLY") => {}
                known => drop(known?),
            }
        }
        if self.opener().server().is_divided {
            return list_by_slot(self, keys).await;
        }
        let steps: Vec<Step> =
            keys.iter().map(|key| Step::new(key.clone(), Action::list())).collect();
        // With its text: this is rare, and a script sent by name might have to be sent again.
        let command =
            script::command(steps.iter(), Dialect { in_full: true, ..self.opener().dialect() });
        let step = Step::new(self.opener().process.clone(), Action::Command(command));
        let reply = self.ask(step).await.map_err(explain)?;
        reply::answers(reply, keys.len())?.into_iter().collect()
    }

    fn opener(&self) -> &Opener {
        Connection::opener(self)
    }

    async fn subscribe(&self) -> Result<Messages> {
        if self.opener().server().is_unheard {
            let some = "messages of some nodes behind its address do not reach those who subscribe";
            return Err(Error::Unsupported(Cause::new(some)));
        }
        pubsub::subscribe(self.opener().clone()).await
    }

    async fn mode(&self, _key: Option<&Text>) -> Result<Mode> {
        // Any step connects. A replica refuses even to release what nobody holds.
        let nobody = &self.opener().process;
        let step = Step::new(nobody.clone(), Action::Release { id: nobody.clone() });
        mode_after(self.opener(), self.ask(step).await.map(drop))
    }

    async fn describe(&self) -> Result<String> {
        self.opener().describe().await
    }

    fn is_connected(&self) -> bool {
        self.is_open()
    }

    fn settles_until(&self) -> Option<Moment> {
        self.opener().server().succession.settles_until()
    }
}

/// [`Servers::mode`] of a server, once some `step` was sent to it. Whether that one is allowed does not matter.
pub fn mode_after(opener: &Opener, step: Result<()>) -> Result<Mode> {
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

/// [`Servers::list`] where a script reaches one slot only.
pub async fn list_by_slot(servers: &impl Servers, keys: &[Text]) -> Result<Vec<Value>> {
    let ask = |key: &Text| Servers::ask(servers, Step::new(key.clone(), Action::list()));
    try_join_all(keys.iter().map(ask)).await
}
