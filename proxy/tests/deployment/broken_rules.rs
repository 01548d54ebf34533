//! Hazard: the random plans are too gentle to notice a broken rule.

use everlock_testkit::history::Rule;
use everlock_testkit::schedules::search;
use everlock_testkit::simulated::Flaw;

use everlock_testkit::workload::single::Incident;

use crate::counts::Counts;
use crate::plan::{Harm, Plan};
use crate::run::run;
use crate::single::Replacement;

/// A broken rule must show within this many seeds.
const SEEDS: u64 = 300;

/// Fails unless some plan has no finding as it is, and breaks this rule after the `change`.
fn shows(rule: Rule, draw: impl Fn(u64) -> Plan + Sync, change: fn(&mut Plan)) {
    let (found, _) = search(SEEDS, true, |seed| {
        let mut broken = draw(seed);
        change(&mut broken);
        let finding = run(&broken).findings.into_iter().find(|it| it.rule == rule);
        (finding.filter(|_| run(&draw(seed)).findings.is_empty()), Counts::new())
    });
    let (seed, finding) = found.first().expect("some seed shows the broken rule");
    println!("seed {seed}: {finding}");
}

#[test]
fn a_broken_rule_shows_if_servers_undo_no_round() {
    shows(Rule::KeyLeft, Plan::draw, |plan| plan.flaw = Some(Flaw::IgnoresUndo));
}

#[test]
fn a_broken_rule_shows_if_servers_keep_reading_an_abandoned_connection() {
    shows(Rule::KeyLeft, Plan::draw, |plan| plan.flaw = Some(Flaw::IgnoresKill));
}

/// Each look-up that would fail finds the old server instead. That has the effect of peers that confirm a server for ever.
#[test]
fn a_broken_rule_shows_if_old_servers_stay_confirmed() {
    let confirm = |plan: &mut Plan| {
        let Harm::Zones(event) = &mut plan.faults[0].harm else { unreachable!() };
        for (zone, dns) in event.dns.iter_mut().enumerate() {
            if dns.fails || event.cut_off == Some(zone) {
                dns.stale = u64::MAX;
            }
        }
    };
    shows(Rule::Exclusion, |seed| Plan::draw(seed).with_zone_event(), confirm);
}

/// The first plan for a single node from this seed on that is `wanted`.
fn single_from(seed: u64, wanted: fn(&Plan) -> bool) -> Plan {
    (seed * 1_000..(seed + 1) * 1_000).map(Plan::draw_single).find(wanted).unwrap()
}

#[test]
fn a_broken_rule_shows_if_a_promoted_replica_does_not_outwait_the_stale_time() {
    let fails_over = |it: &Plan| {
        it.has(Incident::Promotion) && !it.is_fenced && it.replacement() == Replacement::Replica
    };
    shows(Rule::Exclusion, |seed| single_from(seed, fails_over), |plan| plan.stale_time = 0);
}

#[test]
fn a_broken_rule_shows_if_an_empty_successor_does_not_outwait_the_stale_time() {
    let is_empty = |it: &Plan| it.replacement() == Replacement::EmptyBehindName;
    shows(Rule::Exclusion, |seed| single_from(seed, is_empty), |plan| plan.stale_time = 0);
}

#[test]
fn a_broken_rule_shows_if_a_standby_behind_a_balancer_does_not_outwait_the_stale_time() {
    let is_standby = |it: &Plan| it.replacement() == Replacement::EmptyBehindBalancer;
    shows(Rule::Exclusion, |seed| single_from(seed, is_standby), |plan| plan.stale_time = 0);
}

#[test]
fn a_broken_rule_shows_if_a_replaced_majority_does_not_outwait_the_stale_time() {
    shows(Rule::Exclusion, |seed| Plan::draw(seed).with_zone_event(), |plan| plan.stale_time = 0);
}

#[test]
fn a_broken_rule_shows_if_a_server_is_trusted_that_starts_from_an_old_disk() {
    let restarts = |it: &Plan| {
        it.is_durable
            && it.has(Incident::Restart)
            && !it.has(Incident::Promotion)
            && !it.has(Incident::Evictions)
    };
    shows(Rule::Exclusion, |seed| single_from(seed, restarts), |plan| plan.trusts_aof = true);
}
