//! Replies that a paused client reads late.

use everlock_model::pauses::{Config, JUMP_SEEN, NUMBERS_RISE, ONE_SERVER, Rules};

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut Rules)) {
    let mut rules = Rules::default();
    change(&mut rules);
    super::breaks(Config { rules }, promise);
}

#[test]
fn an_old_reply_sets_the_token_clock_back() {
    breaks(NUMBERS_RISE, |rules| rules.allows_for_age = false);
}

#[test]
fn a_client_that_was_paused_while_it_connected_counts_a_replaced_server() {
    breaks(ONE_SERVER, |rules| rules.counts_from_request = false);
}

#[test]
fn a_pause_hides_the_clock_jump_of_a_peer() {
    breaks(JUMP_SEEN, |rules| rules.drops_slow_samples = false);
}
