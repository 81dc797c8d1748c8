//! What is read from a link in place of its own thread, once that has ended.

use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{Direct, Phase, lose};
use crate::error::Cause;

/// How long a link waits for its last answers once its own thread has ended.
const LAST_ANSWERS: Duration = Duration::from_secs(1);

/// The most bytes of them that are read at once.
const ROOM: usize = 4096;

impl Direct {
    /// The link's own thread has ended. Reads in its place what is still to come, for a moment, and closes the
    /// link: a step that undoes something would be repeated over other connections if its answer were lost.
    pub async fn finish(self: Arc<Self>) {
        let stream = match &self.traffic().phase {
            Phase::Open(line) => line.socket.stream().ok(),
            _ => None,
        };
        if let Some(stream) = stream {
            let _ = timeout(LAST_ANSWERS, self.read_on(stream)).await;
        }
        lose(self.traffic(), Cause::new("the thread that asked has ended"));
    }

    async fn read_on(self: &Arc<Self>, mut stream: TcpStream) {
        let mut room = [0; ROOM];
        while !self.is_quiet()
            && let Ok(count @ 1..) = stream.read(&mut room).await
        {
            self.receive(&room[..count]);
        }
    }
}
