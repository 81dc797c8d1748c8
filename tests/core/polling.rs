//! The rules of one call where there is no queue, over a store whose answers go astray, on a clock
//! that is paused.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fate, Flaky};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Lock, Locker, Result};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep, timeout};

mod rollback;

const TTL: Duration = Duration::from_secs(30);
const DELAY: Duration = Duration::from_millis(50);
const PATIENCE: Duration = Duration::from_secs(10);

fn locker() -> (Flaky, Arc<Locker<Flaky>>) {
    let store = Flaky::classic();
    (store.clone(), Arc::new(Locker::new(store, PATIENCE)))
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
    locker.acquire(request(None, None)).await.unwrap().expect("it is free").id
}

#[tokio::test(start_paused = true)]
async fn n_retries_make_n_plus_one_tries_and_end_on_time() {
    let (store, locker) = locker();
    hold(&locker).await;
    let started = Instant::now();

    assert_eq!(locker.acquire(request(Some(3), None)).await, Ok(None));

    assert_eq!(started.elapsed(), DELAY * 3);
    assert_eq!(store.count("acquire"), 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_starts_late_makes_all_its_tries_nevertheless() {
    let (store, locker) = locker();
    hold(&locker).await;
    let request = request(Some(3), None);
    sleep(DELAY * 2).await;

    assert_eq!(locker.acquire(request).await, Ok(None));

    assert_eq!(store.count("acquire"), 1 + 4);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_the_lock_when_it_expires() {
    let (_, locker) = locker();
    hold(&locker).await;
    let started = Instant::now();

    let lock = locker.acquire(request(None, None)).await.unwrap().unwrap();

    assert!((TTL..=TTL + DELAY).contains(&started.elapsed()), "{:?}", started.elapsed());
    assert_eq!(lock.waited, started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_release_in_the_same_process_is_not_waited_for_until_the_next_try() {
    for way in ["released", "given back", "forced"] {
        let (_, locker) = locker();
        let (key, id) = ("k".into(), hold(&locker).await);
        let waiter = start(&locker, request(None, None));
        sleep(DELAY / 2).await;
        let released = Instant::now();

        match way {
            "released" => assert_eq!(locker.release(&key, &id).await, Ok(true)),
            "given back" => locker.roll_back(key, id, TTL),
            _ => assert_eq!(locker.force_release(&key).await, Ok(true)),
        }

        assert!(waiter.await.unwrap().unwrap().is_some());
        assert_eq!(released.elapsed(), Duration::ZERO, "{way}");
    }
}

#[tokio::test(start_paused = true)]
async fn tries_that_a_caller_makes_for_others_do_not_count_as_its_own() {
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
async fn those_who_ask_once_do_not_wait_for_each_other() {
    let (store, locker) = locker();
    hold(&locker).await;
    store.set([Fate::Late(DELAY); 10]);
    let asked = Instant::now();

    let callers: Vec<_> = (0..10).map(|_| start(&locker, request(Some(0), None))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap(), Ok(None));
    }
    assert_eq!(asked.elapsed(), DELAY);
}

#[tokio::test(start_paused = true)]
async fn a_question_that_is_open_when_the_time_is_over_is_no_silence() {
    let (store, locker) = locker();
    hold(&locker).await;
    store.set_for("acquire", [Fate::Late(DELAY / 50), Fate::Late(DELAY)]);

    // Its second question is on its way then.
    let told = locker.acquire(request(None, Some(DELAY * 7 / 4))).await;

    assert_eq!((told, store.count("acquire")), (Ok(None), 1 + 2));
}

#[tokio::test(start_paused = true)]
async fn who_asks_once_behind_others_hears_soon_that_another_server_takes_over() {
    let (store, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    store.set([Fate::Silence]);
    let once = start(&locker, request(Some(0), None));
    sleep(DELAY / 2).await;

    store.settle(PATIENCE);

    let told = timeout(DELAY * 4, once).await.expect("it looks now and then").unwrap();
    assert!(told.is_err(), "{told:?}");
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_a_server_that_settles_is_told_that_and_not_what_went_wrong_before() {
    let (store, locker) = locker();
    store.set([Fate::NotSent]);
    let waiter = start(&locker, request(None, Some(PATIENCE / 2)));
    sleep(Duration::from_millis(1)).await;

    store.settle(PATIENCE);

    let error = waiter.await.unwrap().unwrap_err().to_string();
    assert!(error.contains("another server took over"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn waiters_are_served_in_order_of_arrival_and_only_the_first_asks() {
    let (store, locker) = locker();
    let mut holder = hold(&locker).await;
    let mut waiters = Vec::new();
    for _ in 0..100 {
        waiters.push(start(&locker, request(None, None)));
        sleep(DELAY / 10).await;
    }
    let polls = store.steps().len();
    assert!(polls <= 12, "{polls} steps for 100 waiters over ten delays");

    for waiter in waiters {
        locker.release(&"k".into(), &holder).await.unwrap();
        holder = waiter.await.unwrap().unwrap().unwrap().id;
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_that_leaves_hands_its_place_to_the_next() {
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
async fn who_asks_once_behind_others_is_told_what_the_first_is_told() {
    let (store, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    let before = Instant::now();

    assert_eq!(locker.acquire(request(Some(0), None)).await, Ok(None));
    assert_eq!(before.elapsed(), Duration::ZERO, "without waiting for the next try");
    store.set([Fate::Refused; 2]);
    let error = locker.acquire(request(Some(0), None)).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_REDIS", "a refusal is not passed off as taken");
    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn who_has_little_time_behind_others_is_told_that_it_is_taken() {
    let (store, locker) = locker();
    hold(&locker).await;
    let waiter = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    // Once its time is over, it cannot look any more.
    store.set_for("read", [Fate::Late(DELAY)]);

    assert_eq!(locker.acquire(request(None, Some(DELAY / 10))).await, Ok(None));

    waiter.abort();
}

#[tokio::test(start_paused = true)]
async fn who_asks_once_does_not_take_an_answer_from_before_it_asked() {
    let (store, locker) = locker();
    let id = hold(&locker).await;
    store.set([Fate::Late(DELAY)]);
    let first = start(&locker, request(Some(0), None));
    sleep(DELAY / 2).await;

    locker.release(&"k".into(), &id).await.unwrap();
    let second = start(&locker, request(Some(0), None));

    assert_eq!(first.await.unwrap(), Ok(None));
    assert!(second.await.unwrap().unwrap().is_some(), "it asked after the release");
}

#[tokio::test(start_paused = true)]
async fn who_hears_of_its_lock_when_it_is_over_asks_once_more() {
    let (store, locker) = locker();
    let ttl = Duration::from_secs(1);
    store.set([Fate::Late(ttl)]);

    let request = Acquire { ttl, ..request(Some(0), None) };
    let lock = locker.acquire(request).await.unwrap().expect("the second answer");

    let holder = store.read(&"k".into()).await.unwrap();
    assert_eq!(holder.map(|holder| holder.id), Some(lock.id.to_string()));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_is_kept_whatever_the_server_does() {
    for fate in [Fate::Silence, Fate::NotSent, Fate::ReplyLost, Fate::Late(TTL)] {
        let (store, locker) = locker();
        store.set([fate; 1000]);
        let started = Instant::now();

        let outcome = locker.acquire(request(None, Some(DELAY * 4))).await;

        assert!(outcome.is_err(), "{fate:?} was answered with {outcome:?}");
        assert_eq!(started.elapsed(), DELAY * 4, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_bounded_number_of_tries_bounds_the_wait_for_a_silent_server() {
    let (store, locker) = locker();
    store.set([Fate::Silence]);
    let started = Instant::now();

    locker.acquire(request(Some(4), None)).await.unwrap_err();

    assert_eq!(started.elapsed(), DELAY * 4 + Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn an_outage_shorter_than_the_patience_is_not_noticed() {
    let (store, locker) = locker();
    store.set([Fate::NotSent; 8]);

    assert!(locker.acquire(request(None, None)).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_outage_longer_than_the_patience_is_an_error_and_not_a_taken_lock() {
    let (store, locker) = locker();
    store.set([Fate::NotSent; 1000]);
    let started = Instant::now();

    let error = locker.acquire(request(None, None)).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNREACHABLE");
    assert_eq!(started.elapsed().as_secs(), PATIENCE.as_secs());
}

#[tokio::test(start_paused = true)]
async fn an_outage_ends_all_callers_of_a_line_at_the_same_time() {
    let (store, locker) = locker();
    store.set([Fate::NotSent; 10_000]);
    let started = Instant::now();
    let callers: Vec<_> = (0..100).map(|_| start(&locker, request(None, None))).collect();

    for caller in callers {
        assert_eq!(caller.await.unwrap().unwrap_err().code(), "ERR_LOCK_UNREACHABLE");
    }

    assert_eq!(started.elapsed().as_secs(), PATIENCE.as_secs());
}

#[tokio::test(start_paused = true)]
async fn who_waits_behind_a_caller_in_trouble_is_not_told_that_it_is_taken() {
    let (store, locker) = locker();
    hold(&locker).await;
    let first = start(&locker, request(None, None));
    let others = [request(None, Some(DELAY * 4)), request(Some(4), None)];
    let others = others.map(|request| start(&locker, request));
    sleep(DELAY * 2).await;

    store.set([Fate::NotSent; 1000]);

    for other in others {
        assert_eq!(other.await.unwrap().unwrap_err().code(), "ERR_LOCK_UNREACHABLE");
    }
    first.abort();
}

#[tokio::test(start_paused = true)]
async fn while_the_server_says_nothing_nobody_is_told_that_it_is_taken() {
    let (store, locker) = locker();
    hold(&locker).await;
    let limit = DELAY * 60;
    let calls = [(None, Some(limit)), (Some(60), None), (None, Some(limit + DELAY))];
    let calls = calls.map(|(retries, timeout)| start(&locker, request(retries, timeout)));
    sleep(DELAY * 2).await;

    store.set([Fate::Silence; 1000]);

    for call in calls {
        let outcome = call.await.unwrap();
        assert!(outcome.is_err(), "{outcome:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_ends_every_call_at_once() {
    let (store, locker) = locker();
    let key = "k".into();

    store.set([Fate::Refused; 4]);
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
async fn a_release_whose_reply_was_lost_does_not_claim_that_the_lock_was_not_ours() {
    let (store, locker) = locker();
    let id = hold(&locker).await;
    store.set([Fate::ReplyLost]);

    let error = locker.release(&"k".into(), &id).await.unwrap_err();

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN");
    assert_eq!(store.read(&"k".into()).await, Ok(None), "but it is free");
}

#[tokio::test(start_paused = true)]
async fn release_and_extend_act_on_their_own_id_only() {
    let (store, locker) = locker();
    let id = hold(&locker).await;

    assert_eq!(locker.release(&"k".into(), &"another".into()).await, Ok(false));
    assert_eq!(locker.extend(&"k".into(), &"another".into(), 1.0).await, Ok(false));
    advance(TTL - DELAY).await;

    assert_eq!(
        store.read(&"k".into()).await.unwrap().map(|holder| holder.id),
        Some(id.to_string())
    );
}
