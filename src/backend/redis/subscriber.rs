//! A connection in subscriber mode, through the `redis` crate's [`PubSub`].
//!
//! Invariants:
//!
//! - A subscription has a dedicated connection, so a message can never be mistaken for a reply.
//! - A subscription that is idle for [`PING_INTERVAL`] is checked with `PING`.

use std::time::Duration;

use futures_util::StreamExt;
use redis::aio::PubSub;
use redis::{RedisError, Value};
use tokio::time::timeout;

use super::client::{Client, without_handshake};
use super::command::error_reply;
use super::connector::stream::SharedStream;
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
        let to_reply = |error: RedisError| Some(error.into_server_errors()?.first()?.1.clone());
        match self.pubsub.subscribe(channel).await.map_err(to_reply) {
            Ok(()) => Ok(()),
            Err(Some(reply)) => error_reply::or_unknown(Value::ServerError(reply)).map(drop),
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
