//! A network that silently drops packets.

use super::*;

#[tokio::test]
async fn a_second_connection_attempt_starts_while_the_first_is_silent() {
    let (listener, connector) = listen().await;
    let server = async { (accept(&listener, 0).await, accept(&listener, HANDSHAKE).await) };

    let both = async { tokio::join!(connector.open(|_, _| true), server) };
    let (opened, _streams) = timeout(LIMIT, both).await.unwrap();

    assert!(opened.is_ok(), "{:?}", opened.err());
}

#[tokio::test]
async fn a_server_that_has_accepted_a_connection_may_exceed_the_attempt_timeout() {
    let (listener, connector) = listen().await;
    let server = async {
        let mut server = accept(&listener, 0).await;
        sleep(connector.settings.attempt_timeout() + Duration::from_millis(100)).await;
        serve(&mut server, HANDSHAKE).await;
        server
    };

    let (opened, _server) = tokio::join!(connector.open(|_, _| true), server);

    assert!(opened.is_ok(), "{:?}", opened.err());
}

#[tokio::test]
async fn an_operation_that_arrives_during_a_connection_attempt_gets_its_full_time() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let first = connection.send(release("k"));
    let _silent = accept(&listener, 0).await;
    sleep(Duration::from_secs(1)).await;
    let mut second = pin!(connection.send(release("k")));

    let reply = select! {
        reply = first => reply,
        _ = &mut second => panic!("the second operation failed before the first"),
    };

    assert!(matches!(reply, Err(Error::Unreachable(_))), "{reply:?}");
    assert!(matches!(second.await, Err(Error::Unreachable(_))));
}

#[tokio::test]
async fn probes_are_rate_limited_if_the_server_closes_each_new_connection() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let mut probes = 0;
    let server = async {
        let _silent = accept(&listener, HANDSHAKE).await;
        loop {
            accept(&listener, 0).await;
            probes += 1;
        }
    };

    let reply = select! {
        reply = connection.send(release("k")) => reply,
        () = server => unreachable!(),
    };

    assert!(matches!(reply, Err(Error::Unknown(_))), "{reply:?}");
    assert!((1..=3).contains(&probes), "{probes} probes in half a second");
}

#[tokio::test]
async fn an_acquire_fails_with_the_release_before_it_so_that_it_cannot_overtake_the_retry() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let released = connection.send(release("k"));
    let _silent = accept(&listener, 0).await;
    sleep(Duration::from_secs(1)).await;
    let acquired = connection.send(acquire("k"));

    assert!(matches!(released.await, Err(Error::Unreachable(_))));

    let reply = timeout(Duration::ZERO, acquired).await;
    assert!(matches!(reply, Ok(Err(Error::Unreachable(_)))), "{reply:?}");
}

#[tokio::test]
async fn a_slow_handshake_outlasts_the_connect_timeout_while_operations_fail_on_time() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let (first, mut server) = (connection.send(release("k")), accept(&listener, 0).await);
    receive(&mut server, 2).await;
    pause();

    assert!(matches!(first.await, Err(Error::Unreachable(_))));
    sleep(2 * LIMIT).await;
    let during = timeout(LIMIT / 10, connection.send(release("k"))).await;
    resume();
    server.write_all(b":1\r\n:1\r\n").await.unwrap();
    serve(&mut server, HANDSHAKE - 2).await;
    while !connection.is_open() {
        tokio::task::yield_now().await;
    }
    let (after, ()) = tokio::join!(connection.send(release("k")), serve(&mut server, 1));

    assert!(matches!(during, Ok(Err(Error::Unreachable(_)))), "{during:?}");
    assert_eq!(after, Ok(Value::Int(1)));
}

#[tokio::test]
async fn a_slow_handshake_ends_with_its_connection() {
    let (listener, connector) = listen().await;
    let connection = Connection::new(connector);
    let (reply, mut server) = (connection.send(release("k")), accept(&listener, 0).await);
    assert!(reply.await.is_err());

    drop(connection);

    assert!(timeout(4 * LIMIT, server.read_to_end(&mut Vec::new())).await.is_ok());
}

#[tokio::test]
async fn a_subscription_without_a_reply_fails_after_the_connect_timeout() {
    let (listener, connector) = listen().await;
    let subscribing = tokio::spawn(pubsub::subscribe(connector));
    let mut server = accept(&listener, 1).await;
    receive(&mut server, 1).await;
    pause();

    let subscribed = timeout(2 * LIMIT, subscribing).await.unwrap().unwrap();

    assert!(subscribed.is_err_and(|error| error.is_timeout()));
}
