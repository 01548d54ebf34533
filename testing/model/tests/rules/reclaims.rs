//! Holders that reclaim their locks on a single node.

use everlock_model::reclaims::values::{self, STAYS, STAYS_FREE, SUCCEEDS};
use everlock_model::reclaims::{Config, HALF_WAIT, ONE_HOLDER, Rules};

#[track_caller]
fn gives_two_holders(change: impl FnOnce(&mut Rules)) {
    let mut config = Config::default();
    change(&mut config.rules);
    super::breaks(config, ONE_HOLDER);
}

#[track_caller]
fn breaks(promise: &'static str, change: impl FnOnce(&mut values::Rules)) {
    let mut config = values::Config::default();
    change(&mut config.rules);
    super::breaks(config, promise);
}

#[test]
fn the_old_server_grants_a_lock_that_was_reclaimed_too_early() {
    gives_two_holders(|rules| rules.follows_discovery = false);
}

#[test]
fn a_lock_is_reclaimed_after_a_rival_has_got_it() {
    gives_two_holders(|rules| rules.within_validity = false);
}

#[test]
fn a_late_reclaim_replaces_the_first_lock_after_the_wait() {
    gives_two_holders(|rules| rules.only_while_waiting = false);
}

#[test]
fn a_late_request_gets_the_lock_on_the_old_server() {
    gives_two_holders(|rules| rules.limits_arrival = false);
}

#[test]
fn a_second_loss_forgets_the_reclaimed_lock() {
    gives_two_holders(|rules| rules.waits_again = false);
}

#[test]
fn a_client_of_format_3_counts_the_old_server_for_longer() {
    let rules = Rules { keeps_old_discovery: false, ..Rules::default() };
    super::breaks(Config { rules, is_upgraded: true, ..Config::default() }, ONE_HOLDER);
}

#[test]
fn the_old_primary_grants_a_lock_that_was_reclaimed_after_a_promotion() {
    let rules = Rules { needs_fence: false, ..Rules::default() };
    super::breaks(Config { rules, is_unfenced: true, ..Config::default() }, ONE_HOLDER);
}

#[test]
fn a_server_that_returns_grants_a_lock_of_its_successor() {
    let rules = Rules { guards_returned: false, ..Rules::default() };
    super::breaks(Config { rules, has_one_proxy: true, ..Config::default() }, ONE_HOLDER);
}

#[test]
fn a_renewal_on_the_old_server_outlasts_the_wait() {
    gives_two_holders(|rules| rules.limits_renewal = false);
}

#[test]
fn a_renewal_after_a_stale_look_up_outlasts_the_wait() {
    let rules = Rules { halves_renewal: false, ..Rules::default() };
    let config =
        Config { rules, is_unfenced: true, stale_for: Some(HALF_WAIT), ..Config::default() };
    super::breaks(config, ONE_HOLDER);
}

#[test]
fn an_eviction_lets_a_lock_be_reclaimed_too_early() {
    gives_two_holders(|rules| rules.keeps_reclaim_time = false);
}

#[test]
fn a_holder_misses_a_short_pause() {
    let rules = Rules { renews_in_pause: false, ..Rules::default() };
    super::breaks(Config { rules, has_short_pause: true, ..Config::default() }, ONE_HOLDER);
}

#[test]
fn a_lost_release_keeps_the_holder_out() {
    breaks(SUCCEEDS, |rules| rules.replaces_earlier = false);
}

#[test]
fn the_attempt_of_a_rival_keeps_the_holder_out() {
    breaks(SUCCEEDS, |rules| rules.replaces_unpinned = false);
}

#[test]
fn a_former_holder_replaces_the_present_one() {
    breaks(STAYS, |rules| rules.keeps_later = false);
}

#[test]
fn a_permit_replaces_the_earlier_holder_of_another_one() {
    breaks(STAYS, |rules| rules.only_conflicts = false);
}

#[test]
fn a_holder_is_taken_for_its_own_earlier_acquisition() {
    breaks(STAYS, |rules| rules.raises_acquired_at = false);
}

#[test]
fn a_late_reclaim_stores_a_released_lock() {
    breaks(STAYS_FREE, |rules| rules.honours_release = false);
}

#[test]
fn the_release_of_an_earlier_acquisition_keeps_the_holder_out() {
    breaks(SUCCEEDS, |rules| rules.compares_token = false);
}

#[test]
fn an_unanswered_upgrade_keeps_its_own_reader_from_its_reclaim() {
    breaks(SUCCEEDS, |rules| rules.joins_own_upgrade = false);
}
