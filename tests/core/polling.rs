//! Polling mode: acquires on a backend that has no queue and loses replies.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Lock, Locker, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep, timeout};

mod rollback;

const TTL: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_millis(50);
const RETRY_BUDGET: Duration = Duration::from_secs(10);

fn locker() -> (Flaky, Arc<Locker<Flaky>>) {
    let backend = Flaky::without_queue();
    (backend.clone(), Arc::new(Locker::new(backend, RETRY_BUDGET)))
}

fn request(retries: Option<u32>, timeout: Option<Duration>) -> Acquire {
    let schedule = Schedule::new(DELAY, retries, timeout);
    let (key, owner) = ("k".into(), "".into());
    Acquire::new(key, owner, TTL, schedule)
}

fn start(locker: &Arc<Locker<Flaky>>, request: Acquire) -> JoinHandle<Result<Option<Lock>>> {
    let locker = locker.clone();
    tokio::spawn(async move { locker.acquire(request).await })
}

async fn hold(locker: &Locker<Flaky>) -> Arc<str> {
    locker.acquire(request(None, None)).await.unwrap().expect("the lock is free").id
}

#[tokio::test(start_paused = true)]
async fn n_retries_make_n_plus_one_attempts_and_end_on_time() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let started = Instant::now();

    assert_eq!(locker.acquire(request(Some(3), None)).await, Ok(None));

    assert_eq!(started.elapsed(), DELAY * 3);
    assert_eq!(backend.count("acquire"), 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn caller_that_starts_late_still_makes_all_its_attempts() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let request = request(Some(3), None);
    sleep(DELAY * 2).await;

    assert_eq!(locker.acquire(request).await, Ok(None));

    assert_eq!(backend.count("acquire"), 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_when_it_expires() {
    let (_, locker) = locker();
    hold(&locker).await;
    let started = Instant::now();

    let lock = locker.acquire(request(None, None)).await.unwrap().unwrap();

    assert!((TTL..=TTL + DELAY).contains(&started.elapsed()), "{:?}", started.elapsed());
    assert_eq!(lock.waited, started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn local_release_wakes_a_waiter_before_its_next_poll() {
    for method in ["released", "rolled back", "forced"] {
        let (_, locker) = locker();
        let (key, id) = ("k".into(), hold(&locker).await);
        let waiter = start(&locker, request(None, None));
        sleep(DELAY / 2).await;
        let released = Instant::now();

        match method {
            "released" => assert_eq!(locker.release(&key, &id).await, Ok(true)),
            "rolled back" => locker.roll_back(key, id, TTL),
            _ => assert_eq!(locker.force_release(&key).await, Ok(true)),
        }

        assert!(waiter.await.unwrap().unwrap().is_some());
        assert_eq!(released.elapsed(), Duration::ZERO, "{method}");
    }
}

#[tokio::test(start_paused = true)]
async fn attempts_made_for_other_callers_do_not_use_up_retries() {
    let (_, locker) = locker();
    let id = hold(&locker).await;
    let waiter = start(&locker, request(Some(3), None));
    sleep(DELAY / 2).await;
    for _ in 0..5 {
        assert_eq!(locker.acquire(request(Some(0), None)).await, Ok(None));
    }

    locker.release(&"k".into(), &id).await.unwrap();

    assert!(waiter.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn try_once_callers_do_not_wait_for_each_other() {
    let (backend, locker) = locker();
    hold(&locker).await;
    backend.inject([Fault::ReplyDelayed(DELAY); 10]);
    let started_at = Instant::now();

    let callers: Vec<_> = (0..10).map(|_| start(&locker, request(Some(0), None))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(None));
    }
    assert_eq!(started_at.elapsed(), DELAY);
}

#[tokio::test(start_paused = true)]
async fn request_in_flight_at_the_deadline_is_not_a_timeout_error() {
    let (backend, locker) = locker();
    hold(&locker).await;
    backend.inject_for("acquire", [Fault::ReplyDelayed(DELAY / 50), Fault::ReplyDelayed(DELAY)]);

    // The second request is in flight at the deadline.
    let result = locker.acquire(request(None, Some(DELAY * 7 / 4))).await;

    assert_eq!((result, backend.count("acquire")), (Ok(None), 1 + 2));
}

#[tokio::test(start_paused = true)]
async fn try_once_behind_other_callers_notices_a_failover_promptly() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    backend.inject([Fault::NoReply]);
    let once = start(&locker, request(Some(0), None));
    sleep(DELAY / 2).await;

    backend.start_grace_period(RETRY_BUDGET);

    let result = timeout(DELAY * 4, once).await.expect("it checks periodically").unwrap();
    assert!(result.is_err(), "{result:?}");
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn grace_period_error_replaces_an_earlier_connection_error() {
    let (backend, locker) = locker();
    backend.inject([Fault::NotSent]);
    let waiter = start(&locker, request(None, Some(RETRY_BUDGET / 2)));
    sleep(Duration::from_millis(1)).await;

    backend.start_grace_period(RETRY_BUDGET);

    let error = waiter.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("grace period"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_fifo_order_and_only_the_first_polls() {
    let (backend, locker) = locker();
    let mut holder = hold(&locker).await;
    let mut waiters = Vec::new();
    for _ in 0..100 {
        waiters.push(start(&locker, request(None, None)));
        sleep(DELAY / 10).await;
    }
    let polls = backend.requests().len();
    assert!(polls <= 12, "{polls} requests for 100 waiters over ten delays");

    for waiter in waiters {
        locker.release(&"k".into(), &holder).await.unwrap();
        holder = waiter.await.unwrap().unwrap().unwrap().id;
    }
}

#[tokio::test(start_paused = true)]
async fn next_waiter_takes_over_when_the_first_leaves() {
    let (_, locker) = locker();
    let id = hold(&locker).await;
    let first = start(&locker, request(None, None));
    let second = start(&locker, request(None, None));
    sleep(DELAY).await;

    first.abort();
    locker.release(&"k".into(), &id).await.unwrap();

    assert!(second.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn try_once_behind_other_callers_shares_the_result_of_the_first() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    let before = Instant::now();

    assert_eq!(locker.acquire(request(Some(0), None)).await, Ok(None));
    assert_eq!(before.elapsed(), Duration::ZERO, "without waiting for the next try");
    backend.inject([Fault::Refused; 2]);
    let error = locker.acquire(request(Some(0), None)).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_REDIS", "a Redis error is not reported as busy");
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn short_timeout_behind_other_callers_reports_busy() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    // The caller has no time for a read once its deadline has passed.
    backend.inject_for("read", [Fault::ReplyDelayed(DELAY)]);

    assert_eq!(locker.acquire(request(None, Some(DELAY / 10))).await, Ok(None));

    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn try_once_ignores_replies_to_requests_sent_before_the_call() {
    let (backend, locker) = locker();
    let id = hold(&locker).await;
    backend.inject([Fault::ReplyDelayed(DELAY)]);
    let first = start(&locker, request(Some(0), None));
    sleep(DELAY / 2).await;

    locker.release(&"k".into(), &id).await.unwrap();
    let second = start(&locker, request(Some(0), None));

    assert_eq!(first.await.unwrap(), Ok(None));
    assert!(second.await.unwrap().unwrap().is_some(), "the call started after the release");
}

#[tokio::test(start_paused = true)]
async fn try_once_is_retried_when_the_grant_has_expired_on_arrival() {
    let (backend, locker) = locker();
    let ttl = Duration::from_secs(1);
    backend.inject([Fault::ReplyDelayed(ttl)]);

    let request = Acquire { ttl, ..request(Some(0), None) };
    let lock = locker.acquire(request).await.unwrap().expect("the second attempt succeeds");

    let holder = backend.read(&"k".into()).await.unwrap();
    assert_eq!(holder.map(|holder| holder.id), Some(lock.id.to_string()));
}

#[tokio::test(start_paused = true)]
async fn deadline_is_kept_under_every_fault() {
    for fault in [Fault::NoReply, Fault::NotSent, Fault::ReplyLost, Fault::ReplyDelayed(TTL)] {
        let (backend, locker) = locker();
        backend.inject([fault; 1000]);
        let started = Instant::now();

        let outcome = locker.acquire(request(None, Some(DELAY * 4))).await;

        assert!(outcome.is_err(), "{fault:?} resulted in {outcome:?}");
        assert_eq!(started.elapsed(), DELAY * 4, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn retry_limit_bounds_the_wait_for_an_unresponsive_server() {
    let (backend, locker) = locker();
    backend.inject([Fault::NoReply]);
    let started = Instant::now();

    locker.acquire(request(Some(4), None)).await.unwrap_err();

    assert_eq!(started.elapsed(), DELAY * 4 + Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn acquire_survives_an_outage_shorter_than_the_retry_budget() {
    let (backend, locker) = locker();
    backend.inject([Fault::NotSent; 8]);

    assert!(locker.acquire(request(None, None)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn outage_longer_than_the_retry_budget_is_an_error_rather_than_busy() {
    let (backend, locker) = locker();
    backend.inject([Fault::NotSent; 1000]);
    let started = Instant::now();

    let error = locker.acquire(request(None, None)).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNREACHABLE");
    assert_eq!(started.elapsed().as_secs(), RETRY_BUDGET.as_secs());
}

#[tokio::test(start_paused = true)]
async fn outage_fails_all_callers_in_a_local_queue_at_the_same_time() {
    let (backend, locker) = locker();
    backend.inject([Fault::NotSent; 10_000]);
    let started = Instant::now();
    let callers: Vec<_> = (0..100).map(|_| start(&locker, request(None, None))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap().unwrap_err().code(), "ERR_LOCK_UNREACHABLE");
    }

    assert_eq!(started.elapsed().as_secs(), RETRY_BUDGET.as_secs());
}

#[tokio::test(start_paused = true)]
async fn callers_behind_a_failing_caller_get_its_error_rather_than_busy() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let first = start(&locker, request(None, None));
    let others = [request(None, Some(DELAY * 4)), request(Some(4), None)];
    let others = others.map(|request| start(&locker, request));
    sleep(DELAY * 2).await;

    backend.inject([Fault::NotSent; 1000]);

    for other in others {
        assert_eq!(other.await.unwrap().unwrap_err().code(), "ERR_LOCK_UNREACHABLE");
    }
    first.abort();
}

#[tokio::test(start_paused = true)]
async fn busy_is_not_reported_while_the_server_is_unresponsive() {
    let (backend, locker) = locker();
    hold(&locker).await;
    let limit = DELAY * 60;
    let calls = [(None, Some(limit)), (Some(60), None), (None, Some(limit + DELAY))];
    let calls = calls.map(|(retries, timeout)| start(&locker, request(retries, timeout)));
    sleep(DELAY * 2).await;

    backend.inject([Fault::NoReply; 1000]);

    for call in calls {
        let outcome = call.await.unwrap();
        assert!(outcome.is_err(), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn redis_error_fails_every_operation_at_once() {
    let (backend, locker) = locker();
    let key = "k".into();

    backend.inject([Fault::Refused; 4]);
    let started = Instant::now();
    let codes = [
        locker.acquire(request(None, None)).await.unwrap_err().code(),
        locker.release(&key, &"c1".into()).await.unwrap_err().code(),
        locker.extend(&"k".into(), &"c1".into(), 1000.0).await.unwrap_err().code(),
        locker.read(&"k".into()).await.unwrap_err().code(),
    ];

    assert_eq!(codes, ["ERR_LOCK_REDIS"; 4]);
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn release_with_a_lost_reply_reports_an_unknown_outcome() {
    let (backend, locker) = locker();
    let id = hold(&locker).await;
    backend.inject([Fault::ReplyLost]);

    let error = locker.release(&"k".into(), &id).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN");
    assert_eq!(backend.read(&"k".into()).await, Ok(None), "but it is free");
}

#[tokio::test(start_paused = true)]
async fn release_and_extend_affect_only_their_own_id() {
    let (backend, locker) = locker();
    let id = hold(&locker).await;

    assert_eq!(locker.release(&"k".into(), &"another".into()).await, Ok(false));
    assert_eq!(locker.extend(&"k".into(), &"another".into(), 1.0).await, Ok(false));
    advance(TTL - DELAY).await;

    assert_eq!(
        backend.read(&"k".into()).await.unwrap().map(|holder| holder.id),
        Some(id.to_string())
    );
}
