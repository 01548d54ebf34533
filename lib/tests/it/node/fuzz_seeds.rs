//! Hazard: unexpected input that counts as a grant, or that gives two locks the same key.
//!
//! Runs the fuzz targets with their seeds and mutations of them. See `testing/fuzz/README.md`.

use everlock_testkit::{fuzz, replay_seeds};

const MUTATIONS: u32 = 20_000;

#[test]
fn other_replies_do_not_count_as_a_grant() {
    replay_seeds("replies", MUTATIONS, fuzz::replies);
}

#[test]
fn two_locks_never_share_a_key() {
    replay_seeds("names", MUTATIONS, fuzz::names);
}
