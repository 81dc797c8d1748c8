//! Model check of multi-lock acquisition: explores every interleaving of events in small worlds
//! with two locks, with all rules of `src/locker/acquire/multi/state.rs` and again without each.

use std::time::Duration;

use dist_lock::locker::acquire::multi::state::Rule;

use crate::support::explore;

#[path = "multi_lock/world.rs"]
mod world;

use world::{Move, Options, Plan, Scope, Wants, Without, World};

const FIRST: Options = Options { wants: Wants::One(0), retries: None, timeout: None };
const SECOND: Options = Options { wants: Wants::One(1), ..FIRST };
const BOTH: Options = Options { wants: Wants::Both, ..FIRST };
const SEQUENTIAL: Options = Options { wants: Wants::Sequential, ..FIRST };
const TRIES_BOTH: Options = Options { retries: Some(0), ..BOTH };
const WITH_TIMEOUT: Options = Options { timeout: Some(Duration::from_millis(500)), ..BOTH };

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World::new(scope)
    }

    fn moves(&self, _: &Scope) -> Vec<Move> {
        self.moves()
    }

    fn apply(&mut self, _: &Scope, next: Move) -> Result<(), String> {
        self.apply(next)
    }

    fn is_final(&self) -> bool {
        self.is_finished()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Abort(..) | Move::Fail(..) | Move::LoseMessage(_))
    }
}

const fn plan(callers: &'static [Options]) -> Plan {
    Plan { callers, is_subscribed: true }
}

const NO_FAULTS: Scope =
    Scope { plans: &[], aborts: 0, failures: 0, losses: 0, without: Without::Nothing };

const ONE_PROCESS: Scope = Scope { plans: &[plan(&[FIRST, BOTH])], ..NO_FAULTS };
const TWO_PROCESSES: Scope = Scope { plans: &[plan(&[BOTH]), plan(&[BOTH])], ..NO_FAULTS };
const WITH_A_DEADLINE: Scope =
    Scope { plans: &[plan(&[WITH_TIMEOUT]), plan(&[FIRST])], ..NO_FAULTS };
const POLLING: Scope = Scope {
    plans: &[Plan { callers: &[FIRST, BOTH], is_subscribed: false }, plan(&[FIRST])],
    ..NO_FAULTS
};
const BESIDE_SINGLE_LOCKS: Scope =
    Scope { plans: &[plan(&[BOTH]), plan(&[FIRST, SECOND])], ..NO_FAULTS };
const AFTER_ANOTHER: Scope = Scope { plans: &[plan(&[BOTH, TRIES_BOTH])], aborts: 1, ..NO_FAULTS };

const WORLDS: [Scope; 15] = [
    ONE_PROCESS,
    TWO_PROCESSES,
    WITH_A_DEADLINE,
    POLLING,
    Scope { plans: &[plan(&[FIRST, BOTH, SECOND])], ..NO_FAULTS },
    BESIDE_SINGLE_LOCKS,
    AFTER_ANOTHER,
    Scope { plans: &[plan(&[WITH_TIMEOUT])], failures: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[BOTH]), plan(&[FIRST])], failures: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[FIRST, BOTH])], failures: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[BOTH]), plan(&[SEQUENTIAL])], ..NO_FAULTS },
    Scope { plans: &[plan(&[SEQUENTIAL]), plan(&[SEQUENTIAL])], ..NO_FAULTS },
    Scope { plans: &[plan(&[BOTH]), plan(&[SECOND])], losses: 1, ..NO_FAULTS },
    Scope { plans: &[Plan { callers: &[FIRST, BOTH, SECOND], is_subscribed: false }], ..NO_FAULTS },
    Scope { plans: &[Plan { callers: &[BOTH], is_subscribed: false }, plan(&[BOTH])], ..NO_FAULTS },
];

#[test]
#[ignore = "npm run test:checker"]
fn in_every_interleaving_callers_get_all_locks_or_none() {
    let mut states = 0;
    for scope in WORLDS {
        let began = std::time::Instant::now();
        let found =
            explore::explore::<World>(&scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states in {:?}: {scope:?}", began.elapsed());
        states += found;
    }
    assert!(states > 10_000, "{states} states are too few");
}

#[test]
fn disabling_any_rule_violates_an_invariant() {
    for (without, scope, expected) in [
        (Without::Rule(Rule::Order), POLLING, "overtakes a caller that wants only lock 0"),
        (Without::Rule(Rule::NoHoldAndWait), BESIDE_SINGLE_LOCKS, "while it holds"),
        (Without::Rule(Rule::BusyNeedsReply), WITH_A_DEADLINE, "gets busy for uncontended locks"),
        (Without::Rule(Rule::Restart), TWO_PROCESSES, "loses a tie-break and queues for lock 1"),
        (Without::AwaitRollback, AFTER_ANOTHER, "gets busy for uncontended locks"),
        (Without::SendOrder, ONE_PROCESS, "overtakes a caller that wants only lock 0"),
    ] {
        let fault = explore::explore::<World>(&Scope { without, ..scope }).err();
        let is_found = fault.as_ref().is_some_and(|fault| fault.contains(expected));
        assert!(is_found, "unexpected result without {without:?}: {fault:?}");
    }
}
