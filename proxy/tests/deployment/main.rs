//! Simulates a deployment: the workload of the test kit goes through the handlers of several proxies, and the
//! specification checks what its clients see. One test has three or five nodes, and one a single node.
//!
//! - `EVERLOCK_OPERATIONS` is the least number of requests on a quorum, and `EVERLOCK_SINGLE_OPERATIONS` that on a
//!   single node. `EVERLOCK_FIRST_SEED` is the first seed.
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
mod single;
mod wire;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use everlock_testkit::history::{Event, Held, Kind, Rule};
use everlock_testkit::schedules::{number_in, search};
use everlock_testkit::workload::{Action, Turn, Verb, Wish};

use plan::{Fault, Harm, Link, Message, Plan, Planned, Stall};
use run::run;
use shrink::{describe, shrink};

const OPERATIONS: u64 = 20_000;
/// The number of seeds between two looks at the number of operations.
const BATCH: u64 = 16;

/// Each of these must succeed.
const SUCCESSES: &str = "acquire to write, acquire to read, acquire to upgrade, acquire a permit, \
    acquire permits, acquire several, acquire in a queue, acquire with a minimum, repeat, upgrade, \
    downgrade, extend, renew, release, release by step, status, list, revoke";
/// Each of these must happen.
const EVENTS: &str = "stall after a command, stall after a response, late disconnect, handler dropped, \
    message delayed, message lost, restart, error: no response, error: contended, error: revoked, \
    grant after a wait, grant of several after a wait, free after a restart, grant in a burst";
/// The same on a single node, at least once.
const SINGLE_EVENTS: &str = "restart, flush, evictions, promotion with a fence, promotion with two primaries, \
    refused connections, move, hold through a pause, hold through refused connections, hold through a move";

type Draw = fn(u64) -> Plan;

fn faults() -> Option<String> {
    std::env::var("EVERLOCK_FAULTS").ok()
}

fn plan_of(draw: Draw, seed: u64) -> Plan {
    let plan = draw(seed);
    match faults().as_deref() {
        None => plan,
        Some("none") => Plan { faults: Vec::new(), ..plan },
        Some("many") => plan.with_many_faults(),
        Some(other) => panic!("EVERLOCK_FAULTS is {other:?}: set it to none or many"),
    }
}

/// The number of events of each kind, and the rules that were broken.
fn summary(draw: Draw, seed: u64) -> (BTreeMap<String, u64>, Vec<Rule>) {
    let plan = plan_of(draw, seed);
    let outcome = std::panic::catch_unwind(|| run(&plan, false));
    let outcome = outcome.unwrap_or_else(|_| panic!("seed {seed} has panicked"));
    let faults = outcome.faults.iter().map(|(name, times)| ((*name).to_owned(), *times));
    let mut counts: BTreeMap<_, _> = faults.collect();
    counts.extend(outcome.excused.iter().map(|(why, holds)| (format!("excused: {why}"), *holds)));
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
            Event::Held(held) => {
                count("holds");
                if plan.nodes.len() == 1 && held.renewed > 0 {
                    outcome.events.iter().filter_map(|it| outlived(held, it)).for_each(&mut count);
                }
            }
            Event::Probed { free: true, restarted: true, .. } => count("free after a restart"),
            Event::Unanswered { .. } => count("unanswered without a step"),
            _ => {}
        }
    }
    (counts, outcome.findings.iter().map(|finding| finding.rule).collect())
}

/// The name of an incident that a holder has renewed its lock after.
fn outlived(held: &Held, incident: &Event) -> Option<&'static str> {
    let (name, from, until) = match *incident {
        Event::DataLost { from, until, .. } => ("hold through a pause", from, until),
        Event::Refusing { from, until } => ("hold through refused connections", from, until),
        Event::Moved { from, until } => ("hold through a move", from, until),
        _ => return None,
    };
    (held.from < from && until < held.renewed).then_some(name)
}

fn short_history(draw: Draw, seed: u64, rule: Rule) -> String {
    let plan = plan_of(draw, seed);
    let plan = if number_in("EVERLOCK_WHOLE").is_some() { plan } else { shrink(&plan, rule) };
    let history = describe(&plan, number_in("EVERLOCK_TRACE").is_some());
    format!("{rule:?} with {history}")
}

#[test]
fn clients_of_several_proxies_see_what_is_promised() {
    explore(Plan::draw, "EVERLOCK_OPERATIONS", (EVENTS, 10));
}

#[test]
fn a_single_node_keeps_its_promises() {
    explore(Plan::draw_single, "EVERLOCK_SINGLE_OPERATIONS", (SINGLE_EVENTS, 1));
}

/// Runs plans until they have made the number of requests in this variable. Each of the `events` must happen so `often`.
fn explore(draw: Draw, variable: &str, (events, often): (&str, u64)) {
    let only = number_in("EVERLOCK_SEED");
    let least = number_in(variable).unwrap_or(OPERATIONS);
    let first = only.or(number_in("EVERLOCK_FIRST_SEED")).unwrap_or(0);
    let (least, batch) = if only.is_some() { (1, 1) } else { (least, BATCH) };
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    let mut found: BTreeMap<Rule, (u64, BTreeSet<u64>)> = BTreeMap::new();
    let mut next = first;
    while counts.get("operations").is_none_or(|made| *made < least) {
        let none = BTreeMap::<&str, _>::new;
        for (index, (of_seed, rules)) in
            search(batch, false, |index| (Some(summary(draw, next + index)), none())).0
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
            println!("{}", short_history(draw, *seeds.first().unwrap(), *rule));
        }
    }
    assert!(!fails, "the specification is broken: see the histories above");
    if only.is_none() {
        let events = events.split(", ").filter(|_| faults().as_deref() != Some("none"));
        for name in SUCCESSES.split(", ").chain(events) {
            assert!(counts.get(name).is_some_and(|times| *times >= often), "too few of: {name}");
        }
    }
}

/// One client that holds a lock for 3 s, with three nodes and two proxies.
fn one_holder() -> Plan {
    let turn = Turn {
        owner: "p1".into(),
        home: None,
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
    Plan { turns, ..(0..50).map(Plan::draw).find(is_small).unwrap() }
}

#[test]
fn a_client_that_stops_renewing_fails_the_run_in_spite_of_pauses() {
    let stall = Stall { after: Message::Other, during: None, closes: false, is_due: true };
    let harms = [
        Harm::Stall { proxy: 0, stall },
        Harm::Delay(Link::Node { proxy: 1, node: 0 }),
        Harm::NoRenewals { client: 0 },
    ];
    for (count, expected) in [(2, &[][..]), (3, &[Rule::LostHolder])] {
        let faults = harms[..count].iter().map(|&harm| Fault { at: 200, length: 3_000, harm });
        let outcome = run(&Plan { faults: faults.collect(), ..one_holder() }, false);
        assert_eq!(outcome.findings.iter().map(|it| it.rule).collect::<Vec<_>>(), expected);
        assert_eq!(outcome.excused, BTreeMap::new());
    }
}

#[test]
fn a_holder_outlasts_two_faults_and_its_loss_after_three_is_recognised() {
    let plan = one_holder();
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
    for plan in (0..6).map(Plan::draw).chain((0..1).map(Plan::draw_single)) {
        assert!(run(&plan, true) == run(&plan, true), "seed {}", plan.seed);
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
