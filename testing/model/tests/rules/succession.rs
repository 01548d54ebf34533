//! A single node whose old server runs on: P1.

use everlock_model::Release::{Former, Present};
use everlock_model::run::explore;
use everlock_model::succession::Event::{
    Evict, FailBack, FailOver, Flush, GainAddress, Join, Move, MoveBack, MoveToWarm, Promote,
    Reload, Restart, RestartOld, Restore, Return,
};
use everlock_model::succession::{
    Config, Event, GRANTS_AGAIN, ONE_HOLDER, Replica, Rules, SURVIVES, Url, WAIT_IS_SHORT,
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

/// An IP address leads to a balancer, and all clients have seen the first server.
fn by_balancer(events: &'static [&'static [Event]]) -> Config {
    Config { url: Url::Ip, has_new_clients: false, ..by_name(events) }
}

fn by_deployment(events: &'static [&'static [Event]]) -> Config {
    Config { url: Url::Deployment, ..by_name(events) }
}

fn mixed(config: Config) -> Config {
    Config { releases: [Present, Former], ..config }
}

fn former(config: Config) -> Config {
    Config { releases: [Former; 2], ..config }
}

/// As [`needs`], and 0.10.0 has two holders.
#[track_caller]
fn newly_needs(config: Config, rules: &[fn(&mut Rules) -> &mut bool]) {
    gives_two_holders(former(config));
    needs(config, rules);
}

/// The configuration is safe, has no long wait, and lets a holder keep its lock.
#[track_caller]
fn waits_briefly(config: Config) {
    let checker = explore(config, None);
    checker.assert_no_discovery(ONE_HOLDER);
    checker.assert_no_discovery(WAIT_IS_SHORT);
    checker.assert_any_discovery(SURVIVES);
}

#[track_caller]
fn waits_long(config: Config) {
    super::breaks(config, WAIT_IS_SHORT);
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
    for url in [Url::Name, Url::Ip, Url::Deployment] {
        let config = by_balancer(&[&[Restart, Reload, Restore], &[Restart, Flush]]);
        waits_briefly(Config { url, keeps_connections: true, ..config });
    }
}

#[test]
fn a_restart_stays_one_after_the_name_has_gained_an_address() {
    let config = Config { has_new_clients: false, ..by_name(&[&[GainAddress], &[Restart]]) };
    waits_briefly(config);
    waits_long(former(config));
    waits_long(without(config, |it| &mut it.places_by_peer));
    waits_long(without(config, |it| &mut it.retries_place));
}

#[test]
fn a_server_at_another_address_of_the_same_name_is_a_move() {
    newly_needs(by_name(&[&[Join]]), &[|it| &mut it.places_by_peer, |it| &mut it.doubts_address]);
    is_safe(by_name(&[&[Join], &[Restart, RestartOld, Flush]]));
}

#[test]
fn a_warm_standby_behind_a_balancer_shows_in_its_start() {
    newly_needs(by_balancer(&[&[MoveToWarm], &[Flush, Evict]]), &[|it| &mut it.compares_start]);
}

#[test]
fn a_cold_standby_behind_a_balancer_shows_in_the_old_connection() {
    let config = by_balancer(&[&[Move], &[Restart, Flush, Evict]]);
    newly_needs(Config { keeps_connections: true, ..config }, &[|it| &mut it.asks_old_connection]);
}

#[test]
fn a_fence_does_not_cover_another_deployment() {
    newly_needs(
        by_deployment(&[&[Move]]),
        &[
            |it| &mut it.compares_deployment,
            |it| &mut it.remembers_only_namers,
            |it| &mut it.doubts_unmarked,
            |it| &mut it.doubts_protected,
        ],
    );
    is_safe(by_deployment(&[&[Move], &[FailOver, Restart, Reload, Flush, Evict]]));
}

#[test]
fn running_clients_notice_a_deployment_that_was_filled_by_replication() {
    let config = Config { has_new_clients: false, ..by_deployment(&[&[Promote]]) };
    newly_needs(config, &[|it| &mut it.compares_deployment]);
}

#[test]
fn a_failover_within_a_deployment_needs_no_long_wait() {
    waits_briefly(by_deployment(&[&[FailOver], &[FailOver, Reload, Evict]]));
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

/// Either of these rules is enough behind a host name.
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
    let config = Config { has_new_clients: false, ..by_ip(&[&[Promote], &[Return]]) };
    needs(config, &[|it| &mut it.guards_returned]);
    // The start of such a server shows the move, too.
    needs(without(config, |it| &mut it.compares_start), &[|it| &mut it.doubts_return]);
}

#[test]
fn a_restored_disk_lacks_a_lock() {
    needs(by_name(&[&[Reload, Restore]]), &[|it| &mut it.distrusts_disk]);
}

#[test]
fn the_long_wait_covers_a_previous_answer_of_dns() {
    let config = Config { answer_age: 1, ..by_name(&[&[Move]]) };
    newly_needs(config, &[|it| &mut it.covers_answer_age]);
    is_safe(former(Config { stale_time: 2, ..config }));
}

/// The restart wipes out the promotion, and the old connections are cut. The long wait then protects all locks but
/// those that are reclaimed.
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
fn limit_one_address_moves_to_a_cold_standby_in_a_partition() {
    gives_two_holders(by_balancer(&[&[Move]]));
    // A standby that restarts before a client has seen it is a cold one.
    gives_two_holders(by_balancer(&[&[MoveToWarm], &[Restart]]));
}

#[test]
fn limit_a_new_client_is_the_first_behind_a_balancer() {
    let config = by_balancer(&[&[MoveToWarm]]);
    gives_two_holders(Config { has_new_clients: true, keeps_connections: true, ..config });
}

/// To such a client, this looks like an ordinary failover.
#[test]
fn limit_a_new_client_is_the_first_in_a_deployment_that_was_filled_by_replication() {
    gives_two_holders(by_deployment(&[&[Promote]]));
}

/// This costs only time.
#[test]
fn limit_a_new_client_begins_the_long_wait_on_an_emptied_server_of_a_deployment() {
    waits_long(by_deployment(&[&[Flush]]));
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
fn limit_an_address_returns_for_a_client_that_has_not_seen_the_successor() {
    let config = by_name(&[&[Move], &[Return]]);
    gives_two_holders(config);
    gives_two_holders(Config { has_new_clients: false, has_sleepers: true, ..config });
}

#[test]
fn limit_dns_is_stale_beyond_the_stale_time() {
    gives_two_holders(Config { stale: 2, ..by_name(&[&[Move]]) });
}

/// Each client stays with its last good address, so none has to notice the other server.
#[test]
fn limit_a_name_lists_two_running_servers_beyond_the_stale_time() {
    gives_two_holders(Config { stale: 2, ..by_name(&[&[Join]]) });
}

#[test]
fn four_rules_are_not_needed_behind_a_host_name_without_the_former_release() {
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

/// The first client looks in time, and any other one may begin the wait.
fn watched(config: Config) -> Config {
    Config { has_watcher: true, has_new_clients: true, ..config }
}

#[test]
fn a_client_that_looks_in_time_repairs_a_short_wait_behind_a_balancer() {
    let config = watched(by_balancer(&[&[MoveToWarm], &[Evict]]));
    newly_needs(
        config,
        &[|it| &mut it.lengthens, |it| &mut it.closes_reclaims, |it| &mut it.keeps_protection],
    );
    needs(mixed(config), &[|it| &mut it.lengthens, |it| &mut it.closes_reclaims]);
}

/// A flush opens the reclaims again.
#[test]
fn limit_a_flush_undoes_the_repair_of_a_short_wait() {
    gives_two_holders(watched(by_balancer(&[&[MoveToWarm], &[Flush]])));
}

#[test]
fn a_client_that_looks_in_time_adds_the_age_of_an_answer_to_a_wait_of_the_former_release() {
    let config = Config { answer_age: 1, ..watched(by_name(&[&[Move]])) };
    needs(mixed(config), &[|it| &mut it.lengthens]);
}

/// With such leases, 0.10.0 alone is safe although its wait lacks the age of a previous answer.
#[test]
fn a_wait_of_the_former_release_relies_on_the_half_of_a_renewal() {
    let promotion = Config { has_new_clients: false, ..by_name(&[&[Promote]]) };
    let config = Config { replica: Replica::Always, wait: 4, answer_age: 2, ..promotion };
    is_safe(former(config));
    needs(mixed(config), &[|it| &mut it.halves_renewal]);
}

#[test]
fn a_mixed_fleet_is_safe_wherever_the_former_release_alone_is() {
    const EVENTS: &[&[&[Event]]] = &[&[&[Move]], &[&[MoveToWarm]], &[&[Join]], &[&[Promote]]];
    let mut compared = 0;
    for url in [Url::Name, Url::Ip, Url::Deployment, Url::Fenced, Url::FewSentinels] {
        for replica in [Replica::Never, Replica::Always] {
            for (stale, events) in EVENTS.iter().flat_map(|it| [(0, *it), (1, *it)]) {
                let config = Config { url, replica, stale, events, ..Config::default() };
                if explore(former(config), Some(ONE_HOLDER)).discovery(ONE_HOLDER).is_none() {
                    is_safe(mixed(config));
                    compared += 1;
                }
            }
        }
    }
    assert!(compared > 40, "0.10.0 is safe in only {compared} configurations");
}

#[test]
fn a_mixed_fleet_is_safe_through_two_events() {
    let moves = by_name(&[&[Move, Promote, Reload], &[Restart, Flush, Evict]]);
    for config in [moves, by_name(&[&[GainAddress], &[Move, Restart]])] {
        is_safe(former(config));
        is_safe(mixed(config));
    }
}

#[test]
fn limit_the_former_release_keeps_its_own_hazards() {
    for config in [
        by_name(&[&[Join]]),
        by_balancer(&[&[MoveToWarm]]),
        by_deployment(&[&[Move]]),
        Config { answer_age: 1, ..by_name(&[&[Move]]) },
    ] {
        gives_two_holders(mixed(config));
    }
}
