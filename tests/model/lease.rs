//! Model check of `src/lease/state.rs`: explores every interleaving in small models, with all rules
//! and with each rule disabled.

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

/// These take minutes: `LONG=1 cargo test --release model::lease -- --include-ignored`.
const LARGE_WORLDS: [Scope; 4] = [
    Scope { faults: 1, ..STOLEN },
    Scope { faults: 1, ..RENEWED },
    Scope { faults: 1, ..FOLLOWED },
    Scope { faults: 1, lasts: TTL, ..EXTENDED },
];

#[test]
#[ignore = "npm run test:checker"]
fn valid_lease_implies_holding_the_lock_in_every_interleaving() {
    let mut states = 0;
    let large = LARGE_WORLDS.iter().filter(|_| env::var_os("LONG").is_some());
    for scope in WORLDS.iter().chain(large) {
        let found =
            explore::explore::<World>(scope).unwrap_or_else(|fault| panic!("{scope:?}: {fault}"));
        println!("{found} states: {scope:?}");
        states += found;
    }
    println!("{states} states in all");
    assert!(states > 10_000, "only {states} states were explored");
}

#[test]
fn disabling_any_rule_violates_an_invariant() {
    for (without, scope, says) in [
        (Without::EarliestEnd, EXTENDED, "has a valid lease without the lock"),
        (Without::Finality, EXTENDED_IN_TROUBLE, "regains a lock that was reported as lost"),
        (Without::GivingBack, RENEWED_IN_TROUBLE, "leaves a lock behind after its lease ended"),
        (Without::OnceMore, EXTENDED, "loses a lock although every reply came in time"),
        (Without::LettingGo, RELEASED_TWICE, "has a valid lease without the lock"),
        (Without::NotOurs, RELEASED_TWICE, "sees a released lock reported as revoked"),
        (Without::Thefts, STOLEN, "has a valid lease without the lock"),
        (Without::Late, RELEASED_TWICE, "leaves a lock behind after its lease ended"),
        (Without::NeverShorter, RENEWED_LATE, "has a valid lease without the lock"),
    ] {
        let fault = explore::explore::<World>(&Scope { without, ..scope }).err();
        let is_found = fault.is_some_and(|fault| fault.contains(says));
        assert!(is_found, "disabling {without:?} violates no invariant");
    }
}
