//! A jump of the only server's clock: P1.

use everlock_model::Release::{Former, Present};
use everlock_model::clock::{Config, ONE_HOLDER, Rules};
use everlock_model::run::{breaks, explore};
use stateright::Checker as _;

fn jumping() -> Config {
    Config { jumps: 2, ..Config::default() }
}

/// The configuration is safe, and has two holders with 0.10.0, or without any one of these rules.
#[track_caller]
fn needs(config: Config, rules: &[fn(&mut Rules) -> &mut bool]) {
    explore(config, None).assert_properties();
    breaks(Config { releases: [Former; 2], ..config }, ONE_HOLDER);
    for rule in rules {
        let mut config = config;
        *rule(&mut config.rules) = false;
        breaks(config, ONE_HOLDER);
    }
}

#[test]
fn running_clients_outwait_the_leases_that_a_jump_has_ended() {
    needs(jumping(), &[|it| &mut it.holds_back, |it| &mut it.drops_first_grant]);
}

#[test]
fn they_complete_a_long_wait_that_a_jump_has_ended() {
    needs(Config { stale: Some(2), ..jumping() }, &[|it| &mut it.completes_wait]);
}

#[test]
fn they_count_no_reclaim_that_a_jump_has_allowed_too_early() {
    needs(Config { stale: Some(0), ..jumping() }, &[|it| &mut it.delays_reclaims]);
}

#[test]
fn a_mixed_fleet_is_safe_without_a_jump() {
    for stale in [Some(0), Some(2)] {
        let config = Config { releases: [Present, Former], stale, ..Config::default() };
        explore(config, None).assert_no_discovery(ONE_HOLDER);
    }
}

#[test]
fn limit_a_client_first_meets_the_server_after_the_jump() {
    breaks(Config { has_latecomers: true, ..jumping() }, ONE_HOLDER);
}

#[test]
fn limit_the_clock_jumps_ahead_and_back_between_two_answers() {
    breaks(Config { jumps_back: true, ..jumping() }, ONE_HOLDER);
}

#[test]
fn limit_the_former_release_ignores_the_jump() {
    breaks(Config { releases: [Present, Former], ..jumping() }, ONE_HOLDER);
}
