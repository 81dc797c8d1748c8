use std::pin::pin;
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

const LIMIT: Duration = Duration::from_secs(5);

/// The port of the node that owns all slots but the last, in the view of the fake nodes that share
/// this value.
type OwnerPort = Arc<AtomicU16>;

/// A fake node that sends the same reply to every operation.
#[derive(Clone)]
struct FakeNode {
    canned_reply: &'static str,
    owner: OwnerPort,
    /// The port of the owner of the last slot, or 0 if that is the owner of the other slots.
    last: u16,
    /// Simulates a failover during each operation: the shared view is set to this port.
    successor: Option<(OwnerPort, u16)>,
}

impl FakeNode {
    async fn serve(self, listener: TcpListener) {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(self.clone().handle(stream));
        }
    }

    async fn handle(self, mut stream: TcpStream) {
        let mut commands = Commands::default();
        while let Ok(1..) = stream.read_buf(&mut commands.0).await {
            while let Some(command) = commands.pop() {
                let reply = match &*command[0] {
                    "CLUSTER" => self.slots(),
                    "EVALSHA" => {
                        if let Some((others, successor)) = &self.successor {
                            others.store(*successor, Ordering::SeqCst);
                            sleep(node::SLOW_REPLY).await;
                        }
                        self.canned_reply.into()
                    }
                    "SCAN" | "INFO" => self.canned_reply.into(),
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
        let owner_port = self.owner.load(Ordering::SeqCst);
        let last = if self.last == 0 { owner_port } else { self.last };
        format!("*2\r\n{}{}", range(0, 16382, owner_port), range(16383, 16383, last))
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

/// Runs `action` on a node that replies `old` while it is replaced by a node that replies `new`.
/// With `is_aware`, the old node's slot map shows the failover.
async fn send_during_failover(
    action: Action,
    old: &'static str,
    new: &'static str,
    is_aware: bool,
) -> Result<Value> {
    let listeners = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0"));
    let listeners = join_all(listeners).await.into_iter().map(|listener| listener.unwrap());
    let listeners: Vec<_> = listeners.collect();
    let ports: Vec<_> = listeners.iter().map(|one| one.local_addr().unwrap().port()).collect();
    let shared_owner = OwnerPort::new(ports[0].into());
    let next = FakeNode {
        canned_reply: new,
        owner: shared_owner.clone(),
        last: ports[2],
        successor: None,
    };
    let owner = if is_aware { shared_owner.clone() } else { OwnerPort::new(ports[0].into()) };
    let replaced = FakeNode {
        canned_reply: old,
        owner,
        successor: Some((shared_owner, ports[1])),
        ..next.clone()
    };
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
async fn the_outcome_is_unknown_if_the_old_primary_wrote_and_the_new_one_fails() {
    let refusal = "-CLUSTERDOWN for now\r\n";
    let release = Action::Release { id: "a".into() };

    let granted = send_during_failover(acquire(), "$1\r\n7\r\n", refusal, true).await;
    let released = send_during_failover(release, ":1\r\n", refusal, true).await;

    assert!(matches!(granted, Err(Error::Unknown(_))), "{granted:?}");
    assert!(matches!(released, Err(Error::Unknown(_))), "{released:?}");
}

#[tokio::test]
async fn the_error_of_the_new_primary_is_returned_if_the_old_one_wrote_nothing() {
    let refusal = "-NOPERM no\r\n";
    let free = "*1\r\n*2\r\n$-1\r\n$-1\r\n";
    let busy = "*1\r\n*5\r\n:1\r\n:1000\r\n$1\r\nb\r\n$1\r\n7\r\n:1000\r\n";

    for (action, canned_reply) in [(Action::Read, free), (acquire(), busy), (acquire(), ":0\r\n")] {
        let refused = send_during_failover(action, canned_reply, refusal, true).await;
        assert_eq!(refused.unwrap_err().redis_code(), Some("NOPERM"), "{canned_reply}");
    }
}

#[tokio::test]
async fn a_consistently_slow_node_does_not_trigger_a_refresh_per_reply() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let shared_owner = OwnerPort::new(port.into());
    // The node is its own successor, which only delays each reply.
    let successor = Some((shared_owner.clone(), port));
    let fake = FakeNode { canned_reply: ":1\r\n", owner: shared_owner, last: port, successor };
    let connections = Arc::new(AtomicUsize::new(0));
    let count = connections.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(fake.clone().handle(stream));
        }
    });
    let cluster = Cluster::new(id::process(), settings(port)).unwrap();

    let operations = 10;
    for _ in 0..operations {
        assert_eq!(
            Router::send(&cluster, Operation::new("k".into(), acquire())).await,
            Ok(Value::Int(1))
        );
    }

    // Each refresh of the slot map opens a new connection.
    let connections = connections.load(Ordering::SeqCst);
    assert!(connections < operations, "{connections} connections for {operations} operations");
}

#[tokio::test]
async fn consecutive_operations_share_a_permanent_discovery_error() {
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

    let operations = 10;
    for _ in 0..operations {
        let refused = Router::send(&cluster, Operation::new("k".into(), acquire())).await;
        assert_eq!(refused.unwrap_err().redis_code(), Some("NOPERM"));
    }

    let connections = connections.load(Ordering::SeqCst);
    assert!(connections < operations, "{connections} connections for {operations} operations");
}

#[tokio::test]
async fn the_slot_map_is_not_fetched_from_a_suspected_stale_primary() {
    // Repeated, because nodes are queried in random order.
    let tries = (0..8).map(|_| send_during_failover(acquire(), "$1\r\n7\r\n", ":0\r\n", false));

    for canned_reply in join_all(tries).await {
        assert_eq!(canned_reply, Ok(Value::Int(0)), "the grant of the old primary is discarded");
    }
}

#[tokio::test]
async fn a_hanging_seed_does_not_block_describe() {
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [mut all, seed] = [&hanging, &other].map(|one| settings(one.local_addr().unwrap().port()));
    all.seeds.extend(seed.seeds);
    all.node.connect_timeout = 10 * LIMIT;
    let (owner, successor) = (OwnerPort::default(), None);
    let last = other.local_addr().unwrap().port();
    owner.store(last, Ordering::SeqCst);
    let fake = FakeNode { canned_reply: "$4\r\ntext\r\n", owner, last, successor };
    tokio::spawn(fake.serve(other));

    let described = timeout(LIMIT, Cluster::new(id::process(), all).unwrap().describe()).await;

    assert!(described.expect("in time").unwrap().contains("text"));
}

/// A Cluster whose slot map has a single node, which hangs and has since been replaced.
async fn with_a_replaced_node(hanging: &TcpListener) -> Cluster {
    let successor = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let [old, new] = [hanging, &successor].map(|one| one.local_addr().unwrap().port());
    let (mut settings, owner) = (settings(new), OwnerPort::new(old.into()));
    settings.node.connect_timeout = 10 * LIMIT;
    let cluster = Cluster::new(id::process(), settings).unwrap();
    let fake = FakeNode { canned_reply: ":0\r\n", owner: owner.clone(), last: 0, successor: None };
    tokio::spawn(fake.serve(successor));
    cluster.topology.discover().await.unwrap();
    owner.store(new, Ordering::SeqCst);
    cluster
}

#[tokio::test]
async fn no_request_waits_for_a_hanging_node_after_a_failover() {
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let cluster = with_a_replaced_node(&hanging).await;
    let read = Router::send(&cluster, Operation::new("k".into(), Action::Read));

    let all = async {
        tokio::join!(read, cluster.scan("", Pages::All), cluster.mode(None), cluster.subscribe())
    };
    let (read, scan, mode, subscribe) = timeout(2 * LIMIT, all).await.expect("in time");

    let replaced = Some(Error::Unknown(Cause::new("the node was replaced in a failover")));
    for error in [read.err(), scan.err(), mode.err(), subscribe.err()] {
        assert_eq!(error, replaced);
    }
}

#[tokio::test]
async fn a_hanging_seed_hides_neither_the_error_nor_the_recovery_of_another() {
    let [hanging, other] = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let [mut all, seed] = [&other, &hanging].map(|one| settings(one.local_addr().unwrap().port()));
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
    let fake = FakeNode {
        canned_reply: ":0\r\n",
        owner: OwnerPort::new(port.into()),
        last: 0,
        successor: None,
    };
    tokio::spawn(async move {
        // Close all pending connections and the next one.
        while timeout(Duration::ZERO, other.accept()).await.is_ok() {}
        drop(other.accept().await);
        fake.serve(other).await
    });
    sleep(2 * topology::REFRESH_INTERVAL).await;
    assert_eq!(topology.discover().await, Ok(()));
}

#[tokio::test]
async fn a_discovery_error_reports_both_a_timeout_and_an_unreachable_seed() {
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut all = settings(hanging.local_addr().unwrap().port());
    all.seeds.insert(0, Endpoint::Unix("/nowhere".into()));
    all.node.connect_timeout = Duration::from_millis(500);

    let error =
        Topology::new(id::process(), all).unwrap().discover().await.unwrap_err().to_string();

    assert!(error.contains("no Cluster node replied") && error.contains("/nowhere"), "{error}");
}

/// Starts a node that replies `CLUSTERDOWN`, and returns its address.
async fn start_down_node() -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let canned_reply = "-CLUSTERDOWN for now\r\n";
    let fake = FakeNode { canned_reply, owner: OwnerPort::default(), last: port, successor: None };
    tokio::spawn(fake.serve(listener));
    settings(port).seeds.remove(0)
}

#[tokio::test]
async fn scan_covers_all_current_primaries() {
    let listeners =
        [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
            .map(|listener| listener.unwrap());
    let ports = listeners.each_ref().map(|listener| listener.local_addr().unwrap().port());
    let shared_owner = OwnerPort::new(ports[0].into());
    let replies = ["*2\r\n$1\r\n0\r\n*1\r\n$1\r\na\r\n", "*2\r\n$1\r\n0\r\n*1\r\n$1\r\nb\r\n"];
    for (canned_reply, listener) in replies.into_iter().zip(listeners) {
        let fake =
            FakeNode { canned_reply, owner: shared_owner.clone(), last: ports[0], successor: None };
        tokio::spawn(fake.serve(listener));
    }
    let cluster = Cluster::new(id::process(), settings(ports[0])).unwrap();
    assert_eq!(cluster.scan("", Pages::All).await.unwrap().concat(), "a");

    shared_owner.store(ports[1], Ordering::SeqCst);
    sleep(2 * topology::REFRESH_INTERVAL).await;

    let mut found = cluster.scan("", Pages::All).await.unwrap();
    found.sort();
    assert_eq!(found.concat(), "ab");
}

#[tokio::test]
async fn seeds_are_queried_in_time_when_all_known_nodes_hang() {
    let mut settings = settings(0);
    (settings.seeds, settings.node.connect_timeout) =
        (vec![start_down_node().await], Duration::from_secs(3));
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
async fn the_next_node_is_queried_even_with_a_short_connect_timeout() {
    let listeners =
        [TcpListener::bind("127.0.0.1:0").await, TcpListener::bind("127.0.0.1:0").await]
            .map(|listener| listener.unwrap());
    let [first, next] = listeners.each_ref().map(|one| settings(one.local_addr().unwrap().port()));
    let short = redis::Settings { connect_timeout: Duration::from_millis(200), ..first.node };
    let connector = Connector::new(short).unwrap();

    // Suspended before its deadline, the discovery keeps its sockets open but starts no more queries.
    let mut discovery =
        pin!(discovery::discover_slots([first.seeds, next.seeds].concat(), &connector));
    let discovered = timeout(Duration::from_millis(190), &mut discovery).await;
    assert!(discovered.is_err(), "neither node replies");

    // On macOS, even a loopback connection takes real time.
    tokio::time::resume();
    timeout(LIMIT, listeners[1].accept()).await.expect("the next node is queried").unwrap();
}

/// Sends `node` an acquire with this `ttl`, which fails.
async fn request_lock(ttl: Duration, node: &Node) {
    let acquire =
        Action::Acquire { waiter: Waiter::with_id("a".into(), ttl), wait: Wait::JoinQueue };
    assert!(node.send(Operation::new("k".into(), acquire)).await.is_err());
}

#[tokio::test]
async fn a_node_is_monitored_for_the_ttl_of_a_lock_it_may_have_handed_off() {
    let node = Node::new(start_down_node().await, &Connector::new(settings(0).node).unwrap());
    node.connector().server().slot = Some(0);
    let ttl = Duration::from_millis(50);

    request_lock(ttl, &node).await;
    sleep(ttl).await;
    let _ = node.send(Operation::new("k".into(), Action::Release { id: "b".into() })).await;

    assert!(node.needs_refresh().await);
}

#[tokio::test]
async fn a_node_is_monitored_for_locks_inherited_with_its_slots() {
    let (connector, mut map) =
        (Connector::new(settings(0).node).unwrap(), slot_map::SlotMap::default());
    let [first, second] = [start_down_node().await, start_down_node().await];
    map.replace([(0..=16383, first)].into_iter(), &connector);
    request_lock(LIMIT, &map.owner(0).unwrap()).await;

    map.replace([(0..=16383, second)].into_iter(), &connector);

    assert!(map.owner(0).unwrap().needs_refresh().await);
}

#[test]
fn a_failed_handshake_suggests_a_stale_slot_map() {
    let cause = || Cause::new("something else");
    let redis_error = |code: &str| Error::Redis { code: code.into(), message: String::new() };

    for error in [Error::NotRedis(cause()), Error::Untrusted(cause()), redis_error("WRONGPASS")] {
        assert!(node::suggests_stale_map(&error), "{error}");
    }
    assert!(!node::suggests_stale_map(&redis_error("OOM")));
}

#[tokio::test]
async fn a_node_is_monitored_while_its_subscription_is_pending() {
    let hanging = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings(hanging.local_addr().unwrap().port());
    let node = Node::new(settings.seeds[0].clone(), &Connector::new(settings.node).unwrap());
    let (sender, messages) = tokio::sync::mpsc::unbounded_channel();
    assert!(!node.needs_refresh().await);

    node.listen(&Arc::new(subscriber::ClusterSubscriber::new(sender)));

    assert!(node.needs_refresh().await);
    drop(messages);
    assert!(!node.needs_refresh().await, "the receiver was dropped");
}

#[tokio::test]
async fn with_a_grace_period_the_slot_map_is_refreshed_before_moved_is_followed() {
    let listeners = join_all([(); 2].map(|()| TcpListener::bind("127.0.0.1:0"))).await;
    let ports: Vec<_> =
        listeners.iter().flatten().map(|one| one.local_addr().unwrap().port()).collect();
    let owner = OwnerPort::new(ports[0].into());
    // The second node already owns a slot in the client's slot map.
    for (canned_reply, listener) in
        [format!("-MOVED 1 127.0.0.1:{}\r\n", ports[1]), ":1\r\n".into()].into_iter().zip(listeners)
    {
        let fake = FakeNode {
            canned_reply: canned_reply.leak(),
            owner: owner.clone(),
            last: ports[1],
            successor: None,
        };
        tokio::spawn(fake.serve(listener.unwrap()));
    }
    let mut settings = settings(ports[0]);
    settings.node.grace_period = Duration::from_secs(60);
    let cluster = Cluster::new(id::process(), settings).unwrap();
    cluster.topology.discover().await.unwrap();
    owner.store(ports[1], Ordering::SeqCst);

    Router::send(&cluster, Operation::new("k".into(), acquire())).await.unwrap();

    assert!(cluster.grace_period_end().is_some());
}

#[tokio::test]
async fn after_a_slow_handshake_a_refresh_queries_a_seed_only_if_the_known_nodes_hang() {
    let [seed, node] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0"));
    let (seed, node) = (seed.await.unwrap(), node.await.unwrap());
    let [seed_port, port] = [&seed, &node].map(|one| one.local_addr().unwrap().port());
    let fake = |owner: u16| FakeNode {
        canned_reply: ":1\r\n",
        owner: OwnerPort::new(owner.into()),
        last: 0,
        successor: None,
    };
    let (of_seed, of_node) = (fake(port), fake(port));
    let seed_view = of_seed.owner.clone();
    tokio::spawn(of_seed.serve(seed));
    let mut settings = settings(seed_port);
    settings.node.command_timeout = 100 * LIMIT;
    let cluster = Cluster::new(id::process(), settings).unwrap();
    let owner_port = async || {
        cluster.topology.discover().await.unwrap();
        Address::from(cluster.topology.known_owner(0).unwrap().endpoint()).port
    };
    assert_eq!(owner_port().await, port);
    seed_view.store(seed_port, Ordering::SeqCst);
    cluster.connector().transport.record_handshake(LIMIT / 2);

    // The node serves one connection, and then hangs.
    let mut serving = pin!(async { of_node.handle(node.accept().await.unwrap().0).await });
    tokio::select! {
        owners = async { [owner_port().await, owner_port().await] } => assert_eq!(owners, [port; 2]),
        () = &mut serving => panic!("the refresh has closed its connection"),
    }

    assert_eq!(timeout(4 * LIMIT, owner_port()).await, Ok(seed_port));
}
