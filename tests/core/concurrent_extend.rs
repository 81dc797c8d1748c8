//! Extensions that run concurrently with another extension, a renewal, or the end of the lock.

use std::sync::Arc;

use crate::support::flaky::Fault;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::lease::table::State;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn reply_to_a_superseded_extension_is_ignored() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::ReplyDelayed(milliseconds(20)), Fault::None]);

    let first = process.extend(&id, seconds(60));
    let second = async {
        sleep(milliseconds(5)).await;
        process.extend(&id, seconds(2)).await
    };
    let (first, second) = tokio::join!(first, second);

    assert_eq!((first, second), (Ok(true), Ok(true)));
    assert!(process.remaining(&id) <= seconds(2), "the key expires in two seconds");
}

#[tokio::test(start_paused = true)]
async fn unsent_extension_does_not_revive_an_expired_lease() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process.backend.inject([Fault::NotSent, Fault::None]);
    process.backend.inject_always(Fault::NotSent);

    let longer = process.extend(&id, seconds(60));
    let shorter = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, milliseconds(100)).await.unwrap();
        sleep(seconds(1)).await;
        (process.has_valid_lease(&id), process.is_holder(&id).await)
    };
    let (_, (is_valid, is_holder)) = tokio::join!(longer, shorter);

    assert_eq!((is_valid, is_holder), (false, false));
}

#[tokio::test(start_paused = true)]
async fn grant_confirmation_in_flight_does_not_undo_an_extension() {
    let (_first, second, id) = handed_off().await;
    // Longer than the delay before the confirmation.
    second.backend.inject_for("extend", [Fault::ReplyDelayed(milliseconds(50))]);

    assert_eq!(second.extend(&id, seconds(300)).await, Ok(true));
    sleep(seconds(60)).await;

    assert!(second.is_holder(&id).await, "it was extended to 300 s");
    assert_eq!(second.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn long_extension_does_not_count_while_a_shorter_one_is_in_flight() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    process
        .backend
        .inject([Fault::ReplyDelayed(milliseconds(5)), Fault::ReplyLostAfter(seconds(5))]);

    let short = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, seconds(2)).await
    };
    let check = async {
        sleep(seconds(3)).await;
        (process.has_valid_lease(&id), process.is_holder(&id).await)
    };
    let (_, _, seen) = tokio::join!(process.extend(&id, seconds(60)), short, check);

    assert_eq!(seen, (false, false));
}

#[tokio::test(start_paused = true)]
async fn failed_extension_does_not_undo_a_concurrent_successful_one() {
    let process = Process::new();
    let id = process.acquire(TTL, None).await;
    sleep(seconds(29)).await;
    process.backend.inject([Fault::ReplyDelayed(milliseconds(5)), Fault::NotSent, Fault::Refused]);

    let failing = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, seconds(60)).await
    };
    let (extended, failed) = tokio::join!(process.extend(&id, seconds(60)), failing);
    sleep(seconds(2)).await;

    assert_eq!((extended, failed.is_err()), (Ok(true), true));
    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn constant_concurrent_extensions_keep_the_lock_with_few_extra_requests() {
    for renews in [true, false] {
        let process = Arc::new(Process::new());
        let renewal = process.renewal(None).filter(|_| renews);
        let id = process.acquire(seconds(3), renewal).await;
        process.backend.inject_always(Fault::Slow(milliseconds(2)));

        let extend = async |pause: u64| {
            for _ in 0..500 {
                assert_eq!(process.extend(&id, seconds(3)).await, Ok(true));
                sleep(milliseconds(pause)).await;
            }
        };
        tokio::join!(extend(17), extend(18), extend(19), extend(20), extend(21));

        assert_eq!(process.state(&id), State::Held);
        let extra = process.backend.count("extend") - 5 * 500;
        assert!(extra < 1500, "{extra} extra requests");
    }
}

#[tokio::test(start_paused = true)]
async fn overlapping_failed_extensions_do_not_delay_the_next_renewal() {
    let hour = seconds(3600);
    for fault in [Fault::Refused, Fault::ResetBeforeExecution] {
        let process = Process::new();
        let id = process.acquire(TTL, process.renewal(None)).await;
        process
            .backend
            .inject_for("extend", [Fault::NotSent, fault, fault, Fault::Refused, Fault::Refused]);

        let second = async {
            sleep(milliseconds(1)).await;
            process.extend(&id, hour).await
        };
        let (first, second) = tokio::join!(process.extend(&id, hour), second);
        assert!(first.is_err() || second.is_err());
        sleep(seconds(40)).await;

        assert_eq!(process.state(&id), State::Held, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reply_to_a_superseded_extension_does_not_stop_renewal() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject([Fault::ReplyDelayed(milliseconds(20)), Fault::None]);

    let second = async {
        sleep(milliseconds(5)).await;
        process.extend(&id, seconds(60)).await
    };
    let (first, second) = tokio::join!(process.extend(&id, seconds(2)), second);
    sleep(seconds(5)).await;

    assert_eq!((first, second), (Ok(true), Ok(true)));
    assert_eq!((process.has_valid_lease(&id), process.is_holder(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn renewal_continues_while_an_extension_is_retried() {
    for _ in 0..20 {
        let process = Process::new();
        let id = process.acquire(seconds(2), process.renewal(None)).await;
        sleep(milliseconds(600)).await;
        process.backend.inject_always(Fault::NotSent);

        let back = async {
            sleep(seconds(1)).await;
            process.backend.inject_always(Fault::None);
        };
        let ((), extended) = tokio::join!(back, process.extend(&id, seconds(2)));
        sleep(seconds(1)).await;

        assert_eq!((extended, process.has_valid_lease(&id)), (Ok(true), true));
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_keeps_the_lock_during_a_slow_extension() {
    let process = Process::new();
    let id = process.acquire(seconds(3), process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(9))]);

    let check = async {
        sleep(seconds(8)).await;
        (process.has_valid_lease(&id), process.is_holder(&id).await)
    };
    let (extended, seen) = tokio::join!(process.extend(&id, seconds(3)), check);

    assert_eq!((extended, seen), (Ok(true), (true, true)));
    assert!(process.has_valid_lease(&id), "the delayed reply changes nothing");
}

#[tokio::test(start_paused = true)]
async fn renewal_is_brought_forward_while_a_shorter_extension_awaits_its_reply() {
    let process = Process::new();
    let id = process.acquire(TTL, process.renewal(None)).await;
    process.backend.inject_for("extend", [Fault::ReplyDelayed(seconds(9))]);

    let check = async {
        sleep(seconds(8)).await;
        (process.has_valid_lease(&id), process.is_holder(&id).await)
    };
    let (extended, seen) = tokio::join!(process.extend(&id, seconds(3)), check);

    assert_eq!((extended, seen), (Ok(true), (true, true)));
}
