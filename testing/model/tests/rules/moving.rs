//! Moves to other nodes.

use everlock_model::moving::{Config, KEEPS_COPY, ONE_HOLDER, ONE_TARGET, Rules};

#[track_caller]
fn breaks(promise: &'static str, second_target: usize, change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { second_target, rules }, promise);
}

#[test]
fn a_quorum_must_be_retired_before_the_copy() {
    breaks(ONE_HOLDER, 0, |rules| rules.retires_quorum = false);
}

#[test]
fn a_decided_move_must_not_be_copied_again() {
    breaks(ONE_HOLDER, 0, |rules| rules.keeps_decision = false);
}

#[test]
fn the_decision_must_be_on_a_quorum() {
    breaks(ONE_TARGET, 1, |rules| rules.decides_on_quorum = false);
}

#[test]
fn a_target_that_has_lost_its_copy_must_wait() {
    breaks(ONE_HOLDER, 0, |rules| rules.binds_server = false);
}

#[test]
fn old_nodes_must_pass_their_wait_on() {
    breaks(ONE_HOLDER, 0, |rules| rules.passes_wait = false);
}

#[test]
fn a_run_that_another_one_has_overtaken_must_not_decide() {
    breaks(KEEPS_COPY, 0, |rules| rules.compares_run = false);
}

#[test]
fn a_run_must_claim_its_target_again_before_it_overrules_another_one() {
    breaks(KEEPS_COPY, 0, |rules| rules.claims_again = false);
}
