//! Grants of a queue: from when they count, and what becomes of those that nobody waits for any more; on a
//! clock that is paused.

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
    /// Leaves a waiter in the queue that is none, as in a store which has forgotten that it left.
    async fn haunts(&self) {
        let id = id::unique(self.store.process(), 0);
        self.store.acquire(&KEY.into(), &Waiter::with_id(id, TTL), Wait::JoinQueue).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_crosses_the_waiter_s_end_goes_to_the_next() {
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
async fn a_grant_in_the_same_process_that_crosses_the_waiter_s_end_goes_to_the_next() {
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
async fn a_grant_to_one_who_waits_no_more_is_given_back_at_once() {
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
async fn an_attempt_that_queues_after_a_release_without_an_answer_is_granted_nothing() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    // Messages reach it from now on.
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
    assert!(left_in(first.store.memory()).await.contains(&*late), "it was not carried out late");
    let waiter = third.queues().await;
    sleep(BEAT).await;

    second.release(&holder).await;

    assert_eq!(wait_of(waiter).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_grant_to_one_whose_lock_was_lost_is_given_back_at_once() {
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
async fn past_those_who_wait_no_more_a_lock_that_expires_goes_on_to_who_does() {
    let [first, second] = processes();
    let dead = first.store.memory().clone().client();
    assert!(takes(&dead, KEY, "dead", 2 * BEAT).await);
    // Both are heard.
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
async fn a_grant_that_is_heard_of_late_leaves_the_lock_to_whom_it_was_granted() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.delay_messages(PROVISIONAL_TTL);

    first.release(&holder).await;
    // A beat is earlier.
    let id = id_of(waiter).await;
    sleep(2 * PROVISIONAL_TTL).await;

    assert!(second.release(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_grant_that_is_heard_of_after_its_lease_leaves_the_lock_to_who_has_extended_it() {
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
async fn who_gives_up_its_question_takes_no_lock_that_it_was_handed_meanwhile() {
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
async fn a_grant_that_is_heard_of_before_the_place_in_the_queue_counts() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    second.queues().await.abort();
    second.store.set_for("acquire", [Fate::Late(milliseconds(100))]);
    let waiter = second.queues().await;
    let steps = second.store.steps().len();

    first.release(&holder).await;
    let id = id_of(waiter).await;

    let asked = format!("acquire {id}");
    assert_eq!(second.store.steps()[steps..], [asked], "nothing else was asked or given back");
    assert!(second.release(&id).await);
}

#[tokio::test(start_paused = true)]
async fn a_message_that_comes_after_the_offer_gives_no_lock() {
    let [first, second, third] = processes();
    let holder = first.holds(TTL).await;
    let late = second.queues().await;
    let next = third.queues().await;
    second.store.delay_messages(2 * PROVISIONAL_TTL);
    second.store.set_for("beat", [Fate::NotSent; 1000]);

    first.release(&holder).await;
    id_of(next).await;
    sleep(2 * PROVISIONAL_TTL).await;

    assert!(!late.is_finished(), "another has it");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_handed_on_has_its_whole_ttl_when_its_caller_gets_it() {
    for delay in [0, 700, 1900].map(milliseconds) {
        let [first, second] = processes();
        let holder = first.holds(TTL).await;
        let waiter = second.queues().await;
        second.store.delay_messages(delay);
        second.store.set_for("beat", [Fate::NeverSent; 10]);

        first.release(&holder).await;
        let id = id_of(waiter).await;

        assert_eq!(second.locker.leases().remaining(&id), validity(TTL), "after {delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn who_is_handed_the_lock_in_the_last_moment_is_told_that_it_was_taken() {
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
async fn a_grant_that_was_taken_away_before_the_waiter_heard_that_it_waits_is_none() {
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
async fn a_grant_that_is_heard_of_after_the_waiter_had_to_queue_again_is_none() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.delay_messages(BEAT + milliseconds(100));

    first.release(&holder).await;
    first.locker.force_release(&KEY.into()).await.unwrap();
    first.holds(TTL).await;
    sleep(2 * BEAT).await;

    assert!(!waiter.is_finished(), "another has it");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_handed_on_bears_a_server_that_is_busy_soon_after() {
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
async fn a_grant_while_another_server_takes_over_counts_only_once_that_has_settled() {
    let [first, second] = processes();
    let holder = first.holds(TTL).await;
    let waiter = second.queues().await;
    second.store.settle(3 * BEAT);

    first.release(&holder).await;

    assert!(wait_of(waiter).await >= 3 * BEAT);
}

#[tokio::test(start_paused = true)]
async fn a_grant_to_an_attempt_that_joined_the_queue_too_late_goes_to_the_next_at_once() {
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
