//! Acquires that wait for the Pub/Sub subscription before they send their first request.

use std::time::Duration;

use crate::support::process::{
    DELAY, KEY, PATIENCE, Process, TTL, Waiting, id_of, milliseconds, processes, request,
};
use crate::support::survey;
use dist_lock::backend::{LockMode, SharedStr};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Cause, Error};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

/// How long subscribing takes.
const OPENING: Duration = Duration::from_millis(300);

impl Process {
    /// Starts an acquire that waits for the subscription first.
    fn lines_up(&self, limit: Option<Duration>) -> Waiting {
        self.asks_for(Acquire { waits_for_subscription: true, ..request(TTL, limit) })
    }

    /// Measures how long such a subscription-first acquire waits for the lock, which is free.
    async fn waits_in_line(&self) -> Duration {
        let lock = self.lines_up(None).await.unwrap().unwrap().unwrap();
        self.release(&lock.id).await;
        lock.waited
    }

    /// Returns the numbers of holders and of queued waiters.
    async fn counts(&self) -> (usize, usize) {
        let listings = survey(&self.locker, "").await;
        listings.iter().fold((0, 0), |(held, waiting), listing| {
            (held + listing.holders.len(), waiting + listing.waiters.len())
        })
    }
}

/// A process that is slow to subscribe.
fn process() -> Process {
    let [process] = processes();
    process.store.delay_subscription(OPENING);
    process
}

#[tokio::test(start_paused = true)]
async fn acquires_that_waited_for_the_subscription_hand_off_in_order() {
    let process = process();
    let [first, second, third] = [(); 3].map(|()| process.lines_up(None));

    let first = id_of(first).await;
    assert_eq!(process.counts().await, (1, 2));
    process.release(&first).await;
    assert_eq!(process.counts().await, (1, 1));
    process.release(&id_of(second).await).await;

    let third = third.await.unwrap().unwrap().unwrap();
    assert_eq!((third.attempts, third.waited), (1, OPENING));
}

#[tokio::test(start_paused = true)]
async fn later_calls_do_not_overtake_an_acquire_that_waits_for_the_subscription() {
    let process = process();
    let first = process.lines_up(None);
    yield_now().await;
    let one = process.asks_for(request(TTL, None));
    let at_once = process.asks_for(request(TTL, Some(Duration::ZERO)));
    let share = Acquire { mode: LockMode::Shared, ..request(TTL, Some(Duration::ZERO)) };
    let share = process.asks_for(share);
    let another = Acquire { key: "another".into(), ..request(TTL, None) };
    let several = process.locker.acquire_all(vec![KEY.into(), "another".into()], another).await;

    assert!(first.is_finished());
    assert!(!one.is_finished());
    assert_eq!(at_once.await.unwrap(), Ok(None));
    assert_eq!(share.await.unwrap(), Ok(None));
    drop(several);
}

#[tokio::test(start_paused = true)]
async fn acquire_started_just_before_a_steal_is_granted_and_then_revoked() {
    let process = process();
    let first = process.lines_up(None);
    let thief = process.asks_for(Acquire {
        steal: true,
        waits_for_subscription: true,
        ..request(TTL, None)
    });

    let (first, thief) = (id_of(first).await, id_of(thief).await);

    sleep(milliseconds(1)).await;
    let holds = process.locker.leases();
    assert_eq!((holds.state(&first), holds.state(&thief)), (State::Lost, State::Held));
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_once_the_process_is_subscribed() {
    let process = process();
    id_of(process.lines_up(None)).await;

    let key = SharedStr::from("another");
    let asked = Instant::now();
    let lock = Acquire { key, waits_for_subscription: true, ..request(TTL, None) };
    id_of(process.asks_for(lock)).await;

    assert_eq!(asked.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn acquire_falls_back_to_polling_when_pubsub_is_refused() {
    let process = process();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));

    let first = id_of(process.lines_up(None)).await;
    let second = process.lines_up(None);
    sleep(milliseconds(1)).await;
    process.release(&first).await;

    let second = second.await.unwrap().unwrap().unwrap();
    assert!(second.waited <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_while_a_refused_subscription_is_retried() {
    let process = process();
    process.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    process.release(&id_of(process.lines_up(None)).await).await;

    for _ in 0..8 {
        sleep(Duration::from_secs(31)).await;
        process.locker.subscribe_to_revocations();

        assert_eq!(process.waits_in_line().await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_when_every_subscription_closes_at_once() {
    let [process] = processes();
    process.listens().await;

    for round in 0..8 {
        process.store.lose_subscription();
        sleep(milliseconds(1)).await;

        let waited = process.waits_in_line().await;

        assert!(round == 0 || waited.is_zero(), "{waited:?} in round {round}");
        process.listens().await;
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_subscription_is_awaited_only_once_and_briefly() {
    let process = process();
    process.store.delay_subscription(Duration::MAX);
    let asked = Instant::now();
    let (first, second) = (process.lines_up(None), process.lines_up(Some(milliseconds(400))));

    let told = second.await.unwrap();
    assert_eq!(asked.elapsed(), milliseconds(400));
    assert!(matches!(told, Err(Error::Unreachable(_))));
    let first = id_of(first).await;
    assert!(asked.elapsed() < PATIENCE / 2);

    process.release(&first).await;
    let again = Instant::now();
    id_of(process.lines_up(None)).await;
    assert_eq!(again.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_a_local_handoff_after_the_subscription_is_lost() {
    let [process] = processes();
    let first = id_of(process.lines_up(None)).await;
    let second = process.lines_up(None);
    sleep(milliseconds(1)).await;
    process.store.delay_subscription(Duration::MAX);
    process.store.lose_subscription();
    sleep(milliseconds(1)).await;

    process.release(&first).await;

    timeout(DELAY, id_of(second)).await.expect("it has the lock");
}

#[tokio::test(start_paused = true)]
async fn try_once_acquire_that_waits_for_the_subscription_is_not_overtaken() {
    let process = process();
    let once = process.lines_up(Some(Duration::ZERO));
    yield_now().await;
    let later = process.waits();

    id_of(once).await;

    assert!(!later.is_finished());
}
