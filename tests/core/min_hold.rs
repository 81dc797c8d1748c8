//! The minimum hold time: a lock stays busy for that long after its grant, and no longer than needed.

use std::time::Duration;

use dist_lock::backend::{LockMode, SharedStr, Ttl};
use dist_lock::lease::table::{Renewal, State};
use dist_lock::lease::validity;
use dist_lock::{Acquire, Backend, Lock};
use tokio::time::{Instant, sleep, sleep_until};

use crate::support::flaky::Fault;
use crate::support::holder::{about, seconds};
use crate::support::lock_modes::{SHARED, permits};
use crate::support::process::*;
use crate::support::quorum::{self, Nodes};

const MIN_HOLD: Duration = Duration::from_secs(20);
const SHORT_TTL: Duration = Duration::from_secs(3);

fn with_min_hold(ttl: Duration) -> Acquire {
    Acquire { min_hold: MIN_HOLD, ..request(ttl, None) }
}

async fn hold(process: &Process, ttl: Duration) -> SharedStr {
    id_of(process.spawn_request(with_min_hold(ttl))).await
}

/// The remaining TTL of a key; zero if it does not exist.
async fn ttl_of(process: &Process, key: &str) -> Duration {
    let holder = process.backend.memory().clone().client().read(&key.into()).await.unwrap();
    holder.and_then(|holder| holder.ttl_left).unwrap_or_default()
}

/// Asserts that the lock `id` has the key until `MIN_HOLD` after `granted`, and that the key is then free.
async fn assert_busy_for_min_hold(process: &Process, id: &SharedStr, granted: Instant) {
    sleep_until(granted + MIN_HOLD - milliseconds(5)).await;
    assert!(process.is_holder(id).await, "the lock was freed too early");
    sleep(milliseconds(10)).await;
    assert!(!process.is_holder(id).await, "the lock outlasts its minimum hold time");
}

#[tokio::test(start_paused = true)]
async fn early_release_returns_at_once_and_leaves_the_key_to_expire() {
    let (process, granted) = (Process::new(), Instant::now());
    let id = hold(&process, TTL).await;
    sleep(seconds(1)).await;

    assert!(process.release(&id).await);

    assert_eq!((granted.elapsed(), process.state(&id)), (seconds(1), State::Released));
    assert_busy_for_min_hold(&process, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn release_after_the_minimum_hold_time_deletes_the_key() {
    let process = Process::new();
    let id = hold(&process, TTL).await;
    sleep(MIN_HOLD + milliseconds(5)).await;

    assert!(process.release(&id).await);

    assert!(!process.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn second_release_and_later_extensions_return_false_and_change_nothing() {
    let (process, granted) = (Process::new(), Instant::now());
    let id = hold(&process, TTL).await;
    process.release(&id).await;
    // The record of the released lock must survive a sweep.
    process.acquire_others(200).await;

    assert!(!process.release(&id).await);
    assert_eq!(process.extend(&id, Duration::ZERO).await, Ok(false));
    assert_eq!(process.extend(&id, TTL).await, Ok(false));

    assert_busy_for_min_hold(&process, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn waiter_gets_the_lock_when_the_minimum_hold_time_ends() {
    let [holder, other] = processes();
    let id = hold(&holder, TTL).await;
    let waiter = other.enqueue().await;

    holder.release(&id).await;

    let waited = time_to_acquire(waiter).await;
    assert!(waited.abs_diff(MIN_HOLD) < DELAY, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn lock_with_a_shorter_ttl_is_held_for_the_minimum_hold_time() {
    let (process, granted) = (Process::new(), Instant::now());
    let id = hold(&process, SHORT_TTL).await;
    process.backend.crash();

    assert!(about(process.remaining(&id), validity(MIN_HOLD)));
    assert_busy_for_min_hold(&process, &id, granted).await;
    assert_eq!(process.state(&id), State::Lost);
}

#[tokio::test(start_paused = true)]
async fn extension_never_goes_below_the_minimum_hold_time() {
    for ttl in [Duration::ZERO, SHORT_TTL] {
        let (process, granted) = (Process::new(), Instant::now());
        let id = hold(&process, TTL).await;
        sleep(seconds(1)).await;

        assert_eq!(process.extend(&id, ttl).await, Ok(true));

        assert_busy_for_min_hold(&process, &id, granted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_keeps_the_minimum_hold_time_and_then_returns_to_the_ttl() {
    let process = Process::new();
    let request = Acquire { renewal: process.renewal(None), ..with_min_hold(TTL) };
    let id = id_of(process.spawn_request(request)).await;
    // After a lost reply, a renewal sets the shortened TTL exactly.
    process.backend.inject_for("extend", [Fault::ReplyLost]);
    process.extend(&id, SHORT_TTL).await.unwrap();

    for elapsed in 0..2 * MIN_HOLD.as_secs() {
        let (ttl, min_ttl) =
            (ttl_of(&process, KEY).await, MIN_HOLD.saturating_sub(seconds(elapsed)));
        let allowed = min_ttl.saturating_sub(2 * DELAY)..=min_ttl.max(SHORT_TTL) + DELAY;
        assert!(allowed.contains(&ttl), "{ttl:?} after {elapsed} s");
        assert_eq!(process.state(&id), State::Held);
        sleep(seconds(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn minimum_hold_time_counts_from_the_handoff() {
    for (is_local, ttl) in [(true, TTL), (true, seconds(1)), (false, TTL), (false, seconds(1))] {
        let [first, other] = processes();
        let second = if is_local { &first } else { &other };
        let held = first.hold(TTL).await;
        let waiter = second.spawn_request(with_min_hold(ttl));
        sleep(seconds(5)).await;
        first.release(&held).await;
        let (id, granted) = (id_of(waiter).await, Instant::now());
        assert!(ttl_of(second, KEY).await >= MIN_HOLD - milliseconds(3));

        assert!(second.release(&id).await);

        assert_busy_for_min_hold(second, &id, granted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn granted_message_that_arrives_after_an_early_release_does_not_free_the_lock() {
    let [first, second] = processes();
    let held = first.hold(TTL).await;
    second.backend.delay_messages(seconds(5));
    let waiter = second.spawn_request(with_min_hold(TTL));
    sleep(milliseconds(500)).await;
    first.release(&held).await;
    // A heartbeat finds the grant before the message arrives.
    let (id, granted) = (id_of(waiter).await, Instant::now());

    second.release(&id).await;

    assert_busy_for_min_hold(&second, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn cleanup_of_an_acquire_without_a_reply_waits_for_the_minimum_hold_time() {
    for fault in [Fault::ReplyLost, Fault::ExecutedLate(seconds(5))] {
        let process = Process::new();
        process.backend.inject_for("acquire", [fault]);
        let renewal = process.scoped_renewal(None);
        let id = id_of(process.spawn_request(Acquire { renewal, ..with_min_hold(TTL) })).await;
        let granted = Instant::now();

        process.release(&id).await;

        assert_busy_for_min_hold(&process, &id, granted).await;
    }
}

#[tokio::test(start_paused = true)]
async fn lock_whose_id_may_be_passed_on_is_left_to_expire_after_an_acquire_without_a_reply() {
    let late = seconds(5);
    for (fault, expiry) in [(Fault::ReplyLost, MIN_HOLD), (Fault::ExecutedLate(late), late + TTL)] {
        let process = Process::new();
        process.backend.inject_for("acquire", [fault]);
        let (id, granted) = (hold(&process, TTL).await, Instant::now());

        process.release(&id).await;

        sleep_until(granted + MIN_HOLD - milliseconds(5)).await;
        assert!(process.is_holder(&id).await, "{fault:?}");
        sleep_until(granted + expiry + milliseconds(5)).await;
        assert!(!process.is_holder(&id).await, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn early_release_whose_reply_is_lost_is_retried() {
    let (process, granted) = (Process::new(), Instant::now());
    let id = hold(&process, TTL).await;
    process.backend.inject([Fault::ReplyLost]);

    assert_eq!(process.try_release(&id).await, Ok(true));

    assert_busy_for_min_hold(&process, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn early_release_during_an_outage_frees_the_lock_after_the_minimum_hold_time() {
    let (process, granted) = (Process::new(), Instant::now());
    let id = hold(&process, TTL).await;
    process.backend.inject_always(Fault::NotSent);

    assert!(process.try_release(&id).await.is_err());
    process.backend.inject_always(Fault::None);

    assert_eq!(process.state(&id), State::Released);
    assert_busy_for_min_hold(&process, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn grant_that_no_caller_received_is_deleted_at_once() {
    let process = Process::new();
    let id = hold(&process, TTL).await;
    process.locker.roll_back(KEY.into(), id.clone(), TTL);
    sleep(milliseconds(1)).await;
    assert!(!process.is_holder(&id).await, "after a rollback");

    let id = hold(&process, TTL).await;
    assert_eq!(process.locker.release_unused(&KEY.into(), &id).await, Ok(true));
    assert!(!process.is_holder(&id).await, "after release_unused");

    process.backend.inject_for("acquire", [Fault::NoReply]);
    let cancelled = process.spawn_request(with_min_hold(TTL));
    sleep(milliseconds(1)).await;
    assert!(!ttl_of(&process, KEY).await.is_zero());
    cancelled.abort();
    sleep(milliseconds(1)).await;
    assert!(ttl_of(&process, KEY).await.is_zero(), "after a cancelled call");
}

#[tokio::test(start_paused = true)]
async fn other_process_can_override_the_minimum_hold_time() {
    let [holder, other] = processes();
    let id = hold(&holder, TTL).await;
    assert!(other.release(&id).await);
    assert!(!holder.is_holder(&id).await);

    let id = hold(&holder, TTL).await;
    holder.release(&id).await;
    other.locker.force_release(&KEY.into()).await.unwrap();
    assert!(!holder.is_holder(&id).await);
}

#[tokio::test(start_paused = true)]
async fn early_release_of_a_shared_lock_or_permit_keeps_only_that_share() {
    for mode in [SHARED, permits(2)] {
        let [first, second] = processes();
        let id = id_of(first.spawn_request(Acquire { mode, ..with_min_hold(TTL) })).await;
        let other = second.hold_as(mode).await;

        assert!(first.release(&id).await);

        assert_eq!(second.extend(&other, TTL).await, Ok(true));
        assert!(second.release(&other).await);
        assert!(second.release(&second.hold_as(mode).await).await);
        let waited = time_to_acquire(second.enqueue_as(LockMode::Exclusive).await).await;
        assert!(waited.abs_diff(MIN_HOLD) < DELAY, "{waited:?}");
    }
}

fn both_keys() -> Vec<SharedStr> {
    vec!["a".into(), KEY.into()]
}

/// Acquires both keys one after another, and waits for the second for longer than `MIN_HOLD`.
async fn acquire_sequentially_after_a_wait(process: &Process, ttl: Duration) -> Vec<Lock> {
    Process::on(process.backend.memory()).hold(MIN_HOLD + seconds(5)).await;
    process.locker.acquire_sequentially(both_keys(), with_min_hold(ttl)).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn early_release_of_a_multi_lock_keeps_every_key_from_the_last_grant() {
    for is_sequential in [false, true] {
        let process = Process::new();
        let locks = match is_sequential {
            true => acquire_sequentially_after_a_wait(&process, TTL).await,
            false => {
                process.locker.acquire_all(both_keys(), with_min_hold(TTL)).await.unwrap().unwrap()
            }
        };

        for (key, lock) in both_keys().iter().zip(&locks) {
            assert_eq!(process.locker.release(key, &lock.id).await, Ok(true));
            assert!(about(ttl_of(&process, key).await, MIN_HOLD), "{key}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sequential_locks_with_a_shorter_ttl_are_all_held_for_the_minimum_hold_time() {
    let process = Process::new();

    let locks = acquire_sequentially_after_a_wait(&process, SHORT_TTL).await;

    for (key, lock) in both_keys().iter().zip(&locks) {
        assert!(about(ttl_of(&process, key).await, MIN_HOLD), "{key}");
        let remaining = process.remaining(&lock.id);
        assert!(about(remaining, validity(MIN_HOLD)), "{key}: {remaining:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn sequential_call_that_gives_up_deletes_its_locks_at_once() {
    let [process, other] = processes();
    other.hold(TTL).await;
    let request = Acquire { min_hold: MIN_HOLD, ..request(TTL, Some(seconds(1))) };

    let locks = process.locker.acquire_sequentially(both_keys(), request).await.unwrap();

    sleep(milliseconds(1)).await;
    assert!(locks.is_none());
    assert!(ttl_of(&process, "a").await.is_zero());
}

#[tokio::test(start_paused = true)]
async fn early_release_on_a_quorum_keeps_the_key_on_every_node() {
    for ttl in [TTL, SHORT_TTL] {
        let nodes = Nodes::new(3);
        let (_, process) = nodes.process();
        let lock = process.acquire(with_min_hold(ttl)).await.unwrap().unwrap();

        assert_eq!(process.release(&quorum::key(), &lock.id).await, Ok(true));

        sleep(MIN_HOLD - DELAY).await;
        assert_eq!(nodes.held().await, 3);
        sleep(2 * DELAY).await;
        assert_eq!(nodes.held().await, 0);
    }
}

/// Releases a lock early. After that, its key has the full TTL again, and a failover follows.
async fn release_before_failover(process: &Process, is_scoped: bool) -> SharedStr {
    let renewal = process.renewal(None).map(|renewal| Renewal { is_scoped, ..renewal });
    let id = id_of(process.spawn_request(Acquire { renewal, ..with_min_hold(TTL) })).await;
    assert!(process.release(&id).await);
    process.locker.leases().forget(&id);
    process.acquire_others(200).await;
    process.backend.extend(&KEY.into(), &id, Ttl::AtLeast(TTL)).await.unwrap();
    process.backend.fail_over();
    id
}

#[tokio::test(start_paused = true)]
async fn early_release_of_a_scoped_lock_is_replayed_when_the_minimum_hold_time_ends() {
    let (process, granted) = (Process::new(), Instant::now());

    let id = release_before_failover(&process, true).await;

    assert_busy_for_min_hold(&process, &id, granted).await;
}

#[tokio::test(start_paused = true)]
async fn early_release_is_not_replayed_if_another_process_may_have_extended_the_lock() {
    let process = Process::new();

    let id = release_before_failover(&process, false).await;

    sleep(TTL - seconds(1)).await;
    assert!(process.is_holder(&id).await);
}
