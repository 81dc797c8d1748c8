//! Extending a quorum lock.

use super::*;

#[tokio::test(start_paused = true)]
async fn failed_extension_neither_releases_the_lock_nor_lengthens_the_lease() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[0].set_always(Fate::NotSent);
    ways[1].set_always(Fate::NotSent);

    process.extend(&key(), &id, 300_000.0).await.unwrap_err();

    assert!(process.leases().remaining(&id) < TTL);
    assert_eq!(process.leases().state(&id), State::Held);
    ways[0].set_always(Fate::Answered);
    sleep(Duration::from_secs(2)).await;
    assert_eq!(stores.held().await, 3);
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert!(process.leases().remaining(&id) > TTL);
}

#[tokio::test(start_paused = true)]
async fn partly_refused_shortening_does_not_keep_the_old_lease() {
    for refusal in [Fate::Refused, Fate::Untrusted] {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        ways[2].set_for("acquire", [Fate::NotSent]);
        let id = hold(&process).await;
        ways[1..].iter().for_each(|way| way.set_for("extend", [refusal]));

        process.extend(&key(), &id, 1_000.0).await.unwrap_err();
        sleep(Duration::from_secs(2)).await;

        let other = stores.process().1.acquire(once()).await.unwrap();
        assert!(other.is_none() || process.leases().state(&id) == State::Lost, "{refusal:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn extension_on_only_a_minority_is_rolled_back() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[1..].iter().for_each(|way| way.memory().expire(&key()));

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(false));

    sleep(DELAY).await;
    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn extension_is_sent_even_to_nodes_that_timed_out_before() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    // This drops the caller's read, and then the health check.
    ways.iter().for_each(|way| way.set_for("read", [Fate::NeverSent; 2]));
    process.read(&key()).await.unwrap_err();

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn lost_reply_to_a_short_extension_caps_a_longer_one_only_briefly() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways.iter().for_each(|way| way.set_for("extend", [Fate::ReplyLost]));
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));
    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    assert!(process.leases().remaining(&id) < Duration::from_secs(5));

    sleep(Duration::from_secs(2)).await;

    assert!(process.leases().remaining(&id) > TTL);
}

#[tokio::test(start_paused = true)]
async fn extension_counts_only_once_no_shorter_one_can_be_executed_after_it() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    for way in &ways[..2] {
        way.set_for("extend", [Fate::CarriedOutLate(10 * DELAY)]);
    }
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    sleep(Duration::from_secs(10)).await;

    assert_eq!(process.leases().state(&id), State::Held);
    assert_eq!(stores.held().await, 3);
}

#[tokio::test(start_paused = true)]
async fn lock_survives_a_late_short_extension_on_one_node_and_a_missed_long_one_on_another()
{
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[0].set_for("extend", [Fate::CarriedOutLate(10 * DELAY)]);
    assert_eq!(process.extend(&key(), &id, 5_000.0).await, Ok(true));
    ways[2].set_for("extend", [Fate::NotSent]);

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
    sleep(Duration::from_secs(10)).await;

    assert_eq!(process.leases().state(&id), State::Held);
    assert_eq!(stores.held().await, 3);
}

#[tokio::test(start_paused = true)]
async fn lock_with_stopped_renewal_does_not_outlast_max_hold() {
    let stores = Stores::new(3);
    let (_, process) = stores.process();
    let (ttl, max_hold, holder) =
        (Duration::from_millis(1500), Duration::from_secs(2), Arc::new(()));
    let renewal =
        Renewal { max_hold: Some(max_hold), holder: Arc::downgrade(&holder), is_scoped: false };
    let lock = process.acquire(Acquire { ttl, renewal: Some(renewal), ..once() }).await;
    sleep(Duration::from_millis(1200)).await;

    process.leases().stop_renewal(&lock.unwrap().unwrap().id);
    sleep(Duration::from_millis(850)).await;

    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn short_lock_can_be_extended_at_any_time_between_renewals() {
    for after in (0..500).step_by(10).map(Duration::from_millis) {
        let stores = Stores::new(3);
        let (ways, process) = stores.process();
        let (holder, ttl) = (Arc::new(()), Duration::from_millis(600));
        let renewal = Renewal { max_hold: None, holder: Arc::downgrade(&holder), is_scoped: false };
        let request = Acquire { ttl, renewal: Some(renewal), ..once() };
        let id = process.acquire(request).await.unwrap().unwrap().id;
        ways.iter().for_each(|way| way.set_always(Fate::Late(Duration::from_millis(30))));
        sleep(after).await;

        assert_eq!(process.extend(&key(), &id, 300_000.0).await, Ok(true));

        sleep(5 * ttl).await;
        assert!(process.leases().remaining(&id) > Duration::from_secs(290), "after {after:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn vote_counted_by_an_extension_is_kept_when_its_node_enters_a_grace_period() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    ways[2].set_for("acquire", [Fate::Late(DELAY)]);
    let id = hold(&process).await;
    ways[2].settle(TTL);
    ways[1].set_always(Fate::NotSent);

    assert_eq!(process.extend(&key(), &id, 600_000.0).await, Ok(true));

    sleep(2 * TTL).await;
    assert_eq!(stores.held().await, 2);
}
