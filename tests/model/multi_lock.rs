//! Goes through every order of events in small worlds with two locks, with the rules of `src/locker/acquire/multi/state.rs`
//! and without each of them.

use std::time::Duration;

use dist_lock::locker::acquire::multi::state::Rule;

use crate::support::explore;

#[path = "multi_lock/world.rs"]
mod world;

use world::{Move, Plan, Scope, Wants, Wish, Without, World};

const FIRST: Wish = Wish { wants: Wants::One(0), retries: None, limit: None };
const SECOND: Wish = Wish { wants: Wants::One(1), ..FIRST };
const BOTH: Wish = Wish { wants: Wants::Both, ..FIRST };
const IN_TURN: Wish = Wish { wants: Wants::InTurn, ..FIRST };
const TRIES_BOTH: Wish = Wish { retries: Some(0), ..BOTH };
const HASTY: Wish = Wish { limit: Some(Duration::from_millis(500)), ..BOTH };

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World::new(scope)
    }

    fn moves(&self, _: &Scope) -> Vec<Move> {
        self.moves()
    }

    fn go(&mut self, _: &Scope, next: Move) -> Result<(), String> {
        self.go(next)
    }

    fn is_over(&self) -> bool {
        self.is_over()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Abort(..) | Move::Fail(..) | Move::Lose(_))
    }
}

const fn plan(callers: &'static [Wish]) -> Plan {
    Plan { callers, hears: true }
}

const CALM: Scope =
    Scope { plans: &[], aborts: 0, failures: 0, losses: 0, without: Without::Nothing };

const OF_ONE_PROCESS: Scope = Scope { plans: &[plan(&[FIRST, BOTH])], ..CALM };
const OF_TWO: Scope = Scope { plans: &[plan(&[BOTH]), plan(&[BOTH])], ..CALM };
const WITH_A_DEADLINE: Scope = Scope { plans: &[plan(&[HASTY]), plan(&[FIRST])], ..CALM };
const POLLING: Scope =
    Scope { plans: &[Plan { callers: &[FIRST, BOTH], hears: false }, plan(&[FIRST])], ..CALM };
const AFTER_ANOTHER: Scope = Scope { plans: &[plan(&[BOTH, TRIES_BOTH])], aborts: 1, ..CALM };

const WORLDS: [Scope; 15] = [
    OF_ONE_PROCESS,
    OF_TWO,
    WITH_A_DEADLINE,
    POLLING,
    Scope { plans: &[plan(&[FIRST, BOTH, SECOND])], ..CALM },
    Scope { plans: &[plan(&[BOTH]), plan(&[FIRST, SECOND])], ..CALM },
    AFTER_ANOTHER,
    Scope { plans: &[plan(&[HASTY])], failures: 1, ..CALM },
    Scope { plans: &[plan(&[BOTH]), plan(&[FIRST])], failures: 1, ..CALM },
    Scope { plans: &[plan(&[FIRST, BOTH])], failures: 1, ..CALM },
    Scope { plans: &[plan(&[BOTH]), plan(&[IN_TURN])], ..CALM },
    Scope { plans: &[plan(&[IN_TURN]), plan(&[IN_TURN])], ..CALM },
    Scope { plans: &[plan(&[BOTH]), plan(&[SECOND])], losses: 1, ..CALM },
    Scope { plans: &[Plan { callers: &[FIRST, BOTH, SECOND], hears: false }], ..CALM },
    Scope { plans: &[Plan { callers: &[BOTH], hears: false }, plan(&[BOTH])], ..CALM },
];

#[test]
#[ignore = "npm run test:checker"]
fn in_every_order_of_events_callers_get_all_locks_or_none() {
    let mut states = 0;
    for scope in WORLDS {
        let began = std::time::Instant::now();
        let found =
            explore::explore::<World>(&scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states in {:?}: {scope:?}", began.elapsed());
        states += found;
    }
    assert!(states > 10_000, "{states} states are no test");
}

#[test]
fn without_any_of_the_rules_somebody_is_passed_or_held_up_or_told_what_is_not_so() {
    for (without, scope, says) in [
        (Without::Rule(Rule::Order), POLLING, "passes one that wants only lock 0"),
        (Without::Rule(Rule::EmptyHands), OF_TWO, "waits for 1 while it has 0"),
        (Without::Rule(Rule::Answer), WITH_A_DEADLINE, "is told that free locks are taken"),
        (Without::Undone, AFTER_ANOTHER, "is told that free locks are taken"),
        (Without::SendOrder, OF_ONE_PROCESS, "passes one that wants only lock 0"),
    ] {
        let fault = explore::explore::<World>(&Scope { without, ..scope }).err();
        let is_found = fault.as_ref().is_some_and(|fault| fault.contains(says));
        assert!(is_found, "{without:?} is missing, and that comes to {fault:?}");
    }
}
