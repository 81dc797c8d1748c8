//! Several locks at once, or none of them: what is held, and what is left, when things go wrong; on a clock
//! that is paused.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::{Fate, Flaky};
use crate::support::holder::seconds;
use crate::support::process::{BEAT, DELAY, KEY, PATIENCE, TTL, id_of, processes, request};
use crate::support::multi_lock::*;
use crate::support::{takes, waiter};
use dist_lock::backend::{LockMode, Memory, SharedStr, Wait, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Cause, Error, Lock, Locker, Result};
use tokio::time::{Instant, advance, sleep, timeout};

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
async fn a_deadline_is_kept_when_the_store_is_silent_and_nothing_is_left() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("all", [Fate::Silence]);
    let started = Instant::now();

    let outcome = all(&locker, &["a", "b"], None, Some(MOMENT)).await;

    failed_at_its_deadline(outcome, started, MOMENT, &memory).await;
}

#[tokio::test(start_paused = true)]
async fn at_the_deadline_taken_is_told_only_if_the_store_said_so() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    assert!(takes(&memory.clone().client(), "b", "x", TTL).await);
    assert_eq!(all(&locker, &["a", "b"], None, Some(MOMENT)).await, Ok(None));

    store.set_always(Fate::NotSent);
    let outcome = all(&locker, &["a", "b"], None, Some(MOMENT)).await;

    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_one_holds_none_of_those_that_a_lost_reply_may_have_granted() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("all", [Fate::ReplyLost]);
    let waiting = tokio::spawn(async move { all(&locker, &["a", "b"], None, None).await });
    while holder(&memory, "b").await.is_none() {
        tokio::task::yield_now().await;
    }
    let thief = memory.clone().client();
    thief.steal(&"b".into(), &waiter("thief", TTL)).await.unwrap();

    sleep(seconds(1)).await;

    assert_eq!(holder(&memory, "a").await, None);
    thief.release(&"b".into(), &"thief".into()).await.unwrap();
    assert_eq!(waiting.await.unwrap().unwrap().unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn callers_who_have_one_of_two_locks_each_do_not_exchange_them_for_ever() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_always(Fate::Late(Duration::from_millis(1)));
    let others = memory.clone().client();
    for key in ["a", "b"] {
        assert!(takes(&others, key, "x", TTL).await);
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

    for waits in wait_for {
        timeout(seconds(10), waits).await.expect("it gets both").unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn who_waited_for_one_that_others_had_is_told_so_whenever_its_time_is_over() {
    for limit in (30..160).map(Duration::from_millis) {
        let memory = Arc::<Memory>::default();
        let (store, locker) = process_on(&memory);
        store.set_always(Fate::Late(Duration::from_millis(10)));
        let others = memory.clone().client();
        for key in ["a", "b"] {
            assert!(takes(&others, key, "x", TTL).await);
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
async fn who_waited_for_one_and_stands_behind_others_for_the_next_is_told_that_it_is_taken() {
    for limit in (30..160).map(Duration::from_millis) {
        let memory = Arc::<Memory>::default();
        let (store, locker) = process_on(&memory);
        store.set_always(Fate::Late(Duration::from_millis(10)));
        store.refuse_messages(Error::Settings("no channels".into()));
        let others = memory.clone().client();
        for (key, patience) in [("a", 25), ("b", 1000)] {
            assert!(takes(&others, key, "x", TTL).await);
            let schedule = Schedule::new(DELAY, None, Some(Duration::from_millis(patience)));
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
async fn of_many_who_want_the_same_locks_each_gets_them_in_a_few_steps() {
    const CALLERS: usize = 40;
    let memory = Arc::<Memory>::default();
    let processes = [(); 4].map(|()| process_on(&memory));
    let callers = (0..CALLERS).map(|number| {
        let (store, locker) = processes[number % processes.len()].clone();
        store.set_always(Fate::Late(Duration::from_millis(1)));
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

    let steps: usize = processes.iter().map(|(store, _)| store.steps().len()).sum();
    assert!(steps < 10 * CALLERS, "{steps} steps for {CALLERS} callers");
}

#[tokio::test(start_paused = true)]
async fn who_has_failed_is_not_told_taken_before_an_earlier_release_is_tried_again() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    let held = all(&locker, &["a", "b"], None, None).await.unwrap().unwrap();
    assert_eq!(locker.release(&"a".into(), &held[0].id).await, Ok(true));
    // Both are under way when the connection breaks.
    let lost = Fate::LostUnsentLate(MOMENT);
    store.set_for("release", [lost, Fate::NotSent, Fate::NotSent, Fate::NotSent]);
    store.set_for("all", [lost]);

    let (key, releases) = (SharedStr::from("b"), locker.clone());
    let releasing = tokio::spawn(async move { releases.release(&key, &held[1].id).await });
    tokio::task::yield_now().await;
    let next = all(&locker, &["a", "b"], Some(0), None).await;

    assert!(matches!(next, Ok(Some(_))), "{next:?}");
    assert_eq!(releasing.await.unwrap(), Ok(true));
}

#[tokio::test(start_paused = true)]
async fn what_was_granted_while_the_store_settles_is_not_told() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("all", [Fate::Late(MOMENT)]);
    let settling = store.clone();
    tokio::spawn(async move {
        sleep(MOMENT / 2).await;
        settling.settle(seconds(5));
    });
    let started = Instant::now();

    all(&locker, &["a", "b"], None, None).await.unwrap().unwrap();

    assert!(started.elapsed() >= seconds(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn while_the_store_settles_nobody_is_told_that_a_lock_is_taken() {
    for has_queue in [true, false] {
        let store = if has_queue { Flaky::default() } else { Flaky::classic() };
        let locker = Arc::new(Locker::new(store.clone(), PATIENCE));
        let ask = |timeout| {
            let schedule = Schedule::new(MOMENT, None, timeout);
            let locker = locker.clone();
            let request = Acquire::new("a".into(), "".into(), TTL, schedule);
            tokio::spawn(async move { locker.acquire(request).await })
        };
        // It takes the lock in the store, and is not told.
        store.set_for("acquire", [Fate::Late(MOMENT), Fate::Late(MOMENT)]);
        let patient = ask(None);
        let hasty = ask(Some(Duration::ZERO));
        let several = tokio::spawn({
            let (store, locker) = (store.clone(), locker.clone());
            store.set_for("all", [Fate::Late(MOMENT)]);
            async move { all(&locker, &["a", "b"], Some(0), None).await }
        });
        sleep(MOMENT / 2).await;
        // Longer than they bear it.
        store.settle(2 * PATIENCE);

        for refused in [hasty.await.unwrap().map(drop), several.await.unwrap().map(drop)] {
            assert!(matches!(refused, Err(Error::Unreachable(_))), "{refused:?}");
        }
        assert!(patient.await.unwrap().unwrap().is_some());
        assert_eq!(ask(Some(Duration::ZERO)).await.unwrap(), Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_stolen_while_the_store_settles_is_not_told_either() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("steal", [Fate::Late(MOMENT)]);
    let settling = store.clone();
    tokio::spawn(async move {
        sleep(MOMENT / 2).await;
        settling.settle(seconds(5));
    });
    let started = Instant::now();
    let schedule = Schedule::new(MOMENT, None, None);
    let request = Acquire { steal: true, ..Acquire::new("a".into(), "".into(), TTL, schedule) };

    locker.acquire(request).await.unwrap().unwrap();

    assert!(started.elapsed() >= seconds(5), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_deadline_of_one_who_steals_is_kept() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    store.set_for("steal", [Fate::Silence]);
    let schedule = Schedule::new(MOMENT, None, Some(MOMENT));
    let request = Acquire { steal: true, ..Acquire::new("a".into(), "".into(), TTL, schedule) };

    let outcome = timeout(seconds(60), locker.acquire(request)).await;

    assert!(matches!(outcome, Ok(Err(Error::Unknown(_)))), "{outcome:?}");
    sleep(MOMENT).await;
    assert_eq!(holder(&memory, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_queue_in_which_nobody_lives_keeps_nobody_out() {
    let memory = Arc::<Memory>::default();
    let gone = memory.clone().client();
    let _messages = gone.subscribe().await.unwrap();
    assert!(takes(&memory.clone().client(), "a", "x", seconds(4)).await);
    gone.acquire(&"a".into(), &waiter("gone", TTL), Wait::JoinQueue).await.unwrap();
    advance(seconds(5)).await;
    let (_, locker) = process_on(&memory);

    assert!(all(&locker, &["a", "b"], Some(0), None).await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_live_waiter_before_a_free_lock_is_given_it() {
    let memory = Arc::<Memory>::default();
    let first = memory.clone().client();
    let _messages = first.subscribe().await.unwrap();
    assert!(takes(&memory.clone().client(), "b", "x", seconds(2)).await);
    first.acquire(&"b".into(), &waiter("first", TTL), Wait::JoinQueue).await.unwrap();
    advance(seconds(2)).await;
    let (_, locker) = process_on(&memory);

    assert_eq!(all(&locker, &["a", "b"], Some(0), None).await, Ok(None));

    assert_eq!(holder(&memory, "b").await.as_deref(), Some("first"));
    assert_eq!(holder(&memory, "a").await, None);
}

#[tokio::test(start_paused = true)]
async fn shares_that_are_over_keep_nobody_out() {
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
async fn one_who_is_handed_the_first_and_waits_for_the_next_holds_up_nobody_of_its_process() {
    let memory = Arc::<Memory>::default();
    let (store, locker) = process_on(&memory);
    let others = memory.clone().client();
    assert!(takes(&others, "a", "x", TTL).await && takes(&others, "b", "x", TTL).await);
    // "a" is free just when it is asked for alone, which is before messages reach the process.
    store.set_for("all", [Fate::Late(MOMENT)]);
    let several = locker.clone();
    let several = tokio::spawn(async move { all(&several, &["a", "b"], None, None).await });
    sleep(MOMENT / 2).await;
    others.release(&"a".into(), &"x".into()).await.unwrap();
    sleep(MOMENT).await;

    let schedule = Schedule::new(MOMENT, None, None);
    assert!(takes(&others, "c", "x", TTL).await);
    let lone = locker.clone();
    let request = Acquire::new("c".into(), "".into(), TTL, schedule);
    let lone = tokio::spawn(async move { lone.acquire(request).await });
    sleep(seconds(1)).await;
    others.release(&"c".into(), &"x".into()).await.unwrap();

    let lone = timeout(seconds(5), lone).await.expect("it is held up");
    assert!(lone.unwrap().unwrap().is_some() && !several.is_finished());
    others.release(&"b".into(), &"x".into()).await.unwrap();
    assert!(several.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn who_wants_several_locks_does_not_pass_an_earlier_caller_that_polls_for_one() {
    let [others, ours] = processes();
    ours.store.refuse_messages(Error::Unsupported(Cause::new("no messages")));
    let holder = others.holds(TTL).await;
    let polls = ours.queues().await;
    let locker = ours.locker.clone();
    others.release(&holder).await;

    let several = tokio::spawn(async move { all(&locker, &[KEY, "another"], None, None).await });

    let id = timeout(DELAY, id_of(polls)).await.expect("it is the first");
    assert!(!several.is_finished());
    ours.release(&id).await;
    assert!(timeout(DELAY, several).await.expect("it is the next").unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn who_waits_for_several_locks_ends_on_time_though_one_of_them_was_free_meanwhile() {
    let [first, second] = processes();
    second.listens().await;
    let one = first.holds(TTL).await;
    let other = first.asks_for(Acquire { key: "other".into(), ..request(TTL, None) });
    id_of(other).await;
    let schedule = Schedule::new(BEAT, Some(1), None);
    let (wanted, locker) = (Acquire { schedule, ..request(TTL, None) }, second.locker.clone());
    let began = Instant::now();
    let keys = vec![KEY.into(), "other".into()];
    let call =
        tokio::spawn(async move { (locker.acquire_all(keys, wanted).await, Instant::now()) });
    sleep(BEAT / 2).await;

    first.release(&one).await;

    let (told, ended) = call.await.unwrap();
    assert_eq!(told, Ok(None));
    assert!(ended - began < BEAT + DELAY, "{:?}", ended - began);
}
