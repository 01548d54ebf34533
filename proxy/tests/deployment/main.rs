//! Simulates a deployment: the workload of the test kit goes through the handlers of several proxies, and the
//! specification checks what its clients see.
//!
//! - `EVERLOCK_OPERATIONS` is the least number of requests. `EVERLOCK_FIRST_SEED` is the first seed.
//! - `EVERLOCK_FAULTS` is `none` or `many`, instead of the usual mix.
//! - `EVERLOCK_SEED` runs one seed, and prints a short history for each kind of finding.
//! - `EVERLOCK_TRACE=1` adds the commands to the nodes to these histories, and `EVERLOCK_WHOLE=1` does not
//!   shrink them.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

mod connection;
mod notes;
mod plan;
mod process;
mod run;
mod servers;
mod shrink;
mod wire;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use everlock_testkit::history::{Event, Kind, Rule};
use everlock_testkit::schedules::{number_in, search};
use everlock_testkit::workload::{Action, Turn, Verb, Wish};

use plan::{Fault, Harm, Link, Plan, Planned};
use run::run;
use shrink::{describe, shrink};

const OPERATIONS: u64 = 20_000;
/// The number of seeds between two looks at the number of operations.
const BATCH: u64 = 32;

/// Each of these must succeed.
const SUCCESSES: &str = "acquire to write, acquire to read, acquire to upgrade, acquire a permit, \
    acquire permits, acquire several, acquire in a queue, acquire with a minimum, repeat, upgrade, \
    downgrade, extend, renew, release, release by step, status, list, revoke";
/// Each of these must happen.
const EVENTS: &str = "stall after a command, stall after a response, late disconnect, handler dropped, \
    message delayed, message lost, restart, error: no response, error: contended, error: revoked, \
    grant after a wait, grant of several after a wait, free after a restart";

fn faults() -> Option<String> {
    std::env::var("EVERLOCK_FAULTS").ok()
}

fn plan_of(seed: u64) -> Plan {
    let plan = Plan::draw(seed);
    match faults().as_deref() {
        None => plan,
        Some("none") => Plan { faults: Vec::new(), ..plan },
        Some("many") => plan.with_many_faults(),
        Some(other) => panic!("EVERLOCK_FAULTS is {other:?}: set it to none or many"),
    }
}

/// The number of events of each kind, and the rules that were broken.
fn summary(seed: u64) -> (BTreeMap<String, u64>, Vec<Rule>) {
    let plan = plan_of(seed);
    let outcome = std::panic::catch_unwind(|| run(&plan, false));
    let outcome = outcome.unwrap_or_else(|_| panic!("seed {seed} has panicked"));
    let faults = outcome.faults.iter().map(|(name, times)| ((*name).to_owned(), *times));
    let mut counts: BTreeMap<_, _> = faults.collect();
    let mut count = |name: &str| *counts.entry(name.to_owned()).or_default() += 1;
    for event in &outcome.events {
        match event {
            Event::Call { what, request, response, sent, ended, .. } => {
                count("operations");
                let Some(response) = response else {
                    count("error: no response");
                    continue;
                };
                count(&response.code().map_or(what.clone(), |code| format!("error: {code}")));
                let has_waited = response.body["lockAcquisitionAttempts"].as_u64() > Some(2);
                if response.is_success() && has_waited && ended > sent {
                    let is_one = request["also"].is_null();
                    count(if is_one {
                        "grant after a wait"
                    } else {
                        "grant of several after a wait"
                    });
                }
            }
            Event::Probed { free: true, restarted: true, .. } => count("free after a restart"),
            Event::Unanswered { .. } => count("unanswered without a step"),
            _ => {}
        }
    }
    (counts, outcome.findings.iter().map(|finding| finding.rule).collect())
}

fn short_history(seed: u64, rule: Rule) -> String {
    let plan = plan_of(seed);
    let plan = if number_in("EVERLOCK_WHOLE").is_some() { plan } else { shrink(&plan, rule) };
    let history = describe(&plan, number_in("EVERLOCK_TRACE").is_some());
    format!("{rule:?} with {history}")
}

#[test]
fn clients_of_several_proxies_see_what_is_promised() {
    let only = number_in("EVERLOCK_SEED");
    let least = number_in("EVERLOCK_OPERATIONS").unwrap_or(OPERATIONS);
    let first = only.or(number_in("EVERLOCK_FIRST_SEED")).unwrap_or(0);
    let (least, batch) = if only.is_some() { (1, 1) } else { (least, BATCH) };
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let mut found: BTreeMap<Rule, (u64, BTreeSet<u64>)> = BTreeMap::new();
    let mut next = first;
    while counts.get("operations").is_none_or(|made| *made < least) {
        let none = BTreeMap::<&str, _>::new;
        for (index, (of_seed, rules)) in
            search(batch, false, |index| (Some(summary(next + index)), none())).0
        {
            for (name, times) in of_seed {
                *counts.entry(name).or_default() += times;
            }
            for rule in rules {
                let (times, seeds) = found.entry(rule).or_default();
                *times += 1;
                seeds.insert(next + index);
            }
        }
        next += batch;
    }
    for (name, times) in &counts {
        println!("{name}: {times}");
    }
    println!("{} operations, with the seeds {first} to {}", counts["operations"], next - 1);
    for (rule, (times, seeds)) in &found {
        let some: Vec<_> = seeds.iter().take(30).collect();
        println!("{rule:?}: {times} times, with {} seeds, such as {some:?}", seeds.len());
    }
    let fails = found.keys().any(|rule| rule.fails());
    for (rule, (_, seeds)) in &found {
        if rule.fails() || only.is_some() && !fails {
            println!("{}", short_history(*seeds.first().unwrap(), *rule));
        }
    }
    assert!(!fails, "the specification is broken: see the histories above");
    if only.is_none() {
        let events = EVENTS.split(", ").filter(|_| faults().as_deref() != Some("none"));
        for name in SUCCESSES.split(", ").chain(events) {
            assert!(counts.get(name).is_some_and(|times| *times >= 10), "too few of: {name}");
        }
    }
}

#[test]
fn a_holder_outlasts_two_faults_and_its_loss_after_three_is_recognised() {
    let turn = Turn {
        owner: "holder".into(),
        is_single_use: true,
        names_steps: true,
        keys: vec!["a".into()],
        wish: Some(Wish { kind: Kind::Write, lease: 2_000, wait: 0, fifo: false, min_hold: 0 }),
        actions: vec![Action { verb: Verb::Work(3_000), seed: 1 }],
        aborts: 0,
        seed: 2,
    };
    let is_small = |plan: &Plan| (plan.nodes.len(), plan.proxies.len()) == (3, 2);
    let turns = vec![Planned { client: 0, at: 0, turn }];
    let plan = Plan { turns, ..(0..50).map(Plan::draw).find(is_small).unwrap() };
    let cut = |proxy| Harm::Cut(Link::Node { proxy, node: 1 });
    let harms = [Harm::Restart { node: 0 }, cut(0), cut(1)];
    for (count, expected) in [(2, &[][..]), (3, &[Rule::LostByThreeFaults])] {
        let faults = harms[..count].iter().map(|&harm| Fault { at: 200, length: 3_000, harm });
        let outcome = run(&Plan { faults: faults.collect(), ..plan.clone() }, false);
        assert_eq!(outcome.findings.iter().map(|it| it.rule).collect::<Vec<_>>(), expected);
        let has_renewed =
            |it: &Event| matches!(it, Event::Held(held) if held.until - held.from >= 3_000_000);
        assert_eq!(outcome.events.iter().any(has_renewed), count == 2);
    }
}

#[test]
fn a_seed_always_has_the_same_history() {
    for seed in 0..6 {
        let plan = Plan::draw(seed);
        assert!(run(&plan, true) == run(&plan, true), "seed {seed}");
    }
}

#[test]
fn a_failing_plan_shrinks_to_a_short_history() {
    // On such clocks, leases end long before their validity.
    let wrong = |seed| {
        let mut plan = Plan::draw(seed);
        plan.nodes.iter_mut().for_each(|skew| skew.fast = 20_000_000);
        Plan { faults: Vec::new(), looks_for_leftovers: false, ..plan }
    };
    let overlaps =
        |plan: &Plan| run(plan, false).findings.iter().any(|it| it.rule == Rule::Exclusion);
    let plan = shrink(&(0..50).map(wrong).find(overlaps).unwrap(), Rule::Exclusion);
    let history = describe(&plan, false);
    assert!(plan.turns.len() <= 4 && history.contains("FOUND: Exclusion"), "{history}");
}
