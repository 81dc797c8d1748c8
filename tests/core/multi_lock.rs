//! Atomic multi-locks (all or none): what is held and what is left behind under faults.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use crate::support::holder::seconds;
use crate::support::multi_lock::*;
use crate::support::process::{
    DELAY, HEARTBEAT, KEY, RETRY_BUDGET, TTL, id_of, processes, request,
};
use crate::support::{acquires, waiter};
use dist_lock::backend::{LockMode, Memory, SharedStr, StealFrom, Wait, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Cause, Error, Lock, Locker, Result};
use tokio::time::{Instant, advance, sleep, timeout};

mod restarts;
mod try_once;

async fn all(
    locker: &Locker<Flaky>,
    keys: &[&str],
    retries: Option<u32>,
    limit: Option<Duration>,
) -> Result<Option<Vec<Lock>>> {
    let schedule = Schedule::new(Duration::from_millis(50), retries, limit);
    let request = Acquire::new("".into(), "".into(), TTL, schedule);
    locker.acquire_all(keys.iter().map(|key| SharedStr::from(*key)).collect(), request).await
}

#[tokio::test(start_paused = true)]
async fn unresponsive_backend_fails_the_call_at_its_deadline_and_leaves_no_lock() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("all", [Fault::NoReply]);
    let started = Instant::now();

    let outcome = all(&locker, &["a", "b"], None, Some(SHORT_DELAY)).await;

    assert_failed_at_deadline(outcome, started, SHORT_DELAY, &memory).await;
}

#[tokio::test(start_paused = true)]
async fn deadline_reports_busy_only_if_the_backend_replied_busy() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    assert!(acquires(&memory.clone().client(), "b", "x", TTL).await);
    assert_eq!(all(&locker, &["a", "b"], None, Some(SHORT_DELAY)).await, Ok(None));

    backend.inject_always(Fault::NotSent);
    let outcome = all(&locker, &["a", "b"], None, Some(SHORT_DELAY)).await;

    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn waiting_caller_rolls_back_locks_that_a_lost_reply_may_have_granted() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("all", [Fault::ReplyLost]);
    let waiting = tokio::spawn(async move { all(&locker, &["a", "b"], None, None).await });
    while holder(&memory, "b").await.is_none() {
        tokio::task::yield_now().await;
    }
    let stealer = memory.clone().client();
    stealer.steal(&"b".into(), &waiter("thief", TTL), &StealFrom::Anyone).await.unwrap();

    sleep(seconds(1)).await;

    assert_eq!(holder(&memory, "a").await, None);
    stealer.release(&"b".into(), &"thief".into()).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn callers_that_each_get_one_of_two_locks_do_not_livelock() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_always(Fault::ReplyDelayed(Duration::from_millis(1)));
    let others = memory.clone().client();
    for key in ["a", "b"] {
        assert!(acquires(&others, key, "x", TTL).await);
    }
    let wait_for = [["a", "b"], ["b", "a"]].map(|keys| {
        let locker = locker.clone();
        tokio::spawn(async move {
            let locks = all(&locker, &keys, None, None).await.unwrap().unwrap();
            for (key, lock) in keys.iter().zip(locks) {
                locker.release(&(*key).into(), &lock.id).await.unwrap();
            }
        })
    });
    sleep(seconds(1)).await;

    for key in ["a", "b"] {
        others.release(&key.into(), &"x".into()).await.unwrap();
    }

    for caller in wait_for {
        timeout(seconds(10), caller).await.expect("it gets both").unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn caller_that_waited_for_a_busy_lock_reports_busy_at_any_deadline() {
    for limit in (30..160).map(Duration::from_millis) {
        let memory = Arc::<Memory>::default();
        let (backend, locker) = process_on(&memory);
        backend.inject_always(Fault::ReplyDelayed(Duration::from_millis(10)));
        let others = memory.clone().client();
        for key in ["a", "b"] {
            assert!(acquires(&others, key, "x", TTL).await);
        }
        let earlier = locker.clone();
        let first = tokio::spawn(async move {
            let schedule = Schedule::new(DELAY, None, None);
            let request = Acquire::new("a".into(), "".into(), TTL, schedule);
            let lock = earlier.acquire(request).await.unwrap().unwrap();
            earlier.release(&"a".into(), &lock.id).await.unwrap();
        });
        tokio::task::yield_now().await;
        let both = tokio::spawn(async move { all(&locker, &["a", "b"], None, Some(limit)).await });
        sleep(Duration::from_millis(50)).await;
        others.release(&"a".into(), &"x".into()).await.unwrap();

        assert_eq!(both.await.unwrap(), Ok(None), "after {limit:?}");
        first.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn caller_behind_local_waiters_for_its_next_lock_reports_busy_at_any_deadline() {
    for limit in (30..160).map(Duration::from_millis) {
        let memory = Arc::<Memory>::default();
        let (backend, locker) = process_on(&memory);
        backend.inject_always(Fault::ReplyDelayed(Duration::from_millis(10)));
        backend.refuse_subscriptions(Error::Settings("no channels".into()));
        let others = memory.clone().client();
        for (key, limit_ms) in [("a", 25), ("b", 1000)] {
            assert!(acquires(&others, key, "x", TTL).await);
            let schedule = Schedule::new(DELAY, None, Some(Duration::from_millis(limit_ms)));
            let (earlier, request) =
                (locker.clone(), Acquire::new(key.into(), "".into(), TTL, schedule));
            tokio::spawn(async move { earlier.acquire(request).await });
        }
        tokio::task::yield_now().await;
        let both = tokio::spawn(async move { all(&locker, &["a", "b"], None, Some(limit)).await });
        sleep(Duration::from_millis(50)).await;
        others.release(&"a".into(), &"x".into()).await.unwrap();

        assert_eq!(both.await.unwrap(), Ok(None), "after {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn many_callers_for_the_same_locks_need_few_requests_each() {
    const CALLERS: usize = 40;
    let memory = Arc::<Memory>::default();
    let processes = [(); 4].map(|()| process_on(&memory));
    let callers = (0..CALLERS).map(|number| {
        let (backend, locker) = processes[number % processes.len()].clone();
        backend.inject_always(Fault::ReplyDelayed(Duration::from_millis(1)));
        let keys = if number % 3 == 0 { ["a", "b"] } else { ["b", "a"] };
        tokio::spawn(async move {
            let locks = all(&locker, &keys, None, None).await.unwrap().unwrap();
            for (key, lock) in keys.iter().zip(locks) {
                locker.release(&(*key).into(), &lock.id).await.unwrap();
            }
        })
    });

    for caller in callers.collect::<Vec<_>>() {
        caller.await.unwrap();
    }

    let requests: usize = processes.iter().map(|(backend, _)| backend.requests().len()).sum();
    assert!(requests < 10 * CALLERS, "{requests} requests for {CALLERS} callers");
}

#[tokio::test(start_paused = true)]
async fn failed_attempt_does_not_report_busy_before_an_earlier_release_is_retried() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    let held = all(&locker, &["a", "b"], None, None).await.unwrap().unwrap();
    assert_eq!(locker.release(&"a".into(), &held[0].id).await, Ok(true));
    // Both requests are in flight when the connection breaks.
    let lost = Fault::ResetBeforeExecutionAfter(SHORT_DELAY);
    backend.inject_for("release", [lost, Fault::NotSent, Fault::NotSent, Fault::NotSent]);
    backend.inject_for("all", [lost]);

    let (key, releases) = (SharedStr::from("b"), locker.clone());
    let releasing = tokio::spawn(async move { releases.release(&key, &held[1].id).await });
    tokio::task::yield_now().await;
    let next = all(&locker, &["a", "b"], Some(0), None).await;

    assert!(matches!(next, Ok(Some(_))), "{next:?}");
    assert_eq!(releasing.await.unwrap(), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn grant_during_the_grace_period_is_not_returned_before_it_ends() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("all", [Fault::ReplyDelayed(SHORT_DELAY)]);
    let failing_over = backend.clone();
    tokio::spawn(async move {
        sleep(SHORT_DELAY / 2).await;
        failing_over.start_grace_period(seconds(5));
    });
    let started = Instant::now();

    all(&locker, &["a", "b"], None, None).await.unwrap().unwrap();

    assert!(started.elapsed() >= seconds(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn busy_is_never_reported_during_the_grace_period() {
    for has_queue in [true, false] {
        let backend = if has_queue { Flaky::default() } else { Flaky::without_queue() };
        let locker = Arc::new(Locker::new(backend.clone(), RETRY_BUDGET));
        let acquire = |timeout| {
            let schedule = Schedule::new(SHORT_DELAY, None, timeout);
            let locker = locker.clone();
            let request = Acquire::new("a".into(), "".into(), TTL, schedule);
            tokio::spawn(async move { locker.acquire(request).await })
        };
        // The first caller acquires the key, but its grant is withheld.
        backend.inject_for(
            "acquire",
            [Fault::ReplyDelayed(SHORT_DELAY), Fault::ReplyDelayed(SHORT_DELAY)],
        );
        let patient = acquire(None);
        let impatient = acquire(Some(Duration::ZERO));
        let multi_lock = tokio::spawn({
            let (backend, locker) = (backend.clone(), locker.clone());
            backend.inject_for("all", [Fault::ReplyDelayed(SHORT_DELAY)]);
            async move { all(&locker, &["a", "b"], Some(0), None).await }
        });
        sleep(SHORT_DELAY / 2).await;
        // Longer than the retry budget.
        backend.start_grace_period(2 * RETRY_BUDGET);

        for refused in [impatient.await.unwrap().map(drop), multi_lock.await.unwrap().map(drop)] {
            assert!(matches!(refused, Err(Error::Unreachable(_))), "{refused:?}");
        }
        assert!(patient.await.unwrap().unwrap().is_some());
        assert_eq!(acquire(Some(Duration::ZERO)).await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn steal_during_the_grace_period_is_not_returned_before_it_ends() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("steal", [Fault::ReplyDelayed(SHORT_DELAY)]);
    let failing_over = backend.clone();
    tokio::spawn(async move {
        sleep(SHORT_DELAY / 2).await;
        failing_over.start_grace_period(seconds(5));
    });
    let started = Instant::now();
    let schedule = Schedule::new(SHORT_DELAY, None, None);
    let request = Acquire {
        steal: Some(StealFrom::Anyone),
        ..Acquire::new("a".into(), "".into(), TTL, schedule)
    };

    locker.acquire(request).await.unwrap().unwrap();

    assert!(started.elapsed() >= seconds(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn steal_fails_at_its_deadline_and_leaves_no_lock() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("steal", [Fault::NoReply]);
    let schedule = Schedule::new(SHORT_DELAY, None, Some(SHORT_DELAY));
    let request = Acquire {
        steal: Some(StealFrom::Anyone),
        ..Acquire::new("a".into(), "".into(), TTL, schedule)
    };

    let outcome = timeout(seconds(60), locker.acquire(request)).await;

    assert!(matches!(outcome, Ok(Err(Error::Unknown(_)))), "{outcome:?}");
    sleep(SHORT_DELAY).await;
    assert_eq!(holder(&memory, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn queue_of_crashed_waiters_does_not_block_a_multi_lock() {
    let memory = Arc::<Memory>::default();
    let gone = memory.clone().client();
    let _messages = gone.subscribe().await.unwrap();
    assert!(acquires(&memory.clone().client(), "a", "x", seconds(4)).await);
    gone.acquire(&"a".into(), &waiter("gone", TTL), Wait::JoinQueue).await.unwrap();
    advance(seconds(5)).await;
    let (_, locker) = process_on(&memory);

    assert!(all(&locker, &["a", "b"], Some(0), None).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn free_lock_goes_to_a_live_waiter_instead_of_a_multi_lock() {
    let memory = Arc::<Memory>::default();
    let first = memory.clone().client();
    let _messages = first.subscribe().await.unwrap();
    assert!(acquires(&memory.clone().client(), "b", "x", seconds(2)).await);
    first.acquire(&"b".into(), &waiter("first", TTL), Wait::JoinQueue).await.unwrap();
    advance(seconds(2)).await;
    let (_, locker) = process_on(&memory);

    assert_eq!(all(&locker, &["a", "b"], Some(0), None).await, Ok(None));

    assert_eq!(holder(&memory, "b").await.as_deref(), Some("first"));
    assert_eq!(holder(&memory, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn expired_shared_locks_do_not_block_a_multi_lock() {
    let memory = Arc::<Memory>::default();
    let others = memory.clone().client();
    let share = |id: &str, ttl| Waiter { mode: LockMode::Shared, ..waiter(id, ttl) };
    others.acquire(&"a".into(), &share("long", TTL), Wait::No).await.unwrap();
    others.acquire(&"a".into(), &share("short", seconds(1)), Wait::No).await.unwrap();
    others.release(&"a".into(), &"long".into()).await.unwrap();
    advance(seconds(2)).await;
    let (_, locker) = process_on(&memory);

    assert!(all(&locker, &["a", "b"], Some(0), None).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn multi_lock_waiting_for_its_second_key_does_not_block_other_local_callers() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(acquires(&others, "a", "x", TTL).await && acquires(&others, "b", "x", TTL).await);
    // "a" becomes free just before it is requested alone, while the process is not yet subscribed.
    backend.inject_for("all", [Fault::ReplyDelayed(SHORT_DELAY)]);
    let multi_lock = locker.clone();
    let multi_lock = tokio::spawn(async move { all(&multi_lock, &["a", "b"], None, None).await });
    sleep(SHORT_DELAY / 2).await;
    others.release(&"a".into(), &"x".into()).await.unwrap();
    sleep(SHORT_DELAY).await;

    let schedule = Schedule::new(SHORT_DELAY, None, None);
    assert!(acquires(&others, "c", "x", TTL).await);
    let single = locker.clone();
    let request = Acquire::new("c".into(), "".into(), TTL, schedule);
    let single = tokio::spawn(async move { single.acquire(request).await });
    sleep(seconds(1)).await;
    others.release(&"c".into(), &"x".into()).await.unwrap();

    let single = timeout(seconds(5), single).await.expect("the single acquire is not blocked");
    assert!(single.unwrap().unwrap().is_some() && !multi_lock.is_finished());
    others.release(&"b".into(), &"x".into()).await.unwrap();
    assert!(multi_lock.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn multi_lock_does_not_overtake_an_earlier_polling_caller() {
    let [others, ours] = processes();
    ours.backend.refuse_subscriptions(Error::Unsupported(Cause::new("no messages")));
    let holder = others.hold(TTL).await;
    let poller = ours.enqueue().await;
    let locker = ours.locker.clone();
    others.release(&holder).await;

    let multi_lock = tokio::spawn(async move { all(&locker, &[KEY, "another"], None, None).await });

    let id = timeout(DELAY, id_of(poller)).await.expect("it is the first");
    assert!(!multi_lock.is_finished());
    ours.release(&id).await;
    assert!(timeout(DELAY, multi_lock).await.expect("it is the next").unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn multi_lock_ends_on_time_even_if_one_key_became_free_meanwhile() {
    let [first, second] = processes();
    second.subscribe().await;
    let one = first.hold(TTL).await;
    let other = first.spawn_request(Acquire { key: "other".into(), ..request(TTL, None) });
    id_of(other).await;
    let schedule = Schedule::new(HEARTBEAT, Some(1), None);
    let (wanted, locker) = (Acquire { schedule, ..request(TTL, None) }, second.locker.clone());
    let began = Instant::now();
    let keys = vec![KEY.into(), "other".into()];
    let call =
        tokio::spawn(async move { (locker.acquire_all(keys, wanted).await, Instant::now()) });
    sleep(HEARTBEAT / 2).await;

    first.release(&one).await;

    let (result, ended) = call.await.unwrap();
    assert_eq!(result, Ok(None));
    assert!(ended - began < HEARTBEAT + DELAY, "{:?}", ended - began);
}
