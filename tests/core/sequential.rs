//! Sequential multi-locks, which are acquired in key order: what is held and what is left behind
//! under faults.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fate, Flaky};
use crate::support::holder::seconds;
use crate::support::process::TTL;
use crate::support::multi_lock::*;
use crate::support::{takes, waiter};
use dist_lock::backend::{Memory, SharedStr};
use dist_lock::lease::table::Renewal;
use dist_lock::lease::validity;
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Error, Lock, Locker, Result};
use tokio::time::{Instant, sleep, timeout};

async fn in_turn(
    locker: &Locker<Flaky>,
    keys: &[&str],
    limit: Option<Duration>,
) -> Result<Option<Vec<Lock>>> {
    let request = Acquire::new("".into(), "".into(), TTL, Schedule::new(MOMENT, None, limit));
    locker
        .acquire_sequentially(keys.iter().map(|key| SharedStr::from(*key)).collect(), request)
        .await
}

#[tokio::test(start_paused = true)]
async fn unresponsive_backend_is_an_error_even_after_the_first_grant() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::Answered, Fate::Silence]);
    let started = Instant::now();

    let outcome = in_turn(&locker, &["a", "b"], Some(seconds(1))).await;

    failed_at_its_deadline(outcome, started, seconds(1), &memory).await;
}

#[tokio::test(start_paused = true)]
async fn brief_lack_of_a_reply_reports_busy_only_if_a_lock_was_contended() {
    for is_free in [true, false] {
        let memory = Arc::<Memory>::default();
        let (store, locker) = process_on(&memory);
        let others = memory.clone().client();
        assert!(is_free || takes(&others, "a", "x", TTL).await);
        locker.mode().await.unwrap();
        store.set_for("acquire", [Fate::Answered, Fate::Late(MOMENT)]);
        let several = locker.clone();
        let limit = Some(MOMENT / 2);
        let several = tokio::spawn(async move { in_turn(&several, &["a", "b"], limit).await });
        sleep(MOMENT / 3).await;
        others.release(&"a".into(), &"x".into()).await.unwrap();

        let outcome = several.await.unwrap();

        let is_told = if is_free { outcome.is_err() } else { outcome == Ok(None) };
        assert!(is_told, "{outcome:?} (a was free: {is_free})");
        sleep(MOMENT).await;
        assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn contention_seen_by_an_earlier_local_caller_counts_as_busy() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.have_queue(false);
    let others = memory.clone().client();
    assert!(takes(&others, "a", "x", TTL).await);
    let start = |keys: &'static [&str], limit| {
        let locker = locker.clone();
        tokio::spawn(async move { in_turn(&locker, keys, limit).await })
    };
    let earlier = start(&["a"], None);
    sleep(MOMENT).await;
    let several = start(&["a", "b"], Some(10 * MOMENT));
    sleep(9 * MOMENT + MOMENT / 2).await;

    others.release(&"a".into(), &"x".into()).await.unwrap();
    store.set_for("acquire", [Fate::Answered, Fate::Late(MOMENT)]);
    earlier.abort();

    assert_eq!(several.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn long_lack_of_a_reply_is_an_error_even_if_a_lock_was_contended() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(takes(&others, "a", "x", TTL).await);
    locker.mode().await.unwrap();
    store.set_for("acquire", [Fate::Answered, Fate::Silence]);
    let started = Instant::now();
    let several = locker.clone();
    let several = tokio::spawn(async move { in_turn(&several, &["a", "b"], Some(TTL)).await });
    sleep(MOMENT).await;
    others.release(&"a".into(), &"x".into()).await.unwrap();

    let outcome = several.await.unwrap();

    failed_at_its_deadline(outcome, started, TTL, &memory).await;
}

#[tokio::test(start_paused = true)]
async fn time_lost_to_an_outage_does_not_count_as_contention() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::NotSent, Fate::NotSent, Fate::Answered, Fate::Silence]);

    let outcome = in_turn(&locker, &["a", "b"], Some(MOMENT)).await;

    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn call_fails_if_the_locks_expire_within_one_round_trip() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_always(Fate::Late(MOMENT));
    let holder = Arc::new(());
    let renewal =
        Renewal { max_hold: Some(MOMENT / 2), holder: Arc::downgrade(&holder), is_scoped: false };
    let request = Acquire::new("".into(), "".into(), TTL, Schedule::new(MOMENT, None, None));
    let request = Acquire { renewal: Some(renewal), ..request };

    let outcome = locker.acquire_sequentially(vec!["a".into(), "b".into()], request);

    let outcome = timeout(seconds(10), outcome).await.expect("it ends");
    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_backend_is_an_error_however_little_time_is_left() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::Answered]);
    store.set_always(Fate::NotSent);

    let outcome = in_turn(&locker, &["a", "b"], Some(MOMENT)).await;

    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn locks_are_returned_if_the_backend_hangs_after_the_last_grant() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("extend", [Fate::NeverSent, Fate::NeverSent]);
    let started = Instant::now();

    let both = in_turn(&locker, &["a", "b"], Some(MOMENT)).await.unwrap().unwrap();

    assert_eq!(started.elapsed(), MOMENT);
    assert!(both.iter().all(|lock| !locker.leases().remaining(&lock.id).is_zero()));
    sleep(TTL).await;
    assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
}

#[tokio::test(start_paused = true)]
async fn acquired_locks_are_renewed_while_waiting_for_the_rest() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(takes(&others, "b", "x", 10 * TTL).await);
    let several = locker.clone();
    let several = tokio::spawn(async move { in_turn(&several, &["b", "a"], None).await });
    sleep(2 * TTL + TTL / 4).await;
    let first = holder(&memory, "a").await;
    others.release(&"b".into(), &"x".into()).await.unwrap();

    let both = several.await.unwrap().unwrap().unwrap();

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
        assert!(takes(&others, "b", "x", 10 * TTL).await);
        let program = Arc::new(());
        let holder_lives = Arc::downgrade(&program);
        let renewal = Renewal { max_hold: Some(longest), holder: holder_lives, is_scoped: false };
        let schedule = Schedule::new(MOMENT, None, None);
        let request = Acquire::new("".into(), "".into(), TTL, schedule);
        let request = Acquire { renewal: Some(renewal), ..request };
        let several = locker.clone();
        let several = async move {
            several.acquire_sequentially(["a", "b"].map(SharedStr::from).into(), request).await
        };
        let several = tokio::spawn(several);
        sleep(3 * TTL).await;
        let first = holder(&memory, "a").await;
        others.release(&"b".into(), &"x".into()).await.unwrap();

        let both = several.await.unwrap().unwrap().unwrap();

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
    assert!(takes(&others, "b", "x", TTL).await);
    let several = locker.clone();
    let several = tokio::spawn(async move { in_turn(&several, &["a", "b"], None).await });
    sleep(MOMENT).await;
    others.steal(&"a".into(), &waiter("thief", TTL)).await.unwrap();
    others.release(&"b".into(), &"x".into()).await.unwrap();
    sleep(MOMENT).await;

    assert!(!several.is_finished() && takes(&others, "b", "y", TTL).await);
    others.release(&"a".into(), &"thief".into()).await.unwrap();
    others.release(&"b".into(), &"y".into()).await.unwrap();

    assert!(several.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn aborted_caller_leaves_no_lock_behind() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    assert!(takes(&memory.clone().client(), "b", "x", TTL).await);

    let outcome = timeout(MOMENT, in_turn(&locker, &["a", "b"], None)).await;

    assert!(outcome.is_err());
    sleep(MOMENT).await;
    assert_eq!(holder(&memory, "a").await, None);
}
