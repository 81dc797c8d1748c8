//! Grants from the queue: when they count, and what happens if their waiter has left.

use std::time::Duration;

use crate::support::flaky::Fate;
use crate::support::process::{
    BEAT, KEY, Process, TTL, id_of, left_in, milliseconds, processes, request, wait_of,
};
use crate::support::takes;
use dist_lock::backend::{PROVISIONAL_TTL, Wait, Waiter};
use dist_lock::lease::table::State;
use dist_lock::lease::validity;
use dist_lock::{Acquire, Backend, Error, id};
use tokio::time::{Instant, sleep};

impl Process {
    /// Adds a stale waiter to the queue, as if the backend had lost its cancellation.
    async fn haunts(&self) {
        let id = id::unique(self.store.process(), 0);
        self.store.acquire(&KEY.into(), &Waiter::with_id(id, TTL), Wait::JoinQueue).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn grant_that_races_with_an_abort_goes_to_the_next_waiter() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let leaving = second.queues().await;
    let next = third.queues().await;
    second.store.delay_messages(milliseconds(100));

    first.release(&holder).await;
    sleep(milliseconds(50)).await;
    leaving.abort();
    let left = Instant::now();

    id_of(next).await;
    assert!(left.elapsed() <= milliseconds(1), "{:?}", left.elapsed());
}

#[tokio::test(start_paused = true)]
async fn local_grant_that_races_with_an_abort_goes_to_the_next_waiter() {
    let [process] = processes();
    let holder = process.holds(TTL).await;
    let leaving = process.queues().await;
    let next = process.queues().await;
    process.store.set_for("release", [Fate::Late(milliseconds(100))]);

    let releasing = process.clone();
    let released = tokio::spawn(async move { releasing.release(&holder).await });
    sleep(milliseconds(50)).await;
    leaving.abort();
    let left = Instant::now();

    id_of(next).await;
    assert!(left.elapsed() <= milliseconds(51), "{:?}", left.elapsed());
    assert!(released.await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn grant_to_a_stale_waiter_is_released_at_once() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let before = [first.queues().await, second.queues().await];
    for process in [&first, &first, &second, &second, &first] {
        process.haunts().await;
    }
    let last = [first.queues().await, second.queues().await];
    let began = Instant::now();

    first.release(&holder).await;
    let [one, other] = before;
    first.release(&id_of(one).await).await;
    second.release(&id_of(other).await).await;

    let [one, other] = last;
    first.release(&id_of(one).await).await;
    id_of(other).await;
    assert!(began.elapsed() < milliseconds(10), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn attempt_that_joins_the_queue_after_an_unconfirmed_release_blocks_nobody() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    // This opens the subscription.
    first.queues().await.abort();
    first.release(&holder).await;
    first.store.set_for("acquire", [Fate::CarriedOutLate(milliseconds(300))]);
    let owner = "somebody".into();
    let late = id_of(first.asks_for(Acquire { owner, ..request(TTL, None) })).await;
    first.store.set_for("release", [Fate::ReplyLost]);
    let answer = first.locker.release(&KEY.into(), &late).await;
    assert!(matches!(answer, Err(Error::Unknown(_))), "{answer:?}");
    let holder = second.holds(TTL).await;
    sleep(milliseconds(300)).await;
    assert!(left_in(first.store.memory()).await.contains(&*late), "the attempt was not executed late");
    let waiter = third.queues().await;
    sleep(BEAT).await;

    second.release(&holder).await;

    assert_eq!(wait_of(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn grant_to_the_id_of_a_lost_lock_is_released_at_once() {
    let [first, thief, last] = processes();
    let lost = first.holds(TTL).await;
    first.queues().await.abort();
    let stolen = id_of(thief.asks_for(Acquire { steal: true, ..request(TTL, None) })).await;
    sleep(milliseconds(1)).await;
    let ghost = Waiter::with_id(lost, TTL);
    first.store.acquire(&KEY.into(), &ghost, Wait::JoinQueue).await.unwrap();
    let waiter = last.queues().await;

    thief.release(&stolen).await;

    let waited = wait_of(waiter).await;
    assert!(waited <= milliseconds(1), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn expired_lock_skips_stale_waiters_and_reaches_a_live_one() {
    let [first, second] = processes();
    let dead = first.store.memory().clone().client();
    assert!(takes(&dead, KEY, "dead", 2 * BEAT).await);
    // Both processes subscribe.
    let before = [first.queues().await, second.queues().await];
    for process in [&first, &second, &first] {
        process.haunts().await;
    }
    let last = first.queues().await;
    before.into_iter().for_each(|waiting| waiting.abort());

    let waited = wait_of(last).await;
    assert!(waited <= 2 * BEAT + milliseconds(10), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn delayed_grant_message_does_not_release_the_lock_of_its_holder() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.delay_messages(PROVISIONAL_TTL);

    first.release(&holder).await;
    // A heartbeat finds the grant before the message arrives.
    let id = id_of(waiter).await;
    sleep(2 * PROVISIONAL_TTL).await;

    assert!(second.release(&id).await);
}

#[tokio::test(start_paused = true)]
async fn grant_message_after_the_lease_does_not_release_a_lock_extended_elsewhere() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.asks(3 * BEAT, None);
    sleep(milliseconds(1)).await;
    second.store.delay_messages(6 * BEAT);
    first.release(&holder).await;
    let id = id_of(waiter).await;
    assert_eq!(first.extend(&id, TTL).await, Ok(true));
    second.watch(&id);

    sleep(7 * BEAT).await;

    assert_eq!(second.state(&id), State::Lost);
    assert!(first.has(&id).await);
}

#[tokio::test(start_paused = true)]
async fn waiter_that_times_out_with_a_request_in_flight_does_not_keep_a_handoff() {
    let process = Process::new();
    let holder = process.holds(TTL).await;
    let waiter = process.asks(TTL, Some(BEAT / 2));
    sleep(milliseconds(1)).await;
    process.store.set_for("acquire", [Fate::Silence]);
    process.store.lose_subscription();
    sleep(BEAT / 3).await;

    process.release(&holder).await;

    assert!(!matches!(waiter.await.unwrap(), Ok(Some(_))));
    process.store.hear_again();
    assert!(wait_of(process.waits()).await < BEAT);
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_before_the_enqueue_reply_counts() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.queues().await.abort();
    second.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let waiter = second.queues().await;
    let steps = second.store.steps().len();

    first.release(&holder).await;
    let id = id_of(waiter).await;

    let asked = format!("acquire {id}");
    assert_eq!(second.store.steps()[steps..], [asked], "no other request or rollback was sent");
    assert!(second.release(&id).await);
}

#[tokio::test(start_paused = true)]
async fn message_that_arrives_after_the_provisional_grant_expired_is_ignored() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let late = second.queues().await;
    let next = third.queues().await;
    second.store.delay_messages(2 * PROVISIONAL_TTL);
    second.store.set_for("heartbeat", [Fate::NotSent; 1000]);

    first.release(&holder).await;
    id_of(next).await;
    sleep(2 * PROVISIONAL_TTL).await;

    assert!(!late.is_finished(), "another caller holds the lock");
}

#[tokio::test(start_paused = true)]
async fn handed_off_lock_has_its_full_ttl_when_the_caller_gets_it() {
    for delay in [0, 700, 1900].map(milliseconds) {
        let [first, second] = processes();
        let holder = first.holds(TTL).await;
        let waiter = second.queues().await;
        second.store.delay_messages(delay);
        second.store.set_for("heartbeat", [Fate::NeverSent; 10]);

        first.release(&holder).await;
        let id = id_of(waiter).await;

        assert_eq!(second.locker.leases().remaining(&id), validity(TTL), "after {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn handoff_just_before_the_deadline_reports_busy_and_goes_to_the_next_waiter() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.asks(TTL, Some(milliseconds(1000)));
    sleep(milliseconds(100)).await;
    let next = third.queues().await;
    second.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    sleep(milliseconds(850)).await;

    first.release(&holder).await;

    assert_eq!(waiter.await.unwrap(), Ok(None));
    id_of(next).await;
}

#[tokio::test(start_paused = true)]
async fn grant_revoked_before_the_enqueue_reply_is_ignored() {
    let late = milliseconds(100);
    for next in [late + late / 2, 4 * late] {
        let [first, second] = processes();
        first.listens().await;
        let holder = second.holds(TTL).await;
        first.store.set_for("acquire", [Fate::LostLate(late), Fate::Late(late)]);
        let waiter = first.queues().await;
        second.release(&holder).await;
        sleep(milliseconds(1)).await;
        second.locker.force_release(&KEY.into()).await.unwrap();
        let holder = second.holds(TTL).await;
        sleep(next).await;

        second.release(&holder).await;

        let lock = waiter.await.unwrap().unwrap().unwrap();
        assert_eq!(first.state(&lock.id), State::Held);
        let holder = first.store.read(&KEY.into()).await.unwrap().unwrap();
        assert_eq!((&*holder.id, holder.token), (&*lock.id, lock.token));
    }
}

#[tokio::test(start_paused = true)]
async fn grant_that_arrives_after_the_waiter_rejoined_the_queue_is_ignored() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.delay_messages(BEAT + milliseconds(100));

    first.release(&holder).await;
    first.locker.force_release(&KEY.into()).await.unwrap();
    first.holds(TTL).await;
    sleep(2 * BEAT).await;

    assert!(!waiter.is_finished(), "another caller holds the lock");
}

#[tokio::test(start_paused = true)]
async fn handed_off_lock_survives_an_unresponsive_server_right_afterwards() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let (waiter, next) = (second.queues().await, third.queues().await);

    first.release(&holder).await;
    let id = id_of(waiter).await;
    second.store.set_always(Fate::NeverSent);
    sleep(3 * PROVISIONAL_TTL).await;

    assert!(!next.is_finished());
    assert_eq!(second.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn grant_during_the_failover_grace_period_counts_only_after_it() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.settle(3 * BEAT);

    first.release(&holder).await;

    assert!(wait_of(waiter).await >= 3 * BEAT);
}

#[tokio::test(start_paused = true)]
async fn grant_to_an_attempt_that_joined_the_queue_late_goes_to_the_next_waiter_at_once() {
    let [first, second, third] = processes();
    second.listens().await;
    let holder = first.holds(TTL).await;
    second.store.set_for("acquire", [Fate::CarriedOutLate(milliseconds(800))]);
    let leaves = second.queues().await;
    sleep(milliseconds(100)).await;
    leaves.abort();
    sleep(milliseconds(750)).await;
    let next = third.queues().await;

    first.release(&holder).await;

    assert!(wait_of(next).await <= milliseconds(1));
}
