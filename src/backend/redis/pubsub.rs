//! Pub/Sub through the `redis` crate's [`PubSub`].
//!
//! Invariants:
//!
//! - A subscription has a dedicated connection, so a message can never be mistaken for a reply.
//! - A subscription that is idle for [`PING_INTERVAL`] is checked with `PING`.
//!
//! A script that hands off a lock counts the receivers of its message, and skips a waiter whose
//! process is not subscribed. Redis also replicates what a script publishes, and after a failover a
//! process may still be subscribed on a replica. So the script turns off replication for that
//! message (see `lua/queue/queue.lua`), and a server that cannot do so is used in polling mode.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use redis::aio::PubSub;
use redis::{RedisError, Value};
use tokio::select;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::timeout;

use super::client::{Client, without_handshake};
use super::command::reply;
use super::connector::Connector;
use super::connector::stream::SharedStream;
use crate::backend::Messages;
use crate::error::Result;

/// How long a subscription may be silent before it is checked. Until a dead one is detected, the waiters'
/// heartbeats make up for lost messages.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// A connection in subscriber mode. Dropping it closes the connection.
pub struct Subscriber {
    pubsub: PubSub,
    stream: SharedStream,
    ping_timeout: Duration,
}

impl Subscriber {
    /// Takes over the connection of `client`, which has finished its handshake.
    pub async fn new(client: Client, ping_timeout: Duration) -> Result<Self> {
        let stream = client.into_stream();
        let pubsub =
            PubSub::new(&without_handshake(), stream.clone()).await.map_err(|_| stream.error())?;
        Ok(Subscriber { pubsub, stream, ping_timeout })
    }

    /// Subscribes to `channel` and waits for the confirmation.
    pub async fn subscribe(&mut self, channel: &str) -> Result<()> {
        let error_reply = |error: RedisError| Some(error.into_server_errors()?.first()?.1.clone());
        match self.pubsub.subscribe(channel).await.map_err(error_reply) {
            Ok(()) => Ok(()),
            Err(Some(reply)) => reply::or_unknown(Value::ServerError(reply)).map(drop),
            Err(None) => Err(self.stream.error()),
        }
    }

    /// The payload of the next message, or `None` once the connection is lost. Cancel-safe.
    pub async fn next(&mut self) -> Option<Vec<u8>> {
        loop {
            if let Ok(message) = timeout(PING_INTERVAL, self.pubsub.on_message().next()).await {
                return Some(message?.get_payload_bytes().to_vec());
            }
            // An error reply also proves that the server is alive.
            let _ = timeout(self.ping_timeout, self.pubsub.ping::<Value>()).await.ok()?;
        }
    }
}

/// Subscribes to the channel of this process. The messages end when the connection does, or when the server
/// is no longer the primary. Dropping the receiver closes the connection.
pub async fn subscribe(connector: Arc<Connector>) -> Result<Messages> {
    connector.server().check_publish()?;
    let (mut subscriber, mut failover) = connector.open_subscriber().await?;
    let is_useless = connector.server().subscribed()?;
    let (sender, messages) = unbounded_channel();
    tokio::spawn(async move {
        let forward = async {
            while let Some(payload) = subscriber.next().await {
                if let Some(message) = reply::message(&payload) {
                    let _ = sender.send(message);
                }
            }
        };
        // Only the first branch is an outage. In the others, we end the subscription ourselves.
        select! {
            () = forward => connector.reachability.set_unreachable("the Pub/Sub connection was lost"),
            () = failover.wait() => {}
            () = is_useless.notified() => {}
            () = sender.closed() => {}
        }
    });
    Ok(messages)
}
