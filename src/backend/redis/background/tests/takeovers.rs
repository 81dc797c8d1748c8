//! Another server takes over behind a fixed address.

use super::*;

#[tokio::test]
async fn a_connection_that_reaches_another_server_ends_those_that_were_opened_before() {
    let (listener, opener) = opener().await;
    let open = async || {
        let serves = async {
            let (mut server, _) = listener.accept().await.unwrap();
            serve(&mut server, GREETING - 1).await;
            server
        };
        let (opened, server) = tokio::join!(opener.open(false, |_, _| {}), serves);
        (opened.unwrap().left, server)
    };

    let (mut first, _old) = open().await;
    let (mut second, _new) = open().await;

    assert!(timeout(LIMIT, first.until()).await.is_ok());
    assert!(timeout(Duration::ZERO, second.until()).await.is_err());
}

#[tokio::test]
async fn a_node_that_was_started_again_is_noticed_though_it_does_not_serve_the_slot_it_is_asked_for()
 {
    for refusal in ["CLUSTERDOWN for now", "MOVED 0 127.0.0.1:1", "ASK 0 127.0.0.1:1"] {
        let (listener, opener) = opener().await;
        opener.server().slot = Some(0);
        for (run, refuses, count) in [(1, None, GREETING), (2, Some(refusal), GREETING + 2)] {
            let greets = async {
                let (mut server, _) = listener.accept().await.unwrap();
                serve_unless(refuses, run, &mut server, count).await;
                server
            };
            let both = async { tokio::join!(opener.open(false, |_, _| {}), greets) };
            let both = timeout(LIMIT, both).await;
            assert!(both.is_ok_and(|(opened, _server)| opened.is_ok()), "{refusal}");
        }

        assert!(timeout(Duration::ZERO, opener.moved.notified()).await.is_ok(), "{refusal}");
    }
}

#[tokio::test]
async fn who_uses_two_servers_behind_one_address_leaves_the_first_once_the_second_is_met() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let background = connection(&listener);
    let (mut messages, _old) = subscribed(&background, &listener).await;
    let greets = async {
        let (mut server, _) = listener.accept().await.unwrap();
        // It is asked which run it is.
        serve(&mut server, GREETING - 1).await;
        server
    };

    let (opened, _new) = tokio::join!(background.opener.open(false, |_, _| {}), greets);

    assert_eq!(timeout(LIMIT, messages.recv()).await, Ok(None), "the first is still heard");
    assert!(timeout(LIMIT, background.opener.moved.notified()).await.is_ok());
    assert!(timeout(Duration::ZERO, opened.unwrap().left.until()).await.is_err());
}

#[tokio::test]
async fn nothing_is_sent_to_a_server_that_greets_only_once_another_has_taken_over() {
    let (listener, opener) = opener().await;
    let serves = async {
        let (mut first, _) = listener.accept().await.unwrap();
        serve(&mut first, GREETING - 1).await;
        let (mut former, _) = listener.accept().await.unwrap();
        let (mut new, _) = listener.accept().await.unwrap();
        serve(&mut new, GREETING - 1).await;
        opener.moved.notified().await;
        serve(&mut former, GREETING - 1).await;
        let (mut next, _) = listener.accept().await.unwrap();
        serve(&mut next, GREETING - 1).await;
        [first, new, next]
    };
    let open = || async { Box::pin(opener.open(false, |_, _| {})).await.unwrap() };
    let opens = async {
        open().await;
        tokio::join!(open(), open()).0
    };

    let both = timeout(LIMIT, async { tokio::join!(opens, serves) }).await;
    let (mut opened, _servers) = both.expect("it does not ask again");

    assert!(timeout(Duration::ZERO, opened.left.until()).await.is_err());
}

#[tokio::test]
async fn the_first_connections_of_all_never_stay_at_two_servers_whichever_greets_first() {
    for greets_first in [0, 1] {
        let (listener, opener) = opener().await;
        let is_opened = Notify::new();
        let serves = async {
            let mut both = [listener.accept().await.unwrap().0, listener.accept().await.unwrap().0];
            serve(&mut both[greets_first], GREETING - 1).await;
            is_opened.notified().await;
            serve(&mut both[1 - greets_first], GREETING - 1).await;
            both
        };
        let open = || async {
            let opened = Box::pin(opener.open(false, |_, _| {})).await.unwrap();
            is_opened.notify_one();
            opened.left
        };

        let opens = async { tokio::join!(open(), open()) };
        let ((first, second), _servers) = tokio::join!(opens, serves);

        let mut ended = 0;
        for mut left in [first, second] {
            ended += usize::from(timeout(Duration::ZERO, left.until()).await.is_ok());
        }
        assert_eq!(ended, 1);
    }
}
