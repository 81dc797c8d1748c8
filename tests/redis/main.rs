//! Tests of the Redis backend against a real server. They form one binary, so that it is linked
//! only once.

mod batches;
mod conformance;
mod contract;
mod queue;
mod refusals;
mod shared_locks;
#[path = "../support/mod.rs"]
mod support;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::support::server::Server;
use crate::support::{acquires, list_locks, waiter};
use dist_lock::backend::{
    AcquireReply, LockMode, Memory, Quorum, Redis, SharedStr, Ticket, UpdateReply, Wait, Waiter,
};
use dist_lock::{Backend, Error, Holder, Locker};

const TTL: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_lock_is_stored_in_the_format_of_version_2() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();

    let ann = Waiter { owner: "ann".into(), ..waiter("c1", TTL) };
    redis.acquire(&"lock:a".into(), &ann, Wait::No).await.unwrap();

    let fields: Vec<String> = server.query(&["HGETALL", "lock:a"]);
    let ttl_left: u64 = server.query(&["PTTL", "lock:a"]);
    assert_eq!(fields[..5], ["id", "c1", "owner", "ann", "fence"]);
    assert!((1..=30_000).contains(&ttl_left), "{ttl_left} ms left");
}

/// Otherwise tokens would repeat if the counter expired while the clock was wrong, and the clock
/// was then corrected.
#[tokio::test]
async fn each_grant_refreshes_the_ttl_of_the_fencing_counter() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let (key, fence) = (SharedStr::from("k"), "dist-lock:fence");
    let is_kept = || server.query::<i64>(&["PTTL", fence]) > 80 * 24 * 60 * 60 * 1000;
    assert!(acquires(&redis, "another", "a", TTL).await);

    server.query::<()>(&["PEXPIRE", fence, "60000"]);
    assert!(acquires(&redis, &key, "a", TTL).await);
    assert!(is_kept(), "after an uncontended acquire");

    redis.acquire(&key, &waiter("b", TTL), Wait::JoinQueue).await.unwrap();
    server.query::<()>(&["PEXPIRE", fence, "60000"]);
    let released = redis.release(&key, &"a".into()).await.unwrap();
    assert!(matches!(released, UpdateReply::HandedOff(_)), "{released:?}");
    assert!(is_kept(), "after a handoff");
}

/// The number of writes that the server has executed.
fn writes(server: &Server) -> u64 {
    let info: String = server.query(&["INFO", "persistence"]);
    let (_, rest) = info.split_once("rdb_changes_since_last_save:").unwrap();
    rest.lines().next().unwrap().parse().unwrap()
}

/// `WAIT` covers only the writes of its own connection.
#[tokio::test]
async fn a_repeated_acquire_writes_even_in_the_millisecond_of_the_first() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let writes = || writes(&server);
    assert!(acquires(&redis, "the first, which loads the script", "c1", TTL).await);
    for mode in [LockMode::Exclusive, LockMode::Shared] {
        let caller = Waiter { mode, ..waiter("c1", TTL) };
        let [once, twice] = ["once", "twice"].map(|key| format!("{key} {mode:?}").into());
        let before = writes();
        redis.acquire(&once, &caller, Wait::No).await.unwrap();
        let between = writes();

        // Both acquires are sent in one batch.
        let again = || redis.acquire(&twice, &caller, Wait::No);
        let (first, second) = tokio::join!(again(), again());

        assert_eq!(first, second);
        assert_eq!(writes() - between, between - before + 1, "{mode:?}");
    }
}

/// This happens if the server's clock went backwards after another process handed the lock off.
#[tokio::test]
async fn a_repeated_acquire_writes_even_if_the_ttl_is_already_longer() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    for mode in [LockMode::Exclusive, LockMode::Shared] {
        let key = format!("{mode:?}").into();
        let caller = |ttl| Waiter { mode, ..waiter("c1", ttl) };
        let granted = redis.acquire(&key, &caller(2 * TTL), Wait::No).await.unwrap();
        let before = writes(&server);

        assert_eq!(redis.acquire(&key, &caller(TTL), Wait::No).await.unwrap(), granted);

        assert!(writes(&server) > before, "{mode:?}");
        let ttl_left: u128 = server.query(&["PTTL", &key]);
        assert!(ttl_left > TTL.as_millis(), "{ttl_left} ms left");
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_busy_and_cannot_be_released() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    server.query::<()>(&["SET", "k", "text"]);

    assert!(!acquires(&redis, "k", "c1", TTL).await);
    let error = redis.release(&"k".into(), &"c1".into()).await.unwrap_err();

    assert!(matches!(&error, Error::Redis { code, .. } if code == "WRONGTYPE"), "{error}");
}

#[tokio::test]
async fn a_quorum_does_not_list_a_key_of_another_type() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let locks = Locker::new(Quorum::new(vec![("one".into(), redis)], TTL), TTL);
    acquires(locks.backend(), "lock:a", "c1", TTL).await;
    server.query::<()>(&["SET", "lock:counter", "1"]);

    let listed = list_locks(&locks, "lock:").await;

    assert_eq!(listed.iter().map(|one| &*one.key).collect::<Vec<_>>(), ["lock:a"]);
}

#[tokio::test]
async fn scripts_are_resent_after_script_flush() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    acquires(&redis, "k", "c1", TTL).await;

    server.query::<()>(&["SCRIPT", "FLUSH"]);

    assert!(!acquires(&redis, "k", "c2", TTL).await);
    assert_eq!(redis.release(&"k".into(), &"c1".into()).await, Ok(UpdateReply::Applied));
}

#[tokio::test]
async fn a_burst_of_acquires_succeeds_over_one_connection() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();

    let keys: Vec<SharedStr> = (0..3000).map(|number| format!("k{number}").into()).collect();
    let id = waiter("c1", TTL);
    let replies =
        futures_util::future::join_all(keys.iter().map(|key| redis.acquire(key, &id, Wait::No)));
    assert!(
        replies.await.into_iter().all(|reply| matches!(reply, Ok(AcquireReply::Held(Some(_)))))
    );

    let clients: String = server.query(&["CLIENT", "LIST"]);
    assert_eq!(clients.matches("name=dist-lock:").count(), 1, "{clients}");
    let size: u64 = server.query(&["DBSIZE"]);
    assert_eq!(size, 3001, "the locks and the last token");
}

#[tokio::test]
async fn a_connection_the_server_closed_is_replaced() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    acquires(&redis, "k", "c1", TTL).await;

    server.query::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);

    // The operation that finds the connection closed may fail, but later ones succeed.
    let _ = redis.read(&"k".into()).await;
    assert_eq!(redis.release(&"k".into(), &"c1".into()).await, Ok(UpdateReply::Applied));
}

#[tokio::test]
async fn a_command_to_an_unresponsive_server_times_out() {
    let server = Server::start();
    let settings = dist_lock::backend::redis::Settings {
        command_timeout: Duration::from_secs(1),
        ..server.settings()
    };
    let redis = Redis::new(settings).unwrap();
    redis.read(&"k".into()).await.unwrap();

    server.query::<()>(&["CLIENT", "PAUSE", "60000"]);
    let error = redis.read(&"k".into()).await.unwrap_err();

    assert!(matches!(error, Error::Unknown(_)), "{error}");
    assert!(error.to_string().contains("1000 ms"), "{error}");
}

/// A backend whose ACL user has only these rules.
fn user(server: &Server, rules: &[&str]) -> Redis {
    Redis::new(server.settings_of_user("ada", rules)).unwrap()
}

#[tokio::test]
async fn a_user_with_only_hmget_can_read_holders() {
    let server = Server::start();
    let redis = user(&server, &["~lock:*", "+hmget"]);
    server.query::<u64>(&["HSET", "lock:a", "id", "c1", "owner", "ann"]);

    let [first, other] = ["lock:a", "lock:b"].map(SharedStr::from);
    let batched = futures_util::future::join(redis.read(&first), redis.read(&other)).await;
    let owner = Some("ann".into());
    let (token, ttl_left, mode) = (None, None, LockMode::Exclusive);
    let holder = Holder { id: "c1".into(), owner, token, ttl_left, mode };

    assert_eq!(batched, (Ok(Some(holder.clone())), Ok(None)));
    assert_eq!(redis.read(&first).await, Ok(Some(holder)));
}

#[tokio::test]
async fn acquire_and_release_cost_one_command_each() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    // The first call sends the script's text.
    redis.release(&"k".into(), &"none".into()).await.unwrap();
    server.query::<()>(&["CONFIG", "RESETSTAT"]);

    acquires(&redis, "k", "c1", TTL).await;
    redis.release(&"k".into(), &"c1".into()).await.unwrap();

    let stats: String = server.query(&["INFO", "commandstats"]);
    let calls: HashMap<&str, &str> = stats
        .lines()
        .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="))
        .map(|(name, rest)| (name, rest.split(',').next().unwrap_or_default()))
        .collect();
    assert_eq!(calls.get("evalsha"), Some(&"2"));
    assert_eq!(calls.get("eval"), None);
}

#[tokio::test]
async fn a_polling_process_gets_a_lock_that_others_queue_for() {
    let server = Server::start();
    let queueing = Redis::new(server.settings()).unwrap();
    let polling = user(&server, &["~k", "+@all"]);
    let key = SharedStr::from("k");
    // The classic script recognises a lock by the format of its id.
    let ids: Vec<_> = (0..5).map(|number| format!("c{number:024}")).collect();
    for id in &ids {
        queueing.acquire(&key, &waiter(id, TTL), Wait::JoinQueue).await.unwrap();
    }

    let caller = waiter("polls", TTL);
    assert_eq!(polling.acquire(&key, &caller, Wait::Poll(TTL)).await, Ok(AcquireReply::NoQueue));
    for id in &ids[..4] {
        queueing.release(&key, &id.as_str().into()).await.unwrap();
    }

    assert_eq!(polling.acquire(&key, &caller, Wait::Poll(TTL)).await, Ok(AcquireReply::Held(None)));
}

async fn ticket(backend: &impl Backend, id: &str, wait: Wait) -> Option<Ticket> {
    match backend.acquire(&"k".into(), &waiter(id, TTL), wait).await.unwrap() {
        AcquireReply::Waiting(_, ticket) => ticket,
        _ => None,
    }
}

async fn orders_by_ticket(backend: &impl Backend) -> bool {
    assert!(acquires(backend, "k", "holder", TTL).await);
    let (first, second) =
        (ticket(backend, "a", Wait::JoinQueue).await, ticket(backend, "b", Wait::JoinQueue).await);
    let again =
        [ticket(backend, "b", Wait::JoinQueue).await, ticket(backend, "a", Wait::JoinQueue).await];
    let third = ticket(backend, "c", Wait::JoinQueue).await;
    assert_eq!(ticket(backend, "d", Wait::No).await, None, "it does not wait");
    first.is_some() && first < second && second < third && again == [second, first]
}

#[tokio::test]
async fn tickets_follow_arrival_order_and_survive_a_retry_in_both_backends() {
    let server = Server::start();

    assert!(orders_by_ticket(&Redis::new(server.settings()).unwrap()).await);
    assert!(orders_by_ticket(&Arc::<Memory>::default().client()).await);
}
