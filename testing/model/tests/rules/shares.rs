//! Readers and permits in format 3, and their tokens.

use everlock_model::share_tokens::{self, IN_ORDER, RISING, UNIQUE};
use everlock_model::shares::Kind::{Absent, Permit, Writer};
use everlock_model::shares::{CLIENTS, CONTINUOUS, Config, EXCLUSIVE, Kind, LIMITED};

#[track_caller]
fn breaks(promise: &'static str, kinds: [Kind; CLIENTS], change: impl FnOnce(&mut Config)) {
    let mut config = Config { kinds, ..Config::default() };
    change(&mut config);
    super::breaks(config, promise);
}

#[track_caller]
fn tokens_break(promise: &'static str, change: impl FnOnce(&mut share_tokens::Config)) {
    let mut config = share_tokens::Config::default();
    change(&mut config);
    super::breaks(config, promise);
}

#[test]
fn votes_must_be_for_the_same_permit() {
    breaks(LIMITED, [Permit(2); 3], |config| config.rules.counts_by_permit = false);
}

#[test]
fn no_permit_may_be_beyond_the_total_of_another_holder() {
    breaks(LIMITED, [Permit(1), Permit(2), Absent], |config| config.rules.compares_totals = false);
}

#[test]
fn entries_must_keep_the_key_of_the_lock() {
    breaks(EXCLUSIVE, [Writer, Permit(2), Absent], |config| config.rules.keeps_key = false);
}

#[test]
fn a_rebuild_must_copy_the_entries() {
    breaks(LIMITED, [Permit(1), Permit(1), Absent], |config| {
        (config.rebuilds, config.rules.copies_entries) = (true, false);
    });
}

#[test]
fn copies_that_conflict_must_not_be_extended() {
    breaks(LIMITED, [Permit(1), Permit(1), Absent], |config| {
        (config.rebuilds, config.rules.doubts_conflicts) = (true, false);
    });
}

#[test]
fn a_downgrade_must_find_the_lock_of_its_owner() {
    breaks(CONTINUOUS, [Writer, Writer, Absent], |config| {
        (config.rebuilds, config.downgrades, config.rules.converts_only_own) = (true, true, false);
    });
}

#[test]
fn a_downgrade_must_end_within_the_validity_of_the_writer() {
    breaks(CONTINUOUS, [Writer, Writer, Absent], |config| {
        (config.rebuilds, config.downgrades, config.rules.checks_validity) = (true, true, false);
    });
}

#[test]
fn a_late_downgrade_must_leave_the_next_lock_of_its_owner() {
    breaks(EXCLUSIVE, [Writer, Permit(2), Absent], |config| {
        (config.downgrades, config.rules.compares_numbers) = (true, false);
    });
}

#[test]
fn a_second_token_must_be_above_the_floors() {
    tokens_break(RISING, |config| config.rules.exceeds_floors = false);
}

#[test]
fn a_second_token_must_be_reserved() {
    tokens_break(UNIQUE, |config| config.rules.reserves_token = false);
}

#[test]
fn forgotten_tokens_must_be_refused() {
    tokens_break(UNIQUE, |config| config.rules.raises_base = false);
}

#[test]
fn the_first_round_must_keep_the_permit() {
    tokens_break(IN_ORDER, |config| {
        config.stays_shared = true;
        (config.same_permit, config.rules.keeps_first_round) = (true, false);
    });
}
