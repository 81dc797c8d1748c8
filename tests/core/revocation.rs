//! A holder learns of a revocation without having read its state, and the record is dropped afterwards.

use dist_lock::Backend;
use dist_lock::lease::table::State;
use tokio::time::sleep;

use crate::support::process::*;

#[tokio::test(start_paused = true)]
async fn revocation_is_noticed_within_a_second_whenever_it_happens() {
    for held_for in [0, 50, 150, 5000] {
        let [holder, operator] = processes();
        let id = holder.hold(TTL).await;
        sleep(milliseconds(held_for)).await;

        operator.backend.force_release(&KEY.into()).await.unwrap();
        sleep(milliseconds(1000)).await;

        assert_eq!(holder.state(&id), State::Lost, "after {held_for} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn locks_that_are_released_quickly_open_no_subscription() {
    let process = Process::new();
    for _ in 0..100 {
        let id = process.hold(TTL).await;
        sleep(milliseconds(10)).await;
        process.release(&id).await;
    }
    sleep(TTL).await;
    assert_eq!(process.backend.subscriptions(), 0);

    process.hold(TTL).await;
    sleep(milliseconds(1000)).await;

    assert_eq!(process.backend.subscriptions(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_record_is_dropped_once_the_lock_has_ended_and_is_unreferenced_in_either_order() {
    for is_unreferenced_first in [true, false] {
        let [holder, other] = processes();
        let id = holder.hold(TTL).await;
        let leases = holder.locker.leases();
        if is_unreferenced_first {
            leases.forget(&id);
            assert_eq!(holder.state(&id), State::Held, "`close` may still release it");
        }

        assert!(other.release(&id).await);
        sleep(milliseconds(1000)).await;
        if !is_unreferenced_first {
            assert_eq!(holder.state(&id), State::Lost);
            leases.forget(&id);
        }

        assert_eq!(holder.state(&id), State::Unknown);
        assert_eq!(leases.stats(0).lost, 1);
    }
}
