//! Several locks one after the other, in the order of their names: what is held, and what is left, when things go wrong; on
//! a clock that is paused.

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
async fn one_after_the_other_silence_of_the_store_is_a_failure_though_the_first_was_granted() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::Answered, Fate::Silence]);
    let started = Instant::now();

    let outcome = in_turn(&locker, &["a", "b"], Some(seconds(1))).await;

    failed_at_its_deadline(outcome, started, seconds(1), &memory).await;
}

#[tokio::test(start_paused = true)]
async fn one_after_the_other_a_short_silence_is_no_failure_only_if_others_had_one_of_them() {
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
        assert!(is_told, "{outcome:?}, though a was free: {is_free}");
        sleep(MOMENT).await;
        assert_eq!((holder(&memory, "a").await, holder(&memory, "b").await), (None, None));
    }
}

#[tokio::test(start_paused = true)]
async fn one_after_the_other_it_counts_that_others_had_one_though_an_earlier_caller_asked_for_it() {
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
async fn one_after_the_other_a_long_silence_is_a_failure_though_others_had_one_of_them() {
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
async fn one_after_the_other_time_that_an_outage_took_was_not_taken_by_others() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::NotSent, Fate::NotSent, Fate::Answered, Fate::Silence]);

    let outcome = in_turn(&locker, &["a", "b"], Some(MOMENT)).await;

    assert!(matches!(outcome, Err(Error::Unknown(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn one_after_the_other_locks_that_last_no_longer_than_an_answer_takes_are_given_up() {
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
async fn one_after_the_other_no_connection_is_a_failure_however_little_time_is_left() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("acquire", [Fate::Answered]);
    store.set_always(Fate::NotSent);

    let outcome = in_turn(&locker, &["a", "b"], Some(MOMENT)).await;

    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn one_after_the_other_they_are_held_though_the_store_falls_silent_after_the_last_grant() {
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
async fn one_after_the_other_those_it_has_are_renewed_until_all_are_there() {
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
async fn one_after_the_other_the_longest_hold_counts_from_when_all_are_there() {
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
async fn one_after_the_other_it_starts_over_if_one_was_lost_meanwhile() {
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
async fn one_after_the_other_a_caller_that_is_gone_leaves_none_behind() {
    let memory = Arc::<Memory>::default();
    let (_, locker) = process_on(&memory);
    assert!(takes(&memory.clone().client(), "b", "x", TTL).await);

    let outcome = timeout(MOMENT, in_turn(&locker, &["a", "b"], None)).await;

    assert!(outcome.is_err());
    sleep(MOMENT).await;
    assert_eq!(holder(&memory, "a").await, None);
}
