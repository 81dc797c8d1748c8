use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::*;
use crate::backend::redis;
use crate::backend::redis::command::operation::Action;
use crate::backend::redis::settings::{Credentials, Endpoint, Target};
use crate::backend::redis::testing::Commands;
use crate::backend::{Wait, Waiter};
use crate::id;

mod stale_primary;

const LIMIT: Duration = Duration::from_secs(5);

/// The port of the node that has all slots but the last, as far as some nodes know.
type Known = Arc<AtomicU16>;

/// A node that gives each step the same answer.
#[derive(Clone)]
struct Fake {
    answer: &'static str,
    knows: Known,
    /// Who has the last slot; 0 if it is the same.
    last: u16,
    /// While it carries out a step, others learn that this one took over from it.
    successor: Option<(Known, u16)>,
}

impl Fake {
    async fn serve(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(self.clone().speak(stream));
        }
    }

    async fn speak(self, mut stream: TcpStream) {
        let mut commands = Commands::default();
        while let Ok(1..) = stream.read_buf(&mut commands.0).await {
            while let Some(command) = commands.pop() {
                let reply = match &*command[0] {
                    "CLUSTER" => self.slots(),
                    "EVALSHA" => {
                        if let Some((others, successor)) = &self.successor {
                            others.store(*successor, Ordering::SeqCst);
                            sleep(node::SLOW).await;
                        }
                        self.answer.into()
                    }
                    "SCAN" | "INFO" => self.answer.into(),
                    _ => ":1\r\n".into(),
                };
                if stream.write_all(reply.as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    }

    fn slots(&self) -> String {
        let range = |first, last, port| {
            format!("*3\r\n:{first}\r\n:{last}\r\n*2\r\n$9\r\n127.0.0.1\r\n:{port}\r\n")
        };
        let most = self.knows.load(Ordering::SeqCst);
        let last = if self.last == 0 { most } else { self.last };
        format!("*2\r\n{}{}", range(0, 16382, most), range(16383, 16383, last))
    }
}

fn settings(port: u16) -> Settings {
    let seed = Endpoint::Tcp { host: "127.0.0.1".into(), port, family: None };
    let node = redis::Settings {
        target: Target::Server(seed.clone()),
        database: 0,
        credentials: Credentials::None,
        tls: None,
        connect_timeout: LIMIT,
        command_timeout: LIMIT,
        grace_period: Duration::ZERO,
        replication: None,
    };
    Settings { node, seeds: vec![seed], nat_map: Default::default() }
}

/// The answer to a step that a node carries out with the answer `old` while it is replaced by one that
/// answers `new`. `is_aware`: the old one knows that it was replaced.
async fn ask(
    action: Action,
    old: &'static str,
    new: &'static str,
    is_aware: bool,
) -> Result<Value> {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
    let listeners = join_all(listeners).await.into_iter().map(|listener| listener.unwrap());
    let listeners: Vec<_> = listeners.collect();
    let ports: Vec<_> = listeners.iter().map(|one| one.local_addr().unwrap().port()).collect();
    let known = Known::new(ports[0].into());
    let next = Fake { answer: new, knows: known.clone(), last: ports[2], successor: None };
    let knows = if is_aware { known.clone() } else { Known::new(ports[0].into()) };
    let replaced = Fake { answer: old, knows, successor: Some((known, ports[1])), ..next.clone() };
    for (fake, listener) in [replaced, next.clone(), next].into_iter().zip(listeners) {
        tokio::spawn(fake.serve(listener));
    }

    let cluster = Cluster::new(id::process(), settings(ports[0])).unwrap();
    Router::send(&cluster, Operation::new("k".into(), action)).await
}

fn acquire() -> Action {
    Action::Acquire { waiter: Waiter::with_id("a".into(), LIMIT), wait: Wait::No }
}

#[tokio::test]
async fn what_a_node_did_before_it_was_replaced_may_be_known_to_the_next_that_refuses() {
    let refusal = "-CLUSTERDOWN for now\r\n";
    let release = Action::Release { id: "a".into() };

    let granted = ask(acquire(), "$1\r\n7\r\n", refusal, true).await;
    let released = ask(release, ":1\r\n", refusal, true).await;

    assert!(matches!(granted, Err(Error::Unknown(_))), "{granted:?}");
    assert!(matches!(released, Err(Error::Unknown(_))), "{released:?}");
}

#[tokio::test]
async fn a_refusal_is_told_though_a_node_that_was_replaced_had_answered_and_done_nothing() {
    let refusal = "-NOPERM no\r\n";
    let nobody = "*1\r\n*2\r\n$-1\r\n$-1\r\n";
    let taken = "*1\r\n*5\r\n:1\r\n:1000\r\n$1\r\nb\r\n$1\r\n7\r\n:1000\r\n";

    for (action, answer) in [(Action::Read, nobody), (acquire(), taken), (acquire(), ":0\r\n")] {
        let refused = ask(action, answer, refusal, true).await;
        assert_eq!(refused.unwrap_err().redis_code(), Some("NOPERM"), "{answer}");
    }
}

#[tokio::test]
async fn a_node_that_always_takes_long_is_not_suspected_each_time() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let known = Known::new(port.into());
    // It takes over from itself, which takes a while.
    let successor = Some((known.clone(), port));
    let fake = Fake { answer: ":1\r\n", knows: known, last: port, successor };
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(fake.clone().speak(stream));
        }
    });
    let cluster = Cluster::new(id::process(), settings(port)).unwrap();

    let steps = 10;
    for _ in 0..steps {
        assert_eq!(
            Router::send(&cluster, Operation::new("k".into(), acquire())).await,
            Ok(Value::Int(1))
        );
    }

    // Each look at the map takes a new connection.
    let connections = connections.load(Ordering::SeqCst);
    assert!(connections < steps, "{connections} connections for {steps} steps");
}

#[tokio::test]
async fn those_who_ask_one_after_the_other_are_refused_together() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster =
        Cluster::new(id::process(), settings(listener.local_addr().unwrap().port())).unwrap();
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(async move {
                while let Ok(1..) = stream.read(&mut [0; 4096]).await {
                    stream.write_all(b"-NOPERM no\r\n").await.unwrap();
                }
            });
        }
    });

    let steps = 10;
    for _ in 0..steps {
        let refused = Router::send(&cluster, Operation::new("k".into(), acquire())).await;
        assert_eq!(refused.unwrap_err().redis_code(), Some("NOPERM"));
    }

    let connections = connections.load(Ordering::SeqCst);
    assert!(connections < steps, "{connections} connections for {steps} steps");
}

#[tokio::test]
async fn a_node_that_was_slow_is_not_asked_whether_it_was_replaced() {
    // Nodes are asked in random order.
    let tries = (0..8).map(|_| ask(acquire(), "$1\r\n7\r\n", ":0\r\n", false));

    for answer in join_all(tries).await {
        assert_eq!(answer, Ok(Value::Int(0)), "what the old node granted does not count");
    }
}

#[tokio::test]
async fn a_node_that_hangs_does_not_keep_another_from_saying_what_it_is() {
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [mut all, seed] = [&hangs, &other].map(|one| settings(one.local_addr().unwrap().port()));
    all.seeds.extend(seed.seeds);
    all.node.connect_timeout = 10 * LIMIT;
    let (knows, successor) = (Known::default(), None);
    let last = other.local_addr().unwrap().port();
    knows.store(last, Ordering::SeqCst);
    let fake = Fake { answer: "$4\r\ntext\r\n", knows, last, successor };
    tokio::spawn(fake.serve(other));

    let described = timeout(LIMIT, Cluster::new(id::process(), all).unwrap().describe()).await;

    assert!(described.expect("in time").unwrap().contains("text"));
}

/// A Cluster that knows one node only, which hangs and has been replaced since.
async fn with_a_replaced_node(hangs: &TcpListener) -> Cluster {
    let successor = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [old, new] = [hangs, &successor].map(|one| one.local_addr().unwrap().port());
    let (mut settings, knows) = (settings(new), Known::new(old.into()));
    settings.node.connect_timeout = 10 * LIMIT;
    let cluster = Cluster::new(id::process(), settings).unwrap();
    let fake = Fake { answer: ":0\r\n", knows: knows.clone(), last: 0, successor: None };
    tokio::spawn(fake.serve(successor));
    cluster.topology.discover().await.unwrap();
    knows.store(new, Ordering::SeqCst);
    cluster
}

#[tokio::test]
async fn no_kind_of_question_waits_for_a_node_that_hangs_once_it_is_replaced() {
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = with_a_replaced_node(&hangs).await;
    let read = Router::send(&cluster, Operation::new("k".into(), Action::Read));

    let all =
        async { tokio::join!(read, cluster.scan(""), cluster.mode(None), cluster.subscribe()) };
    let (read, scan, mode, subscribe) = timeout(2 * LIMIT, all).await.expect("in time");

    let replaced = Some(Error::Unknown(Cause::new("the node was replaced in a failover")));
    for error in [read.err(), scan.err(), mode.err(), subscribe.err()] {
        assert_eq!(error, replaced);
    }
}

#[tokio::test]
async fn a_node_that_hangs_hides_neither_the_refusal_of_another_nor_that_it_is_back() {
    let [hangs, other] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [mut all, seed] = [&other, &hangs].map(|one| settings(one.local_addr().unwrap().port()));
    all.seeds.extend(seed.seeds);
    all.node.connect_timeout = LIMIT / 2;
    other.set_nonblocking(true).unwrap();
    let other = TcpListener::from_std(other).unwrap();
    let topology = Topology::new(id::process(), all).unwrap();
    let refuses = async {
        let (mut stream, _) = other.accept().await.unwrap();
        stream.write_all(b"-NOAUTH no\r\n").await.unwrap();
        stream
    };

    let (refused, _) = tokio::join!(topology.discover(), refuses);
    assert_eq!(refused.unwrap_err().redis_code(), Some("NOAUTH"));

    let port = other.local_addr().unwrap().port();
    let fake = Fake { answer: ":0\r\n", knows: Known::new(port.into()), last: 0, successor: None };
    tokio::spawn(async move {
        // It hangs up on all that have come so far, and on the next.
        while timeout(Duration::ZERO, other.accept()).await.is_ok() {}
        drop(other.accept().await);
        fake.serve(other).await
    });
    sleep(2 * topology::REFRESH_INTERVAL).await;
    assert_eq!(topology.discover().await, Ok(()));
}

#[tokio::test]
async fn a_seed_that_is_gone_does_not_hide_that_the_others_are_silent() {
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut all = settings(hangs.local_addr().unwrap().port());
    all.seeds.insert(0, Endpoint::Unix("/nowhere".into()));
    all.node.connect_timeout = Duration::from_millis(500);

    let error =
        Topology::new(id::process(), all).unwrap().discover().await.unwrap_err().to_string();

    assert!(
        error.contains("no Cluster node replied") && error.contains("/nowhere"),
        "{error}"
    );
}

/// The address of a node that serves no slot for now.
async fn down() -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let answer = "-CLUSTERDOWN for now\r\n";
    let fake = Fake { answer, knows: Known::default(), last: port, successor: None };
    tokio::spawn(fake.serve(listener));
    settings(port).seeds.remove(0)
}

#[tokio::test]
async fn locks_are_looked_for_on_all_nodes_that_have_slots_by_now() {
    let listeners =
        [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
            .map(|listener| listener.unwrap());
    let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let known = Known::new(ports[0].into());
    let answers = ["*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n"];
    for (answer, listener) in answers.into_iter().zip(listeners) {
        let fake = Fake { answer, knows: known.clone(), last: ports[0], successor: None };
        tokio::spawn(fake.serve(listener));
    }
    let cluster = Cluster::new(id::process(), settings(ports[0])).unwrap();
    assert_eq!(cluster.scan("").await.unwrap().concat(), "a");

    known.store(ports[1], Ordering::SeqCst);
    sleep(2 * topology::REFRESH_INTERVAL).await;

    let mut found = cluster.scan("").await.unwrap();
    found.sort();
    assert_eq!(found.concat(), "ab");
}

#[tokio::test]
async fn the_nodes_of_the_settings_are_asked_in_time_though_all_that_are_known_are_silent() {
    let mut settings = settings(0);
    (settings.seeds, settings.node.connect_timeout) = (vec![down().await], Duration::from_secs(3));
    let topology = Arc::new(Topology::new(id::process(), settings).unwrap());
    let mut silent = Vec::new();
    for slot in 0..20 {
        silent.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
        let port = silent[usize::from(slot)].local_addr().unwrap().port();
        topology.moved(slot, Address { host: "127.0.0.1".into(), port }).await;
    }

    assert_eq!(topology.discover().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn the_next_node_is_asked_however_short_the_time_to_connect_is() {
    let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [first, next] = listeners.each_ref().map(|one| settings(one.local_addr().unwrap().port()));
    let short = redis::Settings { connect_timeout: Duration::from_millis(200), ..first.node };

    let asked = discovery::discover_slots(
        [first.seeds, next.seeds].concat(),
        &Connector::new(short).unwrap(),
    )
    .await;

    assert!(asked.is_err(), "both are silent");
    listeners[1].set_nonblocking(true).unwrap();
    assert!(listeners[1].accept().is_ok());
}
