//! Acquires without retries whose first request gets no reply.

use super::*;

#[tokio::test(start_paused = true)]
async fn try_once_gets_a_result_when_its_request_is_lost_together_with_others() {
    let [first, second] = processes();
    second.subscribe().await;
    first.hold(TTL).await;
    second.backend.inject_for("acquire", [Fault::ReplyLostAfter(milliseconds(1)); 5]);
    second.backend.inject_always(Fault::ReplyDelayed(milliseconds(1)));

    let callers: Vec<_> = (0..5).map(|_| second.spawn_acquire(TTL, Some(Duration::ZERO))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn try_once_survives_an_outage_while_others_are_waiting() {
    let [first, second] = processes();
    first.hold(TTL).await;
    let _waits = second.enqueue().await;
    second.backend.inject_always(Fault::NotSent);
    second.backend.lose_subscription();
    sleep(2 * HEARTBEAT).await;

    let once = second.spawn_acquire(TTL, Some(Duration::ZERO));
    sleep(HEARTBEAT).await;
    second.backend.inject_always(Fault::None);

    assert_eq!(once.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn try_once_with_a_lost_reply_does_not_wait_for_polling_callers() {
    let [first, second] = processes();
    second.subscribe().await;
    second.backend.set_has_queue(false);
    first.hold(TTL).await;
    second.backend.inject_for("acquire", [Fault::ReplyLostAfter(milliseconds(1)); 2]);

    let _polls = second.spawn_waiter();
    let once = second.spawn_acquire(TTL, Some(Duration::ZERO));

    let result = timeout(HEARTBEAT, once).await.expect("it does not wait for the polling caller");
    assert!(matches!(result.unwrap(), Err(Error::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn try_once_with_a_lost_reply_does_not_wait_for_a_hanging_subscription() {
    let [first, second] = processes();
    second.backend.delay_subscription(Duration::MAX);
    first.hold(TTL).await;
    second.backend.inject_for("acquire", [Fault::ReplyLostAfter(milliseconds(1)); 2]);

    let _polls = second.spawn_waiter();
    let once = second.spawn_acquire(TTL, Some(Duration::ZERO));

    assert!(timeout(2 * HEARTBEAT, once).await.is_ok(), "it waited for the polling caller");
}
