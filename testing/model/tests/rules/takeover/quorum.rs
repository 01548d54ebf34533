//! Three nodes whose successors already vote: P1, and the number of pauses.

use everlock_model::Release::Former;
use everlock_model::run::{breaks, explore};
use everlock_model::takeover::quorum::Successors::{Empty, OldCopy, OtherCluster, YoungCopy};
use everlock_model::takeover::quorum::{
    Config, GRANTS_AGAIN, NO_PAUSE, ONE_HOLDER, ONE_PAUSE, Rules, Successors,
};
use stateright::Checker as _;

fn to(successors: Successors) -> Config {
    Config { successors, ..Config::default() }
}

fn without(mut config: Config, rule: fn(&mut Rules) -> &mut bool) -> Config {
    *rule(&mut config.rules) = false;
    config
}

#[track_caller]
fn keeps(config: Config, promises: &[&'static str]) {
    let checker = explore(config, None);
    checker.assert_any_discovery(GRANTS_AGAIN);
    for promise in promises {
        checker.assert_no_discovery(promise);
    }
}

#[test]
fn successors_that_vote_are_guarded_and_not_rebuilt_from_each_other() {
    for config in [to(OtherCluster), to(OldCopy)] {
        keeps(Config { restarts: 1, ..config }, &[ONE_HOLDER]);
        breaks(Config { release: Former, ..config }, ONE_HOLDER);
        breaks(without(config, |it| &mut it.guards_early), ONE_HOLDER);
        breaks(without(config, |it| &mut it.outdates_peers), ONE_HOLDER);
    }
    breaks(without(to(OldCopy), |it| &mut it.guards_copy), ONE_HOLDER);
}

#[test]
fn a_name_that_moves_late_costs_no_second_pause() {
    keeps(to(OtherCluster), &[ONE_PAUSE]);
    keeps(to(OldCopy), &[ONE_PAUSE]);
    breaks(without(to(OtherCluster), |it| &mut it.spares_later), ONE_PAUSE);
}

#[test]
fn a_rolling_replacement_costs_no_pause_past_an_idle_client() {
    let config = Config { has_new_rivals: true, ..to(Empty) };
    keeps(config, &[ONE_HOLDER, NO_PAUSE]);
    keeps(Config { release: Former, ..config }, &[ONE_HOLDER, NO_PAUSE]);
    breaks(without(config, |it| &mut it.passes_same_cluster), NO_PAUSE);
}

#[test]
fn limit_a_new_client_is_the_first_on_successors_that_vote() {
    breaks(Config { has_new_rivals: true, ..to(OtherCluster) }, ONE_HOLDER);
}

#[test]
fn limit_a_copy_has_voted_for_less_than_the_stale_time() {
    breaks(to(YoungCopy), ONE_HOLDER);
}

/// A rebuild gives a generation whose planned wait is long enough, although its source lacks the lock.
#[test]
fn limit_two_successors_are_rebuilt_before_the_running_client_has_guarded_them() {
    breaks(Config { restarts: 2, ..to(OtherCluster) }, ONE_HOLDER);
}
