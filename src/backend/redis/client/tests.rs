//! What this project relies on in the `redis` crate.

use std::io;
use std::pin::Pin;
use std::time::Duration;

use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, duplex,
};
use tokio::task::coop::consume_budget;
use tokio::time::timeout;

use super::*;
use crate::backend::redis::testing::Commands;
use crate::error::{Cause, Error};

async fn connect(capacity: usize) -> (Client, DuplexStream) {
    let (stream, server) = duplex(capacity);
    (Client::new(Box::new(stream)).await.unwrap(), server)
}

/// The client's result when the server replies to a command with `bytes`.
async fn reply_to(bytes: &[u8]) -> Option<Result<Value>> {
    let (mut client, mut server) = connect(1024).await;
    client.send(redis::cmd("PING"));
    assert!(client.receive().now_or_never().is_none());
    server.write_all(bytes).await.unwrap();
    client.receive().now_or_never()
}

#[tokio::test]
async fn commands_keep_their_order_under_load() {
    const COUNT: i64 = 5000;
    let (mut client, mut server) = connect(256).await;
    let echo = tokio::spawn(async move {
        let (mut commands, mut received) = (Commands::default(), Vec::new());
        while server.read_buf(&mut commands.0).await.unwrap() > 0 {
            while let Some(command) = commands.pop() {
                server.write_all(format!(":{}\r\n", command[1]).as_bytes()).await.unwrap();
                received.push(command[1].parse::<i64>().unwrap());
            }
        }
        received
    });

    for number in 0..COUNT {
        client.send(redis::cmd("ECHO").arg(number).clone());
        // Uses up the task's cooperative budget again and again, and lets it be refilled.
        if number % 200 == 0 {
            consume_budget().await;
        }
    }
    for number in 0..COUNT {
        assert_eq!(client.receive().await, Ok(Value::Int(number)));
    }

    drop(client);
    assert_eq!(echo.await.unwrap(), Vec::from_iter(0..COUNT));
}

#[tokio::test]
async fn the_crate_sends_no_handshake_of_its_own() {
    let (mut client, mut server) = connect(1024).await;
    client.send(redis::cmd("PING"));
    assert!(client.receive().now_or_never().is_none());
    drop(client);

    let mut sent = String::new();
    server.read_to_string(&mut sent).await.unwrap();

    assert_eq!(sent, "*1\r\n$4\r\nPING\r\n");
}

#[tokio::test(start_paused = true)]
async fn the_crate_applies_no_response_timeout() {
    let (mut client, _server) = connect(1024).await;
    client.send(redis::cmd("PING"));

    assert!(timeout(Duration::from_secs(3600), client.receive()).await.is_err());
}

#[tokio::test]
async fn replies_are_read_while_writing_is_blocked() {
    let (mut client, mut server) = connect(64).await;
    client.send(redis::cmd("PING"));
    client.send(redis::cmd("ECHO").arg("x".repeat(100_000)).clone());
    assert!(client.receive().now_or_never().is_none());

    server.write_all(b":1\r\n").await.unwrap();

    assert_eq!(client.receive().now_or_never(), Some(Ok(Value::Int(1))));
}

#[tokio::test]
async fn a_closed_connection_is_detected_while_idle() {
    let (mut client, server) = connect(1024).await;

    drop(server);

    assert_eq!(client.receive().await, Err(Error::Unreachable(Cause::closed_by_server())));
}

#[tokio::test]
async fn a_command_on_a_closed_connection_fails() {
    let (mut client, server) = connect(1024).await;
    drop(server);
    assert!(client.receive().await.is_err());

    client.send(redis::cmd("PING"));

    assert_eq!(client.receive().await, Err(Error::Unreachable(Cause::closed_by_server())));
}

#[tokio::test]
async fn an_invalid_reply_ends_the_connection() {
    // The crate also rejects an error message that is cut inside a UTF-8 character. Redis can cut one when it
    // echoes the arguments of an unknown command.
    let cut = b"-ERR unknown command, with args beginning with: 'caf\xC3'\r\n";
    for invalid in [&b"HTTP/1.1 400\r\n"[..], b":one\r\n", b"$x\r\n", b"$1\r\nabcd", cut] {
        let reply = reply_to(invalid).await;

        assert!(matches!(reply, Some(Err(Error::NotRedis(_)))), "{reply:?}");
    }
}

#[tokio::test]
async fn an_announced_length_allocates_no_memory() {
    assert_eq!(reply_to(b"*4294967295\r\n:1\r\n").await, None);
    assert_eq!(reply_to(b"$1099511627776\r\nabc").await, None);
}

/// A stream on which every write fails, while reading still works. Like rustls at the record limit
/// of TLS 1.2, it has an alert buffered, which only a flush sends.
struct WriteFails {
    stream: DuplexStream,
    alert: &'static [u8],
}

impl Stream for WriteFails {}

impl AsyncRead for WriteFails {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for WriteFails {
    fn poll_write(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.alert = b"close_notify";
        Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let alert = std::mem::take(&mut self.alert);
        Pin::new(&mut self.stream).poll_write(context, alert).map_ok(drop)
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

/// A client whose first command could not be written, and the server's end of its connection.
async fn after_write_error() -> (Client, DuplexStream) {
    let (stream, server) = duplex(1024);
    let mut client = Client::new(Box::new(WriteFails { stream, alert: b"" })).await.unwrap();
    client.send(redis::cmd("PING"));
    assert!(client.receive().now_or_never().is_none());
    (client, server)
}

#[tokio::test]
async fn a_buffered_alert_is_sent_after_a_write_error() {
    let (_client, mut server) = after_write_error().await;

    let mut received = Vec::new();
    server.read_buf(&mut received).now_or_never();

    assert_eq!(received, b"close_notify");
}

#[tokio::test]
async fn the_last_reply_is_read_after_a_write_error_and_then_that_error_is_reported() {
    let (mut client, mut server) = after_write_error().await;

    server.write_all(b"-DENIED protected mode\r\n").await.unwrap();
    drop(server);

    assert!(matches!(client.receive().await, Ok(Value::ServerError(_))));
    let error = client.receive().await.unwrap_err();
    assert!(matches!(error, Error::Unreachable(Cause { code: Some("EPIPE"), .. })), "{error:?}");
}
