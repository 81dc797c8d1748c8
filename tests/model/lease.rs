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

    fn apply(&mut self, scope: &Scope, next: Move) -> Result<(), String> {
        self.apply(scope, next)
    }

    fn is_final(&self) -> bool {
        self.is_final()
    }

    fn is_fault(next: Move) -> bool {
        matches!(next, Move::Break(..) | Move::Refuse(..) | Move::Pause(_) | Move::Stall(_))
    }
}

const SHORT: Duration = Duration::from_secs(3);
const LONG: Duration = Duration::from_secs(18);

const HOLDS: Plan = Plan {
    steals: false,
    renews: false,
    is_scoped: true,
    extensions: &[],
    releases: 0,
    min_hold: Duration::ZERO,
    max_stall: None,
};
const STEALS: Plan = Plan { steals: true, ..HOLDS };

const NO_FAULTS: Scope = Scope {
    plans: &[],
    faults: 0,
    pauses: 0,
    tick: SHORT,
    duration: TTL,
    without: Without::Nothing,
};
const SHORT_RUN: Duration = Duration::from_secs(4);

const EXTENDED: Scope = Scope {
    plans: &[Plan { extensions: &[SHORT, LONG], ..HOLDS }],
    duration: SHORT_RUN,
    ..NO_FAULTS
};
const PASSED_ON: Scope =
    Scope { plans: &[Plan { is_scoped: false, extensions: &[SHORT, LONG], ..HOLDS }], ..EXTENDED };
const EXTENDED_WITH_FAULTS: Scope =
    Scope { plans: &[Plan { extensions: &[LONG], ..HOLDS }], faults: 1, ..NO_FAULTS };
const SHORTENED_WITH_FAULTS: Scope =
    Scope { plans: &[Plan { extensions: &[SHORT], ..HOLDS }], faults: 1, ..NO_FAULTS };
const RENEWED: Scope = Scope {
    plans: &[Plan { renews: true, extensions: &[SHORT], ..HOLDS }],
    duration: SHORT_RUN,
    ..NO_FAULTS
};
const RENEWED_WITH_FAULTS: Scope =
    Scope { plans: &[Plan { renews: true, ..HOLDS }], faults: 1, pauses: 1, ..NO_FAULTS };
const RENEWED_LATE: Scope = Scope {
    plans: &[Plan { renews: true, extensions: &[LONG], ..HOLDS }],
    faults: 1,
    duration: Duration::from_secs(7),
    ..NO_FAULTS
};
const RELEASED_TWICE: Scope =
    Scope { plans: &[Plan { releases: 1, ..HOLDS }], faults: 2, duration: SHORT_RUN, ..NO_FAULTS };
const FOLLOWED: Scope = Scope { plans: &[HOLDS, HOLDS], pauses: 1, ..NO_FAULTS };
const STOLEN: Scope =
    Scope { plans: &[Plan { renews: true, ..HOLDS }, STEALS], duration: SHORT_RUN, ..NO_FAULTS };

const LONG_MIN_HOLD: Duration = Duration::from_secs(12);
const HAS_MIN_HOLD: Plan = Plan { min_hold: Duration::from_secs(6), ..HOLDS };
const RELEASED_EARLY: Scope = Scope {
    plans: &[Plan { releases: 1, ..HAS_MIN_HOLD }],
    faults: 1,
    duration: SHORT_RUN,
    ..NO_FAULTS
};
const SHORTENED_BELOW_MIN_HOLD: Scope = Scope {
    plans: &[Plan { extensions: &[SHORT], ..HAS_MIN_HOLD }],
    faults: 1,
    duration: Duration::from_secs(7),
    ..NO_FAULTS
};
const RENEWED_WITH_MIN_HOLD: Scope = Scope {
    plans: &[Plan { renews: true, ..HAS_MIN_HOLD }],
    faults: 1,
    duration: SHORT_RUN,
    ..NO_FAULTS
};
const MIN_HOLD_ABOVE_TTL: Scope = Scope {
    plans: &[Plan { min_hold: LONG_MIN_HOLD, ..HOLDS }],
    faults: 1,
    duration: LONG_MIN_HOLD,
    ..NO_FAULTS
};

const MAY_STALL: Plan = Plan { renews: true, max_stall: Some(Duration::from_secs(2)), ..HOLDS };
const STALLED: Scope = Scope { plans: &[MAY_STALL], ..NO_FAULTS };
const STALLED_WITH_FAULTS: Scope = Scope { faults: 1, ..STALLED };
const STALLED_WITH_MIN_HOLD: Scope = Scope {
    plans: &[Plan { min_hold: LONG_MIN_HOLD, ..MAY_STALL }],
    duration: LONG_MIN_HOLD,
    ..NO_FAULTS
};

const WORLDS: [Scope; 17] = [
    EXTENDED,
    PASSED_ON,
    EXTENDED_WITH_FAULTS,
    SHORTENED_WITH_FAULTS,
    RENEWED,
    RENEWED_WITH_FAULTS,
    RENEWED_LATE,
    RELEASED_TWICE,
    FOLLOWED,
    STOLEN,
    RELEASED_EARLY,
    SHORTENED_BELOW_MIN_HOLD,
    RENEWED_WITH_MIN_HOLD,
    MIN_HOLD_ABOVE_TTL,
    STALLED,
    STALLED_WITH_FAULTS,
    STALLED_WITH_MIN_HOLD,
];

/// These take minutes: `LONG=1 cargo test --release model::lease -- --include-ignored`.
const LARGE_WORLDS: [Scope; 4] = [
    Scope { faults: 1, ..STOLEN },
    Scope { faults: 1, ..RENEWED },
    Scope { faults: 1, ..FOLLOWED },
    Scope { faults: 1, duration: TTL, ..EXTENDED },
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
    for (without, scope, expected) in [
        (Without::EarliestEnd, EXTENDED, "has a valid lease without the lock"),
        (Without::Finality, EXTENDED_WITH_FAULTS, "regains a lock that was reported as lost"),
        (Without::Rollback, RENEWED_WITH_FAULTS, "leaves a lock behind after its lease ended"),
        (Without::Resend, EXTENDED, "loses a lock although every reply came in time"),
        (Without::EarlyInvalidation, RELEASED_TWICE, "has a valid lease without the lock"),
        (Without::ReleaseInFlight, RELEASED_TWICE, "sees a released lock reported as revoked"),
        (Without::EarlyRevocation, STOLEN, "has a valid lease without the lock"),
        (Without::LateCleanup, RELEASED_TWICE, "leaves a lock behind after its lease ended"),
        (Without::NeverShorter, RENEWED_LATE, "has a valid lease without the lock"),
        (Without::PassedId, PASSED_ON, "may undo another process's extension"),
        (Without::MinHoldOnAcquire, MIN_HOLD_ABOVE_TTL, "frees the lock too early"),
        (Without::MinHoldOnUpdate, SHORTENED_BELOW_MIN_HOLD, "frees the lock too early"),
        (Without::MinHoldOnRelease, RELEASED_EARLY, "frees the lock too early"),
        (Without::MinHoldOnRollback, RELEASED_EARLY, "frees the lock too early"),
        (Without::MinHoldInLease, MIN_HOLD_ABOVE_TTL, "loses a lock although every reply came"),
        (Without::StallPause, STALLED, "renews the lock during a stall"),
        (Without::StallResume, STALLED, "loses a lock although every reply came in time"),
        (Without::StallFinality, STALLED, "renews a lease that expired during a stall"),
    ] {
        let fault = explore::explore::<World>(&Scope { without, ..scope }).err();
        let is_found = fault.is_some_and(|fault| fault.contains(expected));
        assert!(is_found, "disabling {without:?} violates no invariant");
    }
}
