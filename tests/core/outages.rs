//! Those who ask while a store fails or says nothing, and those who ask after them; on a clock that is paused.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, DELAY, PATIENCE, Process, TTL, id_of, milliseconds, processes, request, wait_of,
    wait_of_all,
};
use crate::support::lock_modes::SHARED;
use crate::support::{survey, takes};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Cause, Error};
use tokio::task::{JoinHandle, yield_now};
use tokio::time::{Instant, sleep, timeout};

mod try_once;

/// Makes a call that gets the lock and never hears of it, and aborts it. The steps that undo it meet these fates.
async fn aborts(process: &Process, undoing: &'static str, fates: &[Fate]) {
    process.store.set_for("acquire", [Fate::Silence]);
    let aborted = process.queues().await;
    process.store.set_for(undoing, fates.iter().copied());
    aborted.abort();
    yield_now().await;
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_all_ask_as_soon_as_one_is_answered() {
    let [first, second] = processes();
    second.listens().await;
    first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::LostLate(milliseconds(1)); 1000]);
    second.store.set_always(Fate::Late(milliseconds(1)));

    let waiters: Vec<_> = (0..1000).map(|_| second.asks(TTL, Some(2 * DELAY))).collect();

    for waiter in waiters {
        assert_eq!(waiter.await.unwrap(), Ok(None), "the store has been well for long");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_all_who_share_a_lock_ask_as_soon_as_one_has_it() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::NotSent]);
    process.store.set_always(Fate::Slow(milliseconds(10)));

    let readers = (0..100).map(|_| process.asks_as(SHARED, TTL, None));

    assert!(wait_of_all(readers.collect::<Vec<_>>()).await < milliseconds(100));
}

#[tokio::test(start_paused = true)]
async fn an_outage_that_ended_with_the_last_try_of_one_fails_nobody_behind_it() {
    let process = Process::new();
    process.listens().await;
    process.store.set_always(Fate::NotSent);
    let callers = [process.waits(), process.waits()];
    sleep(PATIENCE - milliseconds(1)).await;

    process.store.set_always(Fate::Answered);

    for caller in callers {
        let id = id_of(caller).await;
        assert!(process.release(&id).await);
    }
}

#[tokio::test(start_paused = true)]
async fn who_asks_after_an_aborted_call_finds_its_lock_free_however_long_undoing_it_fails() {
    let cut = Fate::LostUnsentLate(milliseconds(1));
    let troubles: [&[Fate]; 4] = [&[], &[Fate::NotSent; 2], &[cut; 9], &[Fate::Loading; 9]];
    for trouble in troubles {
        for (has_queue, undoing) in [(true, "abandon"), (false, "release")] {
            for limit in [Duration::ZERO, milliseconds(300)] {
                let process = Process::new();
                process.store.have_queue(has_queue);
                process.listens().await;
                let before = process.store.count(undoing);
                aborts(&process, undoing, trouble).await;
                while process.store.count(undoing) < before + trouble.len() {
                    sleep(milliseconds(1)).await;
                }

                // The store answers again, which nobody knows yet.
                let next = process.asks(TTL, Some(limit)).await.unwrap();

                let what = format!("{trouble:?}, limit: {limit:?}, queue: {has_queue}");
                assert!(matches!(next, Ok(Some(_))), "{next:?} after {what}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nobody_is_told_taken_while_the_undoing_of_an_aborted_call_has_no_answer() {
    for limit in [Duration::ZERO, milliseconds(300)] {
        let process = Process::new();
        process.listens().await;
        aborts(&process, "abandon", &[Fate::LostUnsentLate(3 * BEAT)]).await;
        sleep(2 * BEAT).await;

        let next = process.asks(TTL, Some(limit)).await.unwrap();

        match next {
            Ok(next) => assert!(next.is_some() && limit.is_zero(), "{next:?} within {limit:?}"),
            Err(error) => assert!(matches!(error, Error::Unreachable(_)), "{error:?}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn who_called_before_an_earlier_call_failed_waits_until_that_one_is_undone() {
    for limit in [Duration::ZERO, 2 * BEAT] {
        let process = Process::new();
        process.listens().await;
        process.store.set_for("acquire", [Fate::Silence]);
        let first = process.asks(TTL, Some(milliseconds(300)));
        sleep(milliseconds(1)).await;
        process.store.set_for("acquire", [Fate::NotSent; 5]);
        process.store.set_for("abandon", [Fate::NotSent; 4]);

        let second = process.asks(TTL, Some(limit)).await.unwrap();

        assert!(first.await.unwrap().is_err());
        assert!(matches!(second, Ok(Some(_))), "{second:?} within {limit:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn that_one_aborted_call_is_undone_says_nothing_of_an_earlier_one() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::Silence]);
    let aborted = [process.queues().await, process.queues().await];
    let (cut, late) = (Fate::LostUnsentLate(milliseconds(1)), Fate::Late(milliseconds(2)));
    process.store.set_for("abandon", [cut, late]);
    aborted.iter().for_each(JoinHandle::abort);
    sleep(milliseconds(3)).await;

    let next = process.asks(TTL, Some(milliseconds(20))).await.unwrap();

    assert!(matches!(next, Err(Error::Unreachable(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_is_gone_is_told_of_on_time_though_what_others_had_cannot_be_given_back() {
    for is_released in [true, false] {
        let process = Process::new();
        if is_released {
            let id = process.holds(TTL).await;
            process.store.set_always(Fate::NotSent);
            let releases = process.clone();
            tokio::spawn(async move { releases.try_release(&id).await });
        } else {
            process.store.set_for("acquire", [Fate::LostUnsent]);
            process.store.set_always(Fate::NotSent);
            let aborted = process.waits();
            sleep(milliseconds(1)).await;
            aborted.abort();
        }
        sleep(milliseconds(1)).await;
        let called = Instant::now();

        let told = process.waits().await.unwrap();

        assert!(matches!(told, Err(Error::Unreachable(_))), "{told:?}");
        assert_eq!(called.elapsed(), PATIENCE, "after a release: {is_released}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_sent_after_others_were_not_may_have_been_carried_out() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::NotSent, Fate::Silence]);

    let told = process.asks(TTL, Some(4 * DELAY)).await.unwrap();

    assert!(matches!(told, Err(Error::Unknown(_))), "{told:?}");
}

#[tokio::test(start_paused = true)]
async fn nobody_is_told_of_a_silence_from_before_the_call() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let _waits = second.queues().await;
    // Now its callers have to poll.
    second.store.have_queue(false);
    assert_eq!(second.asks(TTL, Some(Duration::ZERO)).await.unwrap(), Ok(None));

    for _ in 0..2 {
        second.store.set_for("acquire", [Fate::Silence]);
        let error = second.asks(TTL, Some(DELAY)).await.unwrap().unwrap_err();
        assert_eq!(error, Error::Unknown(Cause::timeout("no answer", DELAY)));
        sleep(BEAT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_of_which_the_process_hears_after_another_server_took_over_is_looked_up_there() {
    let process = Process::new();
    let held = process.holds(TTL).await;
    process.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let asked = process.asks_for(Acquire { key: "other".into(), ..request(TTL, None) });
    sleep(milliseconds(1)).await;

    process.store.memory().clear();
    process.store.moves();
    let lock = asked.await.unwrap().unwrap().expect("the old server has granted it");
    sleep(BEAT).await;

    assert_eq!(process.state(&lock.id), State::Lost);
    assert_eq!(process.state(&held), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn what_was_released_before_another_server_took_over_is_released_there_once_its_next_holder_knows()
 {
    let [first, second, third] = processes();
    let released = first.holds(TTL).await;
    assert!(first.release(&released).await);
    let next = second.holds(TTL).await;

    // The new server has heard of neither.
    let memory = first.store.memory();
    memory.clear();
    assert!(takes(&memory.clone().client(), "k", &released, TTL).await);
    first.store.moves();
    let waiting = third.waits();
    sleep(BEAT).await;
    second.store.moves();

    assert!(wait_of(waiting).await < TTL / 2);
    assert_eq!(second.state(&next), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn what_nobody_took_is_released_by_a_server_that_takes_over_too() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    process.locker.roll_back("k".into(), id.clone(), TTL);
    sleep(milliseconds(1)).await;

    // The new server has not heard of that.
    assert!(takes(&process.store.memory().clone().client(), "k", &id, TTL).await);
    process.store.moves();

    assert!(wait_of(process.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn a_process_that_only_releases_has_a_server_that_takes_over_release_it_too() {
    let [holder, other] = processes();
    let id = holder.holds(TTL).await;
    assert!(other.release(&id).await);

    // The new server has not heard of that.
    assert!(takes(&other.store.memory().clone().client(), "k", &id, TTL).await);
    other.store.moves();

    assert!(wait_of(other.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_takes_over_soon_after_another_releases_what_was_released_before_both() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    assert!(process.release(&id).await);
    process.store.moves();
    sleep(milliseconds(3000)).await;

    // The second one has not heard of the release, either.
    assert!(takes(&process.store.memory().clone().client(), "k", &id, TTL).await);
    process.store.moves();

    assert!(wait_of(process.waits()).await < TTL / 2);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_takes_over_is_not_asked_to_release_what_was_released_long_before() {
    let process = Process::new();
    for _ in 0..2 {
        sleep(TTL).await;
        let id = process.holds(TTL).await;
        assert!(process.release(&id).await);
    }

    process.store.moves();
    sleep(TTL).await;

    assert_eq!(process.store.count("abandon"), 1);
}

#[tokio::test(start_paused = true)]
async fn who_asks_behind_a_release_that_fails_is_not_told_taken_before_it_is_made_up_for() {
    let process = Process::new();
    process.listens().await;
    let id = process.holds(TTL).await;
    let cut = Fate::LostUnsentLate(milliseconds(1));
    process.store.set_for("abandon", [cut; 3]);
    process.store.set_always(cut);
    let releases = process.clone();
    let released = tokio::spawn(async move { releases.try_release(&id).await });
    sleep(PATIENCE / 2).await;
    let next = process.asks(TTL, Some(Duration::ZERO));

    assert!(released.await.unwrap().is_err());
    process.store.set_always(Fate::Answered);

    let next = next.await.unwrap();
    assert!(matches!(next, Ok(Some(_))), "{next:?}");
}

#[tokio::test(start_paused = true)]
async fn who_could_not_subscribe_to_a_busy_server_queues_as_soon_as_it_has_time() {
    let [first, second] = processes();
    first.holds(TTL).await;
    let waiting = async || survey(&first.locker, "").await[0].waiters.len();
    let busy = Error::Redis { code: "BUSY".into(), message: "a script takes long".into() };
    second.store.refuse_messages(busy);
    second.waits();
    sleep(2 * BEAT).await;
    assert_eq!(waiting().await, 0);

    second.store.let_messages_through();
    sleep(2 * BEAT).await;

    assert_eq!(waiting().await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_store_in_trouble_is_asked_by_one_caller_for_all() {
    let process = Process::new();
    process.store.set_always(Fate::NotSent);

    let _once: Vec<_> = (0..100).map(|_| process.asks(TTL, Some(Duration::ZERO))).collect();
    sleep(BEAT).await;

    let tries = process.store.count("acquire");
    assert!(tries <= 120, "{tries} tries of a hundred callers");
}

#[tokio::test(start_paused = true)]
async fn a_lock_whose_release_was_refused_is_held_as_before() {
    let process = Process::new();
    let id = process.holds(TTL).await;
    process.store.set_for("release", [Fate::Refused]);

    assert!(process.try_release(&id).await.is_err());
    sleep(BEAT).await;

    assert_eq!(process.state(&id), State::Held);
    assert_eq!(process.store.count("abandon"), 0);
}

#[tokio::test(start_paused = true)]
async fn who_asks_after_an_aborted_call_that_cannot_be_undone_is_told_why_at_once() {
    let process = Process::new();
    process.listens().await;
    aborts(&process, "abandon", &[Fate::Refused; 9]).await;
    process.store.set_for("acquire", [Fate::Refused]);

    let told = timeout(DELAY, process.waits()).await.expect("the store refuses that, too");

    assert!(matches!(told.unwrap(), Err(Error::Redis { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_survey_does_not_wait_for_attempts_that_may_be_carried_out_late() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::CarriedOutLate(BEAT)]);
    let aborted = process.queues().await;
    aborted.abort();
    yield_now().await;
    let asked = Instant::now();

    survey(&process.locker, "").await;

    assert_eq!(asked.elapsed(), Duration::ZERO);
}
