//! Which nodes make us look at the map.

use super::*;

/// Asks `node` for a lock that lasts for `ttl`.
async fn ask_for(ttl: Duration, node: &Node) {
    let queues =
        Action::Acquire { waiter: Waiter::with_id("a".into(), ttl), wait: Wait::JoinQueue };
    assert!(node.send(Operation::new("k".into(), queues)).await.is_err());
}

#[tokio::test]
async fn a_node_matters_for_as_long_as_a_lock_may_last_that_it_has_just_handed_on() {
    let node = Node::new(down().await, &Connector::new(settings(0).node).unwrap());
    node.connector().server().slot = Some(0);
    let ttl = Duration::from_millis(50);

    ask_for(ttl, &node).await;
    sleep(ttl).await;
    let _ = node.send(Operation::new("k".into(), Action::Release { id: "b".into() })).await;

    assert!(node.needs_refresh().await);
}

#[tokio::test]
async fn a_node_matters_for_the_locks_that_came_with_its_slots() {
    let (opener, mut map) = (Connector::new(settings(0).node).unwrap(), slot_map::Map::default());
    let [first, second] = [down().await, down().await];
    map.replace([(0..=16383, first)].into_iter(), &opener);
    ask_for(LIMIT, &map.owner(0).unwrap()).await;

    map.replace([(0..=16383, second)].into_iter(), &opener);

    assert!(map.owner(0).unwrap().needs_refresh().await);
}

#[test]
fn whatever_does_not_let_us_in_may_have_the_address_of_a_node_that_is_gone() {
    let cause = || Cause::new("something else");
    let said = |code: &str| Error::Redis { code: code.into(), message: String::new() };

    for error in [Error::NotRedis(cause()), Error::Untrusted(cause()), said("WRONGPASS")] {
        assert!(node::suggests_stale_map(&error), "{error}");
    }
    assert!(!node::suggests_stale_map(&said("OOM")));
}

#[tokio::test]
async fn a_node_matters_while_steps_may_wait_for_its_messages() {
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings(hangs.local_addr().unwrap().port());
    let node = Node::new(settings.seeds[0].clone(), &Connector::new(settings.node).unwrap());
    let (ear, messages) = tokio::sync::mpsc::unbounded_channel();
    assert!(!node.needs_refresh().await);

    node.listen(&Arc::new(subscriber::ClusterSubscriber::new(ear)));

    assert!(node.needs_refresh().await);
    drop(messages);
    assert!(!node.needs_refresh().await, "nobody wants them any more");
}

#[tokio::test]
async fn where_a_takeover_settles_a_redirection_is_followed_only_once_it_is_known_whether_it_is_one()
 {
    let listeners = join_all([(); 2].map(|()| TcpListener::bind("127.0.0.1:0"))).await;
    let ports: Vec<_> =
        listeners.iter().flatten().map(|one| one.local_addr().unwrap().port()).collect();
    let knows = Known::new(ports[0].into());
    // The second one has a slot already, as far as we know.
    for (answer, listener) in
        [format!("-MOVED 1 127.0.0.1:{}\r\n", ports[1]), ":1\r\n".into()].into_iter().zip(listeners)
    {
        let fake =
            Fake { answer: answer.leak(), knows: knows.clone(), last: ports[1], successor: None };
        tokio::spawn(fake.serve(listener.unwrap()));
    }
    let mut settings = settings(ports[0]);
    settings.node.grace_period = Duration::from_secs(60);
    let cluster = Cluster::new(id::process(), settings).unwrap();
    cluster.topology.discover().await.unwrap();
    knows.store(ports[1], Ordering::SeqCst);

    Router::send(&cluster, Operation::new("k".into(), acquire())).await.unwrap();

    assert!(cluster.grace_period_end().is_some());
}
