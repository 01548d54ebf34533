//! Revocations.

use everlock_model::revocations::{Config, ENDS, NO_OVERLAP, Rules, SPARES};

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules }, promise);
}

#[test]
fn a_revocation_must_leave_the_lock() {
    breaks(NO_OVERLAP, |rules| rules.keeps_lock = false);
}

#[test]
fn a_revoked_holder_must_end_its_work_before_it_releases_the_lock() {
    breaks(NO_OVERLAP, |rules| rules.releases_after_work = false);
}

#[test]
fn a_repeated_acquire_must_be_refused() {
    breaks(ENDS, |rules| rules.refuses_repeats = false);
}

#[test]
fn a_revocation_must_outlast_the_lease() {
    breaks(ENDS, |rules| rules.outlasts_lease = false);
}

#[test]
fn a_node_without_the_lock_refuses_nothing() {
    breaks(ENDS, |rules| rules.counts_holding_nodes = false);
}

#[test]
fn a_revocation_must_name_the_acquisition() {
    breaks(SPARES, |rules| rules.compares_acquired_at = false);
}
