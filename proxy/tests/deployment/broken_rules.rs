//! Hazard: the random plans are too gentle to notice a broken rule.

use everlock_testkit::history::Rule;
use everlock_testkit::schedules::search;
use everlock_testkit::simulated::Flaw;

use crate::counts::Counts;
use crate::plan::{Harm, Plan};
use crate::run::run;

/// A broken rule must show within this many seeds.
const SEEDS: u64 = 300;

/// Fails unless some plan has no finding as it is, and breaks this rule after the `change`.
fn shows(rule: Rule, draw: fn(u64) -> Plan, change: fn(&mut Plan)) {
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
