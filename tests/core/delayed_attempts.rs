//! Requests that get no reply and are executed after the caller has stopped expecting them.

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
        self.locker.acquire(request).await.unwrap().expect("an acquire without a timeout returns a lock").id
    }

    /// Counts how often the lock, which is free now, becomes held.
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
async fn attempt_executed_after_the_lock_has_ended_is_rolled_back() {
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

            assert_eq!(process.times_taken().await, 1, "the attempt was not executed late");
            assert!(process.is_free().await, "a late {step} holds the lock that was {end:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn two_attempts_executed_after_their_call_was_aborted_are_both_rolled_back()
 {
    let process = Process::new();
    let fates = [Fate::CarriedOutLate(LATE), Fate::CarriedOutLate(3 * LATE), Fate::NeverSent];
    process.store.set_for("acquire", fates);
    assert!(timeout(LATE / 2, process.takes(false)).await.is_err());

    assert_eq!(process.times_taken().await, 2, "the attempts were not executed late");
    assert!(process.is_free().await);
}

#[tokio::test(start_paused = true)]
async fn no_cleanup_is_sent_when_every_request_got_a_reply() {
    let process = Process::new();
    let id = process.takes(false).await;
    assert!(process.release(&id).await);

    sleep(TTL).await;

    assert_eq!(process.store.steps().len(), 2, "{:?}", process.store.steps());
}

#[tokio::test(start_paused = true)]
async fn lock_released_before_its_grant_arrives_is_not_held() {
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
async fn lock_extended_by_another_process_outlives_the_original_lease() {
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
async fn extension_that_replies_too_late_does_not_undo_that_of_another_process() {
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
async fn scoped_lock_is_released_if_its_extension_replies_too_late() {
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
async fn extension_retried_after_the_lease_does_not_undo_that_of_another_process() {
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
async fn cleanup_of_a_lost_acquire_request_stops_after_its_ttl() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::LostUnsent, Fate::NeverSent]);
    assert!(process.asks(seconds(1), Some(LATE)).await.unwrap().is_err());
    sleep(seconds(3)).await;
    let looks = process.store.count("cancel");

    sleep(TTL).await;

    assert!(looks > 1, "the cleanup was not repeated");
    assert_eq!(process.store.count("cancel"), looks);
}

#[tokio::test(start_paused = true)]
async fn refused_rollback_backs_off_even_with_a_short_ttl() {
    let process = Process::new();
    process.listens().await;
    process.store.set_for("acquire", [Fate::LostUnsent, Fate::NeverSent]);
    process.store.set_for("cancel", [Fate::Refused; 1000]);
    assert!(process.asks(milliseconds(100), Some(LATE)).await.unwrap().is_err());

    sleep(seconds(120)).await;

    let asked = process.store.count("cancel");
    assert!((2..12).contains(&asked), "{asked} requests");
}
