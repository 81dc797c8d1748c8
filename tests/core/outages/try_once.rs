//! Acquires without retries whose first request gets no reply.

use super::*;

#[tokio::test(start_paused = true)]
async fn try_once_gets_a_result_when_its_request_is_lost_together_with_others() {
    let [first, second] = processes();
    second.listens().await;
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 5]);
    second.store.set_always(Fate::Late(milliseconds(1)));

    let callers: Vec<_> = (0..5).map(|_| second.asks(TTL, Some(Duration::ZERO))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn try_once_survives_an_outage_while_others_are_waiting() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let _waits = second.queues().await;
    second.store.set_always(Fate::NotSent);
    second.store.lose_subscription();
    sleep(2 * BEAT).await;

    let once = second.asks(TTL, Some(Duration::ZERO));
    sleep(BEAT).await;
    second.store.set_always(Fate::Answered);

    assert_eq!(once.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn try_once_with_a_lost_reply_does_not_wait_for_polling_callers() {
    let [first, second] = processes();
    second.listens().await;
    second.store.have_queue(false);
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 2]);

    let _polls = second.waits();
    let once = second.asks(TTL, Some(Duration::ZERO));

    let told = timeout(BEAT, once).await.expect("it does not wait for the polling caller");
    assert!(matches!(told.unwrap(), Err(Error::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn try_once_with_a_lost_reply_does_not_wait_for_a_hanging_subscription() {
    let [first, second] = processes();
    second.store.delay_subscription(Duration::MAX);
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 2]);

    let _polls = second.waits();
    let once = second.asks(TTL, Some(Duration::ZERO));

    assert!(timeout(2 * BEAT, once).await.is_ok(), "it waited for the polling caller");
}
