//! Witnesses, copies and claims of a rebuild: P1 and P4.

use everlock_model::configs::everything;
use everlock_model::rebuild::{Action, Config, NO_ORPHAN, ONE_HOLDER};
use stateright::Model as _;

use super::follow;

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut Config)) {
    super::breaks(with(change), promise);
}

fn with(change: impl FnOnce(&mut Config)) -> Config {
    let mut config = Config::default();
    change(&mut config);
    config
}

#[test]
fn a_witness_before_the_announcement_misses_a_lock() {
    breaks(ONE_HOLDER, |config| config.rules.announce_first = false);
}

#[test]
fn a_key_on_the_new_server_keeps_the_copy_out() {
    breaks(ONE_HOLDER, |config| config.rules.overwrite = false);
}

#[test]
fn a_copy_with_a_short_lease_expires_within_the_validity() {
    breaks(ONE_HOLDER, |config| config.rules.longest_lease = false);
}

#[test]
fn a_late_release_deletes_a_copy_with_a_low_number() {
    breaks(ONE_HOLDER, |config| {
        config.rules.highest_number = false;
        config.attempts = [2, 1];
    });
}

#[test]
fn the_copy_of_a_failed_attempt_displaces_the_lock() {
    breaks(ONE_HOLDER, |config| config.rules.placeholder = false);
}

#[test]
fn a_second_rebuild_misses_the_lock_behind_a_placeholder() {
    breaks(ONE_HOLDER, |config| {
        config.rules.copy_placeholders = false;
        config.replaced = &[0, 1];
    });
}

#[test]
fn a_next_owner_that_does_not_wait_displaces_the_lock() {
    breaks(ONE_HOLDER, |config| {
        config.rules.next_owner_waits = false;
        config.next_owners = true;
    });
}

#[test]
fn a_second_rebuild_takes_the_next_owner_for_the_holder() {
    breaks(ONE_HOLDER, |config| {
        config.rules.next_owner_shares = false;
        config.next_owners = true;
        config.replaced = &[0, 1];
    });
}

/// The steps of a rebuild that finds no stray keys.
fn rebuild_from(peers: &[usize]) -> Vec<Action> {
    let rebuilder = 0;
    let mut steps = vec![Action::Claim { peers: peers.iter().map(|peer| 1 << peer).sum() }];
    steps.extend(peers.iter().map(|&peer| Action::Announce { rebuilder, peer }));
    for _ in 0..2 {
        steps.extend(peers.iter().map(|&peer| Action::Read { rebuilder, peer, stray: None }));
        steps.push(Action::Write { rebuilder, over_stray: false });
    }
    steps.push(Action::Finish { rebuilder });
    steps
}

/// This needs five nodes, which have too many states for a search.
#[test]
fn a_lock_behind_a_placeholder_has_too_few_peers() {
    let vote = |owner, server| Action::Vote { owner, server };
    let mut steps = vec![Action::Begin { owner: 0 }, vote(0, 0), vote(0, 1), vote(0, 2)];
    steps.extend([Action::Begin { owner: 1 }, vote(1, 3), vote(1, 4)]);
    steps.extend(rebuild_from(&[1, 2, 3]));
    steps.extend([Action::GiveUp { owner: 1 }, Action::Begin { owner: 1 }]);
    steps.extend(rebuild_from(&[2, 3, 4, 5]));
    steps.extend([vote(1, 3), vote(1, 4)]);
    let other_may_win = |count_placeholders| {
        let config = with(|config| {
            config.nodes = 5;
            config.replaced = &[0, 1];
            config.attempts = [1, 2];
            config.rules.count_placeholders = count_placeholders;
        });
        let won = config.next_state(&follow(&config, &steps), vote(1, 6));
        won.is_some_and(|state| !(config.property(ONE_HOLDER).condition)(&config, &state))
    };
    assert!(other_may_win(false));
    assert!(!other_may_win(true));
}

#[test]
fn a_lock_that_is_released_during_its_copy_stays() {
    breaks(NO_ORPHAN, |config| config.rules.second_witness = false);
}

#[test]
fn a_lock_that_is_released_while_it_replaces_a_placeholder_stays() {
    breaks(NO_ORPHAN, |config| config.rules.witness_after_write = false);
}

#[test]
fn an_extension_looks_like_a_later_attempt() {
    breaks(ONE_HOLDER, |config| {
        config.rules.compare_acquired_at = false;
        config.extends = true;
    });
}

#[test]
fn a_failed_attempt_makes_the_successful_one_look_like_a_later_one() {
    breaks(ONE_HOLDER, |config| {
        config.rules.up_to_highest = false;
        config.attempts = [2, 1];
    });
}

#[test]
fn a_copy_from_a_slow_clock_looks_later_than_itself() {
    breaks(ONE_HOLDER, |config| {
        config.rules.at_least_acquired_at = false;
        config.extends = true;
        config.slow_clock = true;
    });
}

#[test]
fn a_copy_looks_like_a_later_attempt() {
    breaks(ONE_HOLDER, |config| {
        config.rules.copy_keeps_acquired_at = false;
        config.extends = true;
        config.copies = true;
    });
}

#[test]
fn a_stalled_rebuilder_overwrites_a_later_lock() {
    breaks(ONE_HOLDER, |config| {
        config.rules.write_before_voting = false;
        config.rules.write_with_claim = false;
        config.claims = 2;
    });
}

#[test]
fn a_stalled_rebuilder_stores_a_released_lock() {
    breaks(NO_ORPHAN, |config| {
        config.rules.write_with_claim = false;
        config.claims = 2;
    });
}

#[test]
fn a_server_votes_without_the_copies_that_it_lost() {
    breaks(ONE_HOLDER, |config| {
        config.rules.loss_ends_claim = false;
        config.lost_copies = true;
    });
}

#[test]
fn a_command_counts_although_a_copy_replaced_its_key() {
    breaks(ONE_HOLDER, |config| config.rules.time_first = false);
}

#[test]
fn the_undo_of_a_successful_attempt_deletes_a_copy() {
    breaks(ONE_HOLDER, |config| config.rules.pinned_copies = false);
}

/// The walks on five nodes would be no evidence if they could not find a fault.
#[test]
fn walks_find_a_broken_rule_on_five_nodes() {
    let mut config = everything(5);
    config.rules.copy_placeholders = false;
    super::breaks_in_a_walk(&config, ONE_HOLDER);
}
