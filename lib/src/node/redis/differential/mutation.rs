//! Hazard: the comparison of the two nodes would not notice a wrong script.
//!
//! The server runs each [mutant](super::mutants) in place of its script, with the seeds that reach the changed code,
//! until one of them shows a difference. That *kills* the mutant. Nothing is compiled again. The test takes minutes, so
//! it runs only if it is asked for:
//!
//! ```console
//! cargo nextest run -P mutants --workspace --all-features --lib --no-capture
//! ```
//!
//! `EVERLOCK_MUTANT_TRIES` is the most seeds for each mutant, and `EVERLOCK_MUTANTS=share.lua` chooses those whose names
//! begin like this.

use std::collections::BTreeMap;

use everlock_testkit::schedules::number_in;

use super::mutants::{self, Mutant};
use super::server::Server;
use super::{assemble, compare, files, seeds};
use crate::node::redis::scripts::File;

const TRIES: u64 = 8;
/// With so few tries, this share of all mutants must die, in per cent.
const LEAST_KILLED: usize = 70;

/// For each mutant, the seeds with a step in which it would take another branch or leave out a write. The other seeds
/// can't show it. Those with the most such calls of a script are first.
async fn seeds_that_reach(
    server: &mut Server,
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
    for seed in seeds() {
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

async fn any_differs(server: &mut Server, seeds: &[u64]) -> bool {
    for seed in seeds {
        if compare(server, *seed).await.0.is_some() {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_changed_comparison_or_a_removed_write_makes_a_difference() {
    let (files, mut server) = (files(), Server::start().await);
    let tries = number_in("EVERLOCK_MUTANT_TRIES").unwrap_or(TRIES).try_into().unwrap();
    let chosen = std::env::var("EVERLOCK_MUTANTS").unwrap_or_default();
    let mut mutants = Vec::<Vec<Mutant>>::new();
    for (name, text) in &files {
        mutants.push(mutants::of_file(name, text, mutants.iter().map(Vec::len).sum()));
    }
    let reaching = seeds_that_reach(&mut server, &mutants).await;
    // For each file, the numbers of killed mutants and of all.
    let mut counts = BTreeMap::<&str, (usize, usize)>::new();
    let all =
        mutants.iter().enumerate().flat_map(|(file, all)| all.iter().map(move |it| (file, it)));
    for (number, (file, mutant)) in
        all.enumerate().filter(|(_, (_, it))| it.name.starts_with(&chosen))
    {
        let (text, mut changed) = (mutant.apply(files[file].1), files.clone());
        changed[file].1 = &text;
        server.replace_scripts(&assemble(&changed)).await;
        let seeds = reaching.get(&number).map_or(&[][..], Vec::as_slice);
        let is_killed = any_differs(&mut server, &seeds[..seeds.len().min(tries)]).await;
        if !is_killed {
            let (Mutant { name, line, .. }, reached) = (mutant, seeds.len());
            println!("survives {} of {reached} seeds: {name} (line {line})", reached.min(tries));
        }
        let (killed, all) = counts.entry(files[file].0).or_default();
        (*killed, *all) = (*killed + usize::from(is_killed), *all + 1);
    }
    for (file, (killed, all)) in &counts {
        println!("{file}: {killed} of {all} killed");
    }
    let (killed, all) = counts.values().fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1));
    println!("all: {killed} of {all} killed");
    assert!(all > 0, "no mutant's name begins with {chosen}");
    let unnoticed: Vec<_> = counts.iter().filter(|(_, (killed, _))| *killed == 0).collect();
    assert!(unnoticed.is_empty(), "no mutant of these files makes a difference: {unnoticed:?}");
    assert!(killed * 100 >= all * LEAST_KILLED, "too many mutants survive");
}
