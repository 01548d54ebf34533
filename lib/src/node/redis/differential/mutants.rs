//! Finds the *mutants* of a Lua file: each has one changed comparison, or lacks one write.
//!
//! A file can also get *probes*. They change nothing, and record which mutants would have behaved differently.

use std::ops::Range;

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

/// One change of a file.
pub(super) struct Mutant {
    /// The file, the code and its change. It has no line number, so that it stays the same when other code changes.
    pub(super) name: String,
    pub(super) line: usize,
    change: Edit,
    /// Edits that report to the probe with this mutant's number. Some mutants share those of the one before.
    probe: Vec<Edit>,
}

type Edit = (Range<usize>, String);

impl Mutant {
    pub(super) fn apply(&self, text: &str) -> String {
        edited(text, vec![&self.change])
    }
}

/// The text with the probes of these mutants. A script with such a text needs `probes.lua` around it.
pub(super) fn with_probes(text: &str, mutants: &[Mutant]) -> String {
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
pub(super) fn of_file(file: &str, text: &str, first: usize) -> Vec<Mutant> {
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
