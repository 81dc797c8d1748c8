//! Tests of the checker itself: it must detect bugs that are injected into the backend.

use std::time::Duration;

use super::plan::Plan;
use super::simulate;
use crate::support::rng::Chance;
use crate::support::network::{Lie, Weather};

/// Asserts that some run with this bug violates one of these guarantees.
fn finds(lie: Lie, weather: Weather, promises: &[&str]) {
    let plan = |seed| {
        move |_: &mut Chance| Plan {
            lasts: Duration::from_secs(20 + seed),
            processes: 3,
            callers: 3,
            weather,
            crashes: false,
            trouble: false,
            version_2: false,
            has_queue: true,
            shares: matches!(lie, Lie::OnePermitMore),
            steals: matches!(lie, Lie::ThievesAreSilent),
            several: false,
            lie: Some(lie),
            speaks: false,
        }
    };
    let mut broken = (1..20).flat_map(|seed| simulate(seed, plan(seed)).broken);
    let is_meant = |words: String| promises.iter().any(|promise| words.contains(promise));
    assert!(broken.any(is_meant), "no violation of {promises:?} was detected");
}

#[test]
fn checker_detects_a_backend_that_grants_every_acquire() {
    finds(Lie::EverybodyHolds, Weather::FAIR, &["2: a valid lease holds the lock"]);
}

#[test]
fn checker_detects_tokens_that_do_not_increase() {
    finds(Lie::TokensStandStill, Weather::FAIR, &["4: "]);
}

#[test]
fn checker_detects_missing_heartbeats_when_messages_are_lost() {
    let lossy = Weather { lost_messages: 200, ..Weather::FAIR };

    finds(Lie::BeatsAreSwallowed, lossy, &["10: ", "8, 9: "]);
}

#[test]
fn checker_detects_waiters_that_lose_their_queue_position() {
    finds(Lie::BeatsLoseThePlace, Weather::FAIR, &["11: FIFO order"]);
}

#[test]
fn checker_detects_renewals_that_do_nothing() {
    finds(Lie::ExtendsDoNothing, Weather::FAIR, &["2: a valid lease holds the lock"]);
}

#[test]
fn checker_detects_cancelled_waiters_that_stay_in_the_queue() {
    finds(Lie::AbandonsDoNothing, Weather::FAIR, &["12: a failed call leaves nothing behind"]);
}

#[test]
fn checker_detects_a_release_by_a_non_holder() {
    finds(Lie::AnybodyReleases, Weather::FAIR, &["3: only the holder can release or extend"]);
}

#[test]
fn checker_detects_one_permit_too_many() {
    finds(Lie::OnePermitMore, Weather::FAIR, &["1: holders stay within the capacity"]);
}

#[test]
fn checker_detects_an_unreported_revocation() {
    finds(Lie::ThievesAreSilent, Weather::FAIR, &["6: a revocation is reported"]);
}
