//! When a process whose subscription has failed tries again by itself.

use super::*;

/// A process that has listened, and whose connection for messages is refused for a while.
async fn refused_for_a_while(process: &Process, error: Error) {
    process.listens().await;
    process.store.refuse_messages(error);
    process.store.lose_subscription();
    sleep(2 * BEAT).await;
    process.store.let_messages_through();
    sleep(2 * BEAT).await;
}

fn refusals_of_a_login() -> [Error; 2] {
    let (code, message) = (|| "WRONGPASS".into(), || "no".into());
    [
        Error::Redis { code: code(), message: message() },
        Error::Sentinel { code: code(), message: message() },
    ]
}

#[tokio::test(start_paused = true)]
async fn a_holder_subscribes_again_after_a_server_or_a_sentinel_has_refused_its_login() {
    for error in refusals_of_a_login() {
        let process = Process::new();
        process.holds(60 * BEAT).await;

        refused_for_a_while(&process, error).await;

        assert_eq!(process.store.subscriptions(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn who_holds_nothing_does_not_keep_trying_a_login_that_was_refused() {
    for error in refusals_of_a_login() {
        let process = Process::new();

        refused_for_a_while(&process, error).await;

        assert_eq!(process.store.subscriptions(), 1);
    }
}
