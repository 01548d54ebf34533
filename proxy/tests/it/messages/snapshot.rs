//! Compares messages with `messages.txt`. With `EVERLOCK_UPDATE_MESSAGES=1`, the tests write that file instead.

use std::collections::BTreeMap;
use std::fs::{self, File};

use regex::Regex;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/messages/messages.txt");
/// What differs between runs, systems and versions of Redis.
const VARYING: [(&str, &str); 9] = [
    (r#""[^"/]*/sh/pid-\d+""#, r#""HOST/sh/pid-N""#),
    (r"127(\.\d+){3}:\d+", "HOST"),
    (r"(paused for|locks in) \d+ s", "$1 N s"),
    (r"ends in \d+ ms", "ends in N ms"),
    (r"\d{4}-[\d-]+T[\d:]+Z", "TIME"),
    (r" \(os error \d+\)", ""),
    (r"NOPERM .*?(\): |; )", "NOPERM …$1"),
    (r"\(.*\): if the server expects", "(…): if the server expects"),
    (r"unknown command .SENTINEL.", "unknown command"),
];

pub(super) struct Message(pub(super) String);

impl Message {
    pub(super) fn check(title: &str, text: &str) -> Self {
        let shown = VARYING.iter().fold(text.trim().to_owned(), |text, (pattern, stand_in)| {
            Regex::new(pattern).unwrap().replace_all(&text, *stand_in).into_owned()
        });
        let file = File::open(PATH).unwrap();
        file.lock().unwrap();
        let stored = fs::read_to_string(PATH).unwrap();
        let sections = stored.split("## ").filter_map(|section| section.trim().split_once('\n'));
        let mut sections: BTreeMap<_, _> = sections.collect();
        if std::env::var_os("EVERLOCK_UPDATE_MESSAGES").is_some() {
            sections.insert(title, &shown);
            let all: Vec<_> =
                sections.iter().map(|(title, text)| format!("## {title}\n{text}\n")).collect();
            fs::write(PATH, all.join("\n")).unwrap();
        }
        assert_eq!(
            sections.get(title),
            Some(&&*shown),
            "{title}: EVERLOCK_UPDATE_MESSAGES=1 accepts it"
        );
        Self(text.to_owned())
    }

    /// The text in the backticks with this index, without the name of the program.
    pub(super) fn advice(&self, index: usize) -> &str {
        self.0.split('`').nth(2 * index + 1).unwrap().trim_start_matches("everlock ")
    }

    /// The word that the message tells the user to write.
    pub(super) fn to_write(&self) -> &str {
        self.0
            .split_once("write ")
            .unwrap()
            .1
            .split_whitespace()
            .next()
            .unwrap()
            .trim_end_matches('.')
    }
}
