//! Generations and the choice of peers: P1 and P2.

use everlock_model::generations::{Config, ONE_HOLDER, TOKENS_RISE};
use everlock_model::run::explore;
use stateright::Checker as _;

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut Config)) {
    super::breaks(with(change), promise);
}

#[track_caller]
fn breaks_in_a_walk(promise: &'static str, change: impl FnOnce(&mut Config)) {
    super::breaks_in_a_walk(&with(change), promise);
}

fn with(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    change(&mut config);
    config
}

#[test]
fn one_server_with_two_addresses_is_a_quorum() {
    breaks(ONE_HOLDER, |config| config.rules.distinct_positions = false);
}

#[test]
fn an_old_and_a_new_server_both_grant() {
    breaks(ONE_HOLDER, |config| config.rules.void_votes = false);
}

#[test]
fn a_marker_that_is_read_first_misses_an_announcement() {
    breaks(ONE_HOLDER, |config| config.rules.marker_last = false);
}

#[test]
fn an_old_server_counts_after_a_rebuild_without_an_announcement() {
    breaks(ONE_HOLDER, |config| config.rules.announce = false);
}

/// No promise depends on this rule. It saves the rebuild of a server whose votes would be void.
#[test]
fn a_lower_generation_may_rebuild_after_a_higher_one() {
    let config = with(|config| config.rules.exact_generation = false);
    explore(config, None).assert_properties();
}

#[test]
fn a_replaced_peer_lacks_a_later_lock() {
    breaks(ONE_HOLDER, |config| config.rules.discard_replaced = false);
}

#[test]
fn a_peer_that_rebuilds_lacks_the_lock() {
    breaks(ONE_HOLDER, |config| config.rules.voting_peers = false);
}

#[test]
fn too_few_peers_miss_the_lock() {
    breaks(ONE_HOLDER, |config| config.rules.enough_peers = false);
}

#[test]
fn two_of_four_nodes_rebuild_from_each_others_old_servers() {
    breaks(ONE_HOLDER, |config| {
        config.rules.quorum_of_peers = false;
        config.nodes = 4;
    });
}

#[test]
fn a_read_comes_from_another_server_of_the_peer() {
    breaks(ONE_HOLDER, |config| config.rules.pinned_runs = false);
}

#[test]
fn a_peer_is_emptied_between_the_announcement_and_the_read() {
    breaks(ONE_HOLDER, |config| config.rules.check_peers = false);
}

#[test]
fn a_server_without_copies_grants_a_held_lock() {
    breaks(ONE_HOLDER, |config| config.rules.copy_locks = false);
}

#[test]
fn a_lock_on_an_unread_peer_is_not_copied() {
    breaks_in_a_walk(ONE_HOLDER, |config| {
        config.rules.count_unread_peers = false;
        config.nodes = 5;
    });
}

#[test]
fn a_rebuilt_server_forgets_an_announcement() {
    breaks(ONE_HOLDER, |config| config.rules.copy_generations = false);
}

#[test]
fn a_rebuilt_server_accepts_an_old_token() {
    breaks(TOKENS_RISE, |config| {
        config.rules.copy_tokens = false;
        config.tokens = true;
    });
}

#[test]
fn a_second_rebuild_forgets_a_token() {
    breaks(TOKENS_RISE, |config| {
        config.rules.copy_floor_bases = false;
        config.tokens = true;
    });
}

#[test]
fn a_rebuild_forgets_a_deleted_token() {
    breaks(TOKENS_RISE, |config| {
        config.rules.copy_trim_limits = false;
        config.tokens = true;
    });
}
