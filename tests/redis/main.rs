//! The Redis store on a real server. Other files that need one are in this program, too: it is linked once.

mod batches;
mod conformance;
mod queue;
mod refusals;
mod shared_locks;
#[path = "../support/mod.rs"]
mod support;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::support::server::Server;
use crate::support::{survey, takes, waiter};
use dist_lock::backend::redis::settings::{Credentials, Login};
use dist_lock::backend::{
    Acquired, LockMode, Memory, Quorum, Redis, Released, SharedStr, Ticket, Ttl, Wait, Waiter,
};
use dist_lock::{Backend, Error, Holder, Locker};

const TTL: Duration = Duration::from_secs(30);

#[tokio::test]
async fn a_lock_lies_in_redis_as_version_2_wrote_it() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();

    let ann = Waiter { owner: "ann".into(), ..waiter("c1", TTL) };
    redis.acquire(&"lock:a".into(), &ann, Wait::No).await.unwrap();

    let fields: Vec<String> = server.ask(&["HGETALL", "lock:a"]);
    let left: u64 = server.ask(&["PTTL", "lock:a"]);
    assert_eq!(fields[..5], ["id", "c1", "owner", "ann", "fence"]);
    assert!((1..=30_000).contains(&left), "{left} ms left");
}

/// Otherwise, a clock that goes wrong as the last token expires, and is set right, would repeat tokens.
#[tokio::test]
async fn the_last_token_is_kept_for_as_long_again_after_each_lock() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let (key, fence) = (SharedStr::from("k"), "dist-lock:fence");
    let is_kept = || server.ask::<i64>(&["PTTL", fence]) > 80 * 24 * 60 * 60 * 1000;
    assert!(takes(&redis, "another", "a", TTL).await);

    server.ask::<()>(&["PEXPIRE", fence, "60000"]);
    assert!(takes(&redis, &key, "a", TTL).await);
    assert!(is_kept(), "by who takes a free lock");

    redis.acquire(&key, &waiter("b", TTL), Wait::JoinQueue).await.unwrap();
    server.ask::<()>(&["PEXPIRE", fence, "60000"]);
    let released = redis.release(&key, &"a".into()).await.unwrap();
    assert!(matches!(released, Released::HandedOff(_)), "{released:?}");
    assert!(is_kept(), "by who hands it on");
}

#[tokio::test]
async fn a_repeated_acquire_renews_the_lock_instead_of_being_locked_out() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    takes(&redis, "k", "c1", Duration::from_secs(5)).await;

    assert!(takes(&redis, "k", "c1", TTL).await);

    let left: u64 = server.ask(&["PTTL", "k"]);
    assert!(left > 5_000, "{left} ms left");
}

/// How much has been written until now.
fn writes(server: &Server) -> u64 {
    let facts: String = server.ask(&["INFO", "persistence"]);
    let (_, rest) = facts.split_once("rdb_changes_since_last_save:").unwrap();
    rest.lines().next().unwrap().parse().unwrap()
}

/// The proof that replicas have a lock covers only what its own connection wrote.
#[tokio::test]
async fn a_repeated_acquire_writes_even_in_the_millisecond_of_the_first() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let writes = || writes(&server);
    assert!(takes(&redis, "the first, which loads the script", "c1", TTL).await);
    for sharing in [LockMode::Exclusive, LockMode::Shared] {
        let asks = Waiter { mode: sharing, ..waiter("c1", TTL) };
        let [once, twice] = ["once", "twice"].map(|key| format!("{key} {sharing:?}").into());
        let before = writes();
        redis.acquire(&once, &asks, Wait::No).await.unwrap();
        let between = writes();

        // They leave in one script.
        let again = || redis.acquire(&twice, &asks, Wait::No);
        let (first, second) = tokio::join!(again(), again());

        assert_eq!(first, second);
        assert_eq!(writes() - between, between - before + 1, "{sharing:?}");
    }
}

/// As it does if the server's clock was set back since another process handed it on.
#[tokio::test]
async fn a_repeated_acquire_writes_though_the_lock_lasts_longer_already() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    for sharing in [LockMode::Exclusive, LockMode::Shared] {
        let key = format!("{sharing:?}").into();
        let asks = |ttl| Waiter { mode: sharing, ..waiter("c1", ttl) };
        let granted = redis.acquire(&key, &asks(2 * TTL), Wait::No).await.unwrap();
        let before = writes(&server);

        assert_eq!(redis.acquire(&key, &asks(TTL), Wait::No).await.unwrap(), granted);

        assert!(writes(&server) > before, "{sharing:?}");
        let left: u128 = server.ask(&["PTTL", &key]);
        assert!(left > TTL.as_millis(), "{left} ms left");
    }
}

#[tokio::test]
async fn a_key_of_another_type_is_taken_and_cannot_be_released() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    server.ask::<()>(&["SET", "k", "text"]);

    assert!(!takes(&redis, "k", "c1", TTL).await);
    let refusal = redis.release(&"k".into(), &"c1".into()).await.unwrap_err();

    assert!(matches!(&refusal, Error::Redis { code, .. } if code == "WRONGTYPE"), "{refusal}");
}

#[tokio::test]
async fn a_key_of_another_type_is_none_of_the_locks_of_independent_servers() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let locks = Locker::new(Quorum::new(vec![("one".into(), redis)], TTL), TTL);
    takes(locks.backend(), "lock:a", "c1", TTL).await;
    server.ask::<()>(&["SET", "lock:counter", "1"]);

    let listed = survey(&locks, "lock:").await;

    assert_eq!(listed.iter().map(|one| &*one.key).collect::<Vec<_>>(), ["lock:a"]);
}

#[tokio::test]
async fn scripts_the_server_forgot_are_sent_again() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    takes(&redis, "k", "c1", TTL).await;

    server.ask::<()>(&["SCRIPT", "FLUSH"]);

    assert!(!takes(&redis, "k", "c2", TTL).await);
    assert_eq!(redis.release(&"k".into(), &"c1".into()).await, Ok(Released::Yes));
}

#[tokio::test]
async fn all_callers_share_one_connection_and_a_burst_is_answered_in_full() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();

    let keys: Vec<SharedStr> = (0..3000).map(|number| format!("k{number}").into()).collect();
    let id = waiter("c1", TTL);
    let answers =
        futures_util::future::join_all(keys.iter().map(|key| redis.acquire(key, &id, Wait::No)));
    assert!(answers.await.into_iter().all(|answer| matches!(answer, Ok(Acquired::Held(Some(_))))));

    let clients: String = server.ask(&["CLIENT", "LIST"]);
    assert_eq!(clients.matches("name=dist-lock ").count(), 1, "{clients}");
    let size: u64 = server.ask(&["DBSIZE"]);
    assert_eq!(size, 3001, "the locks and the last token");
}

#[tokio::test]
async fn a_connection_the_server_closed_is_replaced() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    takes(&redis, "k", "c1", TTL).await;

    server.ask::<u64>(&["CLIENT", "KILL", "TYPE", "normal"]);

    // The step that met the broken connection may fail; none after it does.
    let _ = redis.read(&"k".into()).await;
    assert_eq!(redis.release(&"k".into(), &"c1".into()).await, Ok(Released::Yes));
}

#[tokio::test]
async fn a_server_that_does_not_answer_is_given_up_in_time() {
    let server = Server::start();
    let settings = dist_lock::backend::redis::Settings {
        command_timeout: Duration::from_secs(1),
        ..server.settings()
    };
    let redis = Redis::new(settings).unwrap();
    redis.read(&"k".into()).await.unwrap();

    server.ask::<()>(&["CLIENT", "PAUSE", "60000"]);
    let error = redis.read(&"k".into()).await.unwrap_err();

    assert_eq!(
        error.to_string(),
        "no answer from Redis, the outcome is unknown: no reply within 1000 ms"
    );
}

/// A user who may do no more than that.
fn user(server: &Server, rules: &[&str]) -> Redis {
    server.ask::<()>(&[&["ACL", "SETUSER", "ada", "reset", "on", ">secret"], rules].concat());
    let login = Login { username: Some("ada".into()), password: "secret".into() };
    let credentials = Credentials::Fixed(login);
    Redis::new(dist_lock::backend::redis::Settings { credentials, ..server.settings() }).unwrap()
}

#[tokio::test]
async fn without_a_queue_an_acquire_behind_an_extension_shortens_nothing_either() {
    let server = Server::start();
    let of_version_2 = ["~*", "+eval", "+evalsha", "+exists", "+hmset", "+hget", "+pexpire"];
    let redis = user(&server, &of_version_2);
    let (key, asks) = (SharedStr::from("k"), waiter("c1", TTL));
    assert_eq!(redis.acquire(&key, &asks, Wait::No).await, Ok(Acquired::Held(None)));
    assert_eq!(redis.extend(&key, &asks.id, Ttl::Exactly(90_000.0)).await, Ok(Released::Yes));

    assert_eq!(redis.acquire(&key, &asks, Wait::No).await, Ok(Acquired::Held(None)));

    let left: f64 = server.ask(&["PTTL", "k"]);
    assert_eq!((left / 1000.0).round(), 90.0);
}

#[tokio::test]
async fn a_user_who_may_only_look_can_look() {
    let server = Server::start();
    let redis = user(&server, &["~lock:*", "+hmget"]);
    server.ask::<u64>(&["HSET", "lock:a", "id", "c1", "owner", "ann"]);

    let [alone, other] = ["lock:a", "lock:b"].map(SharedStr::from);
    let together = futures_util::future::join(redis.read(&alone), redis.read(&other)).await;
    let owner = Some("ann".into());
    let (token, left, sharing) = (None, None, LockMode::Exclusive);
    let holder = Holder { id: "c1".into(), owner, token, ttl_left: left, mode: sharing };

    assert_eq!(together, (Ok(Some(holder.clone())), Ok(None)));
    assert_eq!(redis.read(&alone).await, Ok(Some(holder)));
}

#[tokio::test]
async fn each_lock_costs_one_command_to_take_and_one_to_free() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    // The first script goes with its text.
    redis.release(&"k".into(), &"none".into()).await.unwrap();
    server.ask::<()>(&["CONFIG", "RESETSTAT"]);

    takes(&redis, "k", "c1", TTL).await;
    redis.release(&"k".into(), &"c1".into()).await.unwrap();

    let stats: String = server.ask(&["INFO", "commandstats"]);
    let calls: HashMap<&str, &str> = stats
        .lines()
        .filter_map(|line| line.strip_prefix("cmdstat_")?.split_once(":calls="))
        .map(|(name, rest)| (name, rest.split(',').next().unwrap_or_default()))
        .collect();
    assert_eq!(calls.get("evalsha"), Some(&"2"));
    assert_eq!(calls.get("eval"), None);
}

#[tokio::test]
async fn who_has_no_queue_gets_a_lock_that_others_queue_for() {
    let server = Server::start();
    let queues = Redis::new(server.settings()).unwrap();
    let polls = user(&server, &["~k", "+@all"]);
    let key = SharedStr::from("k");
    // A process in classic mode recognises a lock by the form of its id.
    let ids: Vec<_> = (0..5).map(|number| format!("c{number:024}")).collect();
    for id in &ids {
        queues.acquire(&key, &waiter(id, TTL), Wait::JoinQueue).await.unwrap();
    }

    let asks = waiter("polls", TTL);
    assert_eq!(polls.acquire(&key, &asks, Wait::Poll(TTL)).await, Ok(Acquired::NoQueue));
    for id in &ids[..4] {
        queues.release(&key, &id.as_str().into()).await.unwrap();
    }

    assert_eq!(polls.acquire(&key, &asks, Wait::Poll(TTL)).await, Ok(Acquired::Held(None)));
}

async fn ticket(store: &impl Backend, id: &str, wait: Wait) -> Option<Ticket> {
    match store.acquire(&"k".into(), &waiter(id, TTL), wait).await.unwrap() {
        Acquired::Waiting(_, ticket) => ticket,
        _ => None,
    }
}

async fn serves_by_ticket(store: &impl Backend) -> bool {
    assert!(takes(store, "k", "holder", TTL).await);
    let (first, second) =
        (ticket(store, "a", Wait::JoinQueue).await, ticket(store, "b", Wait::JoinQueue).await);
    let again =
        [ticket(store, "b", Wait::JoinQueue).await, ticket(store, "a", Wait::JoinQueue).await];
    let third = ticket(store, "c", Wait::JoinQueue).await;
    assert_eq!(ticket(store, "d", Wait::No).await, None, "it does not wait");
    first.is_some() && first < second && second < third && again == [second, first]
}

#[tokio::test]
async fn a_ticket_says_who_came_before_whom_also_to_one_who_asks_again_and_in_memory_too() {
    let server = Server::start();

    assert!(serves_by_ticket(&Redis::new(server.settings()).unwrap()).await);
    assert!(serves_by_ticket(&Arc::<Memory>::default().client()).await);
}
