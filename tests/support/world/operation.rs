//! The operations of a differential test, and their random generator.

use std::time::Duration;

use dist_lock::backend::{Ttl, Wait};
use proptest::prelude::*;
use proptest::sample::select;

use super::{IDS, PROCESSES};

/// An operation of a process or of the environment. Ids are numbered across all processes.
#[derive(Debug, Clone)]
pub enum Operation {
    Acquire {
        process: usize,
        key: usize,
        id: usize,
        wait: Wait,
    },
    Release {
        process: usize,
        key: usize,
        id: usize,
    },
    /// Releases the lock with the id of its current holder.
    HolderReleases {
        process: usize,
        key: usize,
    },
    /// Like `HolderReleases`, and acquires the lock again in the same batch.
    ReleaseAndAcquire {
        process: usize,
        key: usize,
        id: usize,
    },
    Extend {
        process: usize,
        key: usize,
        id: usize,
        ttl: Ttl,
    },
    HolderExtends {
        process: usize,
        key: usize,
        ttl: Ttl,
    },
    Cancel {
        process: usize,
        key: usize,
        id: usize,
    },
    Heartbeat {
        process: usize,
        key: usize,
        id: usize,
        delay: u64,
    },
    Read {
        process: usize,
        key: usize,
    },
    /// Acquires all keys atomically, with consecutive ids that start at `id`.
    All {
        process: usize,
        id: usize,
    },
    Steal {
        process: usize,
        key: usize,
        id: usize,
    },
    /// Adopts the lock with the id `from`, or else with the id of its current holder.
    Adopt {
        process: usize,
        key: usize,
        id: usize,
        from: Option<usize>,
        is_renewed: bool,
    },
    Force {
        process: usize,
        key: usize,
    },
    List {
        process: usize,
        key: usize,
    },
    /// Expires the lock.
    Expire {
        key: usize,
    },
    /// With `first`, the current lock expires, and version 2 acquires it before anybody else can.
    TakeAsVersion2 {
        key: usize,
        id: usize,
        first: bool,
    },
    ReleaseAsVersion2 {
        key: usize,
    },
    Flush,
    Subscribe {
        process: usize,
    },
    LoseSubscription {
        process: usize,
    },
    /// Repeats the previous operation.
    Again,
    /// Sets whether each further operation is batched with another one or sent alone.
    SetBatching {
        batched: bool,
    },
    Wait {
        milliseconds: u64,
    },
}

/// Generates any operation, weighted so that most operations have an effect.
pub fn any_operation() -> impl Strategy<Value = Operation> {
    let process = 0..PROCESSES;
    // Mostly use one key, because otherwise nobody would queue.
    let key = prop_oneof![19 => Just(0usize), 1 => Just(1usize)];
    let own = (process.clone(), key.clone(), 0..IDS)
        .prop_map(|(process, key, id)| (process, key, process * IDS + id));
    let any = (process.clone(), key.clone(), 0..PROCESSES * IDS);
    // `PEXPIRE` rejects the last three numbers.
    let exactly = select(vec![900_000.0, 500_000.0, 1.5, -1.5, 1e300]).prop_map(Ttl::Exactly);
    let at_least = select(vec![900, 500]).prop_map(Duration::from_secs).prop_map(Ttl::AtLeast);
    let ttl = prop_oneof![2 => exactly, 1 => at_least];
    prop_oneof![
        160 => (own.clone(), prop_oneof![18 => Just(Wait::JoinQueue), 2 => Just(Wait::LeaveQueue), 1 => Just(Wait::Poll(Duration::from_millis(100))), 4 => Just(Wait::PollInQueue(Duration::from_millis(100))), 1 => Just(Wait::No)])
            .prop_map(|((process, key, id), wait)| Operation::Acquire { process, key, id, wait }),
        20 => (own.clone(), select(vec![0, 3600])).prop_map(|((process, key, id), seconds)| {
            let wait = Wait::PollAhead { delay: Duration::from_millis(100), waited: Duration::from_secs(seconds) };
            Operation::Acquire { process, key, id, wait }
        }),
        5 => any.clone().prop_map(|(process, key, id)| Operation::Release { process, key, id }),
        100 => (process.clone(), key.clone())
            .prop_map(|(process, key)| Operation::HolderReleases { process, key }),
        60 => own.clone().prop_map(|(process, key, id)| Operation::ReleaseAndAcquire { process, key, id }),
        5 => (any.clone(), ttl.clone()).prop_map(
            |((process, key, id), ttl)| Operation::Extend { process, key, id, ttl }
        ),
        30 => (process.clone(), key.clone(), ttl).prop_map(
            |(process, key, ttl)| Operation::HolderExtends { process, key, ttl }
        ),
        20 => own.clone().prop_map(|(process, key, id)| Operation::Cancel { process, key, id }),
        60 => (own.clone(), prop_oneof![Just(600_000u64), Just(50)])
            .prop_map(|((process, key, id), delay)| Operation::Heartbeat { process, key, id, delay }),
        40 => (process.clone(), 0..3usize)
            .prop_map(|(process, id)| Operation::All { process, id: process * IDS + id }),
        5 => (process.clone(), key.clone()).prop_map(|(process, key)| Operation::Read { process, key }),
        8 => own.clone().prop_filter_map("a steal is always exclusive", |(process, key, id)| {
            (id % IDS < 4).then_some(Operation::Steal { process, key, id })
        }),
        20 => (process.clone(), key.clone(), 0..4usize, prop::option::weighted(0.3, 0..PROCESSES * IDS), prop::bool::ANY)
            .prop_map(|(process, key, id, from, is_renewed)| Operation::Adopt { process, key, id: process * IDS + id, from, is_renewed }),
        5 => (process.clone(), key.clone()).prop_map(|(process, key)| Operation::Force { process, key }),
        8 => (process.clone(), key.clone()).prop_map(|(process, key)| Operation::List { process, key }),
        10 => key.clone().prop_map(|key| Operation::Expire { key }),
        20 => (key.clone(), 0..2usize, prop::bool::weighted(0.3))
            .prop_map(|(key, id, first)| Operation::TakeAsVersion2 { key, id, first }),
        25 => key.clone().prop_map(|key| Operation::ReleaseAsVersion2 { key }),
        1 => Just(Operation::Flush),
        4 => process.clone().prop_map(|process| Operation::Subscribe { process }),
        4 => process.prop_map(|process| Operation::LoseSubscription { process }),
        20 => Just(Operation::Again),
        20 => prop::bool::ANY.prop_map(|batched| Operation::SetBatching { batched }),
        4 => (1..80u64).prop_map(|milliseconds| Operation::Wait { milliseconds }),
    ]
}
