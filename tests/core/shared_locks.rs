//! Read-write locks and semaphores.

use std::sync::Arc;
use std::time::Duration;

use crate::support::flaky::Fault;
use crate::support::lock_modes::{EXCLUSIVE, SHARED, permits};
use crate::support::process::{
    DELAY, HEARTBEAT, KEY, Process, TTL, id_of, milliseconds, processes, request, time_to_acquire,
    time_to_acquire_all,
};
use dist_lock::lease::table::{Renewal, State};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Error};
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

#[tokio::test(start_paused = true)]
async fn readers_share_the_lock_and_exclude_writers() {
    let [first, second] = processes();
    let mut readers = Vec::new();
    for process in [&first, &second, &first, &second] {
        readers.push((process, process.hold_as(SHARED).await));
    }
    let writer = second.enqueue_as(EXCLUSIVE).await;
    sleep(HEARTBEAT).await;
    for (process, id) in &readers {
        assert!(!writer.is_finished());
        assert!(process.release(id).await);
    }

    assert_eq!(time_to_acquire(writer).await, Duration::ZERO);
    assert!(!first.try_acquire_as(SHARED).await, "there is a writer");
}

#[tokio::test(start_paused = true)]
async fn reader_does_not_overtake_a_waiting_writer() {
    let [first, second, third] = processes();
    let reader = first.hold_as(SHARED).await;
    let writer = second.enqueue_as(EXCLUSIVE).await;
    let late = third.enqueue_as(SHARED).await;
    assert!(!third.try_acquire_as(SHARED).await);
    sleep(2 * HEARTBEAT).await;
    assert!(!late.is_finished());

    first.release(&reader).await;
    let writer = id_of(writer).await;
    assert!(!late.is_finished());
    second.release(&writer).await;

    assert_eq!(time_to_acquire(late).await, Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn permit_count_of_an_aborted_call_causes_no_mismatch() {
    let [process] = processes();
    process.subscribe().await;
    process.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(100))]);
    let aborted = process.spawn_acquire_as(permits(2), TTL, None);
    yield_now().await;
    aborted.abort();
    process.backend.inject_for("cancel", [Fault::Slow(milliseconds(100))]);

    assert!(
        time_to_acquire(process.spawn_acquire_as(permits(3), TTL, None)).await <= milliseconds(100)
    );
}

#[tokio::test(start_paused = true)]
async fn try_once_reader_does_not_overtake_a_writer_that_is_not_yet_queued() {
    let [first, second] = processes();
    let reader = first.hold_as(SHARED).await;
    second.backend.inject_for("acquire", [Fault::ReplyDelayed(milliseconds(100))]);
    let writer = second.spawn_acquire_as(EXCLUSIVE, TTL, None);
    yield_now().await;
    let schedule = Schedule::new(DELAY, Some(0), None);
    let request = Acquire::new(KEY.into(), "".into(), TTL, schedule);

    let share = second.spawn_request(Acquire { mode: SHARED, ..request }).await.unwrap();

    assert_eq!(share, Ok(None));
    assert!(!writer.is_finished());
    first.release(&reader).await;
    id_of(writer).await;
}

#[tokio::test(start_paused = true)]
async fn semaphore_never_exceeds_its_permits_and_hands_each_one_off() {
    let [first, second] = processes();
    let mut holders = Vec::new();
    for _ in 0..3 {
        holders.push(first.hold_as(permits(3)).await);
    }
    let mut waiters = Vec::new();
    for process in [&second, &first, &second] {
        waiters.push(process.enqueue_as(permits(3)).await);
    }
    assert!(!second.try_acquire_as(permits(3)).await);
    sleep(2 * HEARTBEAT).await;

    for (holder, waiter) in holders.iter().zip(waiters) {
        assert!(!waiter.is_finished());
        first.release(holder).await;
        assert_eq!(time_to_acquire(waiter).await, Duration::ZERO);
    }
}

#[tokio::test(start_paused = true)]
async fn permit_count_must_match_both_holders_and_waiters() {
    let [first, second] = processes();
    let holder = first.hold_as(permits(3)).await;
    for other in [permits(2), SHARED] {
        let refused = second.spawn_acquire_as(other, TTL, None).await.unwrap();
        assert_eq!(refused.unwrap_err(), Error::Permits(permits(3)));
    }
    first.release(&holder).await;

    let _writer = first.hold_as(EXCLUSIVE).await;
    let _waits = first.enqueue_as(permits(3)).await;
    for other in [permits(4), SHARED] {
        let refused = second.spawn_acquire_as(other, TTL, None).await.unwrap();
        assert_eq!(refused.unwrap_err(), Error::Permits(permits(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn permit_count_need_not_match_crashed_processes() {
    let [dying, living] = processes();
    living.subscribe().await;
    dying.spawn_acquire_as(permits(1), 2 * HEARTBEAT, None).await.unwrap().unwrap();
    let _waits = dying.enqueue_as(permits(1)).await;
    sleep(HEARTBEAT).await;
    dying.backend.crash();
    sleep(4 * HEARTBEAT).await;

    living.spawn_acquire_as(permits(2), TTL, None).await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn writer_that_times_out_unblocks_readers_at_once() {
    let [first, second, third] = processes();
    let _reader = first.hold_as(SHARED).await;
    let writer = second.spawn_acquire_as(EXCLUSIVE, TTL, Some(milliseconds(300)));
    sleep(milliseconds(1)).await;
    let readers = [third.enqueue_as(SHARED).await, second.enqueue_as(SHARED).await];

    assert_eq!(writer.await.unwrap(), Ok(None));

    assert!(time_to_acquire_all(readers).await <= milliseconds(1));
}

#[tokio::test(start_paused = true)]
async fn thousand_readers_are_granted_as_soon_as_the_writer_releases() {
    let processes: [Process; 4] = processes();
    let writer = processes[0].hold_as(EXCLUSIVE).await;
    let readers: Vec<_> =
        (0..1000).map(|number| processes[number % 4].spawn_acquire_as(SHARED, TTL, None)).collect();
    sleep(2 * HEARTBEAT).await;
    processes[0].release(&writer).await;

    let waited = time_to_acquire_all(readers).await;

    // Each further heartbeat of a process takes one millisecond, the timer resolution.
    assert!(waited <= milliseconds(50), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn shared_acquires_do_not_wait_for_each_others_replies() {
    let process = Process::new();
    process.backend.inject_always(Fault::ReplyDelayed(milliseconds(1)));

    let shares = (0..100).map(|_| process.spawn_acquire_as(permits(100), TTL, Some(DELAY)));

    assert!(time_to_acquire_all(shares.collect::<Vec<_>>()).await <= milliseconds(1));
}

#[tokio::test(start_paused = true)]
async fn change_during_a_heartbeat_is_checked_right_after_it() {
    let [first, second, third] = processes();
    let reader = first.hold_as(SHARED).await;
    let writer = second.spawn_acquire_as(EXCLUSIVE, TTL, Some(HEARTBEAT + milliseconds(20)));
    sleep(milliseconds(10)).await;
    third.backend.inject_for("heartbeat", [Fault::ReplyDelayed(milliseconds(100))]);
    let late = third.spawn_acquire_as(SHARED, TTL, None);
    assert_eq!(writer.await.unwrap(), Ok(None), "the writer leaves while a heartbeat is in flight");

    let waited = time_to_acquire(late).await;

    assert!(waited <= milliseconds(100), "{waited:?}");
    assert_eq!(first.state(&reader), State::Held);
}

#[tokio::test(start_paused = true)]
async fn shared_lock_is_renewed_and_expires_independently_of_the_others() {
    let [first, second] = processes();
    let holder = Arc::new(());
    let renewal = Renewal::new(Arc::downgrade(&holder));
    let schedule = Schedule::new(DELAY, None, None);
    let request = Acquire::new(KEY.into(), "".into(), 3 * HEARTBEAT, schedule);
    let request = Acquire { mode: SHARED, renewal: Some(renewal), ..request };
    let renewed = id_of(first.spawn_request(request)).await;
    let other = id_of(second.spawn_acquire_as(SHARED, 3 * HEARTBEAT, None)).await;

    sleep(20 * HEARTBEAT).await;

    assert_eq!(first.state(&renewed), State::Held);
    assert_eq!(second.state(&other), State::Lost);
    assert!(!second.release(&other).await, "it ended");
    assert!(!second.try_acquire_as(EXCLUSIVE).await, "the first still holds it");
    assert!(first.release(&renewed).await);
    assert!(second.try_acquire_as(EXCLUSIVE).await);
}

#[tokio::test(start_paused = true)]
async fn shortened_permit_is_handed_off_at_its_new_expiry() {
    let [first, second] = processes();
    let holder = first.hold_as(permits(1)).await;
    let waiter = second.enqueue_as(permits(1)).await;
    sleep(milliseconds(100)).await;

    assert_eq!(first.locker.extend(&KEY.into(), &holder, 200.0).await, Ok(true));

    let waited = time_to_acquire(waiter).await;
    assert!(waited <= milliseconds(210), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn shared_locks_known_to_the_new_primary_survive_a_failover() {
    let [first, second] = processes();
    let (one, other) = (first.hold_as(SHARED).await, first.hold_as(SHARED).await);
    let third = second.hold_as(SHARED).await;
    for process in [&first, &second] {
        process.backend.fail_over();
    }
    sleep(HEARTBEAT).await;

    assert_eq!(first.state(&one), State::Held);
    assert_eq!(first.state(&other), State::Held);
    assert_eq!(second.state(&third), State::Held);
}

#[tokio::test(start_paused = true)]
async fn permit_of_a_paused_holder_is_lost_and_goes_to_the_next_waiter() {
    let [paused, second] = processes();
    let share = paused.hold_as(permits(1)).await;
    let waiter = second.enqueue_as(permits(1)).await;
    paused.backend.inject_always(Fault::Blackholed);
    sleep(TTL - milliseconds(10)).await;
    // The lease expires before the permit does.
    assert_eq!(paused.state(&share), State::Lost);
    assert!(!waiter.is_finished());

    assert!(timeout(HEARTBEAT, id_of(waiter)).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn writer_that_times_out_in_a_long_outage_does_not_block_a_queued_reader() {
    let [first, second] = processes();
    first.hold_as(SHARED).await;
    second.subscribe().await;
    let writer = second.spawn_acquire_as(EXCLUSIVE, HEARTBEAT, Some(HEARTBEAT));
    sleep(HEARTBEAT / 10).await;
    let reader = second.enqueue_as(SHARED).await;

    second.backend.inject_always(Fault::NotSent);
    assert!(writer.await.unwrap().is_err());
    sleep(3 * HEARTBEAT / 2).await;
    second.backend.inject_always(Fault::None);

    assert!(time_to_acquire(reader).await <= 2 * HEARTBEAT);
}

#[tokio::test(start_paused = true)]
async fn writer_aborted_in_a_long_outage_does_not_block_a_later_reader() {
    let [first, second] = processes();
    first.hold_as(SHARED).await;
    second.subscribe().await;
    let writer = second.spawn_acquire_as(EXCLUSIVE, HEARTBEAT / 2, None);
    sleep(HEARTBEAT / 10).await;

    second.backend.inject_always(Fault::NotSent);
    writer.abort();
    sleep(2 * HEARTBEAT).await;
    second.backend.inject_always(Fault::None);

    let reader = second.spawn_acquire_as(SHARED, TTL, Some(2 * HEARTBEAT));
    assert!(reader.await.unwrap().unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn try_once_reader_does_not_inherit_the_busy_result_of_a_retried_writer() {
    let [first, second] = processes();
    second.subscribe().await;
    first.hold_as(SHARED).await;
    second.backend.inject_for("acquire", [Fault::ReplyLost]);
    second.backend.inject_always(Fault::ReplyDelayed(milliseconds(20)));
    let writer = second.spawn_acquire_as(EXCLUSIVE, TTL, Some(Duration::ZERO));
    sleep(milliseconds(1)).await;

    assert!(second.try_acquire_as(SHARED).await);
    assert_eq!(writer.await.unwrap(), Ok(None));
}

#[tokio::test(start_paused = true)]
async fn reader_awaiting_its_enqueue_reply_is_granted_when_the_writer_ahead_leaves() {
    let [first, second, third] = processes();
    first.hold_as(SHARED).await;
    let writer = second.enqueue_as(EXCLUSIVE).await;
    third.subscribe().await;
    sleep(HEARTBEAT / 10).await;
    third.backend.inject([Fault::ReplyDelayed(milliseconds(20))]);
    let reader = third.enqueue_as(SHARED).await;

    writer.abort();

    assert!(time_to_acquire(reader).await < HEARTBEAT / 10);
}

#[tokio::test(start_paused = true)]
async fn waiters_that_overtake_other_permits_of_their_process_find_lost_grants() {
    for (skipped, granted) in [(4, 5), (5, 4)] {
        let [holder, process] = processes();
        let id = holder.hold(TTL).await;
        process.backend.drop_messages(true);
        let mut waiting = Vec::new();
        for count in [granted, skipped, granted, granted] {
            let request =
                Acquire { mode: permits(count), mixed_permits: true, ..request(TTL, None) };
            waiting.push(process.spawn_request(request));
            sleep(milliseconds(1)).await;
        }

        holder.release(&id).await;
        sleep(HEARTBEAT).await;

        let finished: Vec<_> = waiting.iter().map(|call| call.is_finished()).collect();
        assert_eq!(finished, [true, false, true, true]);
    }
}
