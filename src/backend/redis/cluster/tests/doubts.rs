//! Which nodes make us look at the map.

use super::*;

/// Asks `node` for a lock that lasts for `ttl`.
async fn ask_for(ttl: Duration, node: &Node) {
    let queues = Action::Acquire { waiter: Waiter::only("a".into(), ttl), wait: Wait::Queues };
    assert!(node.ask(Step::new("k".into(), queues)).await.is_err());
}

#[tokio::test]
async fn a_node_matters_for_as_long_as_a_lock_may_last_that_it_has_just_handed_on() {
    let node = Node::new(down().await, &Opener::new(settings(0).node).unwrap());
    node.opener().server().slot = Some(0);
    let ttl = Duration::from_millis(50);

    ask_for(ttl, &node).await;
    sleep(ttl).await;
    let _ = node.ask(Step::new("k".into(), Action::Release { id: "b".into() })).await;

    assert!(node.is_in_doubt().await);
}

#[tokio::test]
async fn a_node_matters_for_the_locks_that_came_with_its_slots() {
    let (opener, mut map) = (Opener::new(settings(0).node).unwrap(), map::Map::default());
    let [first, second] = [down().await, down().await];
    map.replace([(0..=16383, first)].into_iter(), &opener);
    ask_for(LIMIT, &map.owner(0).unwrap()).await;

    map.replace([(0..=16383, second)].into_iter(), &opener);

    assert!(map.owner(0).unwrap().is_in_doubt().await);
}

#[test]
fn whatever_does_not_let_us_in_may_have_the_address_of_a_node_that_is_gone() {
    let cause = || Cause::new("something else");
    let said = |code: &str| Error::Redis { code: code.into(), message: String::new() };

    for error in [Error::Foreign(cause()), Error::Untrusted(cause()), said("WRONGPASS")] {
        assert!(node::raises_doubt(&error), "{error}");
    }
    assert!(!node::raises_doubt(&said("OOM")));
}

#[tokio::test]
async fn a_node_matters_while_steps_may_wait_for_its_messages() {
    let hangs = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = settings(hangs.local_addr().unwrap().port());
    let node = Node::new(settings.seeds[0].clone(), &Opener::new(settings.node).unwrap());
    let (ear, messages) = tokio::sync::mpsc::unbounded_channel();
    assert!(!node.is_in_doubt().await);

    node.listen(&Arc::new(listener::Ear::new(ear)));

    assert!(node.is_in_doubt().await);
    drop(messages);
    assert!(!node.is_in_doubt().await, "nobody wants them any more");
}
