//! Runs the seeds of the fuzzers, and mutations of them, in an ordinary test.
//!
//! The mutations come from a fixed random seed, so a failure is reproducible.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use crate::Dice;

/// The maximum length of an input.
const MAX_BYTES: usize = 4_096;
/// Bytes with a special meaning in one of the formats.
const TELLING: &[u8] = b"\"\\{}[]:,.-+0159eE~*$_\n\r\0 =#/@\xff\xc3";

/// Calls `check` with every seed of `testing/fuzz/seeds/TARGET`, and then with this number of mutations. If
/// `check` panics, this function panics with the input.
pub fn replay_seeds(target: &str, mutations: u32, check: impl Fn(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/seeds");
    let mut paths: Vec<_> = std::fs::read_dir(folder.join(target))
        .unwrap_or_else(|error| panic!("no seeds of {target}: {error}"))
        .map(|entry| entry.expect("a folder can be listed").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "{target} has no seeds");
    let seeds: Vec<_> =
        paths.iter().map(|path| std::fs::read(path).expect("a seed can be read")).collect();
    for (path, seed) in paths.iter().zip(&seeds) {
        run(&check, seed, &path.display().to_string());
    }
    let dice = Dice::new(0x5eed);
    let mutations = crate::schedules::number_in("EVERLOCK_MUTATIONS").unwrap_or(mutations.into());
    for round in 0..mutations {
        let input = mutated(&seeds, &dice);
        run(&check, &input, &format!("mutation {round} of {target}"));
    }
}

fn run(check: impl Fn(&[u8]), input: &[u8], what: &str) {
    let held = catch_unwind(AssertUnwindSafe(|| check(input))).is_ok();
    assert!(held, "{what}: {}", input.escape_ascii());
}

fn mutated(seeds: &[Vec<u8>], dice: &Dice) -> Vec<u8> {
    let mut input = seeds[dice.index(seeds.len())].clone();
    for _ in 0..=dice.index(4) {
        let at = dice.index(input.len() + 1);
        let end = (at + dice.index(16)).min(input.len());
        match dice.index(6) {
            0 if at < input.len() => input[at] ^= 1 << dice.index(8),
            1 => drop(input.drain(at..end)),
            2 => {
                let again = input[at..end].to_vec();
                input.splice(at..at, again);
            }
            3 => {
                let other = &seeds[dice.index(seeds.len())];
                let from = dice.index(other.len() + 1);
                let to = (from + dice.index(64)).min(other.len());
                input.splice(at..end, other[from..to].iter().copied());
            }
            4 => {
                let digits = number(dice).to_string();
                input.splice(at..end, digits.bytes());
            }
            _ => input.insert(at, TELLING[dice.index(TELLING.len())]),
        }
    }
    input.truncate(MAX_BYTES);
    input
}

/// A number close to a random power of two.
fn number(dice: &Dice) -> i128 {
    let power = 1_i128 << dice.below(66);
    power + i128::from(dice.below(3)) - 1
}
