//! What is left, and what is said, where Redis refuses one command in the middle of a script. A user's rights
//! may change at any time.

use std::time::Duration;

use crate::support::server::Server;
use crate::support::{takes, waiter};
use dist_lock::Backend;
use dist_lock::backend::{
    Acquired, Heartbeat, LockMode, Message, Messages, Redis, Released, SharedStr, Ttl, Wait, Waiter,
};
use dist_lock::error::{Error, Result};
use futures_util::future::join;

const TTL: Duration = Duration::from_secs(30);
const FENCE: &str = "dist-lock:fence";

/// All that a script may have to do for a lock that is handed on.
const COMMANDS: [&str; 13] = [
    "del",
    "exists",
    "get",
    "hget",
    "hmget",
    "hset",
    "pexpire",
    "publish",
    "set",
    "zadd",
    "zrangebyscore",
    "zrem",
    "zscore",
];

fn forbid(server: &Server, command: &str) {
    server.ask::<()>(&["ACL", "SETUSER", "default", &format!("-{command}")]);
}

fn allow_all(server: &Server) {
    server.ask::<()>(&["ACL", "SETUSER", "default", "+@all"]);
}

async fn who_holds(store: &Redis) -> Option<String> {
    store.read(&"k".into()).await.unwrap().map(|holder| holder.id)
}

/// Whether this process was told that it was granted a lock.
async fn was_granted(server: &Server, process: &Redis, messages: &mut Messages) -> bool {
    // Messages keep their order, so this one comes after those before it.
    let mark = "look mark";
    let channel = format!("dist-lock:process:{}", process.process());
    server.ask::<()>(&["PUBLISH", &channel, mark]);
    let mut is_granted = false;
    loop {
        match messages.recv().await.expect("the subscription lasts") {
            Message::Check(key) if *key == *"mark" => return is_granted,
            message => is_granted |= matches!(message, Message::Granted(..)),
        }
    }
}

/// Releases "a". A step that is asked beside others goes another way than one that is alone, and so does a
/// release whose process asks for the lock again.
async fn release(holds: &Redis, way: usize) -> Result<Released> {
    let (key, id) = (SharedStr::from("k"), SharedStr::from("a"));
    let (other, next) = (SharedStr::from("other"), waiter("c", TTL));
    let released = holds.release(&key, &id);
    match way {
        0 => released.await,
        1 => join(released, holds.read(&other)).await.0,
        _ => join(released, holds.acquire(&key, &next, Wait::JoinQueue)).await.0,
    }
}

#[tokio::test]
async fn who_hears_of_a_grant_has_the_lock_and_who_let_go_of_it_is_told_so() {
    for command in COMMANDS {
        let server = Server::start();
        let [holds, waits] = [(); 2].map(|()| Redis::new(server.settings()).unwrap());
        let mut messages = waits.subscribe().await.unwrap();
        // After the fourth, it may be the turn of those who poll.
        for (way, turns) in (0..3).flat_map(|way| [(way, "1"), (way, "4")]) {
            server.ask::<()>(&["FLUSHALL"]);
            assert!(takes(&holds, "k", "a", TTL).await);
            let asked = waits.acquire(&"k".into(), &waiter("b", TTL), Wait::JoinQueue).await;
            assert!(matches!(asked, Ok(Acquired::Waiting(..))), "{asked:?}");
            server.ask::<u64>(&["HSET", "k", "queued", turns, "polled", "1"]);

            forbid(&server, command);
            let released = release(&holds, way).await;
            allow_all(&server);

            let holder = who_holds(&holds).await;
            let case = format!(
                "without {command}, way {way}, turn {turns}: {released:?}, {holder:?} has it"
            );
            if was_granted(&server, &waits, &mut messages).await {
                assert_eq!(holder.as_deref(), Some("b"), "{case}");
            }
            assert_eq!(released.is_err(), holder.as_deref() == Some("a"), "{case}");
            assert_ne!(released, Ok(Released::No), "{case}");
            for key in server.ask::<Vec<String>>(&["KEYS", "*"]) {
                assert!(server.ask::<i64>(&["PTTL", &key]) > 0, "{case}, {key} for ever");
            }
        }
    }
}

#[tokio::test]
async fn an_extension_has_set_the_time_that_is_left_exactly_if_its_holder_is_told_so() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let key = SharedStr::from("k");
    for (sharing, command) in [LockMode::Exclusive, LockMode::Shared]
        .into_iter()
        .flat_map(|one| COMMANDS.map(|c| (one, c)))
    {
        server.ask::<()>(&["FLUSHALL"]);
        let holds = Waiter { mode: sharing, ..waiter("a", TTL) };
        redis.acquire(&key, &holds, Wait::No).await.unwrap();
        redis.acquire(&key, &waiter("b", TTL), Wait::JoinQueue).await.unwrap();

        forbid(&server, command);
        let extended = redis.extend(&key, &holds.id, Ttl::Exactly(1000.0)).await;
        allow_all(&server);

        let left = redis.read(&key).await.unwrap().unwrap().ttl_left.unwrap();
        let is_shorter = left <= Duration::from_secs(1);
        assert_eq!(extended.is_ok(), is_shorter, "without {command}: {extended:?}, {left:?} left");
    }
}

#[tokio::test]
async fn who_takes_a_lock_away_has_it_though_its_last_holder_cannot_be_told() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let key = SharedStr::from("k");
    assert!(takes(&redis, &key, "a", TTL).await);
    forbid(&server, "publish");

    let stolen = redis.steal(&key, &waiter("b", TTL)).await;

    assert!(matches!(stolen, Ok(Acquired::Held(_))), "{stolen:?}");
    assert_eq!(redis.force_release(&key).await, Ok(Released::Yes));
}

#[tokio::test]
async fn a_lock_that_cannot_be_given_an_end_goes_to_nobody() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let (key, waits) = (SharedStr::from("k"), waiter("b", TTL));
    assert!(takes(&redis, &key, "a", TTL).await);
    redis.acquire(&key, &waits, Wait::JoinQueue).await.unwrap();
    server.ask::<u64>(&["DEL", "k"]);
    forbid(&server, "pexpire");

    let refused = redis.acquire(&key, &waits, Wait::JoinQueue).await;

    assert!(refused.is_err(), "{refused:?}");
    assert!(!server.ask::<bool>(&["EXISTS", "k"]), "it would stay for ever");
}

#[tokio::test]
async fn a_token_is_larger_than_the_last_one_also_where_that_cannot_be_replaced() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    assert!(takes(&redis, "other", "a", TTL).await);
    // As if the clock had been set back since.
    let last: u64 = server.ask(&["INCRBY", FENCE, "600000000"]);
    forbid(&server, "set");

    let taken = redis.acquire(&"k".into(), &waiter("b", TTL), Wait::No).await;

    assert!(matches!(taken, Ok(Acquired::Held(Some(token))) if token > last), "{taken:?}");
}

#[tokio::test]
async fn a_last_token_that_somebody_has_overwritten_keeps_nobody_from_a_lock() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    for sharing in [LockMode::Exclusive, LockMode::Shared] {
        server.ask::<()>(&["FLUSHALL"]);
        server.ask::<u64>(&["HSET", FENCE, "of", "others"]);

        let asks = Waiter { mode: sharing, ..waiter("a", TTL) };
        let taken = redis.acquire(&"k".into(), &asks, Wait::No).await;

        assert!(matches!(taken, Ok(Acquired::Held(Some(_)))), "{taken:?}");
    }
}

#[tokio::test]
async fn a_refusal_has_the_words_of_redis_and_none_of_a_script() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    server.ask::<()>(&["SET", "k", "of another program"]);

    let refused = redis.release(&"k".into(), &"a".into()).await;

    let message = "Operation against a key holding the wrong kind of value".into();
    assert_eq!(refused, Err(Error::Redis { code: "WRONGTYPE".into(), message }));
}

#[tokio::test]
async fn what_others_have_written_in_place_of_a_queue_keeps_nobody_from_a_lock() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let (key, [a, b]) = (SharedStr::from("k"), ["a", "b"].map(|id| waiter(id, TTL)));
    let overwrite = || server.ask::<()>(&["SET", "dist-lock:queue:{k}", "of another program"]);
    let is_held = |answer: &_| matches!(answer, Ok(Acquired::Held(_)));
    for turns in ["1", "2", "3", "4"] {
        overwrite();
        let taken = redis.acquire(&key, &a, Wait::JoinQueue).await;
        assert!(is_held(&taken), "{taken:?}");
        server.ask::<u64>(&["HSET", "k", "queued", turns]);
        overwrite();
        assert_eq!(redis.release(&key, &a.id).await, Ok(Released::Yes), "turn {turns}");
        assert_eq!(redis.read(&key).await, Ok(None));
    }
    for sharing in [LockMode::Shared, LockMode::from_capacity(2)] {
        let [a, b] = [&a, &b].map(|waiter| Waiter { mode: sharing, ..waiter.clone() });
        for waiter in [&a, &b] {
            overwrite();
            let taken = redis.acquire(&key, waiter, Wait::No).await;
            assert!(is_held(&taken), "{taken:?}");
        }
        server.ask::<u64>(&["HSET", "k", "queued", "1"]);
        for waiter in [&a, &b] {
            overwrite();
            assert_eq!(redis.release(&key, &waiter.id).await, Ok(Released::Yes), "{sharing:?}");
        }
    }

    overwrite();
    let stolen = redis.steal(&key, &a).await;
    assert!(is_held(&stolen), "{stolen:?}");
    overwrite();
    let waits = redis.acquire(&key, &b, Wait::JoinQueue).await;
    assert!(matches!(waits, Ok(Acquired::Waiting(_, Some(_)))), "{waits:?}");
    overwrite();
    let beat = redis.heartbeat(&key, &b, TTL).await;
    assert!(matches!(beat, Ok(Heartbeat::Lost(_))), "{beat:?}");
    overwrite();
    assert_eq!(redis.extend(&key, &a.id, Ttl::Exactly(1000.0)).await, Ok(Released::Yes));
    overwrite();
    assert_eq!(redis.list(std::slice::from_ref(&key)).await.unwrap()[0].holders.len(), 1);
    assert_eq!(redis.cancel(&key, &b).await, Ok(Released::No));
    overwrite();
    assert_eq!(redis.force_release(&key).await, Ok(Released::Yes));
}

#[tokio::test]
async fn what_others_have_put_into_a_queue_keeps_nobody_from_the_lock() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let (key, [a, b]) = (SharedStr::from("k"), ["a", "b"].map(|id| waiter(id, TTL)));
    redis.acquire(&key, &a, Wait::JoinQueue).await.unwrap();
    redis.acquire(&key, &b, Wait::JoinQueue).await.unwrap();
    server.ask::<u64>(&["ZADD", "dist-lock:queue:{k}", "0", "nonsense"]);

    let released = redis.release(&key, &a.id).await;

    assert!(matches!(released, Ok(Released::HandedOff(_))), "{released:?}");
}

#[tokio::test]
async fn a_lock_with_the_name_of_a_queue_is_not_taken_from_its_holder_by_those_who_would_queue() {
    let server = Server::start();
    let redis = Redis::new(server.settings()).unwrap();
    let name = SharedStr::from("dist-lock:queue:{k}");
    for sharing in [LockMode::Exclusive, LockMode::Shared] {
        let holds = Waiter { mode: sharing, ..waiter("a", TTL) };
        redis.acquire(&name, &holds, Wait::No).await.unwrap();

        let refused = redis.acquire(&"k".into(), &waiter("b", TTL), Wait::JoinQueue).await;

        assert!(refused.is_err(), "{refused:?}");
        assert_eq!(redis.release(&name, &holds.id).await, Ok(Released::Yes), "{sharing:?}");
    }
}
