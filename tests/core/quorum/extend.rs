//! A lock on several stores gets another time to live.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_extension_that_fails_releases_nothing_and_lengthens_no_belief() {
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
async fn a_lock_that_was_shortened_where_it_was_not_refused_is_not_believed_in_for_its_old_time() {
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
async fn an_extension_that_only_a_minority_has_carried_out_leaves_nothing_there() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    ways[1..].iter().for_each(|way| way.memory().expire(&key()));

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(false));

    sleep(DELAY).await;
    assert_eq!(stores.held().await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_extended_where_nothing_else_has_had_an_answer() {
    let stores = Stores::new(3);
    let (ways, process) = stores.process();
    let id = hold(&process).await;
    // The question of a caller, and then the check whether the store is back.
    ways.iter().for_each(|way| way.set_for("read", [Fate::NeverSent; 2]));
    process.read(&key()).await.unwrap_err();

    assert_eq!(process.extend(&key(), &id, 60_000.0).await, Ok(true));
}

#[tokio::test(start_paused = true)]
async fn an_extension_whose_answer_was_lost_casts_doubt_on_a_longer_one_only_for_a_moment() {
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
async fn an_extension_counts_only_once_no_shorter_one_can_be_carried_out_after_it() {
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
async fn a_lock_is_kept_where_one_store_is_told_a_shorter_time_late_and_another_misses_the_longer()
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
async fn a_lock_whose_renewal_is_stopped_does_not_outlast_its_longest_hold() {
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
async fn a_short_lock_is_kept_whenever_it_is_extended_between_its_renewals() {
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
async fn a_vote_that_an_extension_has_counted_stays_though_its_store_turns_out_to_settle() {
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
