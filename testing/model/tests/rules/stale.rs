//! Keys of rivals that a holder deletes.

use everlock_model::stale::{Config, KEPT, Rules, entries, times};

#[track_caller]
fn breaks(change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules, by_token: false }, KEPT);
}

#[track_caller]
fn breaks_by_token(change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules, by_token: true }, KEPT);
}

#[track_caller]
fn breaks_an_entry(change: impl FnOnce(&mut entries::Rules)) {
    let mut rules = entries::Rules::default();
    change(&mut rules);
    super::breaks(entries::Config { rules }, KEPT);
}

#[track_caller]
fn breaks_in_time(promise: &'static str, change: impl FnOnce(&mut times::Rules)) {
    let mut rules = times::Rules::default();
    change(&mut rules);
    super::breaks(times::Config { rules }, promise);
}

#[test]
fn a_minority_deletes_the_key_of_the_holder() {
    breaks(|rules| rules.needs_quorum = false);
}

#[test]
fn a_cutoff_counts_on_a_node_that_the_rival_has() {
    breaks(|rules| rules.needs_lock = false);
}

#[test]
fn a_late_plain_acquire_wins_with_a_deleted_vote() {
    breaks(|rules| rules.raises_token = false);
}

#[test]
fn a_late_acquire_with_a_high_token_wins_with_a_deleted_vote() {
    breaks(|rules| rules.cuts_acquires = false);
}

#[test]
fn a_late_extension_succeeds_with_a_deleted_vote() {
    breaks(|rules| rules.cuts_extensions = false);
}

#[test]
fn a_rebuilt_node_has_forgotten_the_cutoff() {
    breaks(|rules| rules.cuts_after_rebuild = false);
}

#[test]
fn a_late_request_deletes_the_key_of_the_next_holder() {
    breaks(|rules| rules.compares_numbers = false);
}

#[test]
fn a_late_request_replaces_the_placeholder_of_the_next_holder() {
    breaks(|rules| rules.numbers_placeholder = false);
}

#[test]
fn a_holder_deletes_the_placeholder_for_its_own_lock() {
    breaks(|rules| rules.inherits = false);
}

#[test]
fn a_grant_deletes_a_key_whose_extension_is_under_way() {
    breaks_by_token(|rules| rules.only_attempts = false);
}

#[test]
fn a_grant_deletes_the_key_of_an_attempt_with_a_higher_token() {
    breaks_by_token(|rules| rules.token_follows_number = false);
}

#[test]
fn a_grant_deletes_the_key_of_a_later_attempt() {
    breaks_by_token(|rules| rules.compares_numbers = false);
}

#[test]
fn an_entry_that_a_rebuild_has_copied_takes_the_permit_of_its_holder() {
    breaks_an_entry(|rules| rules.checks_conflicts = false);
}

#[test]
fn a_rival_loses_its_granted_permit_with_a_stray_one() {
    breaks_an_entry(|rules| rules.keeps_permits = false);
}

#[test]
fn a_rival_gets_a_higher_total_than_it_was_granted() {
    breaks_an_entry(|rules| rules.raises_total = false);
}

#[test]
fn a_rebuilt_node_has_forgotten_a_cutoff_from_a_clock_that_is_ahead() {
    breaks_in_time(KEPT, |rules| rules.refuses_ahead = false);
}

#[test]
fn a_late_request_deletes_a_key_after_its_cutoff_was_trimmed() {
    breaks_in_time(KEPT, |rules| rules.refuses_old = false);
}

#[test]
fn a_suspended_rival_wins_after_the_cutoff_was_trimmed() {
    breaks_in_time(KEPT, |rules| rules.ends_rounds = false);
}

#[test]
fn a_rebuilt_node_whose_clock_is_behind_has_forgotten_the_cutoff() {
    breaks_in_time(KEPT, |rules| rules.allows_for_errors = false);
}

#[test]
fn a_token_from_a_wrong_clock_stops_all_rounds_on_a_rebuilt_node() {
    breaks_in_time(times::SOON, |rules| rules.limits_floor = false);
}

#[test]
fn a_later_grant_is_extended_on_a_node_with_a_higher_total() {
    breaks_an_entry(|rules| rules.compares_totals = false);
}
