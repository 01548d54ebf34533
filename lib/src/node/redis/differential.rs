//! Hazard: the scripts and [`NodeState`](crate::node::memory::state::NodeState), which the simulation trusts, have different
//! rules.
//!
//! Each seed is a short sequence of random steps (`steps.rs`). A real server and a node in memory execute them, and must
//! have the same replies, published releases and data after each one (`pair.rs`). A failure shows one example of each
//! kind of difference. To run more seeds, or to see all steps of one:
//!
//! ```console
//! EVERLOCK_SCRIPT_SEEDS=20000 cargo nextest run -P long --workspace --all-features --lib differential::both
//! EVERLOCK_SCRIPT_SEED=7 cargo nextest run --workspace --all-features --lib differential::both --no-capture
//! ```
//!
//! A new operation or request needs an arm in `steps.rs`, and a new kind of data needs its lines in `dump.lua` and
//! `pair.rs`. `mutation.rs` shows that the comparison notices a wrong script.

mod cases;
mod format1;
mod mutation;
mod pair;
mod server;
mod steps;
mod waiting_list;

use std::collections::BTreeMap;

use everlock_testkit::schedules::number_in;
use strum::VariantArray as _;

use self::pair::{Difference, Pair};
use self::server::TestServer;
use self::steps::Steps;
use super::scripts::{self, File};
use crate::names::Resource;
use crate::protocol::op::OpDiscriminants;

const SEEDS: u64 = 440;

/// The lock that most steps are about.
fn main_lock() -> Resource {
    Resource::new("a:b c").unwrap()
}

fn same<T: PartialEq + std::fmt::Debug>(expected: &T, found: &T) -> Result<(), String> {
    if expected == found {
        return Ok(());
    }
    Err(format!("  in memory:     {expected:?}\n  on the server: {found:?}"))
}

fn seeds(by_default: u64) -> std::ops::Range<u64> {
    let all = 0..number_in("EVERLOCK_SCRIPT_SEEDS").unwrap_or(by_default);
    number_in("EVERLOCK_SCRIPT_SEED").map_or(all, |seed| seed..seed + 1)
}

/// All files of scripts. Those for format 1 have no parts.
fn files() -> Vec<File<'static>> {
    [scripts::FILES, &format1::FILES].concat()
}

/// The code of each script that is made of these files.
fn assemble(files: &[File<'_>]) -> Vec<String> {
    let (current, old) = files.split_at(scripts::FILES.len());
    let current = scripts::assemble_all(current).into_iter().map(|(_, code)| code);
    current.chain(old.iter().map(|(_, text)| (*text).to_owned())).collect()
}

/// Runs the steps of one seed, up to the first difference. Returns the steps, too.
async fn compare(server: &mut TestServer, seed: u64) -> (Option<Difference>, Vec<steps::TestStep>) {
    let steps = Steps::new(seed, &server.connection.run_id);
    let mut pair = Pair::new(server, steps).await;
    (pair.run().await.err(), pair.into_history())
}

/// The first difference in any of the fixed cases.
async fn compare_cases(server: &mut TestServer) -> Option<Difference> {
    for case in cases::all() {
        let steps = Steps::of_case(case, &server.connection.run_id);
        if let Err(difference) = Pair::new(server, steps).await.run().await {
            return Some(difference);
        }
    }
    None
}

#[tokio::test]
async fn the_nodes_agree_in_each_fixed_case() {
    if let Some(difference) = compare_cases(&mut TestServer::start().await).await {
        panic!("{difference}");
    }
}

#[tokio::test]
async fn both_nodes_have_the_same_replies_and_data() {
    let mut server = TestServer::start().await;
    let (mut kinds, mut counts) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, u64>::new());
    let is_single = seeds(SEEDS).count() == 1;
    for seed in seeds(SEEDS) {
        let (difference, history) = compare(&mut server, seed).await;
        for step in &history {
            if is_single {
                println!("{step:?}");
            }
            *counts.entry(step.name()).or_default() += 1;
        }
        if let Some(difference) = difference {
            kinds.entry(difference.kind()).or_default().push((history.len(), seed, difference));
        }
    }
    for (kind, all) in &kinds {
        let (_, seed, shortest) = all.iter().min_by_key(|(steps, ..)| steps).unwrap();
        println!("{kind}\n  {} seeds, such as {seed}\n{shortest}\n", all.len());
    }
    assert!(kinds.is_empty(), "the nodes differ in {} ways", kinds.len());
    counts.remove("time");
    let steps: u64 = counts.values().sum();
    println!("{steps} steps: {counts:?}");
    let ops = OpDiscriminants::VARIANTS.iter().map(|op| format!("{op:?}"));
    for name in ops.chain(["Release together", "Extend together"].map(String::from)) {
        let count = counts.get(&name).copied().unwrap_or_default();
        assert!(count >= steps / 1_000, "too few steps are {name}");
    }
}
