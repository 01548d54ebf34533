//! Rules for names: resources and owners can be any text within the length limits.

use everlock::Resource;
use everlock::internal::MAX_OWNER_BYTES;
use everlock::protocol::Vote;
use everlock::testing::MAX_RESOURCE_BYTES;

use super::{Bench, Make};

/// Names that could break protocols, scripts or log lines.
const HOSTILE: [&str; 22] = [
    "\0",
    "a\0b",
    "line\nbreak",
    "\r\n$3\r\nDEL\r\n",
    "'quoted'",
    "\"double\"",
    "back\\slash",
    "{braces}",
    "{",
    "[1]",
    "with space",
    " ",
    ":",
    "::",
    "a:b:c",
    "a,b:1,c:2",
    "%d%s%(",
    "*",
    "-",
    "0000000000000001:5",
    "🔒🗝",
    "ä𝄞\u{202e}\u{feff}",
];

pub async fn all_valid_names_are_accepted(make: Make<'_>) {
    let mut bench = Bench::open(make).await;
    let longest = "🔒:".repeat(MAX_RESOURCE_BYTES / 5);
    let longest = format!("{longest:~<MAX_RESOURCE_BYTES$}");
    let longest = &longest[..longest.floor_char_boundary(MAX_RESOURCE_BYTES)];
    let longest_owner = "é".repeat(MAX_OWNER_BYTES / 2);
    let mut names = HOSTILE.map(|name| (name, name)).to_vec();
    names.push((longest, longest_owner.as_str()));
    for &(name, by) in &names {
        bench.resource = Resource::new(name).expect("the name is valid");
        assert_eq!(bench.set(by, 1, 1).await, Vote::Granted, "{name:?}");
        assert!(bench.undo(by, 1, 1).await, "{name:?}");
        for step in [2, 3] {
            let vote = bench.acquire(by, step, step).await;
            assert_eq!(vote, Vote::Granted, "{name:?}");
        }
        assert!(!bench.undo(by, 3, 3).await, "{name:?}");
        assert_eq!(bench.holder().await.as_deref(), Some(by));
    }
    // All locks are held at once, each by its own owner.
    let since = Some(bench.number(2));
    for &(name, by) in &names {
        bench.resource = Resource::new(name).expect("the name is valid");
        let released = bench.release(by, 4).await;
        assert_eq!(released, Vote::Released { since }, "{name:?}");
    }
}
