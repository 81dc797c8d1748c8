//! Shared locks on a real server.

use std::sync::Arc;
use std::time::Duration;

use crate::support::server::Server;
use crate::support::{list_locks, waiter};
use dist_lock::backend::{AcquireAllReply, LockMode, Memory, Redis, SharedStr, Ttl, Wait, Waiter};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Error, Locker};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

const TTL: Duration = Duration::from_secs(30);
const RETRY_BUDGET: Duration = Duration::from_secs(10);
const DELAY: Duration = Duration::from_millis(50);
const KEY: &str = "lock:k";
const READERS: usize = 1200;

fn locker(server: &Server) -> Arc<Locker<Redis>> {
    Arc::new(Locker::new(Redis::new(server.settings()).unwrap(), RETRY_BUDGET))
}

fn request(mode: LockMode) -> Acquire {
    let schedule = Schedule::new(DELAY, None, None);
    Acquire { mode, ..Acquire::new(KEY.into(), "".into(), TTL, schedule) }
}

/// Waits until the queue has `count` waiters.
async fn wait_for_waiters(server: &Server, count: usize) {
    let queued = || server.query::<usize>(&["ZCOUNT", "dist-lock:queue:{lock:k}", "0", "+inf"]);
    let deadline = Instant::now() + Duration::from_secs(20);
    while queued() < count {
        assert!(Instant::now() < deadline, "only {} of {count} waiters are queued", queued());
        sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn a_release_promptly_admits_hundreds_of_readers_in_two_processes() {
    let server = Server::start();
    let processes = [locker(&server), locker(&server)];
    let writer = processes[0].acquire(request(LockMode::Exclusive)).await.unwrap().unwrap();
    let readers: Vec<_> = (0..READERS)
        .map(|number| {
            let locker = processes[number % 2].clone();
            tokio::spawn(async move { locker.acquire(request(LockMode::Shared)).await })
        })
        .collect();
    wait_for_waiters(&server, READERS).await;

    assert!(processes[0].release(&KEY.into(), &writer.id).await.unwrap());

    // At 64 grants per heartbeat of two processes, this would take more than nine seconds.
    let all = timeout(Duration::from_secs(6), join_all(readers))
        .await
        .expect("all readers are granted in time");
    let tokens: Vec<_> = all.into_iter().map(|one| one.unwrap().unwrap().unwrap().token).collect();
    assert!(tokens.iter().all(|token| *token > writer.token));
    let listed = list_locks(&processes[1], "lock:").await;
    assert_eq!(listed[0].holders.len(), READERS);
    let oldest = processes[1].read(&KEY.into()).await.unwrap().unwrap();
    assert_eq!(oldest.token, tokens.into_iter().min().unwrap());
}

#[tokio::test]
async fn a_multi_lock_acquires_a_lock_whose_last_share_has_expired() {
    let server = Server::start();
    let backend = Redis::new(server.settings()).unwrap();
    let (key, reader): (SharedStr, SharedStr) = (KEY.into(), "reader".into());
    let mode = LockMode::Shared;
    let caller = Waiter { mode, ..waiter(&reader, TTL) };
    backend.acquire(&key, &caller, Wait::No).await.unwrap();
    let wanted = [(key.clone(), waiter("all", TTL)), ("lock:other".into(), waiter("all", TTL))];
    assert_eq!(backend.acquire_all(&wanted).await.unwrap(), AcquireAllReply::Busy(0));

    // The key keeps its original TTL, so it outlives the share.
    backend.extend(&key, &reader, Ttl::Exactly(20.0)).await.unwrap();
    sleep(Duration::from_millis(30)).await;

    assert!(matches!(backend.acquire_all(&wanted).await.unwrap(), AcquireAllReply::Held(_)));
}

/// Other permits are refused only if a waiter near the front shows the mismatch.
async fn permits_are_checked_at_the_front(backend: impl Backend) {
    let key = SharedStr::from(KEY);
    let join = async |id: &str, mode| {
        backend.acquire(&key, &Waiter { mode, ..waiter(id, TTL) }, Wait::JoinQueue).await
    };
    let [two, three] = [2, 3].map(LockMode::from_capacity);
    for number in 0..=64 {
        join(&number.to_string(), LockMode::Exclusive).await.unwrap();
    }
    join("two", two).await.unwrap();

    assert!(join("three", three).await.is_ok(), "the whole queue was read");

    for number in 0..=64 {
        backend.release(&key, &number.to_string().into()).await.unwrap();
        assert_eq!(join("four", LockMode::from_capacity(4)).await, Err(Error::Permits(two)));
    }
    let listing = backend.list(&[key]).await.unwrap().remove(0);
    assert_eq!((listing.holders.len(), listing.waiters[0].mode), (1, three));
}

#[tokio::test]
async fn a_caller_with_other_permits_reads_only_the_front_of_the_queue() {
    let server = Server::start();
    permits_are_checked_at_the_front(Redis::new(server.settings()).unwrap()).await;
    permits_are_checked_at_the_front(Arc::<Memory>::default().client()).await;
}

/// Queues waiters with these modes behind a writer. Returns their positions, grouped by turn.
async fn turns(backend: impl Backend, modes: &[LockMode]) -> Vec<Vec<usize>> {
    let key = SharedStr::from(KEY);
    backend.acquire(&key, &waiter("writer", TTL), Wait::No).await.unwrap();
    for (position, &mode) in modes.iter().enumerate() {
        let waiter = Waiter { mode, mixed_permits: true, ..waiter(&position.to_string(), TTL) };
        backend.acquire(&key, &waiter, Wait::JoinQueue).await.unwrap();
    }
    backend.release(&key, &"writer".into()).await.unwrap();
    let mut turns = Vec::new();
    while backend.read(&key).await.unwrap().is_some() {
        let holders = backend.list(&[KEY.into()]).await.unwrap().remove(0).holders;
        turns.push(holders.iter().map(|holder| holder.id.parse().unwrap()).collect());
        for holder in holders {
            backend.release(&key, &holder.id.into()).await.unwrap();
        }
    }
    turns
}

#[tokio::test]
async fn a_new_turn_skips_a_limited_number_of_other_permits_and_no_writer() {
    let server = Server::start();
    let [few, many] = [2, 100].map(LockMode::from_capacity);
    let alternating = vec![few, many, few, many, few, LockMode::Exclusive, many];
    let far_apart = [vec![few], vec![many; 63], vec![few]].concat();
    for (modes, expected) in [
        (alternating, vec![vec![0, 2], vec![1, 3], vec![4], vec![5], vec![6]]),
        (far_apart, vec![vec![0], (1..64).collect(), vec![64]]),
    ] {
        assert_eq!(turns(Redis::new(server.settings()).unwrap(), &modes).await, expected);
        assert_eq!(turns(Arc::<Memory>::default().client(), &modes).await, expected);
    }
}
