//! A single node whose old server runs on: P1.

use everlock_model::run::explore;
use everlock_model::succession::Event::{
    Evict, FailBack, Flush, Move, MoveBack, Promote, Reload, Restart, RestartOld, Restore, Return,
};
use everlock_model::succession::Release::{Former, Present};
use everlock_model::succession::{
    Config, Event, GRANTS_AGAIN, ONE_HOLDER, Replica, Rules, SURVIVES, Url,
};
use stateright::Checker as _;

#[track_caller]
fn is_safe(config: Config) {
    explore(config, None).assert_no_discovery(ONE_HOLDER);
}

#[track_caller]
fn gives_two_holders(config: Config) {
    super::breaks(config, ONE_HOLDER);
}

fn without(mut config: Config, rule: fn(&mut Rules) -> &mut bool) -> Config {
    *rule(&mut config.rules) = false;
    config
}

/// The configuration is safe, and has two holders without any one of these rules.
#[track_caller]
fn needs(config: Config, rules: &[fn(&mut Rules) -> &mut bool]) {
    is_safe(config);
    for rule in rules {
        gives_two_holders(without(config, *rule));
    }
}

fn by_name(events: &'static [&'static [Event]]) -> Config {
    Config { events, ..Config::default() }
}

fn by_ip(events: &'static [&'static [Event]]) -> Config {
    Config { url: Url::Ip, replica: Replica::Always, ..by_name(events) }
}

fn mixed(events: &'static [&'static [Event]]) -> Config {
    Config { releases: [Present, Former], ..by_name(events) }
}

/// The most that 0.9.0 allows beside stale DNS.
fn half_of_wait() -> Config {
    let promotion = mixed(&[&[Promote]]);
    Config { replica: Replica::Always, wait: 4, lease: 2, stale: 2, stale_time: 3, ..promotion }
}

#[test]
fn a_name_that_moves_gives_no_second_holder() {
    let config = by_name(&[&[Move, Promote], &[Move, Restart, RestartOld, Restore, Flush]]);
    let checker = explore(Config { replica: Replica::UntilRestart, ..config }, None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_any_discovery(GRANTS_AGAIN);
}

#[test]
fn a_holder_survives_a_restart_in_place_with_the_short_wait() {
    let checker = explore(by_name(&[&[Restart]]), None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_any_discovery(SURVIVES);
}

#[test]
fn a_fenced_node_needs_no_long_wait() {
    let config = by_name(&[&[Move, Promote], &[FailBack, Restart, Flush, Evict]]);
    let checker = explore(Config { url: Url::Fenced, stale: 0, ..config }, None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_any_discovery(SURVIVES);
    checker.assert_no_discovery(GRANTS_AGAIN);
}

#[test]
fn an_empty_successor_needs_the_doubts_of_old_and_new_clients() {
    needs(
        by_name(&[&[Move]]),
        &[
            |it| &mut it.doubts_address,
            |it| &mut it.ignorance_waits,
            |it| &mut it.ignorance_stops_reclaims,
            |it| &mut it.proof_needs_vote,
            |it| &mut it.limits_renewal,
        ],
    );
}

/// Either of these rules is enough without 0.9.0.
#[test]
fn a_client_with_evidence_must_not_reclaim() {
    let open = without(by_name(&[&[Move]]), |it| &mut it.closes_reclaims);
    needs(open, &[|it| &mut it.evidence_stops_reclaims]);
}

#[test]
fn a_promotion_behind_one_address_is_evidence() {
    needs(by_ip(&[&[Promote], &[FailBack, Flush, Evict]]), &[|it| &mut it.doubts_promotion]);
}

#[test]
fn a_sentinel_that_is_cut_off_delays_grants_and_reclaims() {
    let config = by_ip(&[&[Promote], &[Restart, Flush, Evict]]);
    needs(
        Config { url: Url::FewSentinels, stale_time: 2, ..config },
        &[|it| &mut it.doubts_sentinels, |it| &mut it.delays_reclaims],
    );
}

#[test]
fn a_doubt_outlasts_a_move_back_to_the_first_address() {
    needs(by_name(&[&[Move], &[MoveBack]]), &[|it| &mut it.keeps_doubt]);
}

#[test]
fn a_second_successor_gets_the_whole_stale_time() {
    gives_two_holders(without(by_name(&[&[Move], &[Move]]), |it| &mut it.counts_per_server));
}

#[test]
fn clients_that_know_the_successor_doubt_a_server_that_returns() {
    needs(
        Config { has_new_clients: false, ..by_ip(&[&[Promote], &[Return]]) },
        &[|it| &mut it.guards_returned, |it| &mut it.doubts_return],
    );
}

#[test]
fn a_restored_disk_lacks_a_lock() {
    needs(by_name(&[&[Reload, Restore]]), &[|it| &mut it.distrusts_disk]);
}

#[test]
fn a_previous_answer_of_dns_is_a_part_of_the_stale_time() {
    let config = Config { answer_age: 1, ..by_name(&[&[Move]]) };
    is_safe(Config { stale_time: 2, ..config });
    gives_two_holders(config);
}

/// The restart wipes out the promotion. The long wait then protects all locks but those that are reclaimed.
#[test]
fn limit_a_promoted_server_restarts_behind_one_address() {
    let config = by_ip(&[&[Promote], &[Restart]]);
    gives_two_holders(Config { has_new_clients: false, has_receipts: false, ..config });
    let strict = Config { is_strict: true, ..config };
    needs(
        strict,
        &[|it| &mut it.doubts_restart_with_replica, |it| &mut it.newcomer_doubts_replica],
    );
    gives_two_holders(Config { replica: Replica::UntilRestart, ..strict });
}

#[test]
fn limit_one_address_moves_to_an_empty_server() {
    gives_two_holders(Config { url: Url::Ip, ..by_name(&[&[Move]]) });
}

#[test]
fn limit_an_address_moves_away_and_back_while_a_client_does_not_look() {
    let config = Config { has_sleepers: true, ..by_name(&[&[Move], &[MoveBack]]) };
    gives_two_holders(config);
    let replicated = Config { replica: Replica::Always, ..config };
    gives_two_holders(replicated);
    is_safe(Config { is_strict: true, ..replicated });
}

#[test]
fn limit_an_address_moves_to_a_server_that_already_votes() {
    let config = by_name(&[&[Move], &[Return]]);
    gives_two_holders(config);
    gives_two_holders(Config { has_new_clients: false, has_sleepers: true, ..config });
}

#[test]
fn limit_dns_is_stale_beyond_the_stale_time() {
    gives_two_holders(Config { stale: 2, ..by_name(&[&[Move]]) });
}

#[test]
fn four_rules_only_serve_beside_the_former_release() {
    let config = by_name(&[&[Move], &[Restart, Flush, Evict]]);
    let rules = Rules {
        lengthens: false,
        closes_reclaims: false,
        keeps_protection: false,
        halves_renewal: false,
        ..Rules::default()
    };
    is_safe(Config { rules, replica: Replica::Always, ..config });
}

#[test]
fn both_releases_are_safe_together_without_stale_dns() {
    let config =
        Config { stale: 0, ..mixed(&[&[Move, Promote, Reload], &[Restart, Flush, Evict]]) };
    is_safe(Config { releases: [Former; 2], ..config });
    is_safe(config);
}

#[test]
fn both_releases_are_safe_together_within_half_of_the_wait() {
    is_safe(Config { releases: [Former; 2], ..half_of_wait() });
    needs(half_of_wait(), &[|it| &mut it.halves_renewal]);
}

#[test]
fn limit_a_previous_answer_of_dns_is_unsafe_beside_the_former_release() {
    gives_two_holders(Config { stale: 0, answer_age: 1, ..mixed(&[&[Move]]) });
    gives_two_holders(Config { answer_age: 1, ..half_of_wait() });
}

#[test]
fn limit_the_former_release_keeps_its_own_hazards() {
    for releases in [[Former; 2], [Present, Former]] {
        gives_two_holders(Config { releases, ..by_name(&[&[Move]]) });
        gives_two_holders(Config { releases, ..by_name(&[&[Restore]]) });
    }
}

/// A flush opens the reclaims again.
#[test]
fn a_client_that_looks_in_time_protects_the_former_release_until_a_flush() {
    let watched = |events| Config { has_watcher: true, ..mixed(events) };
    needs(
        watched(&[&[Move], &[Evict]]),
        &[|it| &mut it.lengthens, |it| &mut it.closes_reclaims, |it| &mut it.keeps_protection],
    );
    gives_two_holders(watched(&[&[Move], &[Flush]]));
}
