//! When a process retries a failed subscription on its own.

use super::*;

/// Subscribes, loses the subscription, and has new ones refused for a while.
async fn refused_for_a_while(process: &Process, error: Error) {
    process.subscribe().await;
    process.backend.refuse_subscriptions(error);
    process.backend.lose_subscription();
    sleep(2 * HEARTBEAT).await;
    process.backend.allow_subscriptions();
    sleep(2 * HEARTBEAT).await;
}

fn authentication_errors() -> [Error; 2] {
    let (code, message) = (|| "WRONGPASS".into(), || "no".into());
    [
        Error::Redis { code: code(), message: message() },
        Error::Sentinel { code: code(), message: message() },
    ]
}

#[tokio::test(start_paused = true)]
async fn holder_resubscribes_after_an_authentication_failure() {
    for error in authentication_errors() {
        let process = Process::new();
        process.hold(60 * HEARTBEAT).await;

        refused_for_a_while(&process, error).await;

        assert_eq!(process.backend.subscriptions(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn idle_process_does_not_retry_after_an_authentication_failure() {
    for error in authentication_errors() {
        let process = Process::new();

        refused_for_a_while(&process, error).await;

        assert_eq!(process.backend.subscriptions(), 1);
    }
}
