//! FIFO: P5.

use everlock_model::tickets::{Config, IN_TURN};

#[track_caller]
fn breaks(change: impl FnOnce(&mut Config)) {
    let mut config = Config { expiries: 0, attempts: 0, ..Config::default() };
    change(&mut config);
    super::breaks(config, IN_TURN);
}

#[test]
fn a_ticket_must_be_higher_than_all_before_it() {
    breaks(|config| config.rules.greater = false);
}

#[test]
fn a_ticket_that_no_quorum_accepted_overtakes_others() {
    breaks(|config| config.rules.quorum_accepts = false);
}

#[test]
fn a_node_that_grants_the_lock_to_any_ticket_breaks_the_order() {
    breaks(|config| config.rules.lowest_first = false);
}

#[test]
fn a_ticket_that_is_removed_by_an_attempt_loses_its_place() {
    breaks(|config| config.rules.taking_keeps_ticket = false);
}

#[test]
fn a_node_that_forgets_the_highest_ticket_breaks_the_order() {
    breaks(|config| {
        config.rules.floor_stays = false;
        config.expiries = 1;
        config.attempts = 1;
    });
}

#[test]
fn a_node_that_lost_its_data_breaks_the_order() {
    breaks(|config| {
        config.rules.above_base = false;
        config.attempts = 1;
        config.lost_data = true;
    });
}

#[test]
fn replies_to_different_attempts_must_not_count_together() {
    breaks(|config| {
        config.rules.same_attempt = false;
        config.expiries = 1;
        config.attempts = 1;
    });
}

/// A limit of P5: see `docs/internals/protocol.md`.
#[test]
fn a_waiter_that_changes_its_quorum_can_be_overtaken() {
    breaks(|config| {
        config.expiries = 1;
        config.moving = true;
    });
}
