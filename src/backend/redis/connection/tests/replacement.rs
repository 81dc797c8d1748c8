//! The replacement of an idle connection.

use super::*;

/// Skips the time after which an idle connection is replaced.
async fn skip_idle_time() {
    pause();
    advance(Duration::from_secs(200)).await;
    resume();
}

/// A connection that is due for replacement, its listener, and the server's end of it. With an
/// `error`, the server has rejected the script of the handshake.
async fn idle_connection(error: Option<&str>) -> (Connection, TcpListener, TcpStream) {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let reply = connection.send(read());
    let mut server = accept(&listener, 0).await;
    // The first operation is followed by `INFO`.
    serve_as(1, error, &mut server, HANDSHAKE + 2).await;
    reply.await.unwrap();
    // The time passes only once the reply to `INFO` has been received too.
    exchange(&connection, &mut server).await;
    skip_idle_time().await;
    (connection, listener, server)
}

/// An operation that a replica executes too.
fn read() -> Operation {
    Operation::new("k".into(), Action::Read)
}

/// Sends an operation, and asserts that `server` receives it and that its reply arrives.
async fn exchange(connection: &Connection, server: &mut TcpStream) {
    let reply = connection.send(read());
    timeout(LIMIT, serve(server, 1)).await.expect("the operation did not arrive");
    assert_eq!(reply.await, Ok(Value::Int(1)));
}

/// Rejects the first commands of a handshake with a permanent error.
async fn refuse(mut server: TcpStream) {
    receive(&mut server, 2).await;
    server.write_all(&b"-NOAUTH Authentication required.\r\n".repeat(2)).await.unwrap();
}

/// A connection that was kept because its replacement was refused. See [`idle_connection`].
async fn kept_connection() -> (Connection, TcpListener, TcpStream) {
    let (connection, listener, mut old) = idle_connection(None).await;
    let refusal = async { refuse(accept(&listener, 0).await).await };
    tokio::join!(exchange(&connection, &mut old), refusal);
    (connection, listener, old)
}

async fn assert_is_refused(reply: impl Future<Output = Result<Value>>) {
    let reply = reply.await;
    assert!(reply.as_ref().is_err_and(Error::is_auth_failure), "{reply:?}");
}

#[tokio::test]
async fn an_idle_connection_is_closed_once_its_replacement_is_open() {
    let (connection, listener, old) = idle_connection(None).await;

    let reply = connection.send(read());
    let _new = accept(&listener, HANDSHAKE + 1).await;

    assert_eq!(reply.await, Ok(Value::Int(1)));
    assert_ends(old).await;
}

#[tokio::test]
async fn an_idle_connection_is_replaced_despite_one_transient_failure() {
    let (connection, listener, old) = idle_connection(None).await;

    let reply = connection.send(read());
    drop(accept(&listener, 0).await);
    let new = timeout(LIMIT, accept(&listener, HANDSHAKE + 1)).await;

    assert!(new.is_ok(), "there was no second attempt");
    assert_eq!(reply.await, Ok(Value::Int(1)));
    assert_ends(old).await;
}

#[tokio::test]
async fn a_kept_connection_is_replaced_only_after_another_idle_time() {
    let (connection, listener, mut old) = kept_connection().await;

    // Another attempt would get no reply from the listener.
    exchange(&connection, &mut old).await;
    skip_idle_time().await;
    let _reply = connection.send(read());

    assert!(timeout(LIMIT, listener.accept()).await.is_ok());
    assert!(old.try_read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock));
}

#[tokio::test]
async fn a_failover_ends_a_kept_connection() {
    let (connection, _listener, old) = kept_connection().await;

    connection.connector().primary.suspect_failover();

    assert_ends(old).await;
}

#[tokio::test]
async fn an_idle_connection_is_not_kept_after_a_failover_during_the_attempt() {
    let (connection, listener, old) = idle_connection(None).await;
    let reply = connection.send(read());
    let new = accept(&listener, 0).await;

    connection.connector().primary.suspect_failover();
    refuse(new).await;

    assert_is_refused(reply).await;
    assert_ends(old).await;
}

#[tokio::test]
async fn an_idle_connection_is_not_kept_if_the_server_has_closed_it() {
    let (connection, listener, old) = idle_connection(None).await;
    let reply = connection.send(read());
    let new = accept(&listener, 0).await;

    drop(old);
    refuse(new).await;

    assert_is_refused(reply).await;
}

#[tokio::test]
async fn an_idle_connection_to_a_replica_is_not_kept() {
    let (connection, listener, old) = idle_connection(Some("READONLY it is a replica")).await;

    let reply = connection.send(read());
    refuse(accept(&listener, 0).await).await;

    assert_is_refused(reply).await;
    assert_ends(old).await;
}
