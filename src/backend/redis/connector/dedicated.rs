//! Subscriptions, queries and liveness probes, each on a dedicated connection.

use std::time::Duration;

use redis::{Cmd, Pipeline, Value};
use tokio::time::{sleep, timeout};

use super::{Attempt, Connector, HEDGE_DELAY, MAX_HANDSHAKE_TIME};
use crate::backend::redis::client::Client;
use crate::backend::redis::command::{error_reply, proxy, reply, script};
use crate::backend::redis::handshake::{auth, name};
use crate::backend::redis::sentinel::primary::{Candidate, FailoverSignal};
use crate::backend::redis::settings::Login;
use crate::backend::redis::subscriber::Subscriber;
use crate::error::{Cause, Error, Result};
use crate::key::Slot;

impl Connector {
    /// Opens a connection and subscribes to the channel of this process.
    pub async fn open_subscriber(&self) -> Result<(Subscriber, FailoverSignal)> {
        let attempt = &Attempt::default();
        let subscribe = |login| async move {
            let (client, failover, _) = self.query_as(login, attempt, None).await?;
            let mut subscriber = Subscriber::new(client, self.settings.command_timeout).await?;
            let channel = script::channel(&self.process);
            let limit = self.settings.connect_timeout.max(self.transport.handshake_backoff());
            let subscribed = timeout(limit, subscriber.subscribe(&channel)).await;
            subscribed.map_err(|_| self.timeout_error())??;
            Ok((subscriber, failover))
        };
        let opened = self.attempt(MAX_HANDSHAKE_TIME, attempt, subscribe).await;
        // A server that refuses only this connection (`maxclients`) is not down.
        if !self.server().is_connected {
            self.record_reachability(&opened);
        }
        opened
    }

    /// The server's `INFO`. It uses a dedicated connection, so that it also works on a server that
    /// rejects our scripts.
    pub async fn describe(&self) -> Result<String> {
        let Some(mut text) = reply::info(self.query(redis::cmd("INFO")).await?) else {
            return Err(Error::Unknown(Cause::new("the reply to INFO was not a string")));
        };
        // An Active-Active database may identify itself only in this section.
        let mut command = redis::cmd("INFO");
        command.arg("crdt");
        text.extend(self.query(command).await.ok().and_then(reply::info));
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

    /// The server's `CLIENT LIST`, or an empty string if one attempt does not get it. It uses a
    /// dedicated connection, because a proxy may disconnect on this command.
    pub async fn client_list(&self) -> String {
        let query = self.query(redis::cmd("CLIENT").arg("LIST").clone());
        let reply = timeout(self.settings.attempt_timeout(), query).await;
        reply.ok().and_then(Result::ok).and_then(reply::info).unwrap_or_default()
    }

    /// Sends `command` on a dedicated connection and returns the reply. The command connection may
    /// be stuck, or its handshake may be rejected.
    pub async fn query(&self, command: Cmd) -> Result<Value> {
        error_reply::or_unknown(self.query_raw(command).await?)
    }

    /// Like [`query`](Self::query), but an error reply to `command` is a value. `Err` means that the
    /// connection or its login has failed.
    async fn query_raw(&self, command: Cmd) -> Result<Value> {
        let attempt = &Attempt::default();
        let send = |login| self.query_as(login, attempt, Some(command.clone()));
        self.attempt(Duration::ZERO, attempt, send).await.map(|(_, _, reply)| reply)
    }

    /// Whether the server replies to a script on a new connection. A refused login proves nothing,
    /// because a server that has paused writes refuses it too.
    ///
    /// Probes run one at a time, so that they do not add load to a slow server. For a Cluster behind
    /// one address, the node that owns `slot` is probed.
    pub async fn is_alive(&self, slot: Option<Slot>) -> bool {
        let _turn = self.probing.lock().await;
        // A server that has paused writes for a failover replies to `PING` but not to a script. A
        // proxy may reply to a keyless script itself, so the probe uses a key. In polling mode it
        // does not, because the ACL may reject that key immediately.
        let command = match &*self.server() {
            server if server.capabilities.has_full_script() => {
                script::server_id(&self.process, server.slot.or(slot))
            }
            _ => script::no_op(),
        };
        let reply = self.query_raw(command).await;
        let is_alive = reply.is_ok_and(|reply| proxy::failure(&reply).is_none());
        if !is_alive {
            // Rate-limit the probes: the server may refuse every new connection immediately.
            sleep(HEDGE_DELAY).await;
        }
        is_alive
    }

    /// Opens a connection, sends `command` if there is one, and returns the connection and the
    /// reply, which may be an error reply.
    async fn query_as(
        &self,
        login: Option<Login>,
        attempt: &Attempt,
        command: Option<Cmd>,
    ) -> Result<(Client, FailoverSignal, Value)> {
        let mut commands = Pipeline::new();
        if self.primary.uses_sentinel() {
            commands.cmd("ROLE");
        }
        if let Some(command) = command {
            commands.add_command(command);
        }
        let name = name::of(&self.process);
        let send = async |candidate: &Candidate| {
            let mut client = self.connect(&candidate.endpoint, attempt).await?;
            let handshake = auth::authenticate(&mut client, login.as_ref(), &name, &commands);
            let replies = self.transport.handshake(&candidate.endpoint, handshake).await?;
            Ok::<_, Error>((client, replies.into_iter()))
        };
        let (candidate, (client, mut replies)) = loop {
            let candidate = self.primary.find().await?;
            if let Some(result) =
                self.unless_replaced(&candidate, attempt, || send(&candidate)).await
            {
                break (candidate, result?);
            }
        };
        if self.primary.uses_sentinel() {
            auth::check_primary(&candidate.endpoint, replies.next())?;
        }
        Ok((client, self.confirm_primary(candidate), replies.next().unwrap_or(Value::Nil)))
    }
}
