//! Goes through every order of events in small worlds, with the rules of `src/waiters/local_queue.rs` and without
//! each of them.

use std::env;
use std::time::Duration;

use dist_lock::waiters::local_queue::{LocalQueue, RequestKind, Rule};

use crate::support::explore;

#[path = "acquire/world.rs"]
mod world;

use world::Hears::{self, FromTheStart, Later, Never};
use world::{Move, Plan, Scope, Wish, Without, World};

const WAITS: Wish = Wish { retries: None, shares: false, lines_up: false };
const TRIES: Wish = Wish { retries: Some(0), ..WAITS };
const TRIES_TWICE: Wish = Wish { retries: Some(1), ..WAITS };
const LINES_UP: Wish = Wish { lines_up: true, ..WAITS };
const READS: Wish = Wish { shares: true, ..WAITS };
const LOOKS: Wish = Wish { retries: Some(0), ..READS };

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World::new(scope)
    }

    fn moves(&self, _: &Scope) -> Vec<Move> {
        self.moves()
    }

    fn go(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        self.go(scope, next)
    }

    fn is_over(&self) -> bool {
        self.is_over()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Abort(..) | Move::Break(..))
    }
}

const fn plan(callers: &'static [Wish], hears: Hears) -> Plan {
    Plan { callers, hears }
}

const CALM: Scope = Scope {
    plans: &[],
    aborts: 0,
    breaks: 0,
    losses: 0,
    stops: 0,
    lapses: 0,
    is_read: false,
    without: Without::Nothing,
};

/// The small ones come first: without a rule, the first fault is enough.
const WORLDS: [Scope; 18] = [
    Scope {
        plans: &[plan(&[WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        lapses: 1,
        ..CALM
    },
    Scope { plans: &[plan(&[WAITS, TRIES], FromTheStart)], ..CALM },
    Scope { plans: &[plan(&[TRIES], Never), plan(&[WAITS], FromTheStart)], ..CALM },
    Scope { plans: &[plan(&[WAITS], FromTheStart)], stops: 1, breaks: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], aborts: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, TRIES], Never)], breaks: 1, ..CALM },
    Scope { plans: &[plan(&[TRIES_TWICE, WAITS], Later)], ..CALM },
    Scope { plans: &[plan(&[WAITS, READS, WAITS], Never)], ..CALM },
    Scope { plans: &[plan(&[LINES_UP, TRIES, WAITS], Later)], ..CALM },
    Scope { plans: &[plan(&[WAITS, TRIES], Later)], aborts: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS], FromTheStart)], aborts: 1, breaks: 2, ..CALM },
    Scope {
        plans: &[plan(&[WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        losses: 2,
        ..CALM
    },
    Scope { plans: &[plan(&[WAITS, WAITS], FromTheStart), plan(&[WAITS], FromTheStart)], ..CALM },
    Scope { plans: &[plan(&[READS, WAITS, LOOKS], Later)], ..CALM },
    Scope { plans: &[plan(&[WAITS, TRIES], FromTheStart)], breaks: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS], Later), plan(&[WAITS], FromTheStart)], breaks: 1, ..CALM },
    Scope { plans: &[plan(&[TRIES, WAITS, TRIES], FromTheStart)], stops: 1, ..CALM },
    Scope { plans: &[plan(&[TRIES, LOOKS], FromTheStart)], breaks: 1, is_read: true, ..CALM },
];

/// A minute's work or more: `LONG=1 cargo test --release line::in_every_order -- --include-ignored`.
const LARGE_WORLDS: [Scope; 10] = [
    Scope {
        plans: &[plan(&[WAITS, WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        stops: 1,
        ..CALM
    },
    Scope { plans: &[plan(&[WAITS, TRIES], FromTheStart)], stops: 2, aborts: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, READS], FromTheStart)], stops: 2, ..CALM },
    Scope { plans: &[plan(&[WAITS, WAITS], Later), plan(&[WAITS], FromTheStart)], ..CALM },
    Scope { plans: &[plan(&[WAITS, TRIES], FromTheStart)], aborts: 1, breaks: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, READS, READS], Later), plan(&[WAITS], FromTheStart)], ..CALM },
    Scope { plans: &[plan(&[WAITS, WAITS], Later)], aborts: 1, breaks: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], ..CALM },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], breaks: 1, ..CALM },
    Scope { plans: &[plan(&[WAITS, TRIES_TWICE], FromTheStart)], stops: 1, ..CALM },
];

#[test]
#[ignore = "npm run test:checker"]
fn in_every_order_of_events_callers_are_served_in_theirs_and_told_the_truth() {
    let mut states = 0;
    let large = LARGE_WORLDS.iter().filter(|_| env::var_os("LONG").is_some());
    for scope in WORLDS.iter().chain(large) {
        let began = std::time::Instant::now();
        let found =
            explore::explore::<World>(scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states in {:?}: {scope:?}", began.elapsed());
        states += found;
    }
    assert!(states > 10_000, "{states} states are no test");
}

#[test]
#[ignore = "npm run test:checker"]
fn without_any_of_the_rules_somebody_is_passed_or_told_what_is_not_so() {
    for (without, says) in [
        (Without::Rule(Rule::Order), "passes"),
        (Without::Rule(Rule::OneForAll), "passes"),
        (Without::Rule(Rule::Failure), "asks a store in trouble"),
        (Without::Rule(Rule::Rollback), "is told that a free lock is taken"),
        (Without::Rule(Rule::QueueEntry), "passes"),
    ] {
        let faults = WORLDS
            .iter()
            .filter_map(|scope| explore::explore::<World>(&Scope { without, ..*scope }).err());
        let is_found = faults.into_iter().any(|fault| fault.contains(says));
        assert!(is_found, "nobody notices that {without:?} is missing");
    }
}

#[test]
fn who_gave_back_what_it_had_twice_is_waited_for_twice() {
    let mut line = LocalQueue::default();
    line.rollback_started(1);
    line.rollback_started(1);

    line.rollback_finished(1);
    assert!(!line.may_send(2, RequestKind::TryOnce));

    line.rollback_finished(1);
    assert!(line.may_send(2, RequestKind::TryOnce));
}

#[test]
fn who_waits_for_one_that_has_a_place_in_the_queue_is_woken_once_that_one_has_none() {
    let mut line = LocalQueue::default();
    line.queued(1);
    line.join(2, false, Duration::ZERO);
    assert!(line.has_queued_before(2) && line.woken().is_empty());

    line.unqueued(1);

    assert_eq!(line.woken(), [2]);
}
