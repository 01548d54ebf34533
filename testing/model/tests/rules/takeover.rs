//! A single node whose successor already votes or waits: P1, and the length of the pause.

mod quorum;

use everlock_model::Release::{Former, Present};
use everlock_model::run::{breaks, explore};
use everlock_model::takeover::Plan::{
    LongWait, Lost, LostAndResumed, New, NewInPlace, Resumed, ShortWait, Target, TrustedDisk,
};
use everlock_model::takeover::{
    Config, ENDS_IN_TIME, GRANTS_AGAIN, NO_GUARD, ONE_GUARD, ONE_HOLDER, Old, Plan, Rules,
    STALE_TIME, WAIT,
};
use stateright::Checker as _;

type Rule = fn(&mut Rules) -> &mut bool;

fn without(mut config: Config, rule: Rule) -> Config {
    *rule(&mut config.rules) = false;
    config
}

#[track_caller]
fn keeps(config: Config, promises: &[&'static str]) {
    let checker = explore(config, None);
    checker.assert_any_discovery(GRANTS_AGAIN);
    for promise in promises {
        checker.assert_no_discovery(promise);
    }
}

/// The configuration is safe with one pause, and has two holders with 0.10.0, or without any one of these rules.
#[track_caller]
fn needs(config: Config, rules: &[Rule]) {
    keeps(config, &[ONE_HOLDER, ONE_GUARD]);
    breaks(Config { releases: [Former; 2], ..config }, ONE_HOLDER);
    for rule in rules {
        breaks(without(config, *rule), ONE_HOLDER);
    }
}

/// The configuration is safe without a guard, also past idle clients, and has a guard without any one of these rules.
#[track_caller]
fn passes(config: Config, rules: &[Rule]) {
    let config = Config { has_idle_clients: true, ..config };
    keeps(config, &[ONE_HOLDER, NO_GUARD]);
    for rule in rules {
        breaks(without(config, *rule), NO_GUARD);
    }
}

fn runs_on(plan: Plan) -> Config {
    Config { plan, ..Config::default() }
}

fn stops(plan: Plan) -> Config {
    Config { old: Old::Stops, ..runs_on(plan) }
}

fn fenced_copy(config: Config) -> Config {
    Config { is_fenced: true, is_same_cluster: true, ..config }
}

#[test]
fn a_new_cluster_is_guarded_however_long_a_client_was_idle() {
    for is_fenced in [false, true] {
        let config = Config { is_fenced, has_idle_clients: true, ..stops(New) };
        needs(config, &[|it| &mut it.guards_early]);
    }
}

#[test]
fn the_guard_outwaits_an_old_server_that_runs_on() {
    needs(runs_on(New), &[|it| &mut it.guard_covers_stale_time]);
    needs(Config { wait: WAIT - 1, ..runs_on(New) }, &[|it| &mut it.keeps_old_wait]);
}

#[test]
fn a_wait_from_before_the_move_counts_from_the_first_sight() {
    for plan in [ShortWait, LongWait] {
        needs(runs_on(plan), &[|it| &mut it.guards_early, |it| &mut it.counts_from_sight]);
    }
}

#[test]
fn a_successor_with_a_shorter_recovery_wait_outwaits_the_old_leases() {
    needs(Config { wait: WAIT - 1, ..runs_on(LongWait) }, &[|it| &mut it.keeps_old_wait]);
}

#[test]
fn a_successor_outwaits_the_leases_that_the_old_settings_protect() {
    let config = Config { is_fenced: true, protected_until: 3 * WAIT, ..stops(Lost) };
    needs(config, &[|it| &mut it.counts_protection, |it| &mut it.guard_keeps_protection]);
}

#[test]
fn a_successor_that_was_resumed_before_the_move_is_guarded() {
    needs(Config { lead: 2, ..stops(Resumed) }, &[|it| &mut it.guards_overlap]);
}

#[test]
fn a_copy_that_has_voted_for_long_is_guarded_in_spite_of_a_fence() {
    let config = Config { lead: 2 * STALE_TIME + WAIT + 1, ..fenced_copy(stops(ShortWait)) };
    needs(config, &[|it| &mut it.guards_copy]);
}

#[test]
fn stale_clients_do_not_prolong_an_ordinary_long_wait() {
    passes(runs_on(Lost), &[]);
    keeps(runs_on(Lost), &[ENDS_IN_TIME]);
    breaks(without(runs_on(Lost), |it| &mut it.only_first_witness), ENDS_IN_TIME);
}

#[test]
fn a_fenced_failover_costs_no_further_pause() {
    passes(Config { stale: 0, ..fenced_copy(runs_on(Lost)) }, &[]);
    let config = Config { old: Old::RefusesWrites, ..fenced_copy(runs_on(Lost)) };
    passes(config, &[|it| &mut it.passes_fenced]);
}

#[test]
fn a_resumed_wait_stays_over() {
    passes(stops(LostAndResumed), &[|it| &mut it.counts_planned_end]);
}

#[test]
fn a_new_cluster_after_a_restart_in_place_costs_no_pause() {
    passes(stops(NewInPlace), &[|it| &mut it.passes_restart]);
}

#[test]
fn a_trusted_disk_on_another_machine_costs_no_pause() {
    passes(stops(TrustedDisk), &[|it| &mut it.passes_trusted]);
}

#[test]
fn the_target_of_a_move_costs_no_pause() {
    passes(runs_on(Target), &[|it| &mut it.passes_target, |it| &mut it.ignores_retired]);
}

#[test]
fn a_mixed_fleet_is_safe_wherever_the_former_release_alone_is() {
    let fenced = fenced_copy(stops(Lost));
    let others = [stops(LostAndResumed), stops(NewInPlace), stops(TrustedDisk), runs_on(Target)];
    for config in [runs_on(Lost), fenced].into_iter().chain(others) {
        for releases in [[Former; 2], [Present, Former]] {
            keeps(Config { releases, has_new_clients: true, ..config }, &[ONE_HOLDER, NO_GUARD]);
        }
    }
}

#[test]
fn limit_a_new_client_or_the_former_release_is_the_first_on_a_successor_that_votes() {
    breaks(Config { has_new_clients: true, ..stops(New) }, ONE_HOLDER);
    breaks(Config { releases: [Present, Former], ..stops(New) }, ONE_HOLDER);
}

#[test]
fn limit_a_wait_ends_after_the_last_look_up_of_an_idle_client() {
    breaks(Config { has_idle_clients: true, ..stops(ShortWait) }, ONE_HOLDER);
}

#[test]
fn limit_a_successor_is_resumed_after_the_last_look_up_while_locks_are_held() {
    breaks(stops(Resumed), ONE_HOLDER);
}

#[test]
fn limit_a_copy_behind_a_fence_has_voted_for_less_than_the_stale_time() {
    breaks(fenced_copy(stops(ShortWait)), ONE_HOLDER);
}

/// So in one cluster, the stale time counts from the start of the successor's wait.
#[test]
fn limit_a_replica_begins_its_wait_before_the_address_moves() {
    let config = Config { is_same_cluster: true, ..runs_on(LongWait) };
    breaks(config, ONE_HOLDER);
    keeps(Config { old: Old::Stops, ..config }, &[ONE_GUARD]);
}

#[test]
fn limit_dns_is_stale_beyond_the_stale_time() {
    breaks(Config { stale: STALE_TIME + 1, ..runs_on(New) }, ONE_HOLDER);
}
