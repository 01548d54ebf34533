//! Extensions by name that fill free nodes.

use everlock_model::copy_retries::{Config, NO_GAP, Rules};

#[track_caller]
fn breaks(states_validity: bool, change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { states_validity, rules }, NO_GAP);
}

#[test]
fn a_request_without_a_validity_restores_an_expired_lock() {
    breaks(false, |rules| rules.needs_validity = false);
}

#[test]
fn a_late_response_hides_that_the_lock_had_expired() {
    breaks(true, |rules| rules.in_time = false);
}

#[test]
fn the_permit_of_a_failed_attempt_displaces_the_granted_one() {
    breaks(true, |rules| rules.possible_permits = false);
}

#[test]
fn a_blocked_node_hides_the_granted_permit() {
    breaks(true, |rules| rules.quorum_shows = false);
}
