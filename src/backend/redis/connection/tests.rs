//! Connections to a fake server on a real socket.

mod failover;
mod outages;
mod replacement;

use std::future::pending;
use std::io::ErrorKind;

use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::time::{advance, pause, resume, sleep, timeout};

use super::*;
use crate::backend::redis::command::operation::Action;
use crate::backend::redis::handshake::server::Topic;
use crate::backend::redis::pubsub;
use crate::backend::redis::settings::Endpoint;
use crate::backend::redis::testing::{Commands, LIMIT, acquire, release, settings};
use crate::backend::{Messages, Waiter};

/// The commands of a handshake: `CLIENT SETNAME`, two `SCRIPT EXISTS`, two `SCRIPT LOAD`, the capability
/// probe and the query for the run id.
const HANDSHAKE: usize = 7;

/// A listener, and a connector for its address.
async fn listen() -> (TcpListener, Arc<Connector>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let endpoint = Endpoint::Tcp { host: "127.0.0.1".into(), port, family: None };
    (listener, Arc::new(Connector::new(settings(endpoint)).unwrap()))
}

/// Accepts a connection and replies to `count` commands.
async fn accept(listener: &TcpListener, count: usize) -> TcpStream {
    let (mut stream, _) = listener.accept().await.unwrap();
    serve(&mut stream, count).await;
    stream
}

/// Replies to `count` commands. Each connection gets a different run id.
async fn serve(stream: &mut TcpStream, count: usize) {
    let run_id = stream.peer_addr().unwrap().port();
    serve_as(run_id, None, stream, count).await;
}

/// Like [`serve`], with this run id. With an `error`, only `INFO` reveals it, and the script fails.
async fn serve_as(run_id: u16, error: Option<&str>, stream: &mut TcpStream, count: usize) {
    let info = format!("run_id:{run_id}");
    let info = format!("${}\r\n{info}\r\n", info.len());
    let error = error.map(|error| format!("-{error}\r\n"));
    let mut commands = Commands::default();
    for _ in 0..count {
        let command = loop {
            match commands.pop() {
                Some(command) => break command,
                None => assert!(stream.read_buf(&mut commands.0).await.unwrap() > 0),
            }
        };
        let reply = match &*command[0] {
            "SUBSCRIBE" => "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n",
            "INFO" => &info,
            "EVAL" if command[1] == include_str!("../lua/server_id.lua") => {
                error.as_ref().unwrap_or(&info)
            }
            _ => ":1\r\n",
        };
        stream.write_all(reply.as_bytes()).await.unwrap();
    }
}

/// Reads `count` commands without replying.
async fn receive(stream: &mut TcpStream, count: usize) {
    let mut commands = Commands::default();
    for _ in 0..count {
        while commands.pop().is_none() {
            assert!(stream.read_buf(&mut commands.0).await.unwrap() > 0);
        }
    }
}

/// Asserts that the connection ends without a further command.
async fn assert_ends(mut server: TcpStream) {
    let end = timeout(LIMIT, server.read(&mut [0])).await;
    assert!(matches!(end, Ok(Ok(0) | Err(_))), "the connection is still in use: {end:?}");
}

/// A subscription, and the server's end of its connection.
async fn subscribe(connector: &Arc<Connector>, listener: &TcpListener) -> (Messages, TcpStream) {
    // `CLIENT SETNAME` and `SUBSCRIBE`.
    let (messages, server) =
        tokio::join!(pubsub::subscribe(connector.clone()), accept(listener, 2));
    (messages.unwrap(), server)
}

#[tokio::test]
async fn unsent_commands_are_discarded_when_a_connection_fails() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);

    // More than the kernel buffers for a server that does not read.
    let reply = connection.send(release(&"k".repeat(32 << 20)));
    let (reply, mut server) = tokio::join!(reply, accept(&listener, HANDSHAKE));

    assert!(matches!(reply, Err(Error::Unknown(_))), "{reply:?}");
    let end = server.read_to_end(&mut Vec::new()).await.map_err(|error| error.kind());
    assert_eq!(end, Err(ErrorKind::ConnectionReset));
}

#[tokio::test]
async fn a_dropped_connection_closes_after_the_last_reply() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let reply = connection.send(release("k"));
    let mut server = accept(&listener, HANDSHAKE).await;

    drop(connection);
    // The operation and `INFO`.
    serve(&mut server, 2).await;

    assert_eq!(reply.await, Ok(Value::Int(1)));
    assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
}

#[tokio::test]
async fn operations_reach_the_server_in_order_under_load() {
    const COUNT: usize = 3000;
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    // Each of these is a command of its own.
    let echo = |number| {
        Operation::new("k".into(), Action::Command(redis::cmd("ECHO").arg(number).clone()))
    };
    let replies: Vec<_> = (0..COUNT).map(|number| connection.send(echo(number))).collect();

    let mut server = accept(&listener, HANDSHAKE).await;
    let (mut commands, mut received) = (Commands::default(), Vec::new());
    while received.len() < COUNT {
        assert!(server.read_buf(&mut commands.0).await.unwrap() > 0);
        let mut output = String::new();
        while let Some(command) = commands.pop() {
            let number = command.get(1).map(|number| number.parse::<usize>().unwrap());
            received.extend(number);
            output += &format!(":{}\r\n", number.unwrap_or_default());
        }
        server.write_all(output.as_bytes()).await.unwrap();
    }

    assert_eq!(received, Vec::from_iter(0..COUNT));
    let expected = Vec::from_iter((0..COUNT as i64).map(|number| Ok(Value::Int(number))));
    assert_eq!(join_all(replies).await, expected);
}

#[tokio::test]
async fn a_subscription_ends_when_the_command_server_counts_no_subscriber() {
    let (listener, connector) = listen().await;
    let (mut messages, _server) = subscribe(&connector, &listener).await;
    // Another connection has found a Cluster behind the address.
    connector.server().is_sharded = true;

    let heartbeat = Action::Heartbeat { first: Waiter::with_id("a".into(), LIMIT), delay: LIMIT };
    for (topic, _) in connector.due_checks(&[Pending::new(Operation::new("k".into(), heartbeat)).0])
    {
        connector.record_check(topic, Value::Int(0));
    }

    assert_eq!(timeout(LIMIT, messages.recv()).await, Ok(None));
}

#[tokio::test]
async fn a_missing_subscriber_closes_the_connection_only_after_the_last_reply() {
    let (listener, connector) = listen().await;
    let (mut messages, _subscriber) = subscribe(&connector, &listener).await;
    let connection = Connection::new(connector);
    let heartbeat = Action::Heartbeat { first: Waiter::with_id("a".into(), LIMIT), delay: LIMIT };
    let _heartbeat = connection.send(Operation::new("k".into(), heartbeat));
    let mut server = accept(&listener, HANDSHAKE).await;
    // The heartbeat, the check for version 2, the subscriber count and `INFO`.
    receive(&mut server, 4).await;
    let released = connection.send(release("k"));
    receive(&mut server, 1).await;

    server.write_all(b":1\r\n:1\r\n:0\r\n:1\r\n").await.unwrap();
    assert_eq!(timeout(LIMIT, messages.recv()).await, Ok(None));
    let _ = server.write_all(b":1\r\n").await;

    assert_eq!(released.await, Ok(Value::Int(1)));
    assert_ends(server).await;
}

#[tokio::test]
async fn a_subscriber_count_for_an_earlier_subscription_suggests_no_failover() {
    let (_listener, connector) = listen().await;
    let earlier = connector.server().subscribed().unwrap();
    let _later = connector.server().subscribed().unwrap();

    assert!(!connector.record_check(Topic::Subscribers(earlier), Value::Int(0)));
}

#[tokio::test]
async fn a_subscription_detects_a_silent_server_within_seconds() {
    let (listener, connector) = listen().await;
    let (mut messages, _server) = subscribe(&connector, &listener).await;
    pause();

    assert_eq!(timeout(Duration::from_secs(10), messages.recv()).await, Ok(None));
}

#[tokio::test]
async fn a_reply_that_arrives_while_the_process_is_stopped_does_not_time_out() {
    let (listener, connector) = listen().await;
    let connection = Arc::new(Connection::new(connector));
    // The first operation is followed by `INFO`.
    let (_, mut server) =
        tokio::join!(connection.send(release("k")), accept(&listener, HANDSHAKE + 2));
    sleep(2 * TIMEOUT_CHECK_INTERVAL).await;

    let reply = connection.send(release("k"));
    let sender = connection.clone();
    // This task runs directly after the connection's task, before the runtime polls for I/O.
    let stop = tokio::spawn(async move {
        server.write_all(b":1\r\n").now_or_never().unwrap().unwrap();
        pause();
        advance(LIMIT).now_or_never();
        resume();
        (server, sender.send(release("wakes the connection's task")))
    });

    assert_eq!(reply.await, Ok(Value::Int(1)));
    drop(stop);
}

#[tokio::test]
async fn a_probe_that_started_for_an_earlier_command_does_not_fail_a_slow_connection() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let slow_server = async {
        let mut server = accept(&listener, HANDSHAKE).await;
        let replies = async {
            // The first operation is followed by `INFO`.
            for commands in [2, 1] {
                server.readable().await.unwrap();
                sleep(Duration::from_millis(600)).await;
                serve(&mut server, commands).await;
            }
        };
        // The probe finishes when the second operation is late, too.
        let replies_to_probe = async {
            let (mut probe, _) = listener.accept().await.unwrap();
            while let Ok(1..) = probe.read(&mut [0; 4096]).await {
                sleep(Duration::from_millis(325)).await;
                let _ = probe.write_all(b":1\r\n").await;
            }
            pending::<()>().await
        };
        select! {
            () = replies => {}
            () = replies_to_probe => {}
        }
    };
    let operations = async {
        connection.send(release("k")).await.unwrap();
        connection.send(release("k")).await
    };

    let (reply, ()) = tokio::join!(operations, slow_server);

    assert_eq!(reply, Ok(Value::Int(1)));
}
