//! Extending a quorum lock.

use super::*;

#[tokio::test(start_paused = true)]
async fn failed_extension_neither_releases_the_lock_nor_lengthens_the_lease() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links[0].inject_always(Fault::NotSent);
    links[1].inject_always(Fault::NotSent);

    process.extend(&key(), &id, 300_000.0).await.unwrap_err();

    assert!(process.leases().remaining(&id) < TTL);
    assert_eq!(process.leases().state(&id), State::Held);
    links[0].inject_always(Fault::None);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(nodes.held().await, 3);
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert!(process.leases().remaining(&id) > TTL);
}

#[tokio::test(start_paused = true)]
async fn partly_refused_shortening_does_not_keep_the_old_lease() {
    for refusal in [Fault::Refused, Fault::Untrusted] {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        links[2].inject_for("acquire", [Fault::NotSent]);
        let id = hold(&process).await;
        links[1..].iter().for_each(|link| link.inject_for("extend", [refusal]));

        process.extend(&key(), &id, 1_000.0).await.unwrap_err();
        sleep(Duration::from_secs(2)).await;

        let other = nodes.process().1.acquire(once()).await.unwrap();
        assert!(other.is_none() || process.leases().state(&id) == State::Lost, "{refusal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn extension_on_only_a_minority_is_rolled_back() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links[1..].iter().for_each(|link| link.memory().expire(&key()));

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(false));

    sleep(DELAY).await;
    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn extension_is_sent_even_to_nodes_that_timed_out_before() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    // This drops the caller's read, and then the health check.
    links.iter().for_each(|link| link.inject_for("read", [Fault::Blackholed; 2]));
    process.read(&key()).await.unwrap_err();

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn lost_reply_to_a_short_extension_caps_a_longer_one_only_briefly() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links.iter().for_each(|link| link.inject_for("extend", [Fault::ReplyLost]));
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert!(process.leases().remaining(&id) < Duration::from_secs(5));

    sleep(Duration::from_secs(2)).await;

    assert!(process.leases().remaining(&id) > TTL);
}

#[tokio::test(start_paused = true)]
async fn extension_counts_only_once_no_shorter_one_can_be_executed_after_it() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    for link in &links[..2] {
        link.inject_for("extend", [Fault::ExecutedLate(10 * DELAY)]);
    }
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    sleep(Duration::from_secs(10)).await;

    assert_eq!(process.leases().state(&id), State::Held);
    assert_eq!(nodes.held().await, 3);
}

#[tokio::test(start_paused = true)]
async fn lock_survives_a_late_short_extension_on_one_node_and_a_missed_long_one_on_another() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    let id = hold(&process).await;
    links[0].inject_for("extend", [Fault::ExecutedLate(10 * DELAY)]);
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));
    links[2].inject_for("extend", [Fault::NotSent]);

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    sleep(Duration::from_secs(10)).await;

    assert_eq!(process.leases().state(&id), State::Held);
    assert_eq!(nodes.held().await, 3);
}

#[tokio::test(start_paused = true)]
async fn lock_with_stopped_renewal_does_not_outlast_max_hold() {
    let nodes = Nodes::new(3);
    let (_, process) = nodes.process();
    let (ttl, max_hold, holder) =
        (Duration::from_millis(1500), Duration::from_secs(2), Arc::new(()));
    let renewal = Renewal { max_hold: Some(max_hold), ..Renewal::new(Arc::downgrade(&holder)) };
    let lock = process.acquire(Acquire { ttl, renewal: Some(renewal), ..once() }).await;
    sleep(Duration::from_millis(1200)).await;

    process.leases().stop_renewal(&lock.unwrap().unwrap().id);
    sleep(Duration::from_millis(850)).await;

    assert_eq!(nodes.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn short_lock_can_be_extended_at_any_time_between_renewals() {
    for after in (0..500).step_by(10).map(Duration::from_millis) {
        let nodes = Nodes::new(3);
        let (links, process) = nodes.process();
        let (holder, ttl) = (Arc::new(()), Duration::from_millis(600));
        let renewal = Renewal::new(Arc::downgrade(&holder));
        let request = Acquire { ttl, renewal: Some(renewal), ..once() };
        let id = process.acquire(request).await.unwrap().unwrap().id;
        links
            .iter()
            .for_each(|link| link.inject_always(Fault::ReplyDelayed(Duration::from_millis(30))));
        sleep(after).await;

        assert_eq!(process.extend(&key(), &id, 300_000.0).await, Ok(true));

        sleep(5 * ttl).await;
        assert!(process.leases().remaining(&id) > Duration::from_secs(290), "after {after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn vote_counted_by_an_extension_is_kept_when_its_node_enters_a_grace_period() {
    let nodes = Nodes::new(3);
    let (links, process) = nodes.process();
    links[2].inject_for("acquire", [Fault::ReplyDelayed(DELAY)]);
    let id = hold(&process).await;
    links[2].start_grace_period(TTL);
    links[1].inject_always(Fault::NotSent);

    assert_eq!(process.extend(&key(), &id, 600_000.0).await, Ok(true));

    sleep(2 * TTL).await;
    assert_eq!(nodes.held().await, 2);
}
