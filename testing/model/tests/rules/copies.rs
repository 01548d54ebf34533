//! The copies that a holder stores: P1, P4 and its limits.

use everlock_model::configs::{copies, copies_with_a_loss, one_owner, other_process, three_nodes};
use everlock_model::locks::{Action, Config, Limit, NOTHING_LEFT, ONE_HOLDER, When};
use stateright::Model as _;

use super::{follow, may_follow};

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut Config)) {
    let mut config = Config::default();
    copies(&mut config);
    change(&mut config);
    super::breaks(config, promise);
}

#[test]
fn a_copy_replaces_the_lock_of_another_owner() {
    breaks(ONE_HOLDER, |config| {
        config.rules.copy_spares_others = false;
        config.attempts = [1; 3];
    });
}

/// A search would need too many states.
#[test]
fn a_copy_shortens_the_lease_of_another_request() {
    let begin = |client| Action::Begin { client, script: false };
    let execute = |client| Action::Execute { node: 0, client, when: When::Normal };
    let win = |client| Action::Win { client };
    let copy = [begin(0), win(0), Action::Inspect { client: 0 }, Action::Copy { client: 0 }];
    let before = [&copy[..], &[begin(1), execute(1), win(1), execute(0), execute(0)]].concat();
    let after = [Action::Expire { node: 0 }, begin(2), execute(2), win(2)];
    let mut config = Config::default();
    copies(&mut config);
    one_owner(&mut config);
    assert!(!may_follow(&config, &follow(&config, &before), &after[0]));
    config.rules.copy_keeps_lease = false;
    let state = follow(&config, &[&before[..], &after].concat());
    assert!(!(config.property(ONE_HOLDER).condition)(&config, &state));
}

#[test]
fn a_release_after_the_validity_misses_a_copy() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.copy_counts_when_sent = false;
        config.attempts = [1, 0, 0];
    });
}

#[test]
fn a_copy_without_an_inspection_restores_a_released_lock() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        three_nodes(config);
        config.rules.copy_needs_evidence = false;
    });
}

/// A limit of P4: see `docs/internals/protocol.md`.
#[test]
fn a_copy_during_a_release_by_another_process_stays() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        three_nodes(config);
        config.forbidden = Some(Limit::UnfinishedRelease);
    });
}

/// A limit of P4: see `docs/internals/protocol.md`.
#[test]
fn a_copy_after_another_process_released_an_unpinned_value_stays() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.forbidden = Some(Limit::ReleasedUnpinned);
    });
}

/// A limit of P4: see `docs/internals/protocol.md`.
#[test]
fn a_copy_after_a_node_lost_a_release_stays() {
    breaks(NOTHING_LEFT, |config| {
        copies_with_a_loss(config);
        config.forbidden = Some(Limit::LostReleaseNumber);
    });
}
