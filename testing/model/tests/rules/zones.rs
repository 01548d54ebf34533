//! An event that replaces several servers at once: P1 and P2.

use everlock_model::run::{breaks, explore};
use everlock_model::zones::{Config, ONE_HOLDER, Rules, TOKENS_RISE, WAIT};
use stateright::Checker as _;

/// The most that the short wait allows beside stale DNS.
fn stale_dns() -> Config {
    Config { stale: WAIT / 2, lease: WAIT / 2, ..Config::default() }
}

/// The stale time exceeds half of the recovery wait, and a lease may take all of that wait.
fn long_wait() -> Config {
    Config { stale: WAIT / 2 + 1, stale_time: WAIT / 2 + 1, ..Config::default() }
}

/// DNS stops answering at the end of the stale time, and a client goes on with its previous answer.
fn previous_answer() -> Config {
    Config { answer_age: WAIT / 2, ..Config::default() }
}

fn without(mut config: Config, rule: fn(&mut Rules) -> &mut bool) -> Config {
    *rule(&mut config.rules) = false;
    config
}

#[test]
fn a_cut_gives_no_second_holder_and_no_lower_token() {
    explore(Config::default(), None).assert_properties();
    explore(stale_dns(), None).assert_properties();
}

#[test]
fn the_long_wait_covers_each_lease_even_without_the_rule_of_half() {
    explore(without(long_wait(), |it| &mut it.half_of_wait), None).assert_properties();
}

#[test]
fn a_successor_votes_too_early_without_the_stale_time() {
    breaks(without(long_wait(), |it| &mut it.waits_for_stale_time), ONE_HOLDER);
}

#[test]
fn a_short_wait_behind_a_balancer_relies_on_the_rule_of_half() {
    let config = Config { stale_time: 1, has_balancer: true, ..stale_dns() };
    explore(config, None).assert_properties();
    breaks(without(config, |it| &mut it.half_of_wait), ONE_HOLDER);
}

#[test]
fn limit_a_short_wait_behind_a_balancer_lacks_the_stale_time() {
    breaks(Config { has_balancer: true, ..long_wait() }, ONE_HOLDER);
}

#[test]
fn the_long_wait_covers_a_previous_answer_of_dns() {
    explore(previous_answer(), None).assert_properties();
    breaks(without(previous_answer(), |it| &mut it.covers_answer_age), ONE_HOLDER);
}

/// With such leases, 0.10.0 alone is safe although its wait lacks the age of a previous answer.
#[test]
fn a_wait_of_the_former_release_relies_on_the_rule_of_half() {
    let mixed = Config { is_mixed: true, lease: WAIT / 2, ..previous_answer() };
    explore(without(mixed, |it| &mut it.covers_answer_age), None).assert_properties();
    explore(mixed, None).assert_properties();
    breaks(without(mixed, |it| &mut it.half_of_wait), ONE_HOLDER);
}

#[test]
fn limit_a_wait_of_the_former_release_lacks_the_age_of_a_previous_answer() {
    breaks(Config { is_mixed: true, ..previous_answer() }, ONE_HOLDER);
}

#[test]
fn old_servers_that_confirm_each_other_for_ever_grant_beside_their_successors() {
    for promise in [ONE_HOLDER, TOKENS_RISE] {
        breaks(without(Config::default(), |it| &mut it.limited_time), promise);
    }
}

#[test]
fn the_whole_wait_is_too_long_if_dns_is_stale_and_then_fails() {
    breaks(without(stale_dns(), |it| &mut it.half_of_wait), ONE_HOLDER);
}

#[test]
fn a_slow_look_up_is_safe_if_it_counts_from_its_start() {
    for slow in [1, 2, 2 * WAIT] {
        explore(Config { slow, ..Config::default() }, None).assert_properties();
        explore(Config { slow, ..stale_dns() }, None).assert_properties();
    }
    let slow = Config { slow: 2, ..Config::default() };
    breaks(without(slow, |it| &mut it.counts_from_start), ONE_HOLDER);
}

#[test]
fn a_rebuild_from_replaced_servers_misses_a_lock() {
    breaks(without(Config::default(), |it| &mut it.look_up_peers), ONE_HOLDER);
}

#[test]
fn a_floor_for_the_discovery_time_misses_later_tokens() {
    breaks(without(Config::default(), |it| &mut it.floor_covers_wait), TOKENS_RISE);
}

#[test]
fn stale_dns_beyond_the_limits_gives_a_second_holder() {
    breaks(Config { stale: WAIT / 2 + 1, ..stale_dns() }, ONE_HOLDER);
    breaks(Config { lease: WAIT, ..stale_dns() }, ONE_HOLDER);
}

/// A client with stale DNS rebuilds the third node from two replaced servers, whose successors never hear of that.
#[test]
fn the_limit_for_stale_dns_counts_from_the_first_change() {
    breaks(Config { stale_again: true, ..stale_dns() }, ONE_HOLDER);
    let long = Config { stale: WAIT, stale_time: WAIT, ..Config::default() };
    breaks(Config { stale_again: true, ..long }, ONE_HOLDER);
}

/// Within these limits, no promise depends on this rule. It helps if a successor votes sooner, as after `cluster resume`.
#[test]
fn the_limited_time_is_enough_without_the_peers() {
    explore(without(stale_dns(), |it| &mut it.ask_peers), None).assert_properties();
}
