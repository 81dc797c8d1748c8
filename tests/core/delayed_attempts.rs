//! Attempts that have no answer, and are carried out when nobody counts with them any more; on a clock
//! that is paused.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::holder::seconds;
use crate::support::process::{KEY, Process, TTL, id_of, milliseconds, processes, request};
use dist_lock::backend::SharedStr;
use dist_lock::lease::table::Renewal;
use dist_lock::{Acquire, Backend};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

const LATE: Duration = Duration::from_millis(200);

impl Process {
    async fn takes(&self, steal: bool) -> SharedStr {
        let request = Acquire { steal, ..request(TTL, None) };
        self.locker.acquire(request).await.unwrap().expect("it waits for ever").id
    }

    /// How often the lock is taken that is free now.
    async fn times_taken(&self) -> usize {
        let (mut times, mut was_free) = (0, true);
        for _ in 0..400 {
            sleep(LATE / 20).await;
            let is_free = self.is_free().await;
            times += usize::from(was_free && !is_free);
            was_free = is_free;
        }
        times
    }

    async fn is_free(&self) -> bool {
        let client = self.store.memory().clone().client();
        client.read(&KEY.into()).await.unwrap().is_none()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Released,
    Extended,
    GivenBack,
}

#[tokio::test(start_paused = true)]
async fn an_attempt_that_is_carried_out_after_the_lock_has_ended_keeps_nobody_out() {
    for (step, steal) in [("acquire", false), ("steal", true)] {
        for end in [End::Released, End::Extended, End::GivenBack] {
            let process = Process::new();
            process.store.set_for(step, [Fate::CarriedOutLate(LATE)]);
            let id = process.takes(steal).await;
            match end {
                End::Released => assert!(process.release(&id).await),
                End::Extended => {
                    assert_eq!(process.locker.extend(&KEY.into(), &id, 0.0).await, Ok(true));
                }
                End::GivenBack => process.locker.roll_back(KEY.into(), id, TTL),
            }
            yield_now().await;
            assert!(process.is_free().await);

            assert_eq!(process.times_taken().await, 1, "it was not carried out late");
            assert!(process.is_free().await, "a late {step} holds the lock that was {end:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_attempts_that_are_carried_out_after_their_call_was_aborted_neither_keeps_anybody_out()
 {
    let process = Process::new();
    let fates = [Fate::CarriedOutLate(LATE), Fate::CarriedOutLate(3 * LATE), Fate::NeverSent];
    process.store.set_for("acquire", fates);
    assert!(timeout(LATE / 2, process.takes(false)).await.is_err());

    assert_eq!(process.times_taken().await, 2, "they were not carried out late");
    assert!(process.is_free().await);
}

#[tokio::test(start_paused = true)]
async fn after_calls_that_were_all_answered_nothing_is_looked_for() {
    let process = Process::new();
    let id = process.takes(false).await;
    assert!(process.release(&id).await);

    sleep(TTL).await;

    assert_eq!(process.store.steps().len(), 2, "{:?}", process.store.steps());
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_is_released_before_its_caller_hears_of_it_is_not_held() {
    let process = Process::new();
    process.store.set_for("acquire", [Fate::Late(seconds(2))]);
    process.store.set_for("release", [Fate::Late(seconds(2))]);
    let calling = process.waits();
    sleep(seconds(1)).await;
    let holder = process.store.read(&KEY.into()).await.unwrap().expect("the lock was granted");

    let is_released = process.release(&holder.id.into()).await;
    let id = id_of(calling).await;

    assert!(is_released);
    assert!(!process.believes(&id));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_process_has_extended_outlasts_the_lease_of_the_one_that_acquired_it() {
    for fate in [Fate::Answered, Fate::ReplyLost] {
        let [first, second] = processes();
        first.store.set_for("acquire", [fate]);
        let id = first.take(seconds(1), None).await;
        first.watch(&id);
        assert_eq!(second.extend(&id, TTL).await, Ok(true));

        sleep(milliseconds(1500)).await;
        assert_eq!(first.extend(&id, TTL).await, Ok(false));
        sleep(seconds(1)).await;

        assert!(second.has(&id).await, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_comes_too_late_for_its_holder_takes_nothing_from_another_process() {
    let [first, second] = processes();
    let id = first.take(TTL, None).await;
    sleep(TTL - milliseconds(100)).await;
    first.store.set_for("extend", [Fate::Late(LATE)]);

    let look = async {
        yield_now().await;
        first.believes(&id)
    };
    let told = tokio::join!(first.extend(&id, TTL), look, second.extend(&id, TTL));
    sleep(LATE).await;

    assert_eq!(told, (Ok(false), false, Ok(true)));
    assert!(second.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_lock_whose_id_nobody_has_is_given_back_if_its_extension_comes_too_late() {
    let process = Process::new();
    let renewal = process.renewal(Some(TTL)).map(|renewal| Renewal { is_scoped: true, ..renewal });
    let id = process.take(TTL, renewal).await;
    process.watch(&id);
    sleep(TTL - seconds(1)).await;
    process.store.set_for("extend", [Fate::Late(seconds(2))]);

    assert_eq!(process.extend(&id, 10 * TTL).await, Ok(false));
    sleep(LATE).await;

    assert!(!process.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_is_tried_again_after_the_lease_takes_nothing_from_another_process() {
    let [first, second] = processes();
    let id = first.take(seconds(1), None).await;
    assert_eq!(second.extend(&id, TTL).await, Ok(true));
    sleep(milliseconds(1500)).await;
    first.store.set_for("extend", [Fate::NotSent]);

    first.extend(&id, TTL).await.unwrap();
    sleep(seconds(1)).await;

    assert!(second.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_whose_question_was_lost_is_looked_for_no_longer_than_its_ttl() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::LostUnsent, Fate::NeverSent]);
    assert!(process.asks(seconds(1), Some(LATE)).await.unwrap().is_err());
    sleep(seconds(3)).await;
    let looks = process.store.count("abandon");

    sleep(TTL).await;

    assert!(looks > 1, "it was not looked for again");
    assert_eq!(process.store.count("abandon"), looks);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_refuses_to_undo_is_asked_less_and_less_however_short_the_ttl() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::LostUnsent, Fate::NeverSent]);
    process.store.set_for("abandon", [Fate::Refused; 1000]);
    assert!(process.asks(milliseconds(100), Some(LATE)).await.unwrap().is_err());

    sleep(seconds(120)).await;

    let asked = process.store.count("abandon");
    assert!((2..12).contains(&asked), "asked {asked} times");
}
