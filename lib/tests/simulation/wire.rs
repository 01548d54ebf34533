//! Hazard: an order of network faults that no other test has.
//!
//! The real Redis client runs on a simulated network, with its pipelines and reconnects. There are partitions
//! in one or both directions, late and lost messages, and servers that crash, restart and lose data. The
//! servers run the real Lua scripts.
//!
//! Each seed runs in its own process, since only the first schedule of a process can be repeated. To run one
//! of them:
//!
//! ```console
//! EVERLOCK_WIRE_SEED=7 cargo test -p everlock --all-features --test simulation wire::one_seed -- --nocapture
//! ```
//!
//! `EVERLOCK_WIRE_LOG=1` prints all requests to the servers, and `EVERLOCK_WIRE_SEEDS` sets the number of
//! seeds.

use std::process::{Command, Output};

use everlock_testkit::schedules::{number_in, search};
use strum::VariantArray as _;

use crate::schedules::hash;
use crate::support::wire_server::Rule;
use crate::support::wire_world::{HostFault, run};

/// For CI. `scripts/test seeds` runs 200.
const SEEDS: u64 = 40;
const SEED: &str = "EVERLOCK_WIRE_SEED";
/// The rule that the servers of a child process break.
const WITHOUT: &str = "EVERLOCK_WIRE_WITHOUT";
/// This must lead to a violation within this many schedules. About one in 25 does for the rarest rule.
const TEETH: u64 = 300;
/// The beginnings of lines that a child process prints about its schedule.
const COUNTED: &str = "counted: ";
const DIGEST: &str = "digest: ";

#[test]
fn one_seed() {
    let seed = number_in(SEED).unwrap_or(0);
    let name = std::env::var(WITHOUT).unwrap_or_default();
    let mut rules = Rule::VARIANTS.iter();
    let without = rules.find(|rule| format!("{rule:?}") == name);
    let outcome = run(seed, without.copied());
    if std::env::var_os("EVERLOCK_WIRE_LOG").is_some() {
        println!("{}", outcome.log.join("\n"));
    }
    for (what, times) in &outcome.tally {
        println!("{COUNTED}{times} {what}");
    }
    println!("{DIGEST}{}", hash(&outcome.log));
    assert!(outcome.wrong.is_empty(), "{:#?}", outcome.wrong);
}

fn child(seed: u64, without: &str) -> Output {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "wire::one_seed", "--nocapture"])
        .env(SEED, seed.to_string())
        .env(WITHOUT, without)
        .output()
        .unwrap()
}

/// The rests of the lines that contain `head`.
fn lines<'a>(output: &'a str, head: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = output.lines();
    lines.filter_map(move |line| Some(line.split_once(head)?.1))
}

#[test]
fn no_schedule_has_a_violation() {
    let seeds = number_in("EVERLOCK_WIRE_SEEDS").unwrap_or(SEEDS);
    let started = tokio::time::Instant::now();
    let (failed, tally) = search(seeds, false, |seed| {
        let output = child(seed, "");
        let printed = String::from_utf8_lossy(&output.stdout);
        let events = lines(&printed, COUNTED).map(|line| {
            let (times, what) = line.split_once(' ').unwrap();
            (what.to_owned(), times.parse().unwrap())
        });
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        (Some(error).filter(|_| !output.status.success()), events.collect())
    });
    println!("{seeds} schedules in {:?}\n{tally}", started.elapsed());
    let shown = &failed[..failed.len().min(5)];
    assert!(failed.is_empty(), "{} of {seeds}: {shown:#?}", failed.len());
    let outcomes = "acquired, contended, unavailable, cancelled, extended, released, rebuild, rebuild with a lock";
    tally.assert_has(outcomes, seeds.div_ceil(100));
    for fault in HostFault::VARIANTS {
        tally.assert_has(fault.into(), seeds.div_ceil(100));
    }
}

#[test]
fn a_seed_gives_the_same_schedule_in_every_process() {
    for seed in 0..20 {
        let digest = |output: Output| {
            let printed = String::from_utf8_lossy(&output.stdout);
            lines(&printed, DIGEST).next().map(ToOwned::to_owned)
        };
        let (one, other) = (digest(child(seed, "")), digest(child(seed, "")));
        let is_same = one.is_some() && one == other;
        assert!(is_same, "seed {seed}: {one:?}, {other:?}");
    }
}

#[test]
fn a_broken_rule_shows_over_real_connections() {
    for rule in Rule::VARIANTS {
        let shows = |seed: &u64| {
            let output = child(*seed, &format!("{rule:?}"));
            String::from_utf8_lossy(&output.stderr).contains("still holds")
        };
        let seed = (0..TEETH).find(shows);
        let seed = seed.unwrap_or_else(|| panic!("nothing goes wrong without {rule:?}"));
        println!("without {rule:?}: a lock is left after {}", seed + 1);
    }
}
