//! Hazard: the comparison of the two nodes would not notice a wrong script.
//!
//! The server runs each [mutant](super::mutants) in place of its script, with the seeds that reach the changed code
//! and then the fixed cases, until one shows a difference. That *kills* the mutant. Nothing is compiled again. The test
//! takes minutes, so it runs only if it is asked for:
//!
//! ```console
//! cargo nextest run -P mutants --workspace --all-features --lib --no-capture
//! ```
//!
//! The survivors must be those of `survivors.txt`. `EVERLOCK_MUTANT_TRIES` is the most seeds for each mutant, and
//! `EVERLOCK_MUTANTS='share.lua|without GT'` chooses the mutants whose names have one of these parts.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use everlock_testkit::schedules::number_in;

use super::mutants::{self, Mutant};
use super::server::TestServer;
use super::{assemble, compare, compare_cases, files, seeds, waiting_list};
use crate::node::redis::scripts::File;

const SEEDS: u64 = 1_200;
const TRIES: u64 = 120;
const SURVIVORS: &str = "src/node/redis/differential/survivors.txt";

fn listed_survivors() -> BTreeSet<String> {
    let text = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(SURVIVORS));
    let is_name = |line: &&str| !line.is_empty() && !line.starts_with('#');
    text.unwrap().lines().filter(is_name).map(str::to_owned).collect()
}

/// For each mutant, the seeds with a step in which it would take another branch or leave out a write. The other seeds
/// can't show it. Those with the most such calls of a script are first.
async fn seeds_that_reach(
    server: &mut TestServer,
    mutants: &[Vec<Mutant>],
) -> BTreeMap<usize, Vec<u64>> {
    let files = files();
    let probed =
        |((_, text), mutants): (&File<'_>, &Vec<Mutant>)| mutants::with_probes(text, mutants);
    let texts: Vec<_> = files.iter().zip(mutants).map(probed).collect();
    let probed: Vec<_> =
        files.iter().zip(&texts).map(|((name, _), text)| (*name, &**text)).collect();
    let around = |code: &String| {
        include_str!("probes.lua").replace("return probe, probe_comparison --the script", code)
    };
    server.replace_scripts(&assemble(&probed).iter().map(around).collect::<Vec<_>>()).await;
    let mut reaching = BTreeMap::<_, Vec<_>>::new();
    for seed in seeds(SEEDS) {
        if let (Some(difference), _) = compare(server, seed).await {
            panic!("seed {seed} differs without any mutant:\n{difference}");
        }
        for (mutant, calls) in server.take_probed().await {
            reaching.entry(mutant).or_default().push((std::cmp::Reverse(calls), seed));
        }
    }
    let in_order = |(mutant, mut seeds): (_, Vec<_>)| {
        seeds.sort_unstable();
        (mutant, seeds.into_iter().map(|(_, seed)| seed).collect())
    };
    reaching.into_iter().map(in_order).collect()
}

async fn any_differs(server: &mut TestServer, seeds: &[u64]) -> bool {
    for seed in seeds {
        if compare(server, *seed).await.0.is_some() {
            return true;
        }
    }
    waiting_list::first_difference(server).await.is_some() || compare_cases(server).await.is_some()
}

#[tokio::test]
async fn a_changed_comparison_or_a_removed_write_makes_a_difference() {
    let (files, mut server) = (files(), TestServer::start().await);
    let tries = number_in("EVERLOCK_MUTANT_TRIES").unwrap_or(TRIES).try_into().unwrap();
    let chosen = std::env::var("EVERLOCK_MUTANTS").unwrap_or_default();
    let mut mutants = Vec::<Vec<Mutant>>::new();
    for (name, text) in &files {
        mutants.push(mutants::of_file(name, text, mutants.iter().map(Vec::len).sum()));
    }
    assert!(compare_cases(&mut server).await.is_none(), "a fixed case differs without any mutant");
    let reaching = seeds_that_reach(&mut server, &mutants).await;
    let is_chosen = |name: &str| chosen.split('|').any(|part| name.contains(part));
    let (mut survivors, mut count) = (BTreeSet::new(), 0);
    let all =
        mutants.iter().enumerate().flat_map(|(file, all)| all.iter().map(move |it| (file, it)));
    for (number, (file, mutant)) in all.enumerate().filter(|(_, (_, it))| is_chosen(&it.name)) {
        let (text, mut changed) = (mutant.apply(files[file].1), files.clone());
        changed[file].1 = &text;
        server.replace_scripts(&assemble(&changed)).await;
        let seeds = reaching.get(&number).map_or(&[][..], Vec::as_slice);
        let is_killed = any_differs(&mut server, &seeds[..seeds.len().min(tries)]).await;
        if !is_killed {
            let (Mutant { name, line, .. }, reached) = (mutant, seeds.len());
            println!("survives {} of {reached} seeds: {name} (line {line})", reached.min(tries));
            survivors.insert(name.clone());
        }
        count += 1;
    }
    println!("{} of {count} mutants die", count - survivors.len());
    assert!(count > 0, "no mutant's name has {chosen}");
    let listed = listed_survivors().into_iter().filter(|name| is_chosen(name)).collect();
    let new: Vec<_> = survivors.difference(&listed).collect();
    assert!(new.is_empty(), "kill these mutants, or explain them in {SURVIVORS}: {new:#?}");
    let dead: Vec<_> = listed.difference(&survivors).collect();
    assert!(
        dead.is_empty(),
        "remove these mutants from {SURVIVORS}, since they die or have gone: {dead:#?}"
    );
}
