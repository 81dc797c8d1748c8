//! Adoption while requests, replies and messages are lost or delayed.

use crate::support::flaky::Fault;
use crate::support::process::{
    KEY, PendingAcquire, Process, TTL, id_of, milliseconds, processes, request,
};
use dist_lock::backend::{SharedStr, StealFrom};
use dist_lock::lease::table::State;
use dist_lock::{Acquire, Backend};
use tokio::time::sleep;

fn adopt(process: &Process, id: &SharedStr) -> PendingAcquire {
    let steal = Some(StealFrom::Holder { id: id.clone(), is_renewed: false });
    process.spawn_request(Acquire { steal, ..request(TTL, None) })
}

async fn is_free(process: &Process) -> bool {
    process.backend.read(&KEY.into()).await.unwrap().is_none()
}

#[tokio::test(start_paused = true)]
async fn retry_after_a_lost_reply_succeeds_once() {
    let [sender, first, second] = processes();
    let sent = sender.hold(TTL).await;
    first.backend.inject_for("steal", [Fault::ReplyLostAfter(milliseconds(100))]);
    let adopting = adopt(&first, &sent);
    sleep(milliseconds(10)).await;

    assert_eq!(adopt(&second, &sent).await.unwrap(), Ok(None));
    assert!(first.release(&id_of(adopting).await).await);
    assert_eq!(first.backend.count("steal"), 2);
}

#[tokio::test(start_paused = true)]
async fn delayed_duplicate_does_not_revoke_the_next_holder() {
    let [sender, adopter] = processes();
    adopter.backend.inject_for("steal", [Fault::ExecutedLate(TTL / 4)]);
    let adopted = id_of(adopt(&adopter, &sender.hold(TTL).await)).await;
    adopter.release(&adopted).await;

    let next = sender.hold(TTL).await;
    sleep(TTL / 2).await;

    assert!(sender.release(&next).await);
}

#[tokio::test(start_paused = true)]
async fn cancellation_frees_the_lock_despite_min_hold_only_if_the_request_was_executed() {
    for (fault, is_executed) in [(Fault::NoReply, true), (Fault::Blackholed, false)] {
        let [sender, adopter] = processes();
        let sent =
            id_of(sender.spawn_request(Acquire { min_hold: TTL, ..request(TTL, None) })).await;
        adopter.backend.inject_for("steal", [fault]);
        let adopting = adopt(&adopter, &sent);
        sleep(milliseconds(10)).await;

        adopting.abort();
        sleep(milliseconds(10)).await;

        assert_eq!(is_free(&sender).await, is_executed);
        assert_eq!(adopt(&adopter, &sent).await.unwrap().unwrap().is_none(), is_executed);
    }
}

#[tokio::test(start_paused = true)]
async fn local_sender_is_lost_at_once_and_its_extension_in_flight_does_not_revive_it() {
    for fault in [Fault::ReplyDelayed, Fault::Slow] {
        let (process, key) = (Process::new(), KEY.into());
        let sent = process.hold(TTL).await;
        process.backend.inject_for("extend", [fault(milliseconds(100))]);

        let (_, adopted) = tokio::join!(process.locker.extend(&key, &sent, 60_000.0), async {
            let adopted = id_of(adopt(&process, &sent)).await;
            assert_eq!(process.state(&sent), State::Lost);
            adopted
        });

        assert_eq!((process.state(&sent), process.state(&adopted)), (State::Lost, State::Held));
    }
}

#[tokio::test(start_paused = true)]
async fn delayed_acquire_and_rollback_of_the_sender_leave_the_adopted_lock_alone() {
    let [sender, adopter] = processes();
    sender.subscribe().await;
    sender.backend.inject_for("acquire", [Fault::ExecutedLate(milliseconds(1000))]);

    let adopted = id_of(adopt(&adopter, &sender.hold(TTL).await)).await;
    sleep(TTL / 2).await;

    assert!(adopter.release(&adopted).await);
    assert!(is_free(&adopter).await);
}
