//! How those who poll and those who queue take turns.

use super::*;

#[tokio::test(start_paused = true)]
async fn who_polls_is_not_starved_by_those_who_queue() {
    let [first, second, polls] = processes();
    keep_busy(&[first, second]);
    polls.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    sleep(BEAT).await;

    for _ in 0..10 {
        let id = timeout(BEAT, polls.holds(TTL)).await.expect("it has its turns");
        polls.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn who_polls_rarely_is_not_starved_by_those_who_queue() {
    let [first, second, polls] = processes();
    keep_busy(&[first, second]);
    polls.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    sleep(BEAT).await;

    for _ in 0..5 {
        let schedule = Schedule::new(BEAT, None, None);
        let waits = polls.asks_for(Acquire { schedule, ..request(TTL, None) });
        let id = timeout(5 * BEAT, id_of(waits)).await.expect("it has its turns");
        polls.release(&id).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_time_between_tries_counts_behind_a_caller_with_a_long_one() {
    for hoped_for_a_queue in [false, true] {
        let [first, second] = processes();
        if hoped_for_a_queue {
            second.listens().await;
        }
        second.store.have_queue(false);
        let holder = first.holds(TTL).await;
        let schedule = Schedule::new(100 * DELAY, None, None);
        let slow = second.asks_for(Acquire { schedule, ..request(TTL, None) });
        sleep(milliseconds(1)).await;
        let fast = second.waits();
        sleep(DELAY).await;

        first.release(&holder).await;

        let id = timeout(2 * DELAY, id_of(slow)).await.expect("the lock is free");
        second.release(&id).await;
        timeout(2 * DELAY, id_of(fast)).await.expect("the lock is free again");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_time_between_tries_counts_only_while_its_caller_is_in_line() {
    let [first, second] = processes();
    second.store.have_queue(false);
    first.holds(TTL).await;
    let schedule = Schedule::new(BEAT, None, None);
    let _slow = second.asks_for(Acquire { schedule, ..request(TTL, None) });
    sleep(milliseconds(1)).await;
    assert_eq!(second.asks(TTL, Some(4 * DELAY)).await.unwrap(), Ok(None));
    let before = second.store.count("acquire");

    sleep(10 * BEAT).await;

    let tries = second.store.count("acquire") - before;
    assert!(tries <= 11, "{tries} tries in ten seconds");
}

#[tokio::test(start_paused = true)]
async fn who_polled_rarely_and_is_gone_costs_those_who_queue_less_than_half_of_their_turns() {
    let [first, second, polls] = processes();
    keep_busy(&[first.clone(), second]);
    polls.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    sleep(BEAT).await;
    let schedule = Schedule::new(BEAT, None, None);
    let id = id_of(polls.asks_for(Acquire { schedule, ..request(TTL, None) })).await;
    polls.release(&id).await;

    let before = first.store.count("release");
    sleep(10 * BEAT).await;
    let turns = first.store.count("release") - before;

    assert!(turns > 500, "{turns} turns instead of 1000");
}

#[tokio::test(start_paused = true)]
async fn who_polls_at_a_node_that_is_not_heard_joins_its_queue_as_soon_as_it_is() {
    let [first, second] = processes();
    second.listens().await;
    second.store.have_queue(false);
    first.holds(TTL).await;
    let schedule = Schedule::new(10 * BEAT, None, None);
    let _polls = second.asks_for(Acquire { schedule, ..request(TTL, None) });
    sleep(DELAY).await;

    second.store.have_queue(true);
    second.store.hear_again();

    sleep(DELAY).await;
    assert_eq!(first.count_waiters().await, 1);
}
