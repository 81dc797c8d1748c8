//! Sequential multi-locks, which are acquired in key order: what is held and what is left behind
//! under faults.

mod round_trips;

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fault, Flaky};
use crate::support::holder::seconds;
use crate::support::multi_lock::*;
use crate::support::process::TTL;
use crate::support::{acquires, waiter};
use dist_lock::backend::{Memory, SharedStr, StealFrom};
use dist_lock::lease::table::Renewal;
use dist_lock::lease::validity;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Error, Lock, Locker, Result};
use tokio::time::{Instant, sleep, timeout};

async fn acquire_sequentially(
    locker: &Locker<Flaky>,
    keys: &[&str],
    limit: Option<Duration>,
) -> Result<Option<Vec<Lock>>> {
    let request = Acquire::new("".into(), "".into(), TTL, Schedule::new(SHORT_DELAY, None, limit));
    locker
        .acquire_sequentially(keys.iter().map(|key| SharedStr::from(*key)).collect(), request)
        .await
}

#[tokio::test(start_paused = true)]
async fn unresponsive_backend_is_an_error_even_after_the_first_grant() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("acquire", [Fault::None, Fault::NoReply]);
    let started = Instant::now();

    let outcome = acquire_sequentially(&locker, &["a", "b"], Some(seconds(1))).await;

    assert_failed_at_deadline(outcome, started, seconds(1), &memory).await;
}

#[tokio::test(start_paused = true)]
async fn brief_lack_of_a_reply_reports_busy_only_if_a_lock_was_contended() {
    for is_free in [true, false] {
        let memory = Arc::<Memory>::default();
        let (backend, locker) = process_on(&memory);
        let others = memory.clone().client();
        assert!(is_free || acquires(&others, "a", "x", TTL).await);
        locker.info("").await.unwrap();
        backend.inject_for("acquire", [Fault::None, Fault::ReplyDelayed(SHORT_DELAY)]);
        let multi_lock = locker.clone();
        let limit = Some(SHORT_DELAY / 2);
        let multi_lock =
            tokio::spawn(
                async move { acquire_sequentially(&multi_lock, &["a", "b"], limit).await },
            );
        sleep(SHORT_DELAY / 3).await;
        others.release(&"a".into(), &"x".into()).await.unwrap();

        let outcome = multi_lock.await.unwrap();

        let is_expected = if is_free { outcome.is_err() } else { outcome == Ok(None) };
        assert!(is_expected, "{outcome:?} (a was free: {is_free})");
        sleep(SHORT_DELAY).await;
        assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn contention_seen_by_an_earlier_local_caller_counts_as_busy() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.set_has_queue(false);
    let others = memory.clone().client();
    assert!(acquires(&others, "a", "x", TTL).await);
    let start = |keys: &'static [&str], limit| {
        let locker = locker.clone();
        tokio::spawn(async move { acquire_sequentially(&locker, keys, limit).await })
    };
    let earlier = start(&["a"], None);
    sleep(SHORT_DELAY).await;
    let multi_lock = start(&["a", "b"], Some(10 * SHORT_DELAY));
    sleep(9 * SHORT_DELAY + SHORT_DELAY / 2).await;

    others.release(&"a".into(), &"x".into()).await.unwrap();
    backend.inject_for("acquire", [Fault::None, Fault::ReplyDelayed(SHORT_DELAY)]);
    earlier.abort();

    assert_eq!(multi_lock.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn long_lack_of_a_reply_is_an_error_even_if_a_lock_was_contended() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(acquires(&others, "a", "x", TTL).await);
    locker.info("").await.unwrap();
    backend.inject_for("acquire", [Fault::None, Fault::NoReply]);
    let started = Instant::now();
    let multi_lock = locker.clone();
    let multi_lock =
        tokio::spawn(
            async move { acquire_sequentially(&multi_lock, &["a", "b"], Some(TTL)).await },
        );
    sleep(SHORT_DELAY).await;
    others.release(&"a".into(), &"x".into()).await.unwrap();

    let outcome = multi_lock.await.unwrap();

    assert_failed_at_deadline(outcome, started, TTL, &memory).await;
}

#[tokio::test(start_paused = true)]
async fn time_lost_to_an_outage_does_not_count_as_contention() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("acquire", [Fault::NotSent, Fault::NotSent, Fault::None, Fault::NoReply]);

    let outcome = acquire_sequentially(&locker, &["a", "b"], Some(SHORT_DELAY)).await;

    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn call_fails_if_the_locks_expire_within_one_round_trip() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_always(Fault::ReplyDelayed(SHORT_DELAY));
    let holder = Arc::new(());
    let renewal =
        Renewal { max_hold: Some(SHORT_DELAY / 2), ..Renewal::new(Arc::downgrade(&holder)) };
    let request = Acquire::new("".into(), "".into(), TTL, Schedule::new(SHORT_DELAY, None, None));
    let request = Acquire { renewal: Some(renewal), ..request };

    let outcome = locker.acquire_sequentially(vec!["a".into(), "b".into()], request);

    let outcome = timeout(seconds(10), outcome).await.expect("it ends");
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_backend_is_an_error_however_little_time_is_left() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("acquire", [Fault::None]);
    backend.inject_always(Fault::NotSent);

    let outcome = acquire_sequentially(&locker, &["a", "b"], Some(SHORT_DELAY)).await;

    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn locks_are_returned_if_the_backend_hangs_after_the_last_grant() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    backend.inject_for("extend", [Fault::Blackholed, Fault::Blackholed]);
    let started = Instant::now();

    let both =
        acquire_sequentially(&locker, &["a", "b"], Some(SHORT_DELAY)).await.unwrap().unwrap();

    assert_eq!(started.elapsed(), SHORT_DELAY);
    assert!(both.iter().all(|lock| !locker.leases().remaining(&lock.id).is_zero()));
    sleep(TTL).await;
    assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
}

#[tokio::test(start_paused = true)]
async fn acquired_locks_are_renewed_while_waiting_for_the_rest() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(acquires(&others, "b", "x", 10 * TTL).await);
    let multi_lock = locker.clone();
    let multi_lock =
        tokio::spawn(async move { acquire_sequentially(&multi_lock, &["b", "a"], None).await });
    sleep(2 * TTL + TTL / 4).await;
    let first = holder(&memory, "a").await;
    others.release(&"b".into(), &"x".into()).await.unwrap();

    let both = multi_lock.await.unwrap().unwrap().unwrap();

    assert_eq!(first.as_deref(), Some(&*both[1].id));
    for Lock { id, .. } in &both {
        assert_eq!(locker.leases().remaining(id), validity(TTL));
    }
    sleep(TTL).await;
    assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
}

#[tokio::test(start_paused = true)]
async fn max_hold_starts_when_all_locks_are_acquired() {
    for longest in [TTL / 3, 2 * TTL] {
        let memory = Arc::<Memory>::default();
        let (_, locker) = process_on(&memory);
        let others = memory.clone().client();
        assert!(acquires(&others, "b", "x", 10 * TTL).await);
        let program = Arc::new(());
        let holder_lives = Arc::downgrade(&program);
        let renewal = Renewal { max_hold: Some(longest), ..Renewal::new(holder_lives) };
        let schedule = Schedule::new(SHORT_DELAY, None, None);
        let request = Acquire::new("".into(), "".into(), TTL, schedule);
        let request = Acquire { renewal: Some(renewal), ..request };
        let multi_lock = locker.clone();
        let multi_lock = async move {
            multi_lock.acquire_sequentially(["a", "b"].map(SharedStr::from).into(), request).await
        };
        let multi_lock = tokio::spawn(multi_lock);
        sleep(3 * TTL).await;
        let first = holder(&memory, "a").await;
        others.release(&"b".into(), &"x".into()).await.unwrap();

        let both = multi_lock.await.unwrap().unwrap().unwrap();

        assert_eq!(first.as_deref(), Some(&*both[0].id));
        sleep(longest - seconds(1)).await;
        for (key, lock) in ["a", "b"].iter().zip(&both) {
            assert_eq!(holder(&memory, key).await.as_deref(), Some(&*lock.id));
        }
        sleep(seconds(1)).await;
        assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn call_starts_over_if_an_acquired_lock_is_lost_meanwhile() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(acquires(&others, "b", "x", TTL).await);
    let multi_lock = locker.clone();
    let multi_lock =
        tokio::spawn(async move { acquire_sequentially(&multi_lock, &["a", "b"], None).await });
    sleep(SHORT_DELAY).await;
    others.steal(&"a".into(), &waiter("thief", TTL), &StealFrom::Anyone).await.unwrap();
    others.release(&"b".into(), &"x".into()).await.unwrap();
    sleep(SHORT_DELAY).await;

    assert!(!multi_lock.is_finished() && acquires(&others, "b", "y", TTL).await);
    others.release(&"a".into(), &"thief".into()).await.unwrap();
    others.release(&"b".into(), &"y".into()).await.unwrap();

    assert!(multi_lock.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_busy_reply_counts_as_an_attempt_even_if_the_lock_is_free_at_its_turn() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(acquires(&others, "c", "x", TTL).await);
    backend.inject_for("acquire", [Fault::None, Fault::ReplyDelayed(SHORT_DELAY)]);
    let release = async {
        sleep(SHORT_DELAY / 2).await;
        others.release(&"c".into(), &"x".into()).await.unwrap();
    };

    let (locks, ()) = tokio::join!(acquire_sequentially(&locker, &["a", "b", "c"], None), release);

    assert_eq!(locks.unwrap().unwrap()[2].attempts, 2);
}

#[tokio::test(start_paused = true)]
async fn aborted_caller_leaves_no_lock_behind() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    assert!(acquires(&memory.clone().client(), "b", "x", TTL).await);

    let outcome = timeout(SHORT_DELAY, acquire_sequentially(&locker, &["a", "b"], None)).await;

    assert!(outcome.is_err());
    sleep(SHORT_DELAY).await;
    assert_eq!(holder(&memory, "a").await, None);
}
