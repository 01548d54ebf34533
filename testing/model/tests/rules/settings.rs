//! Changes of the maximum lease and the recovery wait: P1.

use everlock_model::configs::lower;
use everlock_model::settings::{Action, Config, LONG, ONE_HOLDER, SHORT, lost};
use stateright::Model as _;

use super::follow;

#[track_caller]
fn breaks(change: impl FnOnce(&mut Config)) {
    let mut config = Config::default();
    change(&mut config);
    super::breaks(config, ONE_HOLDER);
}

#[test]
fn a_long_lease_is_granted_before_a_peer_has_the_long_wait() {
    breaks(|config| config.rules.first_phase = false);
}

#[test]
fn a_node_forgets_the_first_phase() {
    breaks(|config| config.rules.read_again = false);
}

/// A search would need too many states.
#[test]
fn a_late_change_overwrites_a_newer_one() {
    let phase = |change| (0..3).map(move |node| Action::Change { change, node });
    let mut steps = vec![Action::BeginChange];
    steps.extend(phase(0).chain(phase(0)));
    steps.push(Action::BeginChange);
    steps.extend(phase(1).chain(phase(1)).chain(phase(1)));
    steps.extend([Action::Tick, Action::Tick]);
    let late = Action::Change { change: 0, node: 0 };
    let mut config = Config { changes: &[LONG, SHORT], ..Config::default() };
    assert_eq!(config.next_state(&follow(&config, &steps), late), None);

    config.rules.versions_rise = false;
    steps.extend([late, Action::Change { change: 0, node: 1 }, Action::Acquire]);
    steps.extend([Action::Grant { node: 0 }, Action::Grant { node: 1 }]);
    steps.extend([Action::LoseData { node: 0 }, Action::ReadSettings { node: 0, peer: 2 }]);
    steps.extend([Action::Guard { node: 0 }, Action::Tick]);
    assert!(!(config.property(ONE_HOLDER).condition)(&config, &follow(&config, &steps)));
}

#[test]
fn a_lowered_wait_ends_before_an_earlier_lease() {
    breaks(|config| {
        lower(config);
        config.rules.old_wait_stays = false;
    });
}

#[test]
fn a_lease_above_the_maximum_outlasts_the_wait() {
    breaks(|config| config.rules.lease_within_maximum = false);
}

#[test]
fn a_node_waits_by_its_old_settings() {
    breaks(|config| config.rules.highest_version = false);
}

#[test]
fn a_late_write_gives_a_node_an_old_wait() {
    breaks(|config| config.rules.read_after_loss = false);
}

/// A search would need too many states.
#[test]
fn another_change_with_the_same_version_hides_a_forgotten_phase() {
    let change = |change, node| Action::Change { change, node };
    let mut steps = vec![Action::BeginChange, Action::BeginChange, change(0, 0), change(0, 1)];
    steps.extend([Action::LoseData { node: 1 }, Action::ReadSettings { node: 1, peer: 2 }]);
    steps.extend([Action::Guard { node: 1 }, Action::Tick, change(1, 1), change(0, 2)]);
    let mut config = Config { changes: &[LONG, SHORT], ..Config::default() };
    assert_eq!(config.next_state(&follow(&config, &steps), change(0, 1)), None);

    config.rules.compare_values = false;
    steps.extend([change(0, 1), change(0, 0), change(0, 2), change(0, 0), change(0, 2)]);
    steps.extend([Action::Acquire, Action::Grant { node: 0 }, Action::Grant { node: 2 }]);
    steps.extend([Action::LoseData { node: 0 }, Action::ReadSettings { node: 0, peer: 1 }]);
    steps.extend([Action::Guard { node: 0 }, Action::Tick]);
    assert!(!(config.property(ONE_HOLDER).condition)(&config, &follow(&config, &steps)));
}

/// The steps after the nodes 0 and 1 have got the long lease, and node 2 the short wait.
fn loses_a_long_lease(config: &Config, mut steps: Vec<Action>) -> bool {
    steps.extend([Action::Acquire, Action::Grant { node: 0 }, Action::Grant { node: 1 }]);
    steps.extend([Action::LoseData { node: 0 }, Action::ReadSettings { node: 0, peer: 2 }]);
    steps.extend([Action::Guard { node: 0 }, Action::Tick]);
    !(config.property(ONE_HOLDER).condition)(config, &follow(config, &steps))
}

/// The first phase of a command on all nodes, and the read after it.
fn confirmed(change: usize) -> impl Iterator<Item = Action> {
    (0..6).map(move |step| Action::Change { change, node: step % 3 })
}

/// A search would need too many states.
#[test]
fn two_changes_with_the_same_version_both_reach_the_second_phase() {
    let change = |change, node| Action::Change { change, node };
    let mut steps = vec![Action::BeginChange, Action::BeginChange];
    steps.extend(confirmed(1));
    let mut config = Config { changes: &[LONG, SHORT], ..Config::default() };
    assert_eq!(config.next_state(&follow(&config, &steps), change(0, 0)), None);

    config.rules.equal_versions_stay = false;
    steps.extend(confirmed(0).chain([change(0, 0), change(0, 1), change(1, 2)]));
    assert!(loses_a_long_lease(&config, steps));
}

/// After an unfinished command, two others have the same first phase.
#[test]
fn changes_with_equal_first_phases_need_their_nonces() {
    let change = |change, node| Action::Change { change, node };
    let mut steps =
        vec![Action::BeginChange, change(0, 0), Action::BeginChange, Action::BeginChange];
    steps.extend(confirmed(1));
    let mut config = Config { changes: &[LONG, LONG, SHORT], ..Config::default() };
    assert_eq!(config.next_state(&follow(&config, &steps), change(2, 0)), None);

    config.rules.nonces = false;
    steps.extend(confirmed(2));
    steps.extend([change(1, 0), change(1, 1), change(2, 2), Action::Tick, Action::Tick]);
    assert!(loses_a_long_lease(&config, steps));
}

#[track_caller]
fn breaks_after_a_total_loss(change: impl FnOnce(&mut lost::Rules)) {
    let mut rules = lost::Rules::default();
    change(&mut rules);
    super::breaks(lost::Config { rules }, lost::LONG_ENOUGH);
}

#[test]
fn an_outdated_client_has_begun_a_short_wait() {
    breaks_after_a_total_loss(|rules| rules.lengthens = false);
}

#[test]
fn only_the_first_node_that_gets_the_lost_settings_waits_longer() {
    breaks_after_a_total_loss(|rules| rules.asks_voters = false);
}

#[test]
fn a_node_that_has_kept_the_settings_leaves_the_others_their_short_waits() {
    breaks_after_a_total_loss(|rules| rules.needs_quorum = false);
}

#[test]
fn a_short_wait_arrives_after_the_lost_settings() {
    breaks_after_a_total_loss(|rules| rules.uses_own_settings = false);
}
