//! Those who ask once, and have no answer at first.

use super::*;

#[tokio::test(start_paused = true)]
async fn who_tries_once_is_answered_though_its_question_was_lost_with_those_of_others() {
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
async fn who_tries_once_bears_an_outage_though_others_wait_already() {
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
async fn who_tries_once_and_loses_the_answer_does_not_wait_for_those_who_poll() {
    let [first, second] = processes();
    second.listens().await;
    second.store.have_queue(false);
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 2]);

    let _polls = second.waits();
    let once = second.asks(TTL, Some(Duration::ZERO));

    let told = timeout(BEAT, once).await.expect("the other one goes on");
    assert!(matches!(told.unwrap(), Err(Error::Unknown(_))));
}

#[tokio::test(start_paused = true)]
async fn who_tries_once_and_loses_the_answer_does_not_wait_for_messages_that_stay_away() {
    let [first, second] = processes();
    second.store.delay_subscription(Duration::MAX);
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 2]);

    let _polls = second.waits();
    let once = second.asks(TTL, Some(Duration::ZERO));

    assert!(timeout(2 * BEAT, once).await.is_ok(), "it waits for those who poll");
}
