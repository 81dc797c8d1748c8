//! Extensions that are under way beside another, beside a renewal, or while the lock ends; on a clock that is paused.

use std::sync::Arc;

use crate::support::flaky::Fate;
use crate::support::holder::*;
use crate::support::process::*;
use dist_lock::lease::table::State;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_overtaken_does_not_count() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set([Fate::Late(milliseconds(20)), Fate::Answered]);

    let first = process.extend(&id, seconds(60));
    let second = async {
        sleep(milliseconds(5)).await;
        process.extend(&id, seconds(2)).await
    };
    let (first, second) = tokio::join!(first, second);

    assert_eq!((first, second), (Ok(true), Ok(true)));
    assert!(process.remaining(&id) <= seconds(2), "the store has it for two seconds");
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_was_never_sent_brings_no_belief_back() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set([Fate::NotSent, Fate::Answered]);
    process.store.set_always(Fate::NotSent);

    let longer = process.extend(&id, seconds(60));
    let shorter = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, milliseconds(100)).await.unwrap();
        sleep(seconds(1)).await;
        (process.believes(&id), process.has(&id).await)
    };
    let (_, (believes, has)) = tokio::join!(longer, shorter);

    assert_eq!((believes, has), (false, false));
}

#[tokio::test(start_paused = true)]
async fn a_confirmation_under_way_does_not_undo_the_caller_s_extension() {
    let (_first, second, id) = handed_on().await;
    // Longer than the pause before the confirmation.
    second.store.set_for("extend", [Fate::Late(milliseconds(50))]);

    assert_eq!(second.extend(&id, seconds(300)).await, Ok(true));
    sleep(seconds(60)).await;

    assert!(second.has(&id).await, "it was extended to 300 s");
    assert_eq!(second.state(&id), State::Held);
}

#[tokio::test(start_paused = true)]
async fn a_long_extension_is_not_believed_while_a_short_one_is_under_way() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    process.store.set([Fate::Late(milliseconds(5)), Fate::LostLate(seconds(5))]);

    let short = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, seconds(2)).await
    };
    let look = async {
        sleep(seconds(3)).await;
        (process.believes(&id), process.has(&id).await)
    };
    let (_, _, seen) = tokio::join!(process.extend(&id, seconds(60)), short, look);

    assert_eq!(seen, (false, false));
}

#[tokio::test(start_paused = true)]
async fn an_extension_that_fails_does_not_take_back_the_success_of_another() {
    let process = Process::new();
    let id = process.take(TTL, None).await;
    sleep(seconds(29)).await;
    process.store.set([Fate::Late(milliseconds(5)), Fate::NotSent, Fate::Refused]);

    let failing = async {
        sleep(milliseconds(1)).await;
        process.extend(&id, seconds(60)).await
    };
    let (extended, failed) = tokio::join!(process.extend(&id, seconds(60)), failing);
    sleep(seconds(2)).await;

    assert_eq!((extended, failed.is_err()), (Ok(true), true));
    assert_eq!((process.believes(&id), process.has(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_several_extend_all_the_time_is_held_and_costs_few_steps_besides() {
    for renews in [true, false] {
        let process = Arc::new(Process::new());
        let renewal = process.renewal(None).filter(|_| renews);
        let id = process.take(seconds(3), renewal).await;
        process.store.set_always(Fate::Slow(milliseconds(2)));

        let extend = async |pause: u64| {
            for _ in 0..500 {
                assert_eq!(process.extend(&id, seconds(3)).await, Ok(true));
                sleep(milliseconds(pause)).await;
            }
        };
        tokio::join!(extend(17), extend(18), extend(19), extend(20), extend(21));

        assert_eq!(process.state(&id), State::Held);
        let besides = process.store.count("extend") - 5 * 500;
        assert!(besides < 1500, "{besides} steps");
    }
}

#[tokio::test(start_paused = true)]
async fn extensions_that_overlap_and_fail_do_not_put_off_the_next_renewal() {
    let hour = seconds(3600);
    for fate in [Fate::Refused, Fate::LostUnsent] {
        let process = Process::new();
        let id = process.take(TTL, process.renewal(None)).await;
        process.store.set_for("extend", [Fate::NotSent, fate, fate, Fate::Refused, Fate::Refused]);

        let second = async {
            sleep(milliseconds(1)).await;
            process.extend(&id, hour).await
        };
        let (first, second) = tokio::join!(process.extend(&id, hour), second);
        assert!(first.is_err() || second.is_err());
        sleep(seconds(40)).await;

        assert_eq!(process.state(&id), State::Held, "{fate:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_was_overtaken_does_not_end_renewal() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    process.store.set([Fate::Late(milliseconds(20)), Fate::Answered]);

    let second = async {
        sleep(milliseconds(5)).await;
        process.extend(&id, seconds(60)).await
    };
    let (first, second) = tokio::join!(process.extend(&id, seconds(2)), second);
    sleep(seconds(5)).await;

    assert_eq!((first, second), (Ok(true), Ok(true)));
    assert_eq!((process.believes(&id), process.has(&id).await), (true, true));
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_renewed_while_an_extension_is_tried_again() {
    for _ in 0..20 {
        let process = Process::new();
        let id = process.take(seconds(2), process.renewal(None)).await;
        sleep(milliseconds(600)).await;
        process.store.set_always(Fate::NotSent);

        let back = async {
            sleep(seconds(1)).await;
            process.store.set_always(Fate::Answered);
        };
        let ((), extended) = tokio::join!(back, process.extend(&id, seconds(2)));
        sleep(seconds(1)).await;

        assert_eq!((extended, process.believes(&id)), (Ok(true), true));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_renewed_and_held_however_long_an_extension_takes() {
    let process = Process::new();
    let id = process.take(seconds(3), process.renewal(None)).await;
    process.store.set_for("extend", [Fate::Late(seconds(9))]);

    let look = async {
        sleep(seconds(8)).await;
        (process.believes(&id), process.has(&id).await)
    };
    let (extended, seen) = tokio::join!(process.extend(&id, seconds(3)), look);

    assert_eq!((extended, seen), (Ok(true), (true, true)));
    assert!(process.believes(&id), "the late answer changes nothing");
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_renewed_in_time_for_a_shorter_extension_that_has_no_answer() {
    let process = Process::new();
    let id = process.take(TTL, process.renewal(None)).await;
    process.store.set_for("extend", [Fate::Late(seconds(9))]);

    let look = async {
        sleep(seconds(8)).await;
        (process.believes(&id), process.has(&id).await)
    };
    let (extended, seen) = tokio::join!(process.extend(&id, seconds(3)), look);

    assert_eq!((extended, seen), (Ok(true), (true, true)));
}
