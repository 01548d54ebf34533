//! The listing of a release, and its exceptions. Each line of a listing is a promise.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::Result;

pub type Lines = BTreeSet<String>;

pub fn print(lines: &Lines) {
    for line in lines {
        println!("{line}");
    }
}

pub struct Release {
    path: PathBuf,
    pub lines: Lines,
    /// A line that contains one of these texts, as whole words, may be missing.
    exceptions: Lines,
}

impl Release {
    /// Reads `NAME.txt`, and `NAME.exceptions` if it exists.
    pub fn read(path: &Path) -> Result<Self> {
        let lines = read_lines(path)?;
        if lines.is_empty() {
            return Err(format!("{} is empty", path.display()).into());
        }
        let exceptions = path.with_extension("exceptions");
        let exceptions = if exceptions.exists() { read_lines(&exceptions)? } else { Lines::new() };
        Ok(Self { path: path.to_owned(), lines, exceptions })
    }

    /// Prints what breaks the release's promises. Returns whether nothing does.
    pub fn report(&self, offered: &Lines) -> bool {
        let problems = self.problems(offered);
        let path = self.path.display();
        if problems.is_empty() {
            let kept = self.lines.intersection(offered).count();
            println!("{path}: ok, {kept} kept, {} excepted", self.lines.len() - kept);
        } else {
            println!("{path}: FAILED\n    {}", problems.join("\n    "));
            println!("Add and deprecate instead. See testing/releases/interfaces/README.md.");
        }
        problems.is_empty()
    }

    pub fn problems(&self, offered: &Lines) -> Vec<String> {
        let missing: Vec<_> = self.lines.difference(offered).collect();
        let is_excepted = |line: &str| self.exceptions.iter().any(|text| has_words(line, text));
        let broken = missing.iter().filter(|line| !is_excepted(line));
        // An exception without a use would hide a later break.
        let is_used = |text: &str| missing.iter().any(|line| has_words(line, text));
        let unused = self.exceptions.iter().filter(|text| !is_used(text));
        let broken = broken.map(|line| format!("removed or changed: {line}"));
        broken.chain(unused.map(|text| format!("remove this unused exception: {text}"))).collect()
    }
}

/// The lines of a file, without comments and blank lines.
fn read_lines(path: &Path) -> Result<Lines> {
    let text = fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let lines = text.lines().map(str::trim);
    let is_comment = |line: &str| line == "#" || line.starts_with("# ");
    Ok(lines.filter(|line| !line.is_empty() && !is_comment(line)).map(str::to_owned).collect())
}

fn has_words(line: &str, words: &str) -> bool {
    let is_word = |c: char| c.is_alphanumeric() || c == '_' || c == '-';
    line.match_indices(words).any(|(start, _)| {
        !line[..start].ends_with(is_word) && !line[start + words.len()..].starts_with(is_word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Lines {
        text.split_terminator(',').map(str::to_owned).collect()
    }

    fn problems(listed: &str, exceptions: &str, offered: &str) -> Vec<String> {
        let (path, exceptions) = (PathBuf::new(), lines(exceptions));
        Release { path, lines: lines(listed), exceptions }.problems(&lines(offered))
    }

    #[test]
    fn lines_may_be_added_but_not_removed() {
        assert!(problems("a", "", "a,b").is_empty());
        assert_eq!(problems("a,b", "", "a"), ["removed or changed: b"]);
    }

    #[test]
    fn an_exception_matches_whole_words_and_must_be_used() {
        assert_eq!(problems("x --by,x --by-name", "--by", ""), ["removed or changed: x --by-name"]);
        assert_eq!(problems("a", "a", "a"), ["remove this unused exception: a"]);
    }
}
