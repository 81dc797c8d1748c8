//! Questions that are asked over a connection of their own: those for steps may be stuck, or refuse them.

use redis::{Cmd, Pipeline, Value};
use tokio::time::sleep;

use super::{ALONE, Connector};
use crate::backend::redis::client::Client;
use crate::backend::redis::command::{reply, script};
use crate::backend::redis::handshake::auth;
use crate::backend::redis::pubsub::Subscriber;
use crate::backend::redis::sentinel::primary::{Candidate, FailoverSignal};
use crate::backend::redis::settings::Login;
use crate::error::{Cause, Error, Result};
use crate::key::Slot;

impl Connector {
    /// Opens a connection and subscribes on it to the messages for this process.
    pub async fn open_subscriber(&self) -> Result<(Subscriber, FailoverSignal)> {
        let subscribe = async |login| {
            let (client, left, _) = self.ask_as(login, None).await?;
            let mut subscriber = Subscriber::new(client, self.settings.command_timeout).await?;
            let channel = script::channel(&self.process);
            subscriber.subscribe(&channel).await?;
            Ok((subscriber, left))
        };
        let opened = self.attempt(subscribe).await;
        // A server that refuses only this connection (`maxclients`) is not down.
        if !self.server().is_connected {
            self.note(&opened);
        }
        opened
    }

    /// What the server says of itself. Asked over a connection of its own, so that a server that
    /// refuses our scripts answers, too.
    pub async fn describe(&self) -> Result<String> {
        let Some(mut text) = reply::info(self.query(redis::cmd("INFO")).await?) else {
            return Err(Error::Unknown(Cause::new("the reply to INFO was not a string")));
        };
        // An Active-Active database may say only when asked that it is one.
        let mut question = redis::cmd("INFO");
        question.arg("crdt");
        text.extend(self.query(question).await.ok().and_then(reply::info));
        // `INFO` lacks this setting, and managed services often refuse `CONFIG`.
        let query = redis::cmd("CONFIG").arg("GET").arg("appendfsync").clone();
        if text.contains("aof_enabled:1")
            && let Ok(Value::Array(mut pair)) = self.query(query).await
            && let Some(value) = pair.pop().and_then(reply::info)
        {
            text += &format!("\r\nappendfsync:{value}\r\n");
        }
        Ok(text)
    }

    /// Asks `question` over a connection of its own, and returns the reply.
    pub async fn query(&self, question: Cmd) -> Result<Value> {
        self.attempt(|login| self.ask_as(login, Some(question))).await.map(|(_, _, reply)| reply)
    }

    /// Whether the server answers over a new connection. There is only one at a time: a server that is
    /// slow must not be slowed down by all who wonder. Behind one address for a Cluster, only the node with this `slot` counts.
    pub async fn is_alive(&self, slot: Option<Slot>) -> bool {
        let _turn = self.probing.lock().await;
        // A server whose writes are paused for a failover answers a `PING`, and no script. A gateway may answer a script
        // without a key itself; but where there is no queue, the user may be refused that key at once.
        let question = match &*self.server() {
            server if server.capabilities.has_full_script() => {
                script::server_id(&self.process, server.slot.or(slot))
            }
            _ => script::no_op(),
        };
        let Err(error) = self.query(question).await else { return true };
        if error.redis_code().is_none() {
            // It may hang up at once, on whoever asks next, too.
            sleep(ALONE).await;
        }
        error.redis_code().is_some()
    }

    /// Opens a connection, asks `question` on it, and returns both the connection and the reply.
    async fn ask_as(
        &self,
        login: Option<Login>,
        question: Option<Cmd>,
    ) -> Result<(Client, FailoverSignal, Value)> {
        let mut then = Pipeline::new();
        if self.primary.uses_sentinel() {
            then.cmd("ROLE");
        }
        if let Some(question) = question {
            then.add_command(question);
        }
        let ask = async |found: &Candidate| {
            let mut client = self.connect(&found.endpoint).await?;
            let greeting = auth::authenticate(&mut client, login.as_ref(), then.clone());
            let replies = self.transport.handshake(&found.endpoint, greeting).await?;
            Ok::<_, Error>((client, replies.into_iter()))
        };
        let (found, (client, mut replies)) = loop {
            let found = self.primary.find().await?;
            if let Some(asked) = self.unless_replaced(&found, || ask(&found)).await {
                break (found, asked?);
            }
        };
        if self.primary.uses_sentinel() {
            auth::check_primary(&found.endpoint, replies.next())?;
        }
        let reply = replies.next().map(reply::or_unknown);
        Ok((client, self.stays_with(found), reply.unwrap_or(Ok(Value::Nil))?))
    }
}
