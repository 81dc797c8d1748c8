use futures_util::FutureExt;

use super::*;
use crate::backend::Handoff;
use crate::lease::Grant;

fn add(holds: &Leases, id: &str, ttl: Duration) -> SharedStr {
    let id: SharedStr = id.into();
    let grant = Grant { token: Some(2), since: BootInstant::now(), ttl };
    let renewal = Renewal { max_hold: None, holder: std::sync::Weak::new(), is_scoped: false };
    let now = tokio::time::Instant::now();
    holds.add(&id, Entry::new("key".into(), &grant, now, 0, Some(renewal)));
    id
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_lease_is_told_on_time_though_its_renewal_has_to_wait_for_others() {
    let (holds, holder, ttl) = (Leases::default(), Arc::new(()), Duration::from_secs(30));
    let id = add(&holds, "id", ttl);
    let holder = Arc::downgrade(&holder);
    holds.deliver(&id, Some(Renewal { max_hold: None, holder, is_scoped: false }));
    let (tell, mut told) = tokio::sync::oneshot::channel();
    holds.watch(&id, Box::new(|end| tell.send(end).unwrap()));
    tokio::time::advance(ttl / 2).await;
    assert_eq!(holds.take_due(0).len(), 0);
    assert!(told.try_recv().is_err());

    tokio::time::advance(ttl / 2).await;
    holds.take_due(0);

    assert_eq!(told.try_recv(), Ok(End::Expired));
}

#[tokio::test]
async fn that_an_earlier_lock_with_the_same_id_was_taken_away_says_nothing_of_this_one() {
    let holds = Leases::default();
    let id = add(&holds, "id", Duration::from_secs(30));

    holds.revoke(&Handoff { id: id.clone(), token: 1 });

    assert_eq!(holds.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_was_released_by_its_id_before_its_caller_got_it_is_lost_and_no_later_one() {
    for (after, state) in [(0, State::Lost), (1, State::Held)] {
        let holds = Leases::default();
        holds.mark_revoked(&"id".into(), None);
        tokio::time::advance(Duration::from_millis(after)).await;

        assert_eq!(holds.state(&add(&holds, "id", Duration::from_secs(30))), state);
    }
}

#[tokio::test]
async fn that_a_lock_was_taken_away_is_not_remembered_beside_it() {
    let holds = Leases::default();
    let id = add(&holds, "id", Duration::from_secs(30));

    holds.revoke(&Handoff { id: id.clone(), token: 2 });

    assert_eq!(holds.state(&id), State::Lost);
    assert!(!holds.table().thefts.take_match(&id, Some(2), BootInstant::now()));
}

#[tokio::test]
async fn whoever_looks_after_the_locks_is_woken_only_by_one_that_is_due_before_the_next_look() {
    let holds = Leases::default();
    let [short, long] = [10, 30].map(Duration::from_secs);
    assert_eq!(holds.next_due(), None);
    let first = add(&holds, "first", long);
    assert!(holds.changed().now_or_never().is_some(), "nothing was due");
    assert!(holds.next_due().is_some());

    holds.end(&first, End::Released);
    add(&holds, "second", long);
    assert!(holds.changed().now_or_never().is_none(), "the look at the first is soon enough");
    add(&holds, "third", short);
    assert!(holds.changed().now_or_never().is_some(), "it is due earlier");
}

/// Adds a lock with a TTL of one second that is not renewed.
fn add_unrenewed(holds: &Leases, id: &str) -> SharedStr {
    let grant = Grant { token: None, since: BootInstant::now(), ttl: Duration::from_secs(1) };
    holds.add(&id.into(), Entry::new("key".into(), &grant, tokio::time::Instant::now(), 0, None));
    id.into()
}

#[tokio::test(start_paused = true)]
async fn an_expired_lock_keeps_its_record_as_long_as_its_object_and_thread_exist() {
    let (holds, thread, worker) = (Leases::default(), Arc::new(()), Arc::new(()));
    let ids = ["kept", "collected", "released", "of worker"].map(|id| add_unrenewed(&holds, id));
    for (id, thread) in ids.iter().zip([&thread, &thread, &thread, &worker]) {
        holds.retain_for(id, &Arc::downgrade(thread));
    }
    tokio::time::advance(Duration::from_secs(3600)).await;

    holds.forget(&ids[1]);
    holds.with_lease(&"key".into(), &ids[2], Lease::releasing);
    holds.released(&"key".into(), &ids[2], UpdateOutcome::Executed);
    drop(worker);
    holds.table().sweep(BootInstant::now());

    let expected = [State::Lost, State::Unknown, State::Unknown, State::Unknown];
    assert_eq!(ids.map(|id| holds.state(&id)), expected);
}

#[tokio::test(start_paused = true)]
async fn closing_renews_only_scoped_locks_and_releases_only_valid_ones() {
    let (holds, thread) = (Leases::default(), Arc::new(()));
    add_unrenewed(&holds, "expired");
    let ids = [("plain", false), ("scoped", true)].map(|(id, is_scoped)| {
        let id = add(&holds, id, Duration::from_secs(30));
        let holder = Arc::downgrade(&thread);
        holds.deliver(&id, Some(Renewal { max_hold: None, holder, is_scoped }));
        id
    });
    let renewed = || ids.each_ref().map(|id| holds.table().by_id[id].hold.is_renewed());
    tokio::time::advance(Duration::from_secs(2)).await;

    assert_eq!(holds.close_group(0, ClosePolicy::Expire), []);
    assert_eq!(renewed(), [false, true]);

    let mut released = holds.close_group(0, ClosePolicy::Release);
    released.sort();
    assert_eq!(released, ids.clone().map(|id| ("key".into(), id)));
    assert_eq!(renewed(), [false, false]);
}
