//! Model check of `src/locker/delivery.rs`: the waiters of one event loop that may hang at any time, and the
//! watchdog of `src/node/completions.rs`.

use std::sync::LazyLock;
use std::time::Duration;

use dist_lock::locker::delivery::Delivery;
use tokio::time::Instant;

use crate::support::explore::{self, explore};

const SECOND: Duration = Duration::from_secs(1);
static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// A rule that is left out, to show that the model notices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Without {
    Nothing,
    /// Draining and the record of it are one atomic step.
    AtomicDrain,
    /// A hung event loop gets no further grant.
    ImmediateWithdrawal,
    Watchdog,
}

struct Scope {
    calls: usize,
    seconds: u32,
    without: Without,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Call {
    Waiting,
    /// The grant is in the completion queue.
    Posted,
    Withdrawn,
    /// JavaScript has drained the grant, but the callback has not run yet.
    Drained,
    /// The callback has run and released the lock, or the call was cancelled.
    Done,
}

#[derive(Debug, Clone, Copy)]
enum Move {
    /// Redis grants the free lock to this call.
    Grant(u32),
    Drain,
    RunCallback(u32),
    Cancel(u32),
    Watchdog,
    /// A second passes in which the event loop does not run.
    Tick,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct World {
    delivery: Delivery,
    calls: Vec<Call>,
    seconds: u32,
    watchdog: Option<Instant>,
    /// For how many seconds since the last drain an undrained grant has blocked the other processes.
    blocked_for: u32,
    /// The length of the longest hang so far, and of the current one.
    longest_hang: u32,
    hang: u32,
}

impl World {
    fn now(&self) -> Instant {
        *START + self.seconds * SECOND
    }

    fn all(&self, state: Call) -> Vec<u32> {
        (0..)
            .zip(&self.calls)
            .filter(|(_, call)| **call == state)
            .map(|(number, _)| number)
            .collect()
    }

    fn set(&mut self, number: u32, state: Call) {
        self.calls[number as usize] = state;
    }
}

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World {
            delivery: Delivery::default(),
            calls: vec![Call::Waiting; scope.calls],
            seconds: 0,
            watchdog: None,
            blocked_for: 0,
            longest_hang: 0,
            hang: 0,
        }
    }

    fn moves(&self, scope: &Scope) -> Vec<Move> {
        let mut moves = vec![Move::Drain];
        if !self.calls.iter().any(|call| matches!(call, Call::Posted | Call::Drained)) {
            moves.extend(self.all(Call::Waiting).into_iter().map(Move::Grant));
        }
        moves.extend(self.all(Call::Drained).into_iter().map(Move::RunCallback));
        for state in [Call::Posted, Call::Withdrawn] {
            // Only JavaScript cancels, and it drains in the same turn of the event loop.
            moves.extend(self.all(state).into_iter().filter(|_| self.hang == 0).map(Move::Cancel));
        }
        if self.watchdog.is_some_and(|due| due <= self.now()) {
            moves.push(Move::Watchdog);
        } else if self.seconds < scope.seconds {
            moves.push(Move::Tick);
        }
        moves
    }

    fn apply(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        let now = self.now();
        match next {
            Move::Grant(number) => {
                let is_posted = self.delivery.post(number, now);
                let is_kept = is_posted || scope.without == Without::ImmediateWithdrawal;
                self.set(number, if is_kept { Call::Posted } else { Call::Withdrawn });
                if is_posted && scope.without != Without::Watchdog {
                    self.watchdog.get_or_insert(now + SECOND);
                }
            }
            Move::Drain => {
                let posted = self.all(Call::Posted);
                let recorded = posted.iter().filter(|_| scope.without != Without::AtomicDrain);
                self.delivery.drained(recorded.copied(), now);
                posted.into_iter().for_each(|number| self.set(number, Call::Drained));
                self.all(Call::Withdrawn)
                    .into_iter()
                    .for_each(|number| self.set(number, Call::Waiting));
                self.longest_hang = self.longest_hang.max(self.hang);
                (self.hang, self.blocked_for) = (0, 0);
            }
            Move::RunCallback(number) => self.set(number, Call::Done),
            Move::Cancel(number) => {
                self.delivery.cancel(number);
                self.set(number, Call::Done);
            }
            Move::Watchdog => {
                for number in self.delivery.withdraw_overdue(now) {
                    if self.calls[number as usize] != Call::Posted {
                        return Err(format!("call {number} is withdrawn after it was drained"));
                    }
                    self.set(number, Call::Withdrawn);
                }
                self.watchdog = self.delivery.next_check(now);
            }
            Move::Tick => {
                self.seconds += 1;
                self.hang += 1;
                self.blocked_for += u32::from(self.calls.contains(&Call::Posted));
                if self.blocked_for > 2.max(2 * self.longest_hang) {
                    return Err(format!("one hang blocks the others for {} s", self.blocked_for));
                }
            }
        }
        Ok(())
    }

    fn is_final(&self) -> bool {
        self.calls.iter().all(|call| *call == Call::Done)
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Cancel(_) | Move::Tick)
    }
}

#[test]
fn in_every_interleaving_a_drained_grant_stays_and_one_hang_costs_one_grace_period() {
    let states = explore::<World>(&Scope { calls: 3, seconds: 8, without: Without::Nothing });

    assert!(states.unwrap_or_else(|violation| panic!("{violation}")) > 1000);
}

#[test]
fn the_model_notices_each_missing_rule() {
    for (without, expected) in [
        (Without::AtomicDrain, "after it was drained"),
        (Without::ImmediateWithdrawal, "blocks the others"),
        (Without::Watchdog, "blocks the others"),
    ] {
        let violation = explore::<World>(&Scope { calls: 2, seconds: 4, without }).unwrap_err();

        assert!(violation.contains(expected), "{without:?}: {violation}");
    }
}

#[test]
fn an_event_loop_that_hangs_repeatedly_gets_its_second_grant() {
    let at = |seconds: u32| *START + seconds * SECOND;
    let mut delivery = Delivery::default();
    assert!(delivery.post(1, at(0)));
    assert_eq!(delivery.withdraw_overdue(at(2)), [1]);
    delivery.drained([], at(3));

    assert!(delivery.post(1, at(3)));
    assert_eq!(delivery.withdraw_overdue(at(6)), []);
    delivery.drained([1], at(6));

    // A prompt drain restores the usual grace period.
    assert!(delivery.post(2, at(6)));
    delivery.drained([2], at(6));
    assert!(delivery.post(3, at(6)));
    assert_eq!(delivery.withdraw_overdue(at(8)), [3]);
}

#[test]
fn a_long_hang_is_forgotten_after_a_minute() {
    let at = |seconds: u32| *START + seconds * SECOND;
    let mut delivery = Delivery::default();
    assert!(delivery.post(1, at(0)));
    assert_eq!(delivery.withdraw_overdue(at(2)), [1]);
    delivery.drained([], at(9));

    assert!(delivery.post(2, at(70)));

    assert_eq!(delivery.withdraw_overdue(at(72)), [2]);
}
