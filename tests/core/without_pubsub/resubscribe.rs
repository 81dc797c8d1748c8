//! When a process retries a failed subscription on its own.

use super::*;

/// Subscribes, loses the subscription, and has new ones refused for a while.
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
async fn holder_resubscribes_after_an_authentication_failure() {
    for error in refusals_of_a_login() {
        let process = Process::new();
        process.holds(60 * BEAT).await;

        refused_for_a_while(&process, error).await;

        assert_eq!(process.store.subscriptions(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_process_does_not_retry_after_an_authentication_failure() {
    for error in refusals_of_a_login() {
        let process = Process::new();

        refused_for_a_while(&process, error).await;

        assert_eq!(process.store.subscriptions(), 1);
    }
}
