//! Simulates a deployment: the proxies' handlers, the library's Redis sessions and the Lua scripts, on one, three or five
//! servers. The workload of the test kit goes through them, and the specification checks what its clients see.
//!
//! A seed draws a `Plan`, and `run` plays it in a `World`. Stories, such as those in `stories.rs`, drive such a world step by step.
//!
//! - `EVERLOCK_OPERATIONS` is the least number of requests on a quorum, and `EVERLOCK_SINGLE_OPERATIONS` that on a
//!   single node. `EVERLOCK_FIRST_SEED` is the first seed.
//! - `EVERLOCK_FAULTS` is `none`, `one-at-a-time`, `random`, `many` or `zones`. By default, half of the requests get
//!   `one-at-a-time`, a tenth `zones`, and the others `random`.
//! - `EVERLOCK_SEED` runs one seed, and prints a short history for each kind of finding.
//! - `EVERLOCK_TRACE=1` adds the commands to the nodes to these histories, and `EVERLOCK_WHOLE=1` does not
//!   shrink them.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

mod address;
mod applications;
mod broken_rules;
mod contests;
mod counts;
mod excuses;
mod explore;
mod faults;
mod guards;
mod http;
mod notes;
mod one_at_a_time;
mod plan;
mod process;
mod rare_cases;
mod run;
mod servers;
mod shrink;
mod single;
mod stories;
mod successors;
mod time;
mod uneven;
mod waiters;
mod wire;
mod world;
mod zone_event;
mod zones;

use std::collections::BTreeMap;

use everlock_testkit::history::{Event, Excuse, Kind, Rule, Schedule};
use everlock_testkit::schedules::number_in;
use everlock_testkit::workload::{Action, Turn, Verb, Wish};

use explore::{Faults, explore};
use plan::{Fault, Harm, Link, Message, Plan, Planned, Stall};
use run::run;
use shrink::{describe, shrink};
use wire::Trouble;

/// With the allocator of glibc, a run spends about a sixth of its time there.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Each of these must happen.
const EVENTS: &str = "stall after a command, stall after a response, late disconnect, handler dropped, \
    message delayed, message lost, restart, error: no response, error: contended, error: revoked, \
    grant after a wait, grant of several after a wait, free after a restart, grant in a burst, \
    crash, rebuild with a lock";
/// The same on a single node, at least once.
const SINGLE_EVENTS: &str = "restart, flush, evictions, promotion with a fence, promotion with two primaries, \
    stale look-ups that then fail, start with a wrong clock, evicted marker, \
    refused connections, move, hold through a pause, hold through refused connections, hold through a move, \
    releases in one call, renewals in one call, renew during the release, acquire all free permits";

#[test]
fn clients_of_several_proxies_see_what_is_promised() {
    explore(Plan::draw, "EVERLOCK_OPERATIONS", (EVENTS, 10), excuses::ON_A_QUORUM);
}

#[test]
fn a_single_node_keeps_its_promises() {
    explore(
        Plan::draw_single,
        "EVERLOCK_SINGLE_OPERATIONS",
        (SINGLE_EVENTS, 1),
        excuses::ON_ONE_NODE,
    );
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
    let is_small = |plan: &Plan| (plan.nodes.len(), plan.proxies()) == (3, 2);
    let turns = vec![Planned { client: 0, at: 0, turn }];
    Plan { turns, ..(0..50).map(Plan::draw).find(is_small).unwrap() }
}

#[test]
fn a_client_that_stops_renewing_fails_the_run_in_spite_of_pauses() {
    let stall = Stall { after: Message::Other, during: None, closes: false, is_due: true };
    let harms = [
        Harm::Stall { proxy: 0, stall },
        Harm::Link(Link::Node { proxy: 1, node: 0 }, Trouble::Delay),
        Harm::NoRenewals { client: 0 },
    ];
    for (count, expected) in [(2, &[][..]), (3, &[Rule::LostHolder])] {
        let faults = harms[..count].iter().map(|&harm| Fault { at: 200, length: 3_000, harm });
        let outcome = run(&Plan { faults: faults.collect(), ..one_holder() });
        assert_eq!(outcome.findings.iter().map(|it| it.rule).collect::<Vec<_>>(), expected);
        assert_eq!(outcome.excused, BTreeMap::new());
    }
}

#[test]
fn a_holder_outlasts_three_faults_unless_all_of_them_overlap() {
    let cut = |proxy| Harm::Link(Link::Node { proxy, node: 1 }, Trouble::Cut);
    let harms = [Harm::Restart { node: 0 }, cut(0), cut(1)];
    for (count, separates_faults, outlasts) in
        [(2, false, true), (3, false, false), (3, true, true)]
    {
        let faults = harms[..count].iter().map(|&harm| Fault { at: 200, length: 3_000, harm });
        let outcome = run(&Plan { faults: faults.collect(), separates_faults, ..one_holder() });
        assert_eq!(outcome.findings, []);
        let has_renewed =
            |it: &Event| matches!(it, Event::Held(held) if held.until - held.from >= 3_000_000);
        assert_eq!(outcome.events.iter().any(has_renewed), outlasts);
        assert_eq!(outcome.excused.contains_key(&Excuse::NoWay), !outlasts);
    }
}

#[test]
fn a_plan_with_one_fault_and_any_load_has_no_overlapping_faults() {
    let schedule = |harms: &[Harm]| {
        let faults = harms.iter().map(|&harm| Fault { at: 0, length: 1, harm });
        Plan { faults: faults.collect(), ..one_holder() }.schedule()
    };
    let (burst, restart) = (Harm::Burst { proxy: 0, size: 9 }, Harm::Restart { node: 0 });
    assert_eq!(schedule(&[burst, burst]), Schedule::NoFault);
    assert_eq!(schedule(&[burst, restart]), Schedule::OneAtATime);
    assert_eq!(schedule(&[restart, restart]), Schedule::Overlapping);
    assert_eq!(Plan::draw(0).with_one_fault_at_a_time().schedule(), Schedule::OneAtATime);
}

#[test]
fn a_seed_always_has_the_same_history() {
    for seed in 0..number_in("EVERLOCK_REPLAYS").unwrap_or(6) {
        for faults in [Faults::Random, Faults::OneAtATime, Faults::Zones] {
            for draw in [Plan::draw, Plan::draw_single] {
                let plan = Plan { is_traced: true, ..faults.apply(draw(seed)) };
                let (first, second) = (run(&plan), run(&plan));
                if let Some(folder) = std::env::var_os("EVERLOCK_RECORD") {
                    let name = format!("{seed}-{faults}-{}.txt", plan.nodes.len());
                    let lines = format!("{:#?}", first.lines);
                    std::fs::write(std::path::Path::new(&folder).join(name), lines).unwrap();
                }
                let difference = first.lines.iter().zip(&second.lines).find(|(a, b)| a != b);
                assert!(first == second, "{faults}, seed {seed}: {difference:#?}");
            }
        }
    }
}

#[test]
fn a_failing_plan_shrinks_to_a_short_history() {
    // On such clocks, leases end long before their validity.
    let wrong = |seed| {
        let mut plan = Plan::draw(seed);
        plan.nodes.iter_mut().for_each(|place| place.fast = 20_000_000);
        Plan { faults: Vec::new(), looks_for_leftovers: false, ..plan }
    };
    let overlaps = |plan: &Plan| run(plan).findings.iter().any(|it| it.rule == Rule::Exclusion);
    let plan = shrink(&(0..50).map(wrong).find(overlaps).unwrap(), Rule::Exclusion);
    let history = describe(&plan);
    assert!(plan.turns.len() <= 4 && history.contains("FOUND: Exclusion"), "{history}");
}
