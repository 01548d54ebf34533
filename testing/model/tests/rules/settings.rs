//! Changes of the maximum lease and the recovery wait: P1.

use everlock_model::configs::lower;
use everlock_model::settings::{Action, Config, LONG, ONE_HOLDER, SHORT};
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

    config.rules.check_nonce = false;
    steps.extend([change(0, 1), change(0, 0), change(0, 2), change(0, 0), change(0, 2)]);
    steps.extend([Action::Acquire, Action::Grant { node: 0 }, Action::Grant { node: 2 }]);
    steps.extend([Action::LoseData { node: 0 }, Action::ReadSettings { node: 0, peer: 1 }]);
    steps.extend([Action::Guard { node: 0 }, Action::Tick]);
    assert!(!(config.property(ONE_HOLDER).condition)(&config, &follow(&config, &steps)));
}
