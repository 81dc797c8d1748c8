//! Rollback of a lock whose caller has failed or was aborted.

use super::*;

#[tokio::test(start_paused = true)]
async fn acquire_retried_after_a_lost_reply_finds_its_own_lock() {
    let (backend, locker) = locker();
    backend.inject([Fault::ReplyLost]);

    let lock = locker.acquire(request(Some(0), None)).await.unwrap().expect("it is ours");

    let ours = format!("acquire {}", lock.id);
    assert_eq!(backend.requests(), [ours.clone(), ours]);
}

#[tokio::test(start_paused = true)]
async fn failed_acquire_leaves_no_lock_behind() {
    let (backend, locker) = locker();
    backend.inject([Fault::NoReply]);

    let error = locker.acquire(request(None, Some(DELAY))).await.unwrap_err();
    sleep(DELAY).await;

    assert_eq!(error.code(), "ERR_LOCK_UNKNOWN");
    assert_eq!(backend.read(&"k".into()).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn caller_aborted_during_its_grant_leaves_no_lock_behind() {
    let (backend, locker) = locker();
    backend.inject([Fault::ReplyDelayed(DELAY)]);
    let caller = start(&locker, request(None, None));
    sleep(DELAY / 2).await;
    assert!(backend.read(&"k".into()).await.unwrap().is_some(), "it was granted");

    caller.abort();
    sleep(DELAY).await;

    assert_eq!(backend.read(&"k".into()).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn lock_granted_to_an_aborted_caller_goes_to_the_next_at_once() {
    let (backend, locker) = locker();
    backend.inject([Fault::ReplyDelayed(DELAY)]);
    let rarely = Schedule::new(DELAY * 100, None, None);
    let callers =
        [(); 2].map(|()| start(&locker, Acquire::new("k".into(), "".into(), TTL, rarely.clone())));
    sleep(DELAY / 2).await;
    let [first, second] = callers;

    let left = Instant::now();
    first.abort();

    assert!(second.await.unwrap().unwrap().is_some());
    assert_eq!(left.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn rollback_is_retried_until_the_release_is_confirmed() {
    let (backend, locker) = locker();
    backend.inject([Fault::NoReply, Fault::NotSent, Fault::NotSent, Fault::NotSent]);
    locker.acquire(request(None, Some(DELAY))).await.unwrap_err();

    sleep(Duration::from_secs(5)).await;

    assert_eq!(backend.read(&"k".into()).await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn rollback_completes_promptly_after_a_long_outage() {
    let (backend, locker) = locker();
    backend.inject([
        Fault::NoReply,
        Fault::NotSent,
        Fault::NotSent,
        Fault::NotSent,
        Fault::NotSent,
    ]);
    locker.acquire(request(None, Some(DELAY))).await.unwrap_err();
    while backend.requests().len() < 5 {
        sleep(DELAY).await;
    }

    sleep(Duration::from_secs(1)).await;

    assert_eq!(backend.read(&"k".into()).await, Ok(None));
}
