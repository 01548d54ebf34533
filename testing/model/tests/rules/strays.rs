//! Permits that a node has given an attempt, and the quorum has not.

use everlock_model::strays::{Config, KEPT, Rules};

#[track_caller]
fn breaks(change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules }, KEPT);
}

#[test]
fn a_grant_is_extended_for_a_stray_permit() {
    breaks(|rules| rules.counts_granted = false);
}

#[test]
fn an_extension_by_name_leaves_the_granted_permit_out() {
    breaks(|rules| rules.counts_possible = false);
}

#[test]
fn a_copy_deletes_the_permit_of_a_repeated_request() {
    breaks(|rules| rules.needs_evidence = false);
}

#[test]
fn a_late_copy_deletes_the_permit_of_a_later_request() {
    breaks(|rules| rules.compares_numbers = false);
}

#[test]
fn a_copy_with_a_new_number_deletes_the_permit_of_a_later_request() {
    breaks(|rules| rules.first_number = false);
}

#[test]
fn a_rebuild_leaves_out_a_permit_that_its_old_server_had() {
    breaks(|rules| rules.counts_unread = false);
}
