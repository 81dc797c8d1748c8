//! Multi-locks without retries.

use super::*;

#[tokio::test(start_paused = true)]
async fn attempts_after_an_abort_do_not_keep_acquiring_a_single_key() {
    let memory = Arc::<Memory>::default();
    let (backend, locker) = process_on(&memory);
    assert!(acquires(&memory.clone().client(), "b", "x", TTL).await);
    backend.inject_always(Fault::ReplyDelayed(Duration::from_millis(4)));
    let aborted = locker.acquire(Acquire { key: "a".into(), ..request(TTL, None) });
    assert!(timeout(Duration::from_millis(1), aborted).await.is_err());

    for _ in 0..10 {
        assert_eq!(all(&locker, &["a", "b"], Some(0), None).await, Ok(None));
    }

    assert!(backend.count("acquire") <= 2, "{:?}", backend.requests());
}
