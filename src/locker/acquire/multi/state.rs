//! One call that wants several locks at once, or none of them: when it asks, which lock it waits for, what
//! it gives back, and what it is told. `tests/model/multi_lock.rs` goes through every order of events with these
//! [rules](Rule), and again without each of them.
//!
//! While one of them is taken, the caller waits in the queue for that one, like anybody else, and
//! holds nothing meanwhile. Once it is handed that one, it tries again to get all; if another is
//! taken then, the first goes to the next waiter. So nobody waits while it holds a lock, and two
//! callers that want the same locks never wait for each other.
//!
//! **The first of the locks decides.** Callers that were handed one lock each would go on to exchange them, with
//! nobody getting all. So the locks have an order, the same for all callers. Who has an earlier lock than the one that is
//! taken tries a few times more before it gives that back; the others give way at once, and all come to wait for the
//! first.
//!
//! **A caller that wants several locks at once has no priority.** Where each release hands the lock
//! on, two contended locks are never both free. To limit the wait, one lock would have to be kept
//! free while the other is taken, blocking others though nobody uses it. So we document that there
//! is no limit, and `inTurn`, which keeps the locks it has, gets each in its turn.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::locker::acquire::schedule::Schedule;
use crate::locker::acquire::state::{End, told};
use crate::retry::{MIN_REPLY_TIMEOUT, RetryBudget};

/// How often a caller that has failed looks whether it may ask again.
const LOOK: Duration = Duration::from_millis(10);

/// How often a caller tries again while it has an earlier lock than the one that is taken: others that have that one,
/// and not this, give way meanwhile.
const MORE_TRIES: u32 = 4;

/// Bounds for the pause before each of these, which is as long as an answer takes.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(10);

/// What keeps callers of several locks from harming others, and one another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rule {
    /// It asks for nothing while an earlier caller of its process is in line for one of the locks.
    Order,
    /// While it waits for one lock, it has none of the others.
    EmptyHands,
    /// "Taken" needs an answer, here, too.
    Answer,
}

/// What a call knows of one of its locks.
#[derive(Debug, Clone, Copy)]
pub struct Sight {
    /// It may have this lock, or a place in its queue.
    pub may_be_ours: bool,
    /// No earlier caller of its process is in line for it.
    pub may_ask: bool,
}

/// What a call does next. Locks are named by their index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// It asks for all in one step, once that is done which it gives back: or it would be told that its own
    /// lock is taken.
    Ask,
    /// It gives back what it may have of this lock.
    GiveBack(usize),
    /// It waits for this lock, like anybody who wants no other.
    WaitFor(usize),
    /// It does nothing until then.
    Pause(Instant),
    /// It ends without the locks.
    End(End),
}

/// One call that wants several locks at once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Several {
    schedule: Schedule,
    patience: RetryBudget,
    doing: Doing,
    /// The lock that it has because it waited for it, and how often it tries again before it gives that back.
    handed: Option<(usize, u32)>,
    /// Since when its question for all has had no answer.
    asked: Option<Instant>,
    /// Whether the store has said that some are taken.
    is_taken: bool,
    /// The rule that is left out, to show what it is there for.
    without: Option<Rule>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Doing {
    /// It asks for all, unless somebody comes first.
    Tries,
    /// One of them is taken.
    Waits(usize),
    /// It tries again then.
    Pauses(Instant),
    Ends(End),
}

impl Several {
    /// A call that tries and ends as `schedule` says, and bears trouble for as long as `patience`.
    pub fn new(schedule: Schedule, patience: Duration) -> Self {
        let patience = RetryBudget::new(patience);
        Several {
            schedule,
            patience,
            doing: Doing::Tries,
            handed: None,
            asked: None,
            is_taken: false,
            without: None,
        }
    }

    /// The same call, for which one rule does not hold.
    pub fn without(self, without: Option<Rule>) -> Self {
        Several { without, ..self }
    }

    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// What it does now. `locks` are in the order that all callers give them.
    pub fn next(&mut self, locks: &[Sight], now: Instant) -> Next {
        if matches!(self.doing, Doing::Pauses(until) if until <= now) {
            self.doing = Doing::Tries;
        }
        let is_behind = |lock: &Sight| !lock.may_be_ours && !lock.may_ask;
        if self.doing == Doing::Tries
            && let Some(number) = locks.iter().position(is_behind)
            && self.keeps(Rule::Order)
        {
            self.doing = self.without_lock(number, Duration::ZERO, now);
        }
        // An earlier release may have failed together with its question, and be tried again: the store would say that
        // the lock is taken.
        let left = self.patience.remaining(now);
        let may_be_told_wrong = self.patience.failure().is_some()
            && !left.is_zero()
            && locks.iter().any(|lock| !lock.may_ask);
        match &self.doing {
            Doing::Tries if may_be_told_wrong => Next::Pause(now + LOOK.min(left)),
            Doing::Tries => {
                self.asked.get_or_insert(now);
                Next::Ask
            }
            Doing::Waits(taken) => {
                // One that was handed over, or what attempts without an answer may have got.
                let mut others = (0..locks.len()).filter(|number| number != taken);
                let held = others.find(|number| locks[*number].may_be_ours);
                held.filter(|_| self.keeps(Rule::EmptyHands))
                    .map_or(Next::WaitFor(*taken), Next::GiveBack)
            }
            Doing::Pauses(until) => Next::Pause(*until),
            Doing::Ends(end) => Next::End(end.clone()),
        }
    }

    /// It has the lock with this number, for which it waited, and which is worth nothing without the others.
    /// `was_taken`: the store has said meanwhile that others had it.
    pub fn handed(&mut self, number: usize, was_taken: bool) {
        self.patience.reset();
        self.is_taken |= was_taken;
        (self.asked, self.doing) = (None, Doing::Tries);
        self.handed = Some((number, MORE_TRIES));
    }

    /// It was told that this lock is taken.
    pub fn refused(&mut self, number: usize, now: Instant) {
        self.patience.reset();
        let took = now - self.asked.take().unwrap_or(now);
        self.is_taken = true;
        self.doing = match self.schedule.waits() {
            true => self.without_lock(number, took, now),
            false => Doing::Ends(End::Taken),
        };
    }

    /// What it does while it cannot have this lock. `took`: how long it took to hear that.
    fn without_lock(&mut self, number: usize, took: Duration, now: Instant) -> Doing {
        match &mut self.handed {
            Some((handed, tries)) if *handed < number && *tries > 0 => {
                *tries -= 1;
                Doing::Pauses(now + took.clamp(SHORTEST_PAUSE, LONGEST_PAUSE))
            }
            _ => Doing::Waits(number),
        }
    }

    /// Its question for all has failed.
    pub fn failed(&mut self, error: Error, now: Instant, jitter: f64) {
        self.doing = match self.patience.record(error, self.asked.unwrap_or(now), now) {
            Ok(()) => {
                Doing::Pauses(now + self.patience.next_delay(now, self.schedule.deadline(), jitter))
            }
            Err(error) => Doing::Ends(End::Failed(error)),
        };
    }

    /// Its time is over. `trouble`: what keeps the store from granting locks, if anything does.
    pub fn time_is_over(&mut self, trouble: Option<Error>, now: Instant) {
        let is_silent = self.asked.is_some_and(|asked| now - asked >= MIN_REPLY_TIMEOUT);
        let is_taken = (self.is_taken && !is_silent) || !self.keeps(Rule::Answer);
        let trouble = self.patience.error().or(trouble);
        self.doing = Doing::Ends(told(trouble, is_taken, now - self.schedule.started()));
    }

    /// Whether the store has said that some are taken. That counts while it waits for one, too.
    pub fn is_taken(&self) -> bool {
        self.is_taken
    }

    /// When it tries, and when it ends.
    pub fn schedule(&self) -> &Schedule {
        &self.schedule
    }
}
