//! All steps of one owner, through proxies with different clocks.

use everlock_model::configs::{
    again, all_together, beside_a_rival, conversions, copied, downgrades, one_attempt, rebuilds,
    refused, released_twice, renewed,
};
use everlock_model::named::{LONG, SHORT, keep_promises, named, walked};
use everlock_model::together::attempt::{self, Before};
use everlock_model::together::{Config, FREE, KEPT, Rules, SPARED};

#[track_caller]
fn breaks(setting: fn(&mut Config), promise: &'static str, change: impl FnOnce(&mut Rules)) {
    let mut config = Config::default();
    setting(&mut config);
    change(&mut config.rules);
    everlock_model::run::breaks(config, promise);
}

fn attempt_after(before: Before, reads: bool) -> impl FnOnce(&mut attempt::Config) {
    move |config| (config.before, config.reads, config.late) = (before, reads, 3)
}

#[track_caller]
fn breaks_attempt(promise: &'static str, change: impl FnOnce(&mut attempt::Rules)) {
    let mut config = attempt::Config::default();
    attempt_after(Before::DeadKey, false)(&mut config);
    change(&mut config.rules);
    everlock_model::run::breaks(config, promise);
}

#[test]
fn with_all_rules_every_promise_is_kept() {
    keep_promises(vec![
        named("together-again", SHORT, again),
        named("together-renewed", SHORT, renewed),
        named("together-released-twice", SHORT, released_twice),
        named("together-refused", SHORT, refused),
        named("together-rebuilds", SHORT, rebuilds),
        named("together-attempt", SHORT, one_attempt),
        named("together-copies", SHORT, copied),
        named("together-rival", SHORT, beside_a_rival),
        named("together-conversions", SHORT, conversions),
        named("together-downgrades", SHORT, downgrades),
        named("attempt", SHORT, attempt_after(Before::Nothing, false)),
        named("attempt-dead-key", SHORT, attempt_after(Before::DeadKey, false)),
        named("attempt-repeated", SHORT, attempt_after(Before::Held, false)),
        named("attempt-reader", SHORT, attempt_after(Before::DeadKey, true)),
        named("attempt-reader-repeated", SHORT, attempt_after(Before::Held, true)),
        walked("together-walks", SHORT, 5_000, all_together()),
        walked("together-walks-long", LONG, 300_000, all_together()),
    ]);
}

#[test]
fn an_attempt_keeps_its_promises_if_it_tries_once_is_deferred_or_lacks_a_node() {
    let with = |before, tries_once, deferring, unreachable| {
        move |config: &mut attempt::Config| {
            attempt_after(before, false)(config);
            (config.tries_once, config.deferring) = (tries_once, deferring);
            config.unreachable = unreachable;
        }
    };
    keep_promises(vec![
        named("attempt-unreachable", SHORT, with(Before::Nothing, false, None, Some(2))),
        named("attempt-once", SHORT, with(Before::DeadKey, true, None, None)),
        named("attempt-once-unreachable", SHORT, with(Before::Nothing, true, Some(2), Some(2))),
        named("attempt-once-deferred", SHORT, with(Before::DeadKey, true, Some(2), None)),
        named("attempt-deferred", SHORT, with(Before::DeadKey, false, Some(0), None)),
        named(
            "attempt-deferred-unreachable",
            SHORT,
            with(Before::Nothing, false, Some(2), Some(0)),
        ),
    ]);
}

#[test]
fn the_number_of_an_acquire_must_not_be_below_its_token() {
    breaks(again, KEPT, |rules| rules.number_follows_token = false);
}

#[test]
fn nodes_must_record_the_number_of_an_extension() {
    breaks(again, KEPT, |rules| rules.extension_is_recorded = false);
}

#[test]
fn an_extension_must_not_end_with_a_lower_number_than_the_lock_has() {
    breaks(again, KEPT, |rules| rules.extension_catches_up = false);
}

#[test]
fn nodes_must_record_the_number_of_a_release() {
    breaks(again, KEPT, |rules| rules.release_is_recorded = false);
}

#[test]
fn a_release_with_a_higher_number_must_go_to_all_nodes() {
    breaks(again, KEPT, |rules| rules.release_repeats_everywhere = false);
}

#[test]
fn a_release_without_a_response_must_name_its_step() {
    breaks(again, KEPT, |rules| rules.release_names_step = false);
}

#[test]
fn a_quorum_must_record_a_step_that_one_node_has_shown() {
    breaks(released_twice, KEPT, |rules| rules.shown_step_is_recorded = false);
}

#[test]
fn a_minority_takes_a_held_lock_for_a_leftover() {
    breaks(copied, KEPT, |rules| rules.cutoff_needs_quorum = false);
}

#[test]
fn a_rebuild_spreads_a_short_lock_whose_release_one_node_has_missed() {
    breaks(rebuilds, FREE, |rules| rules.stores_tombstones = false);
}

#[test]
fn a_rebuild_spreads_a_lock_that_has_a_tombstone() {
    breaks(rebuilds, FREE, |rules| rules.reads_tombstones = false);
}

#[test]
fn the_tombstone_of_a_stray_copy_hides_a_valid_lock() {
    breaks(copied, KEPT, |rules| rules.only_releases_leave_tombstones = false);
}

#[test]
fn rebuilds_spread_a_lock_that_all_peers_have_after_its_release() {
    breaks(rebuilds, FREE, |rules| rules.repeats_releases = false);
}

#[test]
fn rebuilds_spread_the_value_of_an_attempt_that_has_failed() {
    breaks(one_attempt, FREE, |rules| rules.undoes_copies = false);
}

#[test]
fn the_undo_after_a_success_deletes_the_copies_of_the_grant() {
    breaks(one_attempt, KEPT, |rules| rules.spares_copies_of_grants = false);
}

#[test]
fn a_reader_outlives_the_release_of_its_upgrade() {
    breaks(conversions, FREE, |rules| rules.release_ends_reader = false);
}

#[test]
fn a_reader_deletes_the_writer_on_which_a_downgrade_relies() {
    breaks(downgrades, KEPT, |rules| rules.finishes_downgrades = false);
}

#[test]
fn a_request_that_is_refused_keeps_a_released_lock_alive() {
    breaks(refused, FREE, |rules| rules.adopts_to_win = false);
}

#[test]
fn nodes_must_refuse_a_late_extension_for_the_next_acquisition() {
    breaks(renewed, SPARED, |rules| rules.extension_spares_later = false);
}

#[test]
fn a_round_that_wins_after_its_undo_has_no_quorum() {
    breaks_attempt(KEPT, |rules| rules.undone_round_loses = false);
}

#[test]
fn a_silent_node_takes_the_lock_after_the_attempt_has_failed() {
    breaks_attempt(FREE, |rules| rules.undoes_on_silent_nodes = false);
}

#[test]
fn a_caller_that_goes_away_leaves_its_values() {
    breaks_attempt(FREE, |rules| rules.undoes_after_caller = false);
}
