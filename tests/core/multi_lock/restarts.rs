//! What a multi-lock call does after it has given up an earlier lock, if its reads of the later
//! lock's holder mislead it or fail.

use dist_lock::Holder;
use dist_lock::locker::acquire::multi::state::{Action, LockStatus, MultiAcquireState};

use super::*;

/// The result of the read with this number.
type Read = fn(usize) -> Result<Option<Holder>>;

/// The first `count` locks that a call waits for, if each is busy unless it was just handed to the call.
fn waits(count: usize, read: Read) -> Vec<usize> {
    let mut state = MultiAcquireState::new(Schedule::new(DELAY, None, None), RETRY_BUDGET);
    let mut locks = [LockStatus { may_be_ours: false, may_send: true }; 2];
    let (mut waits, mut reads, mut now) = (Vec::new(), 0, Instant::now());
    while waits.len() < count {
        match state.next(&locks, now) {
            Action::Send => state.on_busy(usize::from(locks[0].may_be_ours), now),
            Action::ReadHolder(_) => {
                reads += 1;
                match read(reads) {
                    Err(error) => state.on_error(error, now, 1.0),
                    holder => state.on_holder(holder, now),
                }
            }
            Action::RollBack(index) => locks[index].may_be_ours = false,
            Action::WaitFor(index) => {
                assert!(locks.iter().all(|lock| !lock.may_be_ours), "hold and wait");
                waits.push(index);
                locks[index].may_be_ours = true;
                state.on_granted(index, true);
            }
            Action::Sleep(until) => now = until,
            Action::GiveUp(reason) => panic!("{reason:?}"),
        }
    }
    waits
}

#[test]
fn call_queues_for_the_later_lock_after_eight_restarts_whatever_it_reads() {
    let another_list: Read = |number| {
        let (id, mode) = (number.to_string(), LockMode::Exclusive);
        Ok(Some(Holder { id, owner: None, token: None, ttl_left: None, mode }))
    };
    let free: Read = |_| Ok(None);
    let failure: Read = |_| Err(Error::Unknown(Cause::new("reset")));
    // Twice, because calls that had used up their restarts for good could keep both queues full.
    let expected = [0, 0, 0, 0, 0, 0, 0, 0, 0, 1].repeat(2);

    for (name, read) in [("another list", another_list), ("free", free), ("failure", failure)] {
        assert_eq!(waits(expected.len(), read), expected, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn call_that_cannot_read_the_holder_queues_for_the_later_lock_and_holds_nothing() {
    for fault in [Fault::Refused, Fault::NotSent, Fault::ReplyLost, Fault::Loading] {
        let memory = Arc::<Memory>::default();
        let (backend, locker) = process_on(&memory);
        backend.inject_for("read", [fault]);
        let others = memory.clone().client();
        for key in ["a", "b"] {
            assert!(acquires(&others, key, "x", TTL).await);
        }
        let waiting = tokio::spawn(async move { all(&locker, &["a", "b"], None, None).await });
        sleep(SHORT_DELAY).await;

        others.release(&"a".into(), &"x".into()).await.unwrap();
        sleep(seconds(1)).await;

        assert_eq!(backend.count("read"), 1, "{fault:?}");
        assert_eq!(holder(&memory, "a").await, None, "{fault:?}");
        assert_eq!(others.list(&["b".into()]).await.unwrap()[0].waiters.len(), 1, "{fault:?}");
        others.release(&"b".into(), &"x".into()).await.unwrap();
        assert_eq!(waiting.await.unwrap().unwrap().unwrap().len(), 2, "{fault:?}");
    }
}
