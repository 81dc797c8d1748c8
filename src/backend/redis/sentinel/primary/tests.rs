use std::sync::atomic::AtomicU16;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::backend::redis::settings::Sentinels;

const LIMIT: Duration = Duration::from_secs(5);
const OLD: u16 = 1000;
const NEW: u16 = 2000;

/// A sentinel that may be told to announce the new primary.
#[derive(Default)]
struct Fake {
    /// Whether it has heard of that one.
    knows: bool,
    /// The port of one that it has heard of since, or 0.
    knows_later: AtomicU16,
    /// Whether it was told to forget the primary.
    has_forgotten: AtomicBool,
    /// Announces it in the same packet as the reply to `SUBSCRIBE`.
    at_once: bool,
    /// Whether nobody may listen to it.
    refuses: bool,
    /// Whether it fails over right after it has replied to a query.
    fails_over_after_query: AtomicBool,
    announce: Notify,
    /// Subscriptions that have not been followed by a query yet.
    new_subscriptions: AtomicU16,
    /// Notified when a client has subscribed and its query has a reply.
    subscribed: Notify,
}

impl Fake {
    async fn start(self: &Arc<Self>) -> Endpoint {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let fake = self.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(fake.clone().serve(stream));
            }
        });
        at(port)
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) {
        let news = format!("mine 127.0.0.1 {OLD} 127.0.0.1 {NEW}");
        let news = reply(&["message", "+switch-master", &news]);
        let mut room = [0; 4096];
        while let Ok(count @ 1..) = stream.read(&mut room).await {
            let said = String::from_utf8_lossy(&room[..count]).into_owned();
            let mut replies = String::new();
            if said.contains("SETNAME") {
                replies += "+OK\r\n";
            }
            if said.contains("GET-MASTER") && self.has_forgotten.load(Ordering::SeqCst) {
                replies += "*-1\r\n";
            } else if said.contains("GET-MASTER") {
                let port = match self.knows_later.load(Ordering::SeqCst) {
                    0 if self.knows => NEW,
                    0 => OLD,
                    later => later,
                };
                replies += &reply(&["127.0.0.1", &port.to_string()]);
            }
            let subscribes = said.contains("+promoted-slave");
            if said.contains("+switch-master") && self.refuses {
                replies += "-NOPERM this user may not subscribe\r\n";
            } else if said.contains("+switch-master") {
                replies += "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n";
                replies += if self.at_once { &news } else { "" };
            } else if subscribes {
                replies += "-NOPERM this user may not listen to +promoted-slave\r\n";
                self.new_subscriptions.fetch_add(1, Ordering::SeqCst);
            }
            stream.write_all(replies.as_bytes()).await.unwrap();
            if said.contains("GET-MASTER") {
                self.was_queried();
            }
            if subscribes {
                self.announce.notified().await;
                stream.write_all(news.as_bytes()).await.unwrap();
            }
        }
    }

    fn was_queried(&self) {
        if self.fails_over_after_query.load(Ordering::SeqCst) {
            // As in Redis, only those who have already subscribed receive the message.
            self.announce.notify_waiters();
        }
        if self.new_subscriptions.swap(0, Ordering::SeqCst) > 0 {
            self.subscribed.notify_one();
        }
    }
}

fn reply(texts: &[&str]) -> String {
    let texts = texts.iter().map(|text| format!("${}\r\n{text}\r\n", text.len()));
    format!("*{}\r\n{}", texts.len(), texts.collect::<String>())
}

fn at(port: u16) -> Endpoint {
    Endpoint::Tcp { host: "127.0.0.1".into(), port, family: None }
}

fn sentinels(endpoints: Vec<Endpoint>) -> Sentinels {
    let (name, login, tls, nat_map) = ("mine".into(), None, None, Default::default());
    Sentinels { endpoints, name, login, tls, nat_map }
}

fn primary(endpoints: Vec<Endpoint>) -> Primary {
    Primary::new(&Target::Primary(Box::new(sentinels(endpoints))), LIMIT, LIMIT, Arc::default())
        .unwrap()
}

/// As if it had said that it is the primary.
fn use_it(primary: &Primary, found: Candidate) -> FailoverSignal {
    primary.follow(says_it_is);
    found.confirm()
}

/// Any server says that it is the primary.
fn says_it_is() -> RoleQuery {
    Arc::new(|_| Box::pin(async { Ok(Value::Nil) }))
}

#[tokio::test]
async fn connections_that_are_opened_together_to_a_new_server_end_only_those_to_the_old_one() {
    let primary = Primary::fixed(at(OLD));
    let mut old = primary.find().await.unwrap().confirm();
    let [mut first, mut second] = [primary.find().await.unwrap(), primary.find().await.unwrap()];

    primary.record_handshake(&mut first, true);
    primary.record_handshake(&mut second, false);

    assert!(timeout(LIMIT, old.wait()).await.is_ok());
    for mut new in [first.confirm(), second.confirm()] {
        assert!(timeout(Duration::ZERO, new.wait()).await.is_err());
    }
}

#[tokio::test]
async fn a_sentinel_that_has_not_heard_yet_does_not_lead_back_to_the_old_primary() {
    let [first, late] = [(); 2].map(|()| Arc::<Fake>::default());
    let primary = primary(vec![first.start().await, late.start().await]);
    let found = primary.find().await.unwrap();
    assert_eq!(found.endpoint, at(OLD));
    let mut left = use_it(&primary, found);
    first.subscribed.notified().await;

    first.announce.notify_one();
    timeout(LIMIT, left.wait()).await.unwrap();

    // Neither has heard of it in this test, as if others answered at their addresses.
    let found = primary.find().await.unwrap();
    assert_eq!(found.endpoint, at(NEW));
    drop(found);
    let found = primary.find().await.unwrap();
    assert_eq!(found.endpoint, at(OLD), "it was no primary any more");
}

#[tokio::test]
async fn a_failover_back_that_was_missed_is_believed_of_a_sentinel_that_announced_the_first() {
    let [one, other] = [(); 2].map(|()| Arc::<Fake>::default());
    let [one, other] = [one.start().await, other.start().await];
    let Primary::Sentinel(named, _) = primary(vec![one.clone(), other.clone()]) else { panic!() };
    let news = format!("mine 127.0.0.1 {OLD} 127.0.0.1 {NEW}");
    named.sentinel.announced(&one, news.as_bytes());

    assert!(named.sentinel.listen(&other).await.is_err(), "it may not have heard of the first");
    assert_eq!(named.sentinel.listen(&one).await.unwrap().0.endpoint, at(OLD));
}

#[tokio::test]
async fn a_sentinel_is_listened_to_though_connecting_takes_longer_than_one_command_may() {
    let endpoint = Arc::<Fake>::default().start().await;
    let slow = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = at(slow.local_addr().unwrap().port());
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = slow.accept().await {
            sleep(Duration::from_millis(50)).await;
            let mut near = TcpStream::connect(endpoint.to_string()).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut stream, &mut near).await },
            );
        }
    });
    let sentinel = Sentinel::new(&sentinels(Vec::new()), Duration::from_millis(10), LIMIT).unwrap();

    assert!(sentinel.listen(&far).await.is_ok());
}

#[tokio::test]
async fn a_sentinel_that_nobody_may_listen_to_is_asked_for_a_new_primary() {
    let fake = Arc::new(Fake { refuses: true, ..Fake::default() });
    let primary = primary(vec![fake.start().await]);
    let mut left = use_it(&primary, primary.find().await.unwrap());

    fake.knows_later.store(NEW, Ordering::SeqCst);

    assert!(timeout(2 * LIMIT, left.wait()).await.is_ok());
}

#[tokio::test]
async fn a_new_primary_that_is_announced_together_with_the_reply_to_subscribe_is_heard_of() {
    let fake = Arc::new(Fake { at_once: true, ..Fake::default() });
    let primary = primary(vec![fake.start().await]);
    let mut left = use_it(&primary, primary.find().await.unwrap());

    assert!(timeout(LIMIT, left.wait()).await.is_ok());
}

#[tokio::test]
async fn a_failover_right_after_the_query_is_not_missed() {
    let fake = Arc::<Fake>::default();
    let primary = primary(vec![fake.start().await]);
    let found = primary.find().await.unwrap();
    fake.fails_over_after_query.store(true, Ordering::SeqCst);

    let mut failover = use_it(&primary, found);

    assert!(timeout(LIMIT, failover.wait()).await.is_ok());
}

#[tokio::test]
async fn a_new_primary_is_heard_of_though_one_sentinel_is_cut_off_from_the_others() {
    let [cut_off, other] = [(); 2].map(|()| Arc::<Fake>::default());
    let primary = primary(vec![cut_off.start().await, other.start().await]);
    let mut left = use_it(&primary, primary.find().await.unwrap());
    cut_off.subscribed.notified().await;

    other.announce.notify_one();

    assert!(timeout(LIMIT, left.wait()).await.is_ok());
}

#[tokio::test]
async fn a_sentinel_that_is_cut_off_does_not_outvote_the_one_that_was_right() {
    let knows = Arc::new(Fake { knows: true, ..Fake::default() });
    let cut_off = Arc::<Fake>::default();
    let primary = primary(vec![knows.start().await, cut_off.start().await]);
    let mut left = use_it(&primary, primary.find().await.unwrap());

    cut_off.subscribed.notified().await;
    // It was not believed, and is asked again.
    cut_off.subscribed.notified().await;

    assert!(timeout(Duration::ZERO, left.wait()).await.is_err());
}

#[tokio::test]
async fn a_sentinel_that_is_cut_off_does_not_lead_back_once_most_have_named_the_new_primary() {
    let mut sentinels = Vec::new();
    for knows in [false, true, true] {
        sentinels.push(Arc::new(Fake { knows, ..Fake::default() }).start().await);
    }
    let primary = primary(sentinels);
    let found = primary.find().await.unwrap();
    assert_eq!(found.endpoint, at(OLD));
    timeout(LIMIT, use_it(&primary, found).wait()).await.unwrap();

    assert_eq!(primary.find().await.unwrap().endpoint, at(NEW));
}

#[tokio::test]
async fn sentinels_that_name_no_primary_any_more_outvote_nobody() {
    let fakes = [false, false, true].map(|knows| Arc::new(Fake { knows, ..Fake::default() }));
    let primary = primary(join_all(fakes.iter().map(Fake::start)).await);
    let _left = use_it(&primary, primary.find().await.unwrap());
    for fake in &fakes[..2] {
        fake.subscribed.notified().await;
        fake.has_forgotten.store(true, Ordering::SeqCst);
    }
    // What they said has arrived once the other is asked again.
    fakes[2].subscribed.notified().await;
    fakes[2].subscribed.notified().await;

    assert_eq!(primary.find().await.unwrap().endpoint, at(NEW));
}

#[tokio::test]
async fn a_sentinel_that_names_the_new_primary_when_asked_no_longer_stands_for_the_old_one() {
    let [knows, cut_off] = [true, false].map(|knows| Arc::new(Fake { knows, ..Fake::default() }));
    let [knows, cut_off] = [knows.start().await, cut_off.start().await];
    let Primary::Sentinel(named, _) = primary(vec![knows.clone(), cut_off.clone()]) else {
        panic!()
    };
    let news = format!("mine 127.0.0.1 {NEW} 127.0.0.1 {OLD}");
    named.sentinel.announced(&knows, news.as_bytes());
    named.sentinel.forget_announced();

    // A failover was announced while the connection to the first was broken.
    named.find().await.unwrap().confirm();

    assert!(named.hears(&cut_off, &says_it_is()).await.is_none(), "it led back to the old one");
}

#[tokio::test]
async fn a_process_that_has_reached_no_primary_yet_follows_each_that_is_named() {
    let fake = Arc::<Fake>::default();
    let primary = primary(vec![fake.start().await]);

    for next in [NEW, NEW + 1] {
        let silent = primary.find().await.unwrap();
        fake.knows_later.store(next, Ordering::SeqCst);

        assert!(timeout(2 * LIMIT, silent.replaced()).await.is_ok(), "{next}");
    }
}

#[tokio::test]
async fn nobody_listens_to_sentinels_any_more_though_they_were_silent_at_the_end() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let primary = primary(vec![at(silent.local_addr().unwrap().port())]);
    primary.follow(says_it_is);
    let (mut stream, _) = silent.accept().await.unwrap();

    drop(primary);

    assert!(timeout(LIMIT / 2, stream.read_to_end(&mut Vec::new())).await.is_ok());
}

/// Sentinels make it a replica 8 seconds after they reach it again.
#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_sentinel_that_is_back_is_asked_before_the_old_primary_is_made_a_replica() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("sentinel");
    let primary = primary(vec![Endpoint::Unix(path.clone())]);
    primary.follow(says_it_is);
    sleep(Duration::from_secs(50)).await;

    let listener = tokio::net::UnixListener::bind(path).unwrap();

    assert!(timeout(Duration::from_secs(5), listener.accept()).await.is_ok());
}
