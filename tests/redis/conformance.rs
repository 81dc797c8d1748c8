//! Conformance of the Lua scripts to the memory backend, which is the specification. Both execute
//! the same operations, and every reply and message is compared. The memory backend's clock follows
//! that of Redis; see `Comparison`.

use std::cell::Cell;
use std::time::Duration;

use crate::support::server::Server;
use crate::support::world::{
    BatchComparison, Comparison, IDS, Operation, Outcome, TTL, any_operation,
};
use dist_lock::backend::{Ttl, Wait};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

/// The number of random sequences, and the number of attempts to get a match for each.
const CASES: u32 = 120;
const TRIES: usize = 4;
/// The number of attempts for a fixed sequence, which must have a conclusive result.
const FIXED_TRIES: usize = 20;
/// The extra delay per operation in each further attempt.
const EXTRA_DELAY: Duration = Duration::from_micros(400);

#[test]
#[ignore = "npm run test:checker"]
fn redis_matches_the_memory_backend_for_random_sequences() {
    let server = Server::start();
    compare_random(&Comparison::new(&server), CASES);
}

#[test]
#[ignore = "npm run test:checker"]
fn redis_matches_the_memory_backend_if_some_processes_cannot_publish() {
    let server = Server::start();
    compare_random(&Comparison::with_mixed_permissions(&server), CASES / 2);
}

fn compare_random(stage: &Comparison, cases: u32) {
    let (compared, total) = (Cell::new(0), Cell::new(0));

    let mut runner =
        TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&prop::collection::vec(any_operation(), 1..250), |operations| {
        let outcome = compare(stage, &operations, TRIES);
        total.set(total.get() + operations.len());
        compared.set(
            compared.get()
                + match &outcome {
                    Outcome::Unclear(number) => *number,
                    _ => operations.len(),
                },
        );
        prop_assert!(!matches!(outcome, Outcome::Differs(_)), "{outcome:?}");
        Ok(())
    });

    println!("{} of {} operations", compared.get(), total.get());
    outcome.unwrap();
    assert!(compared.get() > total.get() / 2, "most operations were inconclusive");
}

/// Whether the effect of an operation is independent of timing. Polling is not, because it causes
/// barge windows.
fn is_time_independent(operation: &Operation) -> bool {
    !matches!(
        operation,
        Operation::Acquire {
            wait: Wait::Poll(_) | Wait::PollInQueue(_) | Wait::PollAhead { .. },
            ..
        } | Operation::LoseSubscription { .. }
            | Operation::TakeAsVersion2 { .. }
            | Operation::ReleaseAsVersion2 { .. }
            | Operation::Wait { .. }
            | Operation::SetBatching { .. }
    )
}

#[test]
fn the_fast_path_writes_the_same_data_as_the_general_path() {
    let (one, other) = (Server::start(), Server::start());
    let twins = BatchComparison::new([&one, &other]);

    let config = Config { cases: CASES / 4, failure_persistence: None, ..Config::default() };
    let operation = any_operation().prop_filter("depends on timing", is_time_independent);
    let outcome = TestRunner::new(config)
        .run(&prop::collection::vec(operation, 1..100), |operations| {
            twins.compare(&operations).map_err(TestCaseError::fail)
        });

    outcome.unwrap();
}

/// Runs the sequence on both backends. A difference counts only if every attempt has one, because
/// timing jitter can move an operation across a deadline.
fn compare(stage: &Comparison, operations: &[Operation], tries: usize) -> Outcome {
    let mut clearest = None;
    for number in 0..tries {
        // Vary the pace, because values derived from elapsed time may differ at one particular
        // pace.
        let delay = EXTRA_DELAY * (number % TRIES) as u32;
        clearest = Some(match (clearest.take(), stage.compare(operations, delay)) {
            (_, Outcome::Same) => return Outcome::Same,
            (Some(Outcome::Unclear(one)), Outcome::Unclear(other)) => {
                Outcome::Unclear(one.max(other))
            }
            (Some(unclear @ Outcome::Unclear(_)), _) => unclear,
            (_, other) => other,
        });
    }
    clearest.unwrap_or(Outcome::Same)
}

/// Compares a fixed sequence on a server of its own.
fn compare_fixed(operations: &[Operation]) -> Outcome {
    let server = Server::start();
    compare(&Comparison::new(&server), operations, FIXED_TRIES)
}

fn joins(id: usize) -> Operation {
    Operation::Acquire { process: id / IDS, key: 0, id, wait: Wait::JoinQueue }
}

fn polls(id: usize) -> Operation {
    let wait = Wait::PollInQueue(Duration::from_millis(100));
    Operation::Acquire { process: id / IDS, key: 0, id, wait }
}

fn releases(id: usize) -> Operation {
    Operation::Release { process: id / IDS, key: 0, id }
}

fn heartbeat(id: usize) -> Operation {
    Operation::Heartbeat { process: id / IDS, key: 0, id, delay: 40 }
}

#[test]
fn an_invalid_ttl_is_rejected_with_and_without_waiters() {
    let numbers = [1.5, -1.5, 1e300, -1e300, f64::INFINITY, f64::NEG_INFINITY, f64::NAN];
    for has_waiter in [false, true] {
        let mut operations = vec![joins(0)];
        operations.extend(has_waiter.then(|| joins(6)));
        for ttl in numbers.map(Ttl::Exactly) {
            operations.push(Operation::Extend { process: 0, key: 0, id: 0, ttl });
            operations.push(Operation::Read { process: 0, key: 0 });
        }

        assert_eq!(compare_fixed(&operations), Outcome::Same);
    }
}

#[test]
fn provisional_grants_expire_and_dead_processes_are_skipped() {
    let operations = [
        joins(0),
        // Process 0 queues behind two waiters of process 1.
        joins(6),
        joins(8),
        joins(2),
        Operation::Wait { milliseconds: 1600 },
        heartbeat(2),
        Operation::Wait { milliseconds: 1600 },
        // Process 1 has sent no heartbeat for more than three seconds.
        Operation::List { process: 0, key: 0 },
        releases(0),
        Operation::Read { process: 0, key: 0 },
        // Process 1 returns, gets a provisional grant, and does not confirm it.
        joins(6),
        joins(8),
        releases(2),
        heartbeat(6),
        Operation::Wait { milliseconds: 2100 },
        Operation::Read { process: 0, key: 0 },
        heartbeat(8),
        Operation::Read { process: 0, key: 0 },
    ];

    assert_eq!(compare_fixed(&operations), Outcome::Same);
}

#[test]
fn a_share_taken_ahead_of_an_unreachable_waiter_marks_the_lock_as_queued() {
    let shares =
        |process| Operation::Acquire { process, key: 0, id: process * IDS + 4, wait: Wait::No };
    let operations = [
        joins(0),
        joins(6),
        Operation::LoseSubscription { process: 1 },
        releases(0),
        shares(0),
        shares(1),
        Operation::Wait { milliseconds: 3100 },
        shares(1),
    ];

    assert_eq!(compare_fixed(&operations), Outcome::Same);
}

#[test]
fn version_2_gets_a_barge_window_every_few_handoffs() {
    let take = Operation::TakeAsVersion2 { key: 0, id: 0, first: false };
    let operations = [
        take.clone(),
        joins(0),
        joins(2),
        joins(3),
        heartbeat(0),
        Operation::ReleaseAsVersion2 { key: 0 },
        heartbeat(0),
        Operation::Wait { milliseconds: 150 },
        releases(0),
        joins(0),
        releases(2),
        joins(2),
        releases(3),
        joins(3),
        releases(0),
        // The fourth handoff leaves the lock free for 50 ms.
        heartbeat(2),
        Operation::Wait { milliseconds: 70 },
        heartbeat(2),
        releases(2),
        releases(3),
    ];

    assert_eq!(compare_fixed(&operations), Outcome::Same);
}

#[test]
fn no_barge_window_opens_until_the_queue_has_had_its_turn() {
    for milliseconds in [250, 400] {
        let operations = [
            Operation::TakeAsVersion2 { key: 0, id: 0, first: false },
            joins(0),
            joins(2),
            joins(3),
            Operation::Wait { milliseconds: 200 },
            Operation::ReleaseAsVersion2 { key: 0 },
            heartbeat(0),
            Operation::Wait { milliseconds },
            releases(0),
            joins(0),
            releases(2),
            joins(2),
            releases(3),
            releases(0),
            Operation::Read { process: 0, key: 0 },
        ];

        assert_eq!(compare_fixed(&operations), Outcome::Same);
    }
}

#[test]
fn pollers_queue_only_among_themselves_and_leave_barge_windows_to_others() {
    let (first, second) = (IDS, 2 * IDS);
    let operations = [
        Operation::TakeAsVersion2 { key: 0, id: 0, first: false },
        polls(first),
        polls(second),
        Operation::ReleaseAsVersion2 { key: 0 },
        polls(first),
        Operation::Wait { milliseconds: 150 },
        // This opens a window, which neither poller takes.
        releases(first),
        polls(first),
        polls(second),
        Operation::Wait { milliseconds: 100 },
        polls(second),
        joins(0),
        polls(first),
        releases(second),
    ];

    let server = Server::start();
    let comparison = Comparison::with_mixed_permissions(&server);
    assert_eq!(compare(&comparison, &operations, FIXED_TRIES), Outcome::Same);
}

#[test]
fn a_handoff_to_an_unsubscribed_poller_stands() {
    for poller in [2 * IDS, 2 * IDS + 4] {
        let operations = [joins(0), polls(poller), releases(0), joins(0), polls(poller)];

        assert_eq!(compare_fixed(&operations), Outcome::Same);
    }
}

#[test]
fn a_poll_goes_ahead_only_of_a_waiter_that_joined_after_its_call_began() {
    let ahead = |id, waited| {
        let wait = Wait::PollAhead { delay: Duration::from_millis(100), waited };
        Operation::Acquire { process: id / IDS, key: 0, id, wait }
    };
    // The holder is a writer or a reader.
    for holder in [0, 4] {
        let operations = [
            joins(holder),
            polls(IDS),
            ahead(IDS + 4, TTL),
            ahead(2 * IDS + 4, Duration::ZERO),
            ahead(2 * IDS + 4, TTL),
            releases(holder),
            polls(IDS),
        ];

        assert_eq!(compare_fixed(&operations), Outcome::Same);
    }
}
