//! The memory store is the specification: the same steps of the same processes on it and on Redis,
//! every answer and every message compared. The clock of the memory store follows that of Redis: see `Stage`.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use crate::support::server::Server;
use crate::support::waiter;
use crate::support::world::{IDS, Operation, Outcome, Stage, TTL, Twins, any_step};
use dist_lock::Backend;
use dist_lock::backend::memory::Memory;
use dist_lock::backend::{LockMode, Redis, SharedStr, Ttl, Wait, Waiter};
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

/// Sequences, and how often one is tried until it went alike.
const CASES: u32 = 120;
const TRIES: usize = 4;
/// The same for one that must be clear.
const TRIES_ALONE: usize = 20;
/// How much longer each step takes in one try than in the one before.
const SLOWER: Duration = Duration::from_micros(400);

#[test]
#[ignore = "npm run test:checker"]
fn redis_answers_and_tells_in_every_sequence_of_steps_what_the_memory_store_does() {
    let server = Server::start();
    let stage = Stage::new(&server);
    let (compared, asked) = (Cell::new(0), Cell::new(0));

    let mut runner =
        TestRunner::new(Config { cases: CASES, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&prop::collection::vec(any_step(), 1..250), |steps| {
        let outcome = compare(&stage, &steps, TRIES);
        asked.set(asked.get() + steps.len());
        compared.set(
            compared.get()
                + match &outcome {
                    Outcome::Unclear(number) => *number,
                    _ => steps.len(),
                },
        );
        prop_assert!(!matches!(outcome, Outcome::Differs(_)), "{outcome:?}");
        Ok(())
    });

    println!("{} of {} steps", compared.get(), asked.get());
    outcome.unwrap();
    assert!(compared.get() > asked.get() / 2, "most of it was unclear");
}

/// Whether it leaves the same however much time lies between it and others. Where somebody polls, there are
/// barge windows.
fn is_timeless(step: &Operation) -> bool {
    !matches!(
        step,
        Operation::Acquire { wait: Wait::Poll(_), .. }
            | Operation::LoseSubscription { .. }
            | Operation::TakeAsVersion2 { .. }
            | Operation::ReleaseAsVersion2 { .. }
            | Operation::Wait { .. }
            | Operation::Travel { .. }
    )
}

#[test]
fn a_step_that_has_a_script_to_itself_leaves_the_data_that_it_leaves_beside_another() {
    let (one, other) = (Server::start(), Server::start());
    let twins = Twins::new([&one, &other]);

    let config = Config { cases: CASES / 4, failure_persistence: None, ..Config::default() };
    let step = any_step().prop_filter("it takes time", is_timeless);
    let outcome = TestRunner::new(config).run(&prop::collection::vec(step, 1..100), |steps| {
        twins.compare(&steps).map_err(TestCaseError::fail)
    });

    outcome.unwrap();
}

/// What came of it. A difference counts if every try has one: what began a little late may be looked at a little
/// early.
fn compare(stage: &Stage, steps: &[Operation], tries: usize) -> Outcome {
    let mut clearest = None;
    for number in 0..tries {
        // What is computed from the time between two steps may differ at just this pace.
        let pause = SLOWER * (number % TRIES) as u32;
        clearest = Some(match (clearest.take(), stage.compare(steps, pause)) {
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

/// The same with time between the steps, on a Redis of their own.
fn compare_alone(steps: &[Operation]) -> Outcome {
    let server = Server::start();
    compare(&Stage::new(&server), steps, TRIES_ALONE)
}

fn waits(id: usize) -> Operation {
    Operation::Acquire { process: id / IDS, key: 0, id, wait: Wait::JoinQueue }
}

fn releases(id: usize) -> Operation {
    Operation::Release { process: id / IDS, key: 0, id }
}

fn beats(id: usize) -> Operation {
    Operation::Beat { process: id / IDS, key: 0, id, delay: 40 }
}

#[test]
fn a_number_that_is_no_time_is_refused_whether_somebody_waits_or_not() {
    let numbers = [1.5, -1.5, 1e300, -1e300, f64::INFINITY, f64::NEG_INFINITY, f64::NAN];
    for waits_too in [false, true] {
        let mut steps = vec![waits(0)];
        steps.extend(waits_too.then(|| waits(6)));
        for lasts in numbers.map(Ttl::Exactly) {
            steps.push(Operation::Extend { process: 0, key: 0, id: 0, lasts });
            steps.push(Operation::Read { process: 0, key: 0 });
        }

        assert_eq!(compare_alone(&steps), Outcome::Same);
    }
}

#[test]
fn in_redis_too_offers_end_and_silent_processes_are_passed_over() {
    let steps = [
        waits(0),
        // The first process waits behind two of the second.
        waits(6),
        waits(8),
        waits(2),
        Operation::Wait { milliseconds: 1600 },
        beats(2),
        Operation::Wait { milliseconds: 1600 },
        // The second has not beaten for more than three seconds.
        Operation::List { process: 0, key: 0 },
        releases(0),
        Operation::Read { process: 0, key: 0 },
        // It comes back, is granted the lock by a message and does not ask for it.
        waits(6),
        waits(8),
        releases(2),
        beats(6),
        Operation::Wait { milliseconds: 2100 },
        Operation::Read { process: 0, key: 0 },
        beats(8),
        Operation::Read { process: 0, key: 0 },
    ];

    assert_eq!(compare_alone(&steps), Outcome::Same);
}

#[test]
fn in_redis_too_a_share_that_is_taken_past_a_silent_process_is_a_reason_to_look_at_the_queue() {
    let shares =
        |process| Operation::Acquire { process, key: 0, id: process * IDS + 4, wait: Wait::No };
    let steps = [
        waits(0),
        waits(6),
        Operation::LoseSubscription { process: 1 },
        releases(0),
        shares(0),
        shares(1),
        Operation::Wait { milliseconds: 3100 },
        shares(1),
    ];

    assert_eq!(compare_alone(&steps), Outcome::Same);
}

#[test]
fn in_redis_too_version_2_processes_are_left_a_window_every_few_hand_offs() {
    let take = Operation::TakeAsVersion2 { key: 0, id: 0, first: false };
    let steps = [
        take.clone(),
        waits(0),
        waits(2),
        waits(3),
        beats(0),
        Operation::ReleaseAsVersion2 { key: 0 },
        beats(0),
        Operation::Wait { milliseconds: 150 },
        releases(0),
        waits(0),
        releases(2),
        waits(2),
        releases(3),
        waits(3),
        releases(0),
        // The fourth hand-off: nobody has it for 50 ms.
        beats(2),
        Operation::Wait { milliseconds: 70 },
        beats(2),
        releases(2),
        releases(3),
    ];

    assert_eq!(compare_alone(&steps), Outcome::Same);
}

#[test]
fn in_redis_too_no_window_follows_before_the_lock_was_ours_for_half_as_long_again_as_theirs() {
    for milliseconds in [250, 400] {
        let steps = [
            Operation::TakeAsVersion2 { key: 0, id: 0, first: false },
            waits(0),
            waits(2),
            waits(3),
            Operation::Wait { milliseconds: 200 },
            Operation::ReleaseAsVersion2 { key: 0 },
            beats(0),
            Operation::Wait { milliseconds },
            releases(0),
            waits(0),
            releases(2),
            waits(2),
            releases(3),
            releases(0),
            Operation::Read { process: 0, key: 0 },
        ];

        assert_eq!(compare_alone(&steps), Outcome::Same);
    }
}

/// For how long `key` is held once it was extended and then asked for again, in each way there is.
async fn left_of_what_was_asked_for_again(store: &impl Backend) -> Vec<u64> {
    let mut left = Vec::new();
    for (way, sharing) in
        [LockMode::Exclusive, LockMode::Shared, LockMode::Exclusive, LockMode::Exclusive]
            .into_iter()
            .enumerate()
    {
        let (key, asks) =
            (SharedStr::from(format!("again-{way}")), Waiter { mode: sharing, ..waiter("a", TTL) });
        let wanted = [(key.clone(), asks.clone())];
        store.acquire(&key, &asks, Wait::No).await.unwrap();
        for milliseconds in [3 * TTL, TTL / 3].map(|ttl| ttl.as_millis() as f64) {
            store.extend(&key, &asks.id, Ttl::Exactly(milliseconds)).await.unwrap();
            match way {
                2 => drop(store.steal(&key, &asks).await.unwrap()),
                3 => drop(store.acquire_all(&wanted).await.unwrap()),
                _ => drop(store.acquire(&key, &asks, Wait::No).await.unwrap()),
            }
            let holder = store.read(&key).await.unwrap().unwrap();
            left.push((holder.ttl_left.unwrap().as_secs_f64() / TTL.as_secs_f64()).round() as u64);
        }
    }
    left
}

#[tokio::test]
async fn an_acquire_that_comes_behind_an_extension_makes_no_lock_shorter() {
    let server = Server::start();
    let (redis, memory) =
        (Redis::new(server.settings()).unwrap(), Arc::<Memory>::default().client());

    let expected = [3, 1].repeat(4);
    assert_eq!(left_of_what_was_asked_for_again(&memory).await, expected);
    assert_eq!(left_of_what_was_asked_for_again(&redis).await, expected);
}

/// Takes two locks twice by one call, in the middle of other tokens, and both once more with a third.
async fn takes_all_again(store: &impl Backend) {
    let wanted = ["all-a", "all-b", "all-c"].map(|key| (SharedStr::from(key), waiter(key, TTL)));
    let first = store.acquire_all(&wanted[..2]).await.unwrap();
    store.acquire(&"another".into(), &waiter("a", TTL), Wait::No).await.unwrap();

    let again = store.acquire_all(&wanted[..2]).await.unwrap();
    let more = store.acquire_all(&wanted).await.unwrap();

    assert_eq!(first, again);
    assert_ne!(first, more);
}

#[tokio::test]
async fn several_locks_that_are_asked_for_again_keep_their_token() {
    let server = Server::start();

    takes_all_again(&Arc::<Memory>::default().client()).await;
    takes_all_again(&Redis::new(server.settings()).unwrap()).await;
}
