//! Acquire, undo, extend and release: P1 and P4.

use everlock_model::configs::{one_owner, other_process};
use everlock_model::locks::{Action, Config, Kill, NOTHING_LEFT, ONE_HOLDER, When};
use everlock_model::run::explore;
use stateright::{Checker as _, Model as _};

use super::{follow, may_follow};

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
fn an_undo_with_a_reused_round_id_deletes_a_later_lock() {
    breaks(ONE_HOLDER, |config| {
        config.rules.new_round_ids = false;
        config.attempts = [2, 1, 0];
    });
}

#[test]
fn an_inexact_undo_deletes_the_lock_of_another_request() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.exact_undo = false;
    });
}

#[test]
fn an_undo_deletes_the_lock_of_a_repeated_request() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.repeated_holds = false;
    });
}

#[test]
fn a_lock_taken_by_two_attempts_is_not_undone() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.retry_replaces = false;
        config.attempts = [2, 0, 0];
        config.lost_connections = 1;
    });
}

/// An attempt can arrive after a later one only if `CLIENT KILL` is forbidden.
#[test]
fn an_undo_of_a_late_attempt_deletes_the_lock_of_a_newer_one() {
    breaks(ONE_HOLDER, |config| {
        config.rules.latest_attempt_stays = false;
        config.kill = Kill::None;
        config.attempts = [2, 1, 0];
        config.lost_connections = 1;
    });
}

/// No promise depends on this rule. It is simpler, and costs nothing, since a node does both in one
/// write.
#[test]
fn lock_and_token_may_have_different_quorums() {
    let two_owners = with(|config| {
        config.rules.fences_where_taken = false;
        config.lost_data = true;
    });
    explore(two_owners, None).assert_properties();
    let one_request = with(|config| {
        other_process(config);
        config.rules.fences_where_taken = false;
        config.lost_connections = 1;
    });
    explore(one_request, None).assert_properties();
}

#[test]
fn an_undo_deletes_an_extended_lock() {
    breaks(ONE_HOLDER, |config| {
        config.rules.extension_holds = false;
        config.extends = [true, false, false];
    });
}

#[test]
fn a_late_release_deletes_a_pinned_value_without_a_number() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.pinned_has_number = false;
        config.extends = [false, true, false];
    });
}

#[test]
fn a_late_release_deletes_a_pinned_value_whose_number_fell() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.pinned_number_rises = false;
        config.extends = [true, false, false];
    });
}

#[test]
fn a_late_release_deletes_a_later_lock_of_the_owner() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.release_up_to = false;
    });
}

#[test]
fn a_release_after_the_validity_deletes_a_later_lock_of_the_owner() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.ended_release_spares = false;
    });
}

#[test]
fn a_release_after_the_validity_misses_an_unconfirmed_extension() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.extension_counts_when_sent = false;
        config.attempts = [1, 0, 0];
        config.extends = [true, false, false];
    });
}

#[test]
fn a_copy_restores_a_lock_released_after_the_validity() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.copy_needs_lower_release = false;
        config.attempts = [1, 0, 0];
        config.extends = [true, false, false];
    });
}

#[test]
fn an_endlessly_repeated_release_deletes_a_later_lock_of_the_owner() {
    breaks(ONE_HOLDER, |config| {
        one_owner(config);
        config.rules.release_repeats_end = false;
    });
}

#[test]
fn a_node_that_lost_its_data_grants_a_held_lock() {
    breaks(ONE_HOLDER, |config| {
        config.rules.guard = false;
        config.lost_data = true;
    });
}

#[test]
fn a_marker_that_is_read_first_misses_a_data_loss() {
    breaks(ONE_HOLDER, |config| {
        config.rules.marker_last = false;
        config.lost_data = true;
    });
}

#[test]
fn an_attempt_without_a_reply_leaves_a_lock() {
    breaks(NOTHING_LEFT, |config| config.rules.undo_unanswered = false);
}

#[test]
fn a_lock_that_is_taken_after_its_release_stays() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.rules.undo_uncounted = false;
    });
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.rules.release_raises_floor = false;
    });
}

#[test]
fn a_lock_whose_reply_was_lost_stays_after_its_release() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.rules.undo_lost = false;
        config.lost_connections = 1;
    });
}

#[test]
fn a_copy_restores_a_released_lock() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.rules.copy_checks_release = false;
        config.extends = [true, false, false];
    });
}

#[test]
fn a_release_that_skips_pinned_values_leaves_them() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.release_ends_pinned = false;
        config.extends = [true, false, false];
    });
}

#[test]
fn an_undo_that_is_not_repeated_leaves_a_lock() {
    breaks(NOTHING_LEFT, |config| {
        config.rules.resend = false;
        config.lost_connections = 1;
    });
}

#[test]
fn a_lost_connection_that_is_not_killed_leaves_a_lock() {
    breaks(NOTHING_LEFT, |config| {
        config.kill = Kill::Last;
        config.lost_connections = 2;
    });
}

/// If `CLIENT KILL` is forbidden, a lock may stay until its lease ends, but there is one holder.
#[test]
fn without_client_kill_there_is_still_one_holder() {
    let config = with(|config| {
        config.kill = Kill::None;
        config.attempts = [2, 1, 0];
        config.lost_connections = 1;
    });
    let checker = explore(config, None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_any_discovery(NOTHING_LEFT);
}

/// A limit of P4: see `docs/internals/protocol.md`.
#[test]
fn a_release_with_a_slow_clock_misses_a_late_acquire() {
    breaks(NOTHING_LEFT, |config| {
        other_process(config);
        config.nodes = 3;
        config.slow_release = true;
    });
}

/// The owner acquires its lock a second time. A search would need too many steps.
#[test]
fn a_late_release_deletes_a_lock_extended_on_a_full_node() {
    let begin = |client| Action::Begin { client, script: true };
    let execute = |client, when| Action::Execute { node: 0, client, when };
    let steps = [
        begin(0),
        execute(0, When::Normal),
        Action::Win { client: 0 },
        Action::Extend { client: 0 },
        execute(0, When::Normal),
        // The node has not executed the release yet. It takes no new lock, since it is full.
        Action::Release { client: 0 },
        begin(1),
        execute(1, When::Full),
        Action::Win { client: 1 },
        Action::Extend { client: 1 },
        execute(1, When::Full),
        Action::Extended { client: 1 },
        execute(0, When::Normal),
        begin(2),
        execute(2, When::Normal),
        Action::Win { client: 2 },
    ];
    let has_one_holder = |full_node_raises| {
        let config = with(|config| {
            one_owner(config);
            config.extends = [true, true, false];
            config.full = true;
            config.rules.full_node_raises = full_node_raises;
        });
        let state = follow(&config, &steps);
        let promise = config.property(ONE_HOLDER);
        (promise.condition)(&config, &state)
    };
    assert!(has_one_holder(true));
    assert!(!has_one_holder(false));
}

/// The tests above explore one node. Three nodes have the same problem, but a search would need too many
/// steps.
#[test]
fn a_late_extension_and_release_delete_a_later_lock_on_three_nodes() {
    let begin = |client| Action::Begin { client, script: false };
    let execute = |node, client| Action::Execute { node, client, when: When::Normal };
    let win = |client| Action::Win { client };
    let steps = [
        // No command of the first request has arrived at node 0 when its lock is released.
        begin(0),
        execute(1, 0),
        execute(2, 0),
        win(0),
        Action::Extend { client: 0 },
        Action::Release { client: 0 },
        execute(1, 0),
        execute(1, 0),
        execute(2, 0),
        execute(2, 0),
        // The owner acquires the lock again. Then these commands arrive at node 0.
        begin(1),
        execute(0, 1),
        execute(1, 1),
        win(1),
        execute(0, 0),
        execute(0, 0),
        execute(0, 0),
        begin(2),
        execute(0, 2),
        execute(2, 2),
    ];
    let other_may_win = |pinned_number_rises| {
        let config = with(|config| {
            one_owner(config);
            config.nodes = 3;
            config.extends = [true, false, false];
            config.rules.pinned_number_rises = pinned_number_rises;
        });
        may_follow(&config, &follow(&config, &steps), &win(2))
    };
    assert!(other_may_win(false));
    assert!(!other_may_win(true));
}
