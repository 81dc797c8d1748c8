//! Acquires that wait for the Pub/Sub subscription before they send their first request.

use std::time::Duration;

use crate::support::list_locks;
use crate::support::process::{
    DELAY, KEY, PendingAcquire, Process, RETRY_BUDGET, TTL, id_of, milliseconds, processes, request,
};
use dist_lock::backend::{LockMode, SharedStr, StealFrom};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Cause, Error};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

/// How long subscribing takes.
const SUBSCRIBE_TIME: Duration = Duration::from_millis(300);

impl Process {
    /// Starts an acquire that waits for the subscription first.
    fn acquire_after_subscribing(&self, limit: Option<Duration>) -> PendingAcquire {
        self.spawn_request(Acquire { waits_for_subscription: true, ..request(TTL, limit) })
    }

    /// Measures how long such a subscription-first acquire waits for the lock, which is free.
    async fn subscription_wait(&self) -> Duration {
        let lock = self.acquire_after_subscribing(None).await.unwrap().unwrap().unwrap();
        self.release(&lock.id).await;
        lock.waited
    }

    /// Returns the numbers of holders and of queued waiters.
    async fn counts(&self) -> (usize, usize) {
        let listings = list_locks(&self.locker, "").await;
        listings.iter().fold((0, 0), |(held, waiting), listing| {
            (held + listing.holders.len(), waiting + listing.waiters.len())
        })
    }
}

/// A process that is slow to subscribe.
fn process() -> Process {
    let [process] = processes();
    process.backend.delay_subscription(SUBSCRIBE_TIME);
    process
}

#[tokio::test(start_paused = true)]
async fn acquires_that_waited_for_the_subscription_hand_off_in_order() {
    let process = process();
    let [first, second, third] = [(); 3].map(|()| process.acquire_after_subscribing(None));

    let first = id_of(first).await;
    assert_eq!(process.counts().await, (1, 2));
    process.release(&first).await;
    assert_eq!(process.counts().await, (1, 1));
    process.release(&id_of(second).await).await;

    let third = third.await.unwrap().unwrap().unwrap();
    assert_eq!((third.attempts, third.waited), (2, SUBSCRIBE_TIME));
    assert_eq!(process.backend.count("acquire"), 3, "each call sends one request");
}

#[tokio::test(start_paused = true)]
async fn later_calls_do_not_overtake_an_acquire_that_waits_for_the_subscription() {
    let process = process();
    let first = process.acquire_after_subscribing(None);
    yield_now().await;
    let one = process.spawn_request(request(TTL, None));
    let at_once = process.spawn_request(request(TTL, Some(Duration::ZERO)));
    let share = Acquire { mode: LockMode::Shared, ..request(TTL, Some(Duration::ZERO)) };
    let share = process.spawn_request(share);
    let another = Acquire { key: "another".into(), ..request(TTL, None) };
    let multi_lock = process.locker.acquire_all(vec![KEY.into(), "another".into()], another).await;

    assert!(first.is_finished());
    assert!(!one.is_finished());
    assert_eq!(at_once.await.unwrap(), Ok(None));
    assert_eq!(share.await.unwrap(), Ok(None));
    drop(multi_lock);
}

#[tokio::test(start_paused = true)]
async fn acquire_started_just_before_a_steal_is_granted_and_then_revoked() {
    let process = process();
    let first = process.acquire_after_subscribing(None);
    let stealer = process.spawn_request(Acquire {
        steal: Some(StealFrom::Anyone),
        waits_for_subscription: true,
        ..request(TTL, None)
    });

    let (first, stealer) = (id_of(first).await, id_of(stealer).await);

    sleep(milliseconds(1)).await;
    let leases = process.locker.leases();
    assert_eq!((leases.state(&first), leases.state(&stealer)), (State::Lost, State::Held));
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_once_the_process_is_subscribed() {
    let process = process();
    id_of(process.acquire_after_subscribing(None)).await;

    let key = SharedStr::from("another");
    let started_at = Instant::now();
    let lock = Acquire { key, waits_for_subscription: true, ..request(TTL, None) };
    id_of(process.spawn_request(lock)).await;

    assert_eq!(started_at.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn acquire_falls_back_to_polling_when_pubsub_is_refused() {
    let process = process();
    process.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));

    let first = id_of(process.acquire_after_subscribing(None)).await;
    let second = process.acquire_after_subscribing(None);
    sleep(milliseconds(1)).await;
    process.release(&first).await;

    let second = second.await.unwrap().unwrap().unwrap();
    assert!(second.waited <= DELAY);
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_while_a_refused_subscription_is_retried() {
    let process = process();
    process.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    process.release(&id_of(process.acquire_after_subscribing(None)).await).await;

    for _ in 0..8 {
        sleep(Duration::from_secs(31)).await;
        process.locker.subscribe_to_revocations();

        assert_eq!(process.subscription_wait().await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn acquire_does_not_wait_when_every_subscription_closes_at_once() {
    let [process] = processes();
    process.subscribe().await;

    for round in 0..8 {
        process.backend.lose_subscription();
        sleep(milliseconds(1)).await;

        let waited = process.subscription_wait().await;

        assert!(round == 0 || waited.is_zero(), "{waited:?} in round {round}");
        process.subscribe().await;
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_subscription_is_awaited_only_once_and_briefly() {
    let process = process();
    process.backend.delay_subscription(Duration::MAX);
    let started_at = Instant::now();
    let (first, second) = (
        process.acquire_after_subscribing(None),
        process.acquire_after_subscribing(Some(milliseconds(400))),
    );

    let result = second.await.unwrap();
    assert_eq!(started_at.elapsed(), milliseconds(400));
    assert!(matches!(result, Err(Error::Unreachable(_))));
    let first = id_of(first).await;
    assert!(started_at.elapsed() < RETRY_BUDGET / 2);

    process.release(&first).await;
    let again = Instant::now();
    id_of(process.acquire_after_subscribing(None)).await;
    assert_eq!(again.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_a_local_handoff_after_the_subscription_is_lost() {
    let [process] = processes();
    let first = id_of(process.acquire_after_subscribing(None)).await;
    let second = process.acquire_after_subscribing(None);
    sleep(milliseconds(1)).await;
    process.backend.delay_subscription(Duration::MAX);
    process.backend.lose_subscription();
    sleep(milliseconds(1)).await;

    process.release(&first).await;

    timeout(DELAY, id_of(second)).await.expect("it has the lock");
}

#[tokio::test(start_paused = true)]
async fn try_once_acquire_that_waits_for_the_subscription_is_not_overtaken() {
    let process = process();
    let once = process.acquire_after_subscribing(Some(Duration::ZERO));
    yield_now().await;
    let later = process.spawn_waiter();

    id_of(once).await;

    assert!(!later.is_finished());
}
