//! One owner whose requests pass through clients with different clocks.

use everlock_model::steps::{Config, KEPT, Rules};

#[track_caller]
fn breaks(change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules }, KEPT);
}

#[test]
fn the_number_of_an_acquire_must_not_be_below_its_token() {
    breaks(|rules| rules.number_follows_token = false);
}

#[test]
fn nodes_must_record_the_number_of_an_extension() {
    breaks(|rules| rules.extension_is_recorded = false);
}

#[test]
fn an_extension_must_not_end_with_a_lower_number_than_the_lock_has() {
    breaks(|rules| rules.extension_catches_up = false);
}

#[test]
fn nodes_must_record_the_number_of_a_release() {
    breaks(|rules| rules.release_is_recorded = false);
}

#[test]
fn a_release_with_a_higher_number_must_go_to_all_nodes() {
    breaks(|rules| rules.release_repeats_everywhere = false);
}

#[test]
fn a_release_without_a_response_must_name_its_step() {
    breaks(|rules| rules.release_names_step = false);
}

#[test]
fn a_quorum_must_record_a_step_that_one_node_has_shown() {
    breaks(|rules| rules.shown_step_is_recorded = false);
}
