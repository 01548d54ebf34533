//! Permits from before an upgrade.

use everlock_model::permits::{Config, EXCLUSIVE, Rules};

#[track_caller]
fn breaks(change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules }, EXCLUSIVE);
}

#[test]
fn a_name_with_unconverted_permits_must_refuse_rivals() {
    breaks(|rules| rules.refuses_unconverted = false);
}

#[test]
fn a_node_needs_entries_for_the_permits_of_a_quorum() {
    breaks(|rules| rules.reads_quorum = false);
}
