use std::sync::atomic::AtomicU16;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;
use crate::backend::redis::settings::{Credentials, Sentinels};

const LIMIT: Duration = Duration::from_secs(5);
const OLD: u16 = 1000;
const NEW: u16 = 2000;

/// A fake sentinel that announces the new primary on request.
#[derive(Default)]
struct FakeSentinel {
    /// Whether it reports the new primary rather than the old one.
    knows_new: bool,
    /// The port of a primary that overrides both, or 0.
    later_port: AtomicU16,
    /// Whether it reports no primary at all.
    has_forgotten: AtomicBool,
    /// Whether it sends the announcement in the same packet as the reply to `SUBSCRIBE`.
    announces_on_subscribe: bool,
    /// Whether it rejects `SUBSCRIBE`.
    denies_subscribe: bool,
    /// Whether it fails over right after it has replied to a query.
    fails_over_after_query: AtomicBool,
    announce: Notify,
    /// Subscriptions that have not been followed by a query yet.
    new_subscriptions: AtomicU16,
    /// Notified when a client has subscribed and its query has a reply.
    subscribed: Notify,
}

impl FakeSentinel {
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
        let announcement = format!("mine 127.0.0.1 {OLD} 127.0.0.1 {NEW}");
        let announcement = reply(&["message", "+switch-master", &announcement]);
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = stream.read(&mut buffer).await {
            let request = String::from_utf8_lossy(&buffer[..count]).into_owned();
            let mut replies = String::new();
            if request.contains("SETNAME") {
                replies += "+OK\r\n";
            }
            if request.contains("GET-MASTER") && self.has_forgotten.load(Ordering::SeqCst) {
                replies += "*-1\r\n";
            } else if request.contains("GET-MASTER") {
                let port = match self.later_port.load(Ordering::SeqCst) {
                    0 if self.knows_new => NEW,
                    0 => OLD,
                    later => later,
                };
                replies += &reply(&["127.0.0.1", &port.to_string()]);
            }
            let subscribes = request.contains("+promoted-slave");
            if request.contains("+switch-master") && self.denies_subscribe {
                replies += "-NOPERM this user may not subscribe\r\n";
            } else if request.contains("+switch-master") {
                replies += "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n";
                replies += if self.announces_on_subscribe { &announcement } else { "" };
            } else if request.contains("+elected-leader") {
                replies += "-NOPERM this user may not listen to +elected-leader\r\n";
            } else if subscribes {
                replies += "-NOPERM this user may not listen to +promoted-slave\r\n";
                self.new_subscriptions.fetch_add(1, Ordering::SeqCst);
            }
            stream.write_all(replies.as_bytes()).await.unwrap();
            if request.contains("GET-MASTER") {
                self.was_queried();
            }
            if subscribes {
                self.announce.notified().await;
                stream.write_all(announcement.as_bytes()).await.unwrap();
            }
        }
    }

    fn was_queried(&self) {
        if self.fails_over_after_query.load(Ordering::SeqCst) {
            // As in Redis, only existing subscribers receive the message.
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
    let (name, tls, nat_map) = ("mine".into(), None, Default::default());
    Sentinels { endpoints, name, credentials: Credentials::None, tls, nat_map }
}

fn primary(endpoints: Vec<Endpoint>) -> Primary {
    Primary::new(&Target::Primary(Box::new(sentinels(endpoints))), LIMIT, LIMIT, Arc::default())
        .unwrap()
}

/// Confirms `candidate` as a successful handshake would.
fn confirm(primary: &Primary, candidate: Candidate) -> FailoverSignal {
    primary.follow(always_primary);
    candidate.confirm()
}

/// A role query for which every server is a primary.
fn always_primary() -> RoleQuery {
    Arc::new(|_| Box::pin(async { Ok(Value::Nil) }))
}

#[tokio::test]
async fn concurrent_handshakes_with_a_new_server_close_only_the_old_connections() {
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
async fn a_lagging_sentinel_does_not_revert_an_announced_failover() {
    let [first, lagging] = [(); 2].map(|()| Arc::<FakeSentinel>::default());
    let primary = primary(vec![first.start().await, lagging.start().await]);
    let candidate = primary.find().await.unwrap();
    assert_eq!(candidate.endpoint, at(OLD));
    let mut failover = confirm(&primary, candidate);
    first.subscribed.notified().await;

    first.announce.notify_one();
    timeout(LIMIT, failover.wait()).await.unwrap();

    // Both fakes still report the old primary, as if other sentinels were replying at their
    // addresses.
    let candidate = primary.find().await.unwrap();
    assert_eq!(candidate.endpoint, at(NEW));
    drop(candidate);
    let candidate = primary.find().await.unwrap();
    assert_eq!(candidate.endpoint, at(OLD), "the announced primary was unusable");
}

#[tokio::test]
async fn a_missed_failback_is_accepted_from_the_sentinel_that_announced_the_failover() {
    let [one, other] = [(); 2].map(|()| Arc::<FakeSentinel>::default());
    let [one, other] = [one.start().await, other.start().await];
    let Primary::Sentinel(monitored, _) = primary(vec![one.clone(), other.clone()]) else {
        panic!()
    };
    let announcement = format!("mine 127.0.0.1 {OLD} 127.0.0.1 {NEW}");
    monitored.sentinel.announced(&one, announcement.as_bytes());

    assert!(
        monitored.sentinel.listen(&other).await.is_err(),
        "it may have missed the first failover"
    );
    assert_eq!(monitored.sentinel.listen(&one).await.unwrap().0.endpoint, at(OLD));
}

#[tokio::test]
async fn subscribing_may_take_longer_than_the_command_timeout() {
    let endpoint = Arc::<FakeSentinel>::default().start().await;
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
async fn a_sentinel_that_denies_subscribe_is_polled() {
    let fake = Arc::new(FakeSentinel { denies_subscribe: true, ..FakeSentinel::default() });
    let primary = primary(vec![fake.start().await]);
    let mut failover = confirm(&primary, primary.find().await.unwrap());

    fake.later_port.store(NEW, Ordering::SeqCst);

    assert!(timeout(2 * LIMIT, failover.wait()).await.is_ok());
}

#[tokio::test]
async fn an_announcement_in_the_same_packet_as_the_subscribe_reply_is_received() {
    let fake = Arc::new(FakeSentinel { announces_on_subscribe: true, ..FakeSentinel::default() });
    let primary = primary(vec![fake.start().await]);
    let mut failover = confirm(&primary, primary.find().await.unwrap());

    assert!(timeout(LIMIT, failover.wait()).await.is_ok());
}

#[tokio::test]
async fn a_failover_right_after_the_query_is_not_missed() {
    let fake = Arc::<FakeSentinel>::default();
    let primary = primary(vec![fake.start().await]);
    let candidate = primary.find().await.unwrap();
    fake.fails_over_after_query.store(true, Ordering::SeqCst);

    let mut failover = confirm(&primary, candidate);

    assert!(timeout(LIMIT, failover.wait()).await.is_ok());
}

#[tokio::test]
async fn a_failover_is_detected_although_one_sentinel_is_partitioned() {
    let [partitioned, other] = [(); 2].map(|()| Arc::<FakeSentinel>::default());
    let primary = primary(vec![partitioned.start().await, other.start().await]);
    let mut failover = confirm(&primary, primary.find().await.unwrap());
    partitioned.subscribed.notified().await;

    other.announce.notify_one();

    assert!(timeout(LIMIT, failover.wait()).await.is_ok());
}

#[tokio::test]
async fn a_partitioned_sentinel_does_not_outvote_a_confirmed_report() {
    let knows_new = Arc::new(FakeSentinel { knows_new: true, ..FakeSentinel::default() });
    let partitioned = Arc::<FakeSentinel>::default();
    let primary = primary(vec![knows_new.start().await, partitioned.start().await]);
    let mut failover = confirm(&primary, primary.find().await.unwrap());

    partitioned.subscribed.notified().await;
    // Its report was rejected, so it is queried again.
    partitioned.subscribed.notified().await;

    assert!(timeout(Duration::ZERO, failover.wait()).await.is_err());
}

#[tokio::test]
async fn a_partitioned_sentinel_does_not_override_the_majority() {
    let mut sentinels = Vec::new();
    for knows_new in [false, true, true] {
        sentinels
            .push(Arc::new(FakeSentinel { knows_new, ..FakeSentinel::default() }).start().await);
    }
    let primary = primary(sentinels);
    let candidate = primary.find().await.unwrap();
    assert_eq!(candidate.endpoint, at(OLD));
    timeout(LIMIT, confirm(&primary, candidate).wait()).await.unwrap();

    assert_eq!(primary.find().await.unwrap().endpoint, at(NEW));
}

#[tokio::test]
async fn a_sentinel_that_reports_no_primary_loses_its_vote() {
    let fakes = [false, false, true]
        .map(|knows_new| Arc::new(FakeSentinel { knows_new, ..FakeSentinel::default() }));
    let primary = primary(join_all(fakes.iter().map(FakeSentinel::start)).await);
    let _failover = confirm(&primary, primary.find().await.unwrap());
    for fake in &fakes[..2] {
        fake.subscribed.notified().await;
        fake.has_forgotten.store(true, Ordering::SeqCst);
    }
    // Their replies have been processed by the time the third sentinel is queried again.
    fakes[2].subscribed.notified().await;
    fakes[2].subscribed.notified().await;

    assert_eq!(primary.find().await.unwrap().endpoint, at(NEW));
}

#[tokio::test]
async fn a_query_reply_replaces_the_earlier_vote_of_a_sentinel() {
    let [knows_new, partitioned] = [true, false]
        .map(|knows_new| Arc::new(FakeSentinel { knows_new, ..FakeSentinel::default() }));
    let [knows_new, partitioned] = [knows_new.start().await, partitioned.start().await];
    let Primary::Sentinel(monitored, _) = primary(vec![knows_new.clone(), partitioned.clone()])
    else {
        panic!()
    };
    let announcement = format!("mine 127.0.0.1 {NEW} 127.0.0.1 {OLD}");
    monitored.sentinel.announced(&knows_new, announcement.as_bytes());
    monitored.sentinel.forget_announced();

    // A failover was announced while the connection to the first sentinel was down.
    monitored.find().await.unwrap().confirm();

    assert!(
        monitored.subscribe(&partitioned, &always_primary()).await.is_none(),
        "the stale report was accepted"
    );
}

#[tokio::test]
async fn failovers_are_followed_before_any_primary_has_been_reached() {
    let fake = Arc::<FakeSentinel>::default();
    let primary = primary(vec![fake.start().await]);

    for next in [NEW, NEW + 1] {
        let silent = primary.find().await.unwrap();
        fake.later_port.store(next, Ordering::SeqCst);

        assert!(timeout(2 * LIMIT, silent.replaced(4 * LIMIT)).await.is_ok(), "{next}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_query_to_a_hanging_sentinel_times_out() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let primary = primary(vec![at(silent.local_addr().unwrap().port())]);

    let found = timeout(3 * LIMIT, primary.find()).await.unwrap();

    assert!(found.is_err_and(|error| error.is_timeout()));
}

#[tokio::test]
async fn a_hanging_primary_is_given_up_only_once_its_sentinel_is_outvoted() {
    let fakes = [(); 3].map(|()| Arc::<FakeSentinel>::default());
    let primary = primary(join_all(fakes.iter().map(FakeSentinel::start)).await);
    let hanging = primary.find().await.unwrap();
    let interval = Duration::from_millis(10);

    fakes[1].later_port.store(NEW, Ordering::SeqCst);
    assert!(timeout(20 * interval, hanging.replaced(interval)).await.is_err());
    fakes[2].later_port.store(NEW, Ordering::SeqCst);
    assert!(timeout(4 * LIMIT, hanging.replaced(interval)).await.is_ok());
}

/// The hanging server may be the current primary, and the other one an old primary that still grants locks.
#[tokio::test]
async fn a_hanging_primary_is_not_given_up_after_a_tie() {
    let fakes = [(); 2].map(|()| Arc::<FakeSentinel>::default());
    let primary = primary(join_all(fakes.iter().map(FakeSentinel::start)).await);
    let hanging = primary.find().await.unwrap();
    let interval = Duration::from_millis(10);

    fakes[1].later_port.store(NEW, Ordering::SeqCst);

    assert!(timeout(20 * interval, hanging.replaced(interval)).await.is_err());
}

#[tokio::test]
async fn of_the_votes_from_before_the_subscriptions_only_those_for_the_confirmed_primary_count() {
    let fake = Arc::new(FakeSentinel { knows_new: true, ..FakeSentinel::default() });
    let primary = primary(vec![fake.start().await]);
    let Primary::Sentinel(monitored, _) = &primary else { unreachable!() };
    let vote = |sentinel, port| monitored.sentinel.record_report(&at(sentinel), &at(port));
    vote(1, NEW);
    vote(2, OLD);
    let _failover = confirm(&primary, primary.find().await.unwrap());

    // Two stale sentinels reply before the others do.
    vote(3, OLD);
    vote(4, OLD);

    let stale = ReportedPrimary { endpoint: at(OLD), source: at(4) };
    assert!(!monitored.verify(&stale, &always_primary()).await);
}

#[tokio::test]
async fn dropping_the_primary_closes_the_connection_to_a_hanging_sentinel() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let primary = primary(vec![at(silent.local_addr().unwrap().port())]);
    primary.follow(always_primary);
    let (mut stream, _) = silent.accept().await.unwrap();

    drop(primary);

    assert!(timeout(LIMIT / 2, stream.read_to_end(&mut Vec::new())).await.is_ok());
}

/// Sentinels demote the old primary 8 seconds after they can reach it again.
#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_recovered_sentinel_is_queried_before_the_old_primary_is_demoted() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("sentinel");
    let primary = primary(vec![Endpoint::Unix(path.clone())]);
    primary.follow(always_primary);
    sleep(Duration::from_secs(50)).await;

    let listener = tokio::net::UnixListener::bind(path).unwrap();

    assert!(timeout(Duration::from_secs(5), listener.accept()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn grants_are_held_back_from_the_election_until_the_announcement_or_the_limit() {
    let settings = Sentinels {
        endpoints: Vec::new(),
        name: "mine".into(),
        credentials: Credentials::None,
        tls: None,
        nat_map: Default::default(),
    };
    let primary =
        Primary::new(&Target::Primary(settings.into()), LIMIT, LIMIT, Arc::default()).unwrap();
    let Primary::Sentinel(monitored, _) = &primary else { unreachable!() };
    monitored.set_address(&at(OLD), |_| true);
    let remaining_after = |message: String| {
        monitored.on_announcement(&at(1), message.as_bytes());
        primary.promotion_end().map(|end| end.remaining())
    };
    let elected = |name, port| remaining_after(format!("master {name} 127.0.0.1 {port}"));

    assert_eq!(elected("another", OLD), None);
    assert_eq!(elected("mine", NEW), None);
    assert_eq!(elected("mine", OLD), Some(MAX_PROMOTION_TIME));
    sleep(MAX_PROMOTION_TIME / 2).await;
    assert_eq!(elected("mine", OLD), Some(MAX_PROMOTION_TIME / 2));
    sleep(MAX_PROMOTION_TIME / 2).await;
    assert_eq!(primary.promotion_end(), None);

    assert_eq!(elected("mine", OLD), Some(MAX_PROMOTION_TIME));
    let switched = format!("mine 127.0.0.1 {OLD} 127.0.0.1 {NEW}");
    assert_eq!(remaining_after(switched), Some(PROMOTION_TAIL));
}
