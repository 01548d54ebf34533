//! Hazard: an untested order of events that gives a lease to two owners, or lowers a token.
//!
//! Runs seeded schedules of contenders for one lease, in memory and over a quorum of nodes. Requests are
//! lost or late, processes are suspended, disconnected and killed, futures are dropped, clocks drift, and
//! nodes are down or lose their data. At most one owner may be alive, tokens must rise, and no lock may be
//! left.
//!
//! `EVERLOCK_LEASE_SEEDS` sets the number of schedules. To print the trace of one:
//!
//! ```console
//! EVERLOCK_LEASE_SEED=7 cargo nextest run --workspace --all-features --test it lease::simulation::one_seed --no-capture
//! ```

use everlock_testkit::schedules::{Tally, number_in, search};

use crate::support::lease_world::{Kept, run};

const SEEDS: u64 = 1_000;
/// Clocks that are too slow must cause a violation within this many schedules.
const SLOW_SEEDS: u64 = 100;
/// The events that must happen in every fiftieth schedule.
const EVENTS: &str = "asked, acquired, denied, not known, given up, released, not released, \
    release given up, lost, paused, cut off for a while, asked again, died";

/// Runs schedules, and returns the first violation of each that has one.
fn violations(kept: Kept, seeds: u64, too_slow: bool) -> (Vec<(u64, String)>, Tally) {
    search(seeds, false, |seed| {
        let outcome = run(kept, seed, too_slow);
        (outcome.wrong.into_iter().next(), outcome.tally)
    })
}

fn holds_in_every_schedule(kept: Kept, more_events: &str) {
    let seeds = number_in("EVERLOCK_LEASE_SEEDS").unwrap_or(SEEDS);
    let (wrong, tally) = violations(kept, seeds, false);
    println!("{kept:?}, {seeds} schedules:\n{tally}");
    let shown = &wrong[..wrong.len().min(10)];
    assert!(wrong.is_empty(), "{} violations: {shown:#?}", wrong.len());
    tally.assert_has(EVENTS, seeds / 50);
    tally.assert_has(more_events, seeds / 50);
}

#[test]
fn leases_in_memory_never_overlap_and_tokens_rise() {
    holds_in_every_schedule(Kept::InMemory, "lost");
}

#[test]
fn leases_over_a_quorum_never_overlap_and_tokens_rise() {
    let nodes = "a node was away, a node restarted, a node forgot";
    holds_in_every_schedule(Kept::OverAQuorum, nodes);
}

#[test]
fn two_leases_that_are_alive_at_once_are_noticed() {
    for kept in [Kept::InMemory, Kept::OverAQuorum] {
        let (wrong, _) = violations(kept, SLOW_SEEDS, true);
        let alive = |(_, line): &&(_, String)| line.contains("alive at once");
        let found = wrong.iter().filter(alive).count();
        assert!(found > 0, "{kept:?}: {wrong:?}");
    }
}

#[test]
fn a_seed_gives_the_same_schedule_every_time() {
    for kept in [Kept::InMemory, Kept::OverAQuorum] {
        for seed in 0..25 {
            let (one, other) = (run(kept, seed, false), run(kept, seed, false));
            let mut lines = one.trace.iter().zip(&other.trace);
            let differing = lines.find(|(one, other)| one != other);
            assert_eq!(differing, None, "{kept:?}, seed {seed}");
            assert_eq!(one, other, "{kept:?}, seed {seed}");
            assert_ne!(one.trace, [""; 0]);
        }
    }
}

#[test]
fn one_seed() {
    let seed = number_in("EVERLOCK_LEASE_SEED").unwrap_or(0);
    for kept in [Kept::InMemory, Kept::OverAQuorum] {
        let outcome = run(kept, seed, false);
        println!("{kept:?}\n{}", outcome.trace.join("\n"));
        assert!(outcome.wrong.is_empty(), "{:#?}", outcome.wrong);
    }
}
