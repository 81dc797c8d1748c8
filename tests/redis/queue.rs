//! Waiting in the queue of a real Redis.

use std::time::Duration;

use crate::support::server::Server;
use crate::support::{takes, waiter};
use dist_lock::backend::{
    Acquired, Handoff, Heartbeat, Held, LockMode, Redis, Released, SharedStr, View, Wait, Waiter,
};
use dist_lock::locker::acquire::schedule::Schedule;
use dist_lock::{Acquire, Backend, Locker};
use futures_util::future::join;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(30);

/// Returns when `replica` has everything that `primary` has.
fn follow(replica: &Server, primary: &Server) {
    replica.ask::<()>(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    while !replica.ask::<String>(&["INFO", "replication"]).contains("master_link_status:up") {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// After a failover, a process may still listen to the former primary. The new one does not count
/// it, and grants the lock to the next.
#[tokio::test]
async fn who_listens_to_a_replica_is_not_told_of_a_grant_that_is_gone_back() {
    let [primary, replica] = [Server::start(), Server::start()];
    follow(&replica, &primary);
    let [holder, waiting] =
        [&primary, &primary].map(|server| Redis::new(server.settings()).unwrap());
    let channel = format!("dist-lock:process:{}", waiting.process());
    let mut connection = replica.connection();
    let mut messages = connection.as_pubsub();
    messages.subscribe(&channel).unwrap();
    let key = SharedStr::from("k");

    assert!(takes(&holder, &key, "a", TTL).await);
    let waits = waiting.acquire(&key, &waiter("b", TTL), Wait::JoinQueue).await;
    assert!(matches!(waits, Ok(Acquired::Waiting(..))), "{waits:?}");
    assert_eq!(holder.release(&key, &"a".into()).await, Ok(Released::Yes));

    assert_eq!(waiting.read(&key).await, Ok(None), "it was taken back");
    primary.ask::<u64>(&["PUBLISH", &channel, "end"]);
    let said: Vec<String> = std::iter::repeat_with(|| messages.get_message().unwrap())
        .map(|message| message.get_payload().unwrap())
        .take_while(|message: &String| message != "end")
        .collect();
    assert!(!said.iter().any(|message| message.starts_with("granted")), "{said:?}");
}

/// Both are one script. Whether a full server refuses the second half depends on what it did before.
#[tokio::test]
async fn a_full_server_lets_go_of_a_lock_for_which_the_same_process_asks_again() {
    for somebody_waits in [false, true] {
        let server = Server::start();
        let [ours, other] = [&server, &server].map(|server| Redis::new(server.settings()).unwrap());
        let key = SharedStr::from("k");
        assert!(takes(&ours, &key, "a", TTL).await);
        if somebody_waits {
            let waits = other.acquire(&key, &waiter("b", TTL), Wait::JoinQueue).await;
            assert!(matches!(waits, Ok(Acquired::Waiting(..))), "{waits:?}");
        }
        server.ask::<()>(&["CONFIG", "SET", "maxmemory", "1"]);

        let (id, next) = (SharedStr::from("a"), waiter("c", TTL));
        let (released, _) =
            join(ours.release(&key, &id), ours.acquire(&key, &next, Wait::JoinQueue)).await;

        assert_eq!(released, Ok(Released::Yes));
        for key in server.ask::<Vec<String>>(&["KEYS", "*"]) {
            assert!(server.ask::<i64>(&["PTTL", &key]) > 0, "{key} would stay for ever");
        }
        server.ask::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
        let first = other.heartbeat(&key, &waiter("b", TTL), TTL).await.unwrap();
        assert_eq!(matches!(first, Heartbeat::Known(_)), somebody_waits, "{first:?}");
    }
}

/// Until when the store knows that a process is alive, as its clock says; `None` if nothing is known of it.
fn is_alive(server: &Server, process: &str) -> Option<bool> {
    let (seconds, microseconds): (f64, f64) = server.ask(&["TIME"]);
    let until: Option<f64> = server.ask(&["ZSCORE", "dist-lock:queue:{k}", process]);
    until.map(|until| -until > 1000.0 * seconds + microseconds / 1000.0)
}

/// A heartbeat on a connection that failed may be executed after later operations.
#[tokio::test]
async fn a_beat_for_a_waiter_that_has_just_left_says_that_its_process_is_alive() {
    let server = Server::start();
    let [ours, other] = [&server, &server].map(|server| Redis::new(server.settings()).unwrap());
    let (key, [first, next]) = (SharedStr::from("k"), ["b", "c"].map(|id| waiter(id, TTL)));
    assert!(takes(&other, &key, "a", TTL).await);
    for waiter in [&first, &next] {
        let waits = ours.acquire(&key, waiter, Wait::JoinQueue).await;
        assert!(matches!(waits, Ok(Acquired::Waiting(..))), "{waits:?}");
    }
    ours.cancel(&key, &first).await.unwrap();
    server.ask::<()>(&["ZADD", "dist-lock:queue:{k}", "-1", ours.process()]);

    let beat = ours.heartbeat(&key, &first, TTL).await;

    assert!(matches!(beat, Ok(Heartbeat::Lost(_))), "{beat:?}");
    assert_eq!(is_alive(&server, ours.process()), Some(true), "the next would be passed over");
}

/// Each waits for less than the second after which its process would say that it still waits.
#[tokio::test]
async fn a_process_counts_as_alive_for_as_long_as_two_of_its_callers_take_turns() {
    const HOLDS_FOR: Duration = Duration::from_millis(800);
    let server = Server::start();
    let store = Redis::new(server.settings()).unwrap();
    let process = store.process().to_owned();
    let locker = Locker::new(store, TTL);
    let key = SharedStr::from("k");
    let take = || async {
        let schedule = Schedule::new(Duration::from_millis(50), None, None);
        let asked = locker.acquire(Acquire::new(key.clone(), "".into(), TTL, schedule));
        asked.await.unwrap().expect("it waits for as long as it takes").id
    };
    let take_turns = || async {
        let mut held = take().await;
        for _ in 0..4 {
            sleep(HOLDS_FOR).await;
            let (released, next) = join(locker.release(&key, &held), take()).await;
            assert_eq!(released, Ok(true));
            held = next;
        }
        locker.release(&key, &held).await.unwrap();
    };
    let look = async {
        loop {
            sleep(HOLDS_FOR / 20).await;
            assert_ne!(is_alive(&server, &process), Some(false), "others would pass over it");
        }
    };

    tokio::select! {
        _ = join(take_turns(), take_turns()) => {}
        () = look => {}
    }
}

/// The notes of the queue of "k", as they are when the server's clock has been set back by ten
/// minutes since they were written.
fn set_back(server: &Server, notes: &[&str]) {
    let mut connection = server.connection();
    let (seconds, _): (f64, f64) = redis::cmd("TIME").query(&mut connection).unwrap();
    for note in notes {
        let score = -1000.0 * (seconds + 600.0);
        let mut add = redis::cmd("ZADD");
        add.arg("dist-lock:queue:{k}").arg(score).arg(note).exec(&mut connection).unwrap();
    }
}

async fn joins(process: &Redis, waiter: &Waiter) {
    let asked = process.acquire(&"k".into(), waiter, Wait::JoinQueue).await;
    assert!(matches!(asked, Ok(Acquired::Waiting(_, Some(_)))), "{asked:?}");
}

/// Whether the lock is the waiter's by the next beat of its process.
async fn has_it_by_the_next_beat(process: &Redis, waiter: &Waiter) -> bool {
    let beat = process.heartbeat(&"k".into(), waiter, Duration::from_millis(50)).await;
    matches!(beat, Ok(Heartbeat::Known(View { held: Held::Ours(Handoff { id, .. }), .. })) if id == waiter.id)
}

#[tokio::test]
async fn who_came_first_stays_first_though_the_clock_was_set_back() {
    let server = Server::start();
    let process = Redis::new(server.settings()).unwrap();
    let [first, second] = ["first", "second"].map(|id| waiter(id, TTL));
    assert!(takes(&process, "k", "holder", TTL).await);
    joins(&process, &first).await;

    // What was written down before is from ten minutes ahead.
    let (queue, later) = ("dist-lock:queue:{k}", "600000000");
    let waiting: Vec<String> = server.ask(&["ZRANGEBYSCORE", queue, "0", "+inf"]);
    server.ask::<f64>(&["ZINCRBY", queue, later, &waiting[0]]);
    server.ask::<u64>(&["INCRBY", "dist-lock:fence", later]);
    server.ask::<u64>(&["HINCRBY", "k", "fence", later]);
    joins(&process, &second).await;

    let released = process.release(&"k".into(), &"holder".into()).await.unwrap();
    assert!(matches!(&released, Released::HandedOff(to) if to[0].id == first.id), "{released:?}");
}

#[tokio::test]
async fn a_barge_window_does_not_last_longer_because_the_clock_was_set_back() {
    let server = Server::start();
    let process = Redis::new(server.settings()).unwrap();
    let waits = waiter("waits", TTL);
    assert!(takes(&process, "k", "holder", TTL).await);
    joins(&process, &waits).await;

    server.ask::<u64>(&["DEL", "k"]);
    set_back(&server, &["window", "theirs"]);

    assert!(has_it_by_the_next_beat(&process, &waits).await);
}

#[tokio::test]
async fn the_dead_do_not_stay_in_the_way_because_the_clock_was_set_back() {
    let server = Server::start();
    let [dead, living] = [(); 2].map(|()| Redis::new(server.settings()).unwrap());
    let shares = |id| Waiter { mode: LockMode::Shared, ..waiter(id, TTL) };
    let (reader, waits) = (shares("reader"), shares("waits"));
    living.acquire(&"k".into(), &reader, Wait::No).await.unwrap();
    joins(&dead, &waiter("writer", TTL)).await;
    joins(&living, &waits).await;

    set_back(&server, &[dead.process()]);

    assert!(has_it_by_the_next_beat(&living, &waits).await);
}

#[tokio::test]
async fn a_release_hands_the_lock_on_past_hundreds_of_a_process_that_is_dead() {
    let server = Server::start();
    let [dead, living] = [(); 2].map(|()| Redis::new(server.settings()).unwrap());
    assert!(takes(&living, "k", "holder", TTL).await);
    for number in 0..500 {
        joins(&dead, &waiter(&format!("dead-{number}"), TTL)).await;
    }
    joins(&living, &waiter("waits", TTL)).await;
    let queue = "dist-lock:queue:{k}";
    server.ask::<u64>(&["ZREM", queue, dead.process()]);

    let released = living.release(&"k".into(), &"holder".into()).await.unwrap();

    assert!(matches!(&released, Released::HandedOff(to) if &*to[0].id == "waits"), "{released:?}");
    assert_eq!(server.ask::<u64>(&["ZCOUNT", queue, "0", "+inf"]), 0);
}

#[tokio::test]
async fn who_leaves_the_queue_for_a_key_of_another_type_has_left() {
    let server = Server::start();
    let process = Redis::new(server.settings()).unwrap();
    server.ask::<()>(&["SET", "k", "of another program"]);
    let waits = waiter("waits", TTL);
    joins(&process, &waits).await;

    for _ in 0..2 {
        assert_eq!(process.cancel(&"k".into(), &waits).await, Ok(Released::No));
    }
    assert!(!server.ask::<bool>(&["EXISTS", "dist-lock:queue:{k}"]));
}

/// It cannot know of the grant, so the lock would be taken until its ttl is over.
#[tokio::test]
async fn who_polls_with_a_place_in_the_queue_is_not_handed_the_lock_that_it_releases() {
    let server = Server::start();
    let [holder, polls] = [(); 2].map(|()| Redis::new(server.settings()).unwrap());
    let (key, asks) = (SharedStr::from("k"), waiter("b", TTL));
    assert!(takes(&holder, &key, "a", TTL).await);
    let waits = polls.acquire(&key, &asks, Wait::JoinQueue).await;
    assert!(matches!(waits, Ok(Acquired::Waiting(_, Some(_)))), "{waits:?}");
    // As in a barge window, which is for those who poll.
    let (seconds, microseconds): (f64, f64) = server.ask(&["TIME"]);
    let until = (-1000.0 * (seconds + 1.0) - microseconds / 1000.0).to_string();
    server.ask::<u64>(&["ZADD", "dist-lock:queue:{k}", &until, "window"]);
    server.ask::<u64>(&["DEL", "k"]);

    let taken = polls.acquire(&key, &asks, Wait::Poll(TTL)).await;

    assert!(matches!(taken, Ok(Acquired::Held(Some(_)))), "{taken:?}");
    assert_eq!(polls.release(&key, &asks.id).await, Ok(Released::Yes));
}
