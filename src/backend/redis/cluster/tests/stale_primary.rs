//! Which nodes trigger a refresh of the slot map.

use super::*;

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
