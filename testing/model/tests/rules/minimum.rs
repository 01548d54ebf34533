//! Minimum holds.

use everlock_model::minimum::{BOUNDED, Config, ENDS, Rules, STAYS};

#[track_caller]
fn breaks(promise: &'static str, minimum: u8, change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { minimum, rules }, promise);
}

#[test]
fn the_key_must_cover_the_minimum_from_the_start() {
    breaks(STAYS, 5, |rules| rules.covers_minimum = false);
}

#[test]
fn a_release_must_shorten_the_lease_to_the_minimum() {
    breaks(ENDS, 2, |rules| rules.shortens = false);
}

#[test]
fn a_late_release_must_not_lengthen_the_hold() {
    breaks(BOUNDED, 5, |rules| rules.never_lengthens = false);
}

#[test]
fn a_rebuild_must_take_a_finished_job_for_its_owner() {
    breaks(STAYS, 5, |rules| rules.same_owner = false);
}
