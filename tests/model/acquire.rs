//! Model check of the acquire state machine and the local queue: explores every interleaving of
//! events in small worlds, with all rules of `src/waiters/local_queue.rs` and again without each.

use std::env;
use std::time::Duration;

use dist_lock::waiters::local_queue::{LocalQueue, RequestKind, Rule};

use crate::support::explore;

pub(super) mod status;
#[path = "acquire/world.rs"]
mod world;

use world::Subscription::{self, Denied, FromTheStart, Later, Never};
use world::{Move, Options, Plan, Scope, Without, World};

const WAITS: Options =
    Options { retries: None, is_shared: false, waits_for_subscription: false, polls_slowly: false };
const POLLS_SLOWLY: Options = Options { polls_slowly: true, ..WAITS };
const TRIES_ONCE: Options = Options { retries: Some(0), ..WAITS };
const TRIES_TWICE: Options = Options { retries: Some(1), ..WAITS };
const SUBSCRIBES_FIRST: Options = Options { waits_for_subscription: true, ..WAITS };
const READS: Options = Options { is_shared: true, ..WAITS };
const TRIES_READ: Options = Options { retries: Some(0), ..READS };

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World::new(scope)
    }

    fn moves(&self, _: &Scope) -> Vec<Move> {
        self.moves()
    }

    fn apply(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        self.apply(scope, next)
    }

    fn is_final(&self) -> bool {
        self.is_finished()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Abort(..) | Move::Break(..))
    }
}

const fn plan(callers: &'static [Options], subscription: Subscription) -> Plan {
    Plan { callers, subscription }
}

const NO_FAULTS: Scope = Scope {
    plans: &[],
    aborts: 0,
    breaks: 0,
    losses: 0,
    unsubscribes: 0,
    queue_losses: 0,
    has_permanent_reader: false,
    without: Without::Nothing,
};

/// Small worlds come first, because a run with a disabled rule stops at the first violation.
const WORLDS: [Scope; 24] = [
    Scope {
        plans: &[plan(&[WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        queue_losses: 1,
        ..NO_FAULTS
    },
    Scope { plans: &[plan(&[WAITS, TRIES_ONCE], FromTheStart)], ..NO_FAULTS },
    Scope { plans: &[plan(&[TRIES_ONCE], Never), plan(&[WAITS], FromTheStart)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS], FromTheStart)], unsubscribes: 1, breaks: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], aborts: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, TRIES_ONCE], Never)], breaks: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[TRIES_TWICE, WAITS], Later)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, READS, WAITS], Never)], ..NO_FAULTS },
    Scope { plans: &[plan(&[SUBSCRIBES_FIRST, TRIES_ONCE, WAITS], Later)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, TRIES_ONCE], Later)], aborts: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS], FromTheStart)], aborts: 1, breaks: 2, ..NO_FAULTS },
    Scope {
        plans: &[plan(&[WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        losses: 2,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[WAITS, WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        ..NO_FAULTS
    },
    Scope { plans: &[plan(&[READS, WAITS, TRIES_READ], Later)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, TRIES_ONCE], FromTheStart)], breaks: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS], Later), plan(&[WAITS], FromTheStart)], breaks: 1, ..NO_FAULTS },
    Scope {
        plans: &[plan(&[TRIES_ONCE, WAITS, TRIES_ONCE], FromTheStart)],
        unsubscribes: 1,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[TRIES_ONCE, TRIES_READ], FromTheStart)],
        breaks: 1,
        has_permanent_reader: true,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[POLLS_SLOWLY, POLLS_SLOWLY], Denied), plan(&[TRIES_ONCE], Denied)],
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[TRIES_ONCE, POLLS_SLOWLY, TRIES_ONCE], Denied)],
        aborts: 1,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[POLLS_SLOWLY], Denied), plan(&[TRIES_ONCE], Denied)],
        breaks: 1,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[POLLS_SLOWLY], Denied), plan(&[WAITS, WAITS], FromTheStart)],
        ..NO_FAULTS
    },
    Scope { plans: &[plan(&[TRIES_ONCE, POLLS_SLOWLY, WAITS], Later)], ..NO_FAULTS },
    Scope {
        plans: &[plan(&[POLLS_SLOWLY], Never), plan(&[WAITS, WAITS], FromTheStart)],
        aborts: 1,
        ..NO_FAULTS
    },
];

/// These take a minute or more: `LONG=1 cargo test --release model::acquire -- --include-ignored`.
const LARGE_WORLDS: [Scope; 10] = [
    Scope {
        plans: &[plan(&[WAITS, WAITS], FromTheStart), plan(&[WAITS], FromTheStart)],
        unsubscribes: 1,
        ..NO_FAULTS
    },
    Scope {
        plans: &[plan(&[WAITS, TRIES_ONCE], FromTheStart)],
        unsubscribes: 2,
        aborts: 1,
        ..NO_FAULTS
    },
    Scope { plans: &[plan(&[WAITS, READS], FromTheStart)], unsubscribes: 2, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, WAITS], Later), plan(&[WAITS], FromTheStart)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, TRIES_ONCE], FromTheStart)], aborts: 1, breaks: 1, ..NO_FAULTS },
    Scope {
        plans: &[plan(&[WAITS, READS, READS], Later), plan(&[WAITS], FromTheStart)],
        ..NO_FAULTS
    },
    Scope { plans: &[plan(&[WAITS, WAITS], Later)], aborts: 1, breaks: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, WAITS], Never)], breaks: 1, ..NO_FAULTS },
    Scope { plans: &[plan(&[WAITS, TRIES_TWICE], FromTheStart)], unsubscribes: 1, ..NO_FAULTS },
];

#[test]
#[ignore = "npm run test:checker"]
fn every_interleaving_keeps_fifo_order_and_returns_correct_results() {
    let mut states = 0;
    let large = LARGE_WORLDS.iter().filter(|_| env::var_os("LONG").is_some());
    for scope in WORLDS.iter().chain(large) {
        let began = std::time::Instant::now();
        let found =
            explore::explore::<World>(scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states in {:?}: {scope:?}", began.elapsed());
        states += found;
    }
    assert!(states > 10_000, "{states} states are too few");
}

#[test]
#[ignore = "npm run test:checker"]
fn disabling_any_rule_violates_an_invariant() {
    for (without, expected) in [
        (Without::Rule(Rule::Order), "overtakes"),
        (Without::Rule(Rule::OneForAll), "overtakes"),
        (Without::Rule(Rule::Failure), "sends to a failing backend"),
        (Without::Rule(Rule::Rollback), "gets busy for an uncontended lock"),
        (Without::Rule(Rule::QueueEntry), "overtakes"),
    ] {
        let faults = WORLDS
            .iter()
            .filter_map(|scope| explore::explore::<World>(&Scope { without, ..*scope }).err());
        let is_found = faults.into_iter().any(|fault| fault.contains(expected));
        assert!(is_found, "no violation found without {without:?}");
    }
}

#[test]
fn later_calls_wait_for_every_rollback_of_an_earlier_call() {
    let mut local = LocalQueue::default();
    local.rollback_started(1);
    local.rollback_started(1);

    local.rollback_finished(1);
    assert!(!local.may_send(2, RequestKind::TryOnce));

    local.rollback_finished(1);
    assert!(local.may_send(2, RequestKind::TryOnce));
}

#[test]
fn removing_a_queue_entry_wakes_the_call_behind_it() {
    let mut local = LocalQueue::default();
    local.queued(1);
    local.join(2, false, Duration::ZERO);
    assert!(local.has_queued_before(2) && local.woken().is_empty());

    local.unqueued(1);

    assert_eq!(local.woken(), [2]);
}
