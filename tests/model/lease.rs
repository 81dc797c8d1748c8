//! Goes through every order of events in small worlds, with the rules of `src/lease/state.rs` and without
//! each of them.

use std::env;
use std::time::Duration;

use crate::support::explore;

#[path = "lease/world.rs"]
mod world;

use world::{Move, Plan, Scope, TTL, Without, World};

impl explore::World for World {
    type Scope = Scope;
    type Move = Move;

    fn begin(scope: &Scope) -> Self {
        World::new(scope)
    }

    fn moves(&self, scope: &Scope) -> Vec<Move> {
        self.moves(scope)
    }

    fn go(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        self.go(scope, next)
    }

    fn is_over(&self) -> bool {
        self.is_over()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Break(..) | Move::Refuse(..) | Move::Pause(_))
    }
}

const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(18);

const HOLDS: Plan = Plan { steals: false, renews: false, extensions: &[], releases: 0 };
const STEALS: Plan = Plan { steals: true, ..HOLDS };

const CALM: Scope =
    Scope { plans: &[], faults: 0, pauses: 0, tick: SHORT, lasts: TTL, without: Without::Nothing };
const SOON: Duration = Duration::from_secs(4);

const EXTENDED: Scope =
    Scope { plans: &[Plan { extensions: &[SHORT, LONG], ..HOLDS }], lasts: SOON, ..CALM };
const EXTENDED_IN_TROUBLE: Scope =
    Scope { plans: &[Plan { extensions: &[LONG], ..HOLDS }], faults: 1, ..CALM };
const SHORTENED_IN_TROUBLE: Scope =
    Scope { plans: &[Plan { extensions: &[SHORT], ..HOLDS }], faults: 1, ..CALM };
const RENEWED: Scope =
    Scope { plans: &[Plan { renews: true, extensions: &[SHORT], ..HOLDS }], lasts: SOON, ..CALM };
const RENEWED_IN_TROUBLE: Scope =
    Scope { plans: &[Plan { renews: true, ..HOLDS }], faults: 1, pauses: 1, ..CALM };
const RENEWED_LATE: Scope = Scope {
    plans: &[Plan { renews: true, extensions: &[LONG], ..HOLDS }],
    faults: 1,
    lasts: Duration::from_secs(7),
    ..CALM
};
const RELEASED_TWICE: Scope =
    Scope { plans: &[Plan { releases: 1, ..HOLDS }], faults: 2, lasts: SOON, ..CALM };
const FOLLOWED: Scope = Scope { plans: &[HOLDS, HOLDS], pauses: 1, ..CALM };
const STOLEN: Scope =
    Scope { plans: &[Plan { renews: true, ..HOLDS }, STEALS], lasts: SOON, ..CALM };

const WORLDS: [Scope; 9] = [
    EXTENDED,
    EXTENDED_IN_TROUBLE,
    SHORTENED_IN_TROUBLE,
    RENEWED,
    RENEWED_IN_TROUBLE,
    RENEWED_LATE,
    RELEASED_TWICE,
    FOLLOWED,
    STOLEN,
];

/// Some minutes' work: `LONG=1 cargo test --release hold::in_every_order -- --include-ignored`.
const LARGE_WORLDS: [Scope; 4] = [
    Scope { faults: 1, ..STOLEN },
    Scope { faults: 1, ..RENEWED },
    Scope { faults: 1, ..FOLLOWED },
    Scope { faults: 1, lasts: TTL, ..EXTENDED },
];

#[test]
#[ignore = "npm run test:checker"]
fn in_every_order_of_events_who_believes_in_a_lock_has_it() {
    let mut states = 0;
    let large = LARGE_WORLDS.iter().filter(|_| env::var_os("LONG").is_some());
    for scope in WORLDS.iter().chain(large) {
        let found =
            explore::explore::<World>(scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states: {scope:?}");
        states += found;
    }
    println!("{states} states in all");
    assert!(states > 10_000, "{states} states are no test");
}

#[test]
fn without_any_of_the_rules_somebody_believes_or_is_told_what_is_not_so() {
    for (without, scope, says) in [
        (Without::EarliestEnd, EXTENDED, "believes in a lock that it does not have"),
        (Without::Finality, EXTENDED_IN_TROUBLE, "has a lock back that was said to be lost"),
        (Without::GivingBack, RENEWED_IN_TROUBLE, "leaves a lock in which it does not believe"),
        (Without::OnceMore, EXTENDED, "loses a lock though it was answered in time"),
        (Without::LettingGo, RELEASED_TWICE, "believes in a lock that it does not have"),
        (Without::NotOurs, RELEASED_TWICE, "is told that it lost the lock that it released"),
        (Without::Thefts, STOLEN, "believes in a lock that it does not have"),
        (Without::Late, RELEASED_TWICE, "leaves a lock in which it does not believe"),
        (Without::NeverShorter, RENEWED_LATE, "believes in a lock that it does not have"),
    ] {
        let fault = explore::explore::<World>(&Scope { without, ..scope }).err();
        let is_found = fault.is_some_and(|fault| fault.contains(says));
        assert!(is_found, "nobody notices that {without:?} is missing");
    }
}
