//! A failover behind a fixed address.

use super::*;

/// Opens a connection, which reaches a server with a new run id.
async fn open(connector: &Connector, listener: &TcpListener) -> (FailoverSignal, TcpStream) {
    let (opened, server) = tokio::join!(connector.open(|_, _| true), accept(listener, HANDSHAKE));
    (opened.unwrap().failover, server)
}

#[tokio::test]
async fn a_connection_to_a_new_server_ends_the_earlier_connections() {
    let (listener, connector) = listen().await;

    let (mut first, _old) = open(&connector, &listener).await;
    let (mut second, _new) = open(&connector, &listener).await;

    assert!(timeout(LIMIT, first.wait()).await.is_ok());
    assert!(timeout(Duration::ZERO, second.wait()).await.is_err());
}

#[tokio::test]
async fn a_restarted_node_is_detected_even_if_it_does_not_serve_the_probed_slot() {
    for error in ["CLUSTERDOWN for now", "MOVED 0 127.0.0.1:1", "ASK 0 127.0.0.1:1"] {
        let (listener, connector) = listen().await;
        connector.server().slot = Some(0);
        // A node also receives `CLUSTER SLOTS`, and two `INFO` after an error.
        for (run_id, reply, count) in [(1, None, HANDSHAKE + 1), (2, Some(error), HANDSHAKE + 3)] {
            let server = async {
                let mut server = accept(&listener, 0).await;
                serve_as(run_id, reply, &mut server, count).await;
                server
            };
            let both =
                timeout(LIMIT, async { tokio::join!(connector.open(|_, _| true), server) }).await;
            assert!(both.is_ok_and(|(opened, _server)| opened.is_ok()), "{error}");
        }

        assert!(timeout(Duration::ZERO, connector.failed_over.notified()).await.is_ok(), "{error}");
    }
}

#[tokio::test]
async fn a_connection_to_a_new_server_ends_the_subscription_on_the_old_one() {
    let (listener, connector) = listen().await;
    let _old = open(&connector, &listener).await;
    let (mut messages, _subscriber) = subscribe(&connector, &listener).await;

    let (mut failover, _new) = open(&connector, &listener).await;

    assert_eq!(timeout(LIMIT, messages.recv()).await, Ok(None));
    assert!(timeout(LIMIT, connector.failed_over.notified()).await.is_ok());
    assert!(timeout(Duration::ZERO, failover.wait()).await.is_err());
}

#[tokio::test]
async fn a_connection_whose_handshake_finishes_after_a_failover_is_opened_again() {
    let (listener, connector) = listen().await;
    let _first = open(&connector, &listener).await;
    let server = async {
        let mut former = accept(&listener, 0).await;
        let new = accept(&listener, HANDSHAKE).await;
        connector.failed_over.notified().await;
        serve(&mut former, HANDSHAKE).await;
        [new, accept(&listener, HANDSHAKE).await]
    };
    let open = || async { Box::pin(connector.open(|_, _| true)).await.unwrap() };

    let all = timeout(LIMIT, async { tokio::join!(biased; open(), open(), server) }).await;
    let (mut opened, _, _servers) = all.expect("it did not reconnect");

    assert!(timeout(Duration::ZERO, opened.failover.wait()).await.is_err());
}

#[tokio::test]
async fn of_two_first_connections_to_different_servers_only_one_stays_open() {
    for faster in [0, 1] {
        let (listener, connector) = listen().await;
        let is_open = Notify::new();
        let server = async {
            let mut both = [accept(&listener, 0).await, accept(&listener, 0).await];
            serve(&mut both[faster], HANDSHAKE).await;
            is_open.notified().await;
            serve(&mut both[1 - faster], HANDSHAKE).await;
            both
        };
        let open = || async {
            let opened = Box::pin(connector.open(|_, _| true)).await.unwrap();
            is_open.notify_one();
            opened.failover
        };

        let (first, second, _servers) = tokio::join!(open(), open(), server);

        let mut ended = 0;
        for mut failover in [first, second] {
            ended += usize::from(timeout(Duration::ZERO, failover.wait()).await.is_ok());
        }
        assert_eq!(ended, 1);
    }
}
