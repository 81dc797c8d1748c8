//! The witness of the simulation finds out what is broken: it is shown stores that lie.

use std::time::Duration;

use super::plan::Plan;
use super::simulate;
use crate::support::rng::Chance;
use crate::support::network::{Lie, Weather};

/// Some run in which the store tells this lie breaks one of these promises.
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
    assert!(broken.any(is_meant), "nobody notices that {promises:?} is broken");
}

#[test]
fn the_witness_finds_a_store_that_grants_to_everybody() {
    finds(Lie::EverybodyHolds, Weather::FAIR, &["2: who says held has it"]);
}

#[test]
fn the_witness_finds_tokens_that_stand_still() {
    finds(Lie::TokensStandStill, Weather::FAIR, &["4: "]);
}

#[test]
fn the_witness_finds_that_nobody_beats_when_messages_get_lost() {
    let lossy = Weather { lost_messages: 200, ..Weather::FAIR };

    finds(Lie::BeatsAreSwallowed, lossy, &["10: ", "8, 9: "]);
}

#[test]
fn the_witness_finds_waiters_that_lose_their_place() {
    finds(Lie::BeatsLoseThePlace, Weather::FAIR, &["11: order of arrival"]);
}

#[test]
fn the_witness_finds_renewals_that_do_nothing() {
    finds(Lie::ExtendsDoNothing, Weather::FAIR, &["2: who says held has it"]);
}

#[test]
fn the_witness_finds_waiters_that_never_leave() {
    finds(Lie::AbandonsDoNothing, Weather::FAIR, &["12: who gave up leaves nothing"]);
}

#[test]
fn the_witness_finds_a_store_in_which_anybody_releases() {
    finds(Lie::AnybodyReleases, Weather::FAIR, &["3: only one's own"]);
}

#[test]
fn the_witness_finds_a_permit_too_many() {
    finds(Lie::OnePermitMore, Weather::FAIR, &["1: so many hold it"]);
}

#[test]
fn the_witness_finds_that_nobody_is_told_of_a_theft() {
    finds(Lie::ThievesAreSilent, Weather::FAIR, &["6: who was stolen from is told"]);
}
