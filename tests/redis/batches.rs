//! A batch of operations returns the same results as the same operations sent one at a time.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use crate::support::server::Server;
use dist_lock::Backend;
use dist_lock::backend::memory::Memory;
use dist_lock::backend::{
    AcquireAllReply, AcquireReply, Heartbeat, Held, LockMode, Redis, SharedStr, Token, Ttl,
    UpdateReply, View, Wait, Waiter,
};
use futures_util::future::join_all;
use proptest::prelude::*;
use proptest::test_runner::{Config, TestRunner};

/// Long enough that no lock expires during the test.
const TTLS: [Duration; 2] = [Duration::from_secs(600), Duration::from_secs(900)];
const OWNERS: [&str; 2] = ["", "ann"];
/// The mode of each caller.
const MODES: [LockMode; 6] = {
    let two = LockMode::Permits(NonZeroU32::new(2).unwrap());
    [LockMode::Exclusive, LockMode::Exclusive, LockMode::Exclusive, two, two, two]
};

#[derive(Debug, Clone)]
enum Operation {
    Acquire {
        wait: Wait,
    },
    /// Acquires this many consecutive keys. The longest lists are not batched.
    AcquireAll {
        count: usize,
    },
    Release,
    Extend(Ttl),
    Cancel,
    Heartbeat,
    Read,
}

/// An operation, the index of its key, and the index of its caller.
type Request = (Operation, usize, usize);

fn any_request() -> impl Strategy<Value = Request> {
    // A fractional TTL makes the operation fail.
    let ttl = prop_oneof![
        Just(Ttl::Exactly(900_000.0)),
        Just(Ttl::Exactly(1.5)),
        Just(Ttl::AtLeast(TTLS[0]))
    ];
    let operation = prop_oneof![
        40 => prop_oneof![3 => Just(Wait::JoinQueue), 7 => Just(Wait::No)].prop_map(|wait| Operation::Acquire { wait }),
        15 => (2..6usize).prop_map(|count| Operation::AcquireAll { count }),
        45 => Just(Operation::Release),
        10 => ttl.prop_map(Operation::Extend),
        5 => Just(Operation::Cancel),
        5 => Just(Operation::Heartbeat),
        5 => Just(Operation::Read),
    ];
    (operation, 0..30usize, 0..MODES.len())
}

/// The outcome of an operation: a description, and the tokens of the holders that it names.
type Outcome = (String, Vec<Token>);

/// A key, and one of its callers, who always uses the same owner, TTL and mode.
fn caller_of(key: usize, caller: usize) -> (SharedStr, Waiter) {
    let waiter = Waiter {
        id: format!("k{key}-{caller}").into(),
        owner: OWNERS[caller % 2].into(),
        ttl: TTLS[caller / 2 % 2],
        mode: MODES[caller],
        mixed_permits: false,
    };
    (format!("k{key}").into(), waiter)
}

async fn execute(backend: &impl Backend, &(ref operation, first, caller): &Request) -> Outcome {
    let (key, waiter) = caller_of(first, caller);
    let id = &waiter.id;
    let outcome = match operation {
        Operation::Acquire { wait } => {
            backend.acquire(&key, &waiter, *wait).await.map(|it| match it {
                AcquireReply::Held(token) => ("held".into(), Vec::from_iter(token)),
                AcquireReply::Waiting(state, _) => view("waits", state),
                other => (format!("{other:?}"), Vec::new()),
            })
        }
        Operation::AcquireAll { count } => {
            // Only the first three callers are exclusive.
            let wanted: Vec<_> =
                (first..first + count).map(|key| caller_of(key, caller % 3)).collect();
            backend.acquire_all(&wanted).await.map(|it| match it {
                AcquireAllReply::Held(token) => ("held".into(), vec![token]),
                other => (format!("{other:?}"), Vec::new()),
            })
        }
        Operation::Release => backend.release(&key, id).await.map(released),
        Operation::Extend(ttl) => backend.extend(&key, id, *ttl).await.map(released),
        Operation::Cancel => backend.cancel(&key, &waiter).await.map(released),
        Operation::Heartbeat => {
            backend.heartbeat(&key, &waiter, TTLS[0]).await.map(|it| match it {
                Heartbeat::Known(state) => view("known", state),
                Heartbeat::Lost(state) => view("lost", state),
                Heartbeat::NoQueue => ("no queue".into(), Vec::new()),
            })
        }
        Operation::Read => backend.read(&key).await.map(|holder| {
            (format!("{:?}", holder.map(|holder| (holder.id, holder.owner))), Vec::new())
        }),
    };
    outcome.unwrap_or_else(|error| (error.code().into(), Vec::new()))
}

fn released(released: UpdateReply) -> Outcome {
    match released {
        UpdateReply::HandedOff(to) => {
            let (ids, tokens): (Vec<_>, _) = to.into_iter().map(|one| (one.id, one.token)).unzip();
            (format!("handed off to {ids:?}"), tokens)
        }
        other => (format!("{other:?}"), Vec::new()),
    }
}

fn view(status: &str, View { held, ttl_left: left, .. }: View) -> Outcome {
    let minutes = left.map(|left| (left.as_secs_f64() / 60.0).round());
    match held {
        Held::Exclusive(by) => {
            (format!("{status}, held by {} for {minutes:?}", by.id), vec![by.token])
        }
        other => (format!("{status}, {other:?} for {minutes:?}"), Vec::new()),
    }
}

/// Replaces each token by its index among all tokens. Asserts that new tokens increase.
fn normalise(outcomes: Vec<Outcome>) -> Vec<(String, Vec<usize>)> {
    let mut known: Vec<Token> = Vec::new();
    let mut number = |token: Token| {
        known.binary_search(&token).unwrap_or_else(|index| {
            assert_eq!(index, known.len(), "{token} after {:?}", known.last());
            known.push(token);
            index
        })
    };
    let numbered = |(description, tokens): Outcome| {
        (description, tokens.into_iter().map(&mut number).collect())
    };
    outcomes.into_iter().map(numbered).collect()
}

#[test]
fn a_batch_runs_in_order_and_a_failure_affects_only_its_own_operation() {
    let server = Server::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let redis = Redis::new(server.settings()).unwrap();

    let mut runner =
        TestRunner::new(Config { cases: 200, failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&prop::collection::vec(any_request(), 1..300), |requests| {
        server.query::<()>(&["FLUSHDB"]);
        let memory = Arc::<Memory>::default().client();
        let (batched, sequential) = runtime.block_on(async {
            let mut sequential = Vec::new();
            for request in &requests {
                sequential.push(execute(&memory, request).await);
            }
            (join_all(requests.iter().map(|request| execute(&redis, request))).await, sequential)
        });
        prop_assert_eq!(normalise(batched), normalise(sequential));
        Ok(())
    });
    outcome.unwrap();
}
