//! Tests the comparison of the two nodes with *mutants* of the Lua scripts.
//!
//! Hazard: the comparison of the two nodes would not notice a wrong script.
//!
//! The server runs each [`Mutant`] in place of its script, with the seeds that reach the changed code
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
use std::ops::Range;
use std::path::Path;

use everlock_testkit::schedules::number_in;

use super::server::TestServer;
use super::{assemble, compare, compare_cases, files, seeds, waiting_list};
use crate::node::redis::scripts::File;

const SEEDS: u64 = 1_200;
const TRIES: u64 = 120;
const SURVIVORS: &str = "src/node/redis/differential/survivors.txt";

/// Each comparison, its negation, and the comparison that differs from it only for equal values.
const COMPARISONS: [(&str, &str, Option<&str>); 6] = [
    ("==", "~=", None),
    ("~=", "==", None),
    ("<", ">=", Some("<=")),
    ("<=", ">", Some("<")),
    (">", "<=", Some(">=")),
    (">=", "<", Some(">")),
];
/// The words at which an operand of a comparison ends.
const AROUND_OPERANDS: [&str; 12] =
    ["and", "or", "if", "elseif", "then", "while", "do", "end", "return", "=", ",", "\n"];
const FORWARD: (&str, &str) = ("([{", ")]}");
const BACKWARD: (&str, &str) = (FORWARD.1, FORWARD.0);
const WRITES: [&str; 10] = [
    "'SET'",
    "'DEL'",
    "'PEXPIRE'",
    "'HSET'",
    "'HDEL'",
    "'ZADD'",
    "'ZREM'",
    "'ZREMRANGEBYRANK'",
    "'PUBLISH'",
    "'SPUBLISH'",
];
/// The functions of the scripts that only write.
const WRITING_FUNCTIONS: [&str; 9] = [
    "begin",
    "index_newest",
    "remove",
    "remove_expired",
    "settle",
    "trim",
    "trim_all",
    "unify",
    "write",
];

#[tokio::test]
async fn a_changed_comparison_or_a_removed_write_makes_a_difference() {
    let (files, mut server) = (files(), TestServer::start().await);
    let tries = number_in("EVERLOCK_MUTANT_TRIES").unwrap_or(TRIES).try_into().unwrap();
    let chosen = std::env::var("EVERLOCK_MUTANTS").unwrap_or_default();
    let mut mutants = Vec::<Vec<Mutant>>::new();
    for (name, text) in &files {
        mutants.push(of_file(name, text, mutants.iter().map(Vec::len).sum()));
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
    let probed = |((_, text), mutants): (&File<'_>, &Vec<Mutant>)| with_probes(text, mutants);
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

/// One change of a Lua file: it has one changed comparison, or lacks one write.
pub(super) struct Mutant {
    /// The file, the code and its change. It has no line number, so that it stays the same when other code changes.
    pub(super) name: String,
    pub(super) line: usize,
    change: Edit,
    /// Edits that report to the probe with this mutant's number. Some mutants share those of the one before.
    probe: Vec<Edit>,
}

impl Mutant {
    pub(super) fn apply(&self, text: &str) -> String {
        edited(text, vec![&self.change])
    }
}

type Edit = (Range<usize>, String);

/// The text with the probes of these mutants. A script with such a text needs `probes.lua` around it.
///
/// A *probe* changes nothing, and records which mutants would have behaved differently.
fn with_probes(text: &str, mutants: &[Mutant]) -> String {
    edited(text, mutants.iter().flat_map(|mutant| &mutant.probe).collect())
}

fn edited(text: &str, mut edits: Vec<&Edit>) -> String {
    // A comparison is around a call that begins at the same place.
    edits.sort_by_key(|(range, new)| (range.start, range.end, new.starts_with("probe(")));
    let mut text = text.to_owned();
    for (range, new) in edits.into_iter().rev() {
        text.replace_range(range.clone(), new);
    }
    text
}

/// The mutants of a file. Their probes are numbered from `first` on.
fn of_file(file: &str, text: &str, first: usize) -> Vec<Mutant> {
    let (code, mut mutants) = (Code::new(text), Vec::<Mutant>::new());
    for at in 0..code.words.len() {
        let (number, line) = (first + mutants.len(), code.line(at));
        for (mut name, change, probe) in code.changes(at, number) {
            name = format!("{file}: {name}");
            let same = mutants.iter().filter(|it| it.name.starts_with(&name)).count();
            name = if same == 0 { name } else { format!("{name} #{}", same + 1) };
            mutants.push(Mutant { name, line, change, probe });
        }
    }
    mutants
}

/// Lua code as a list of names, strings, signs and line ends, without comments.
struct Code<'a> {
    text: &'a str,
    words: Vec<Range<usize>>,
}

impl<'a> Code<'a> {
    fn new(text: &'a str) -> Self {
        let (mut words, mut at) = (Vec::new(), 0);
        while let Some(first) = text[at..].chars().next() {
            let rest = &text[at..];
            let is_of_name = |it: char| it.is_ascii_alphanumeric() || it == '_' || it == '.';
            let length = match first {
                '-' if rest.starts_with("--") => rest.find('\n').unwrap(),
                '\'' => rest[1..].find('\'').unwrap() + 2,
                '<' | '>' | '=' | '~' if rest[1..].starts_with('=') => 2,
                _ if is_of_name(first) => rest.find(|it| !is_of_name(it)).unwrap(),
                _ => 1,
            };
            if first != ' ' && !rest.starts_with("--") {
                words.push(at..at + length);
            }
            at += length;
        }
        Self { text, words }
    }

    fn word(&self, at: usize) -> &'a str {
        self.words.get(at).map_or("", |range| &self.text[range.clone()])
    }

    fn line(&self, at: usize) -> usize {
        self.text[..self.words[at].start].matches('\n').count() + 1
    }

    /// The last of these words before one of the `ends`, or before a bracket that is open around them. The brackets
    /// that open and close depend on the direction.
    fn reach(
        &self,
        words: impl Iterator<Item = usize>,
        (opening, closing): (&str, &str),
        ends: &[&str],
    ) -> Option<usize> {
        let mut depth = 0;
        let is_within = |at: &usize| {
            let word = self.word(*at);
            depth += i32::from(opening.contains(word)) - i32::from(closing.contains(word));
            depth > 0 || depth == 0 && !ends.contains(&word)
        };
        words.take_while(is_within).last()
    }

    /// The text of the call whose function is at this word.
    fn call(&self, at: usize) -> Range<usize> {
        let last = self.reach(at + 2..self.words.len(), FORWARD, &[]).unwrap_or(at + 1);
        self.words[at].start..self.words[last + 1].end
    }

    /// The name, the edit and the probe of each mutant at this word.
    fn changes(&self, at: usize, number: usize) -> Vec<(String, Edit, Vec<Edit>)> {
        let (word, range) = (self.word(at), self.words[at].clone());
        let around = |code: &Range<usize>, before: String| {
            vec![(code.start..code.start, before), (code.end..code.end, ")".to_owned())]
        };
        if let Some((_, negation, boundary)) = COMPARISONS.iter().find(|it| it.0 == word) {
            let first = self.reach((0..at).rev(), BACKWARD, &AROUND_OPERANDS).unwrap();
            let last = self.reach(at + 1..self.words.len(), FORWARD, &AROUND_OPERANDS).unwrap();
            let whole = self.words[first].start..self.words[last].end;
            let mut probe = around(&whole, format!("probe_comparison({number}, '{word}', "));
            probe.push((range.clone(), ",".to_owned()));
            let change = |new: &&str| {
                let name = format!("{} with {new}", &self.text[whole.clone()]);
                (name, (range.clone(), (*new).to_owned()), std::mem::take(&mut probe))
            };
            return [negation].into_iter().chain(boundary).map(change).collect();
        }
        if self.word(at + 1) != "(" || self.word(at.wrapping_sub(1)) == "function" {
            return Vec::new();
        }
        let (call, mut changes) = (self.call(at), Vec::new());
        let mut add = |change: &str, range: Range<usize>, new: &str| {
            let probe = around(&call, format!("probe({}, ", number + changes.len()));
            let name = format!("{} {change}", &self.text[call.clone()]);
            changes.push((name, (range, new.to_owned()), probe));
        };
        match (word, self.word(at + 2)) {
            ("math.max", _) => add("with min", range, "math.min"),
            ("math.min", _) => add("with max", range, "math.max"),
            // The call gives the reply of a write that has succeeded.
            (_, "'HSET'") => add("removed", call.clone(), "tonumber(0)"),
            (_, command) if WRITES.contains(&command) || WRITING_FUNCTIONS.contains(&word) => {
                add("removed", call.clone(), "tonumber(1)");
                if let Some(start) = self.text[call.clone()].find("'GT', ") {
                    add("without GT", call.start + start..call.start + start + 6, "");
                }
            }
            _ => {}
        }
        changes
    }
}

#[test]
fn each_comparison_and_each_write_has_its_mutants() {
    let text =
        "-- a < b\nif #f(a, '<') + 1 < b[2] and c then call('ZADD', k, 'GT', math.max(1, 2)) end\n";
    let mutants = of_file("f", text, 7);
    let line = |text: String| text.lines().nth(1).unwrap().to_owned();
    assert_eq!(
        mutants.iter().map(|it| line(it.apply(text))).collect::<Vec<_>>(),
        [
            "if #f(a, '<') + 1 >= b[2] and c then call('ZADD', k, 'GT', math.max(1, 2)) end",
            "if #f(a, '<') + 1 <= b[2] and c then call('ZADD', k, 'GT', math.max(1, 2)) end",
            "if #f(a, '<') + 1 < b[2] and c then tonumber(1) end",
            "if #f(a, '<') + 1 < b[2] and c then call('ZADD', k, math.max(1, 2)) end",
            "if #f(a, '<') + 1 < b[2] and c then call('ZADD', k, 'GT', math.min(1, 2)) end",
        ]
    );
    assert_eq!(
        line(with_probes(text, &mutants)),
        "if probe_comparison(7, '<', #f(a, '<') + 1 , b[2]) and c then \
         probe(9, probe(10, call('ZADD', k, 'GT', probe(11, math.max(1, 2))))) end"
    );
}
