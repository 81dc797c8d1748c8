use futures_util::FutureExt;

use super::*;
use crate::backend::Handoff;
use crate::lease::Grant;

fn add(leases: &Leases, id: &str, ttl: Duration) -> SharedStr {
    let id: SharedStr = id.into();
    let grant = Grant { token: Some(2), since: BootInstant::now(), ttl };
    let renewal = Renewal::new(std::sync::Weak::new());
    let now = tokio::time::Instant::now();
    leases.add(&id, Entry::new("key".into(), &grant, now, 0, Some(renewal)));
    id
}

#[tokio::test(start_paused = true)]
async fn expiry_is_reported_on_time_while_the_renewal_is_throttled() {
    let (leases, holder, ttl) = (Leases::default(), Arc::new(()), Duration::from_secs(30));
    let id = add(&leases, "id", ttl);
    let holder = Arc::downgrade(&holder);
    leases.deliver(&id, Some(Renewal::new(holder)));
    let (sender, mut receiver) = tokio::sync::oneshot::channel();
    leases.watch(&id, Box::new(|end| sender.send(end).unwrap()));
    tokio::time::advance(ttl / 2).await;
    assert_eq!(leases.take_due(0).len(), 0);
    assert!(receiver.try_recv().is_err());

    tokio::time::advance(ttl / 2).await;
    leases.take_due(0);

    assert_eq!(receiver.try_recv(), Ok(End::Expired(Expiry::Ttl)));
}

#[tokio::test(start_paused = true)]
async fn refused_extensions_do_not_accumulate_in_the_record() {
    let (leases, ttl) = (Leases::default(), Duration::from_secs(30));
    let id = add(&leases, "id", ttl);
    tokio::time::advance(2 * ttl).await;
    let refuse = |lease: &mut Lease, now| {
        let update = lease.extending(ttl, now);
        lease.update_finished(update, UpdateOutcome::NotHeld, now);
        // The debug output lists every update that the record keeps.
        format!("{lease:?}").matches("SentUpdate").count()
    };

    let kept = [(); 3].map(|()| leases.with_lease(&"key".into(), &id, refuse));

    assert_eq!(kept, [Some(1); 3], "only the grant");
}

#[tokio::test]
async fn a_revocation_with_an_older_token_is_ignored() {
    let leases = Leases::default();
    let id = add(&leases, "id", Duration::from_secs(30));

    leases.revoke(&Handoff { id: id.clone(), token: 1 });

    assert_eq!(leases.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn a_release_by_id_revokes_a_grant_in_flight_but_not_a_later_one() {
    for (after, state) in [(0, State::Lost), (1, State::Held)] {
        let leases = Leases::default();
        leases.mark_revoked(&"id".into(), None);
        tokio::time::advance(Duration::from_millis(after)).await;

        assert_eq!(leases.state(&add(&leases, "id", Duration::from_secs(30))), state);
    }
}

#[tokio::test]
async fn a_revocation_that_matches_a_lease_is_not_stored() {
    let leases = Leases::default();
    let id = add(&leases, "id", Duration::from_secs(30));

    leases.revoke(&Handoff { id: id.clone(), token: 2 });

    assert_eq!(leases.state(&id), State::Lost);
    assert!(!leases.table().revocations.take_match(&id, Some(2), BootInstant::now()));
}

#[tokio::test]
async fn the_renewal_task_is_woken_only_for_a_lock_due_before_its_next_check() {
    let leases = Leases::default();
    let [short, long] = [10, 30].map(Duration::from_secs);
    assert_eq!(leases.next_due(), None);
    let first = add(&leases, "first", long);
    assert!(leases.changed().now_or_never().is_some(), "nothing was due");
    assert!(leases.next_due().is_some());

    leases.end(&first, End::Released);
    add(&leases, "second", long);
    assert!(
        leases.changed().now_or_never().is_none(),
        "the check of the first lock comes soon enough"
    );
    add(&leases, "third", short);
    assert!(leases.changed().now_or_never().is_some(), "it is due earlier");
}

/// Adds a lock with a TTL of one second that is not renewed.
fn add_unrenewed(leases: &Leases, id: &str) -> SharedStr {
    let grant = Grant { token: None, since: BootInstant::now(), ttl: Duration::from_secs(1) };
    leases.add(&id.into(), Entry::new("key".into(), &grant, tokio::time::Instant::now(), 0, None));
    id.into()
}

#[tokio::test(start_paused = true)]
async fn an_expired_lock_stays_lost_as_long_as_its_object_and_thread_exist() {
    let (leases, thread, worker) = (Leases::default(), Arc::new(()), Arc::new(()));
    let ids = ["kept", "collected", "released", "of worker"].map(|id| add_unrenewed(&leases, id));
    for (id, thread) in ids.iter().zip([&thread, &thread, &thread, &worker]) {
        leases.await_delivery(id, &Receiver { thread: Arc::downgrade(thread), stall_limit: None });
    }
    tokio::time::advance(Duration::from_secs(3600)).await;

    leases.forget(&ids[1]);
    leases.with_lease(&"key".into(), &ids[2], Lease::releasing);
    leases.released(&"key".into(), &ids[2], UpdateOutcome::Executed);
    drop(worker);
    leases.table().sweep(BootInstant::now());

    let expected = [State::Lost, State::Released, State::Released, State::Released];
    assert_eq!(ids.each_ref().map(|id| leases.object_state(id)), expected);
    leases.forget(&ids[0]);
    assert!(leases.table().tombstones.is_empty());
}

#[tokio::test(start_paused = true)]
async fn closing_renews_only_scoped_locks() {
    let (leases, thread) = (Leases::default(), Arc::new(()));
    let ids = [("plain", false), ("scoped", true)].map(|(id, is_scoped)| {
        let id = add(&leases, id, Duration::from_secs(30));
        let holder = Arc::downgrade(&thread);
        leases.deliver(&id, Some(Renewal { is_scoped, ..Renewal::new(holder) }));
        id
    });
    let renewed = || ids.each_ref().map(|id| leases.table().by_id[id].lease.is_renewed());

    leases.close_manager(0);

    assert_eq!(renewed(), [false, true]);
}

/// The allocator's next size class is 384 bytes, for each of up to 100,000 held locks.
#[test]
fn a_record_takes_at_most_320_bytes() {
    assert!(size_of::<record::Entry>() <= 320, "{} bytes", size_of::<record::Entry>());
}

#[tokio::test(start_paused = true)]
async fn ranking_finds_a_suspect_lease_that_is_not_the_first_to_expire() {
    let (leases, ranking) = (Leases::default(), Ranking::default());
    let ids = [("a", 40), ("b", 30), ("c", 50)]
        .map(|(id, seconds)| add(&leases, id, Duration::from_secs(seconds)));
    (0..).zip(&ids).for_each(|(index, id)| ranking.add(index, &leases, id));

    leases.with_lease(&"key".into(), &ids[2], |lease, now| lease.renewing(now, false));
    tokio::time::advance(Duration::from_secs(10)).await;

    assert_eq!(leases.state(&ids[2]), State::Suspect);
    assert_eq!(ranking.weakest(), [1, 2]);
}
