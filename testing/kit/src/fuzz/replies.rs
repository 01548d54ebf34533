//! Checks how a client reads any reply of a server. It must not mistake another reply for a grant, and it
//! must undo an acquire that the server may have executed.

use std::time::Duration;

use everlock::clock::{Moment, WallTime};
use everlock::internal::{DEFAULT_MAX_LEASE, NewLease};
use everlock::protocol::Vote;
use everlock::testing::prelude::*;
use everlock::testing::{
    AcquireMode, Drift, HEADROOM, Op, Reply, RoundId, Terms, Turn, VoteCount, read_answer,
};
use everlock::{FencingToken, OwnerId, Resource};

use crate::nodes::conformance::{extend, release};

const RUN: &str = "run-1";
/// The token clock. The time of the servers in the seeds is about the same.
const NUMBER: u64 = 1_700_000_000_000_000;
const TOKEN: FencingToken = FencingToken::new(NUMBER);

/// Checks the reply of a server to a write with one command.
///
/// Each line of the input is a value: `:1` a number, `+x` a simple string, `-x` an error, `_` nil. `*` begins
/// a list and `.` ends it. Every other line is a bulk string. With this format, most inputs of a fuzzer are
/// valid.
pub fn replies(data: &[u8]) {
    let answer = parse(data);
    let mut resp = Vec::new();
    encode(&answer, &mut resp);
    for command in commands() {
        check(&command, &answer, &read(&command, &resp));
    }
}

fn read(command: &Op, resp: &[u8]) -> Reply {
    let known = WallTime::from_micros(NUMBER).plus(HEADROOM);
    read_answer(command, resp, RUN, known)
}

#[derive(Debug, PartialEq, Eq)]
enum Item {
    Number(i64),
    Simple(String),
    Error(String),
    Nothing,
    Bulk(Vec<u8>),
    List(Vec<Self>),
}

fn parse(data: &[u8]) -> Item {
    let mut open = vec![Vec::new()];
    for line in data.split(|byte| *byte == b'\n') {
        let rest = || String::from_utf8_lossy(&line[1..]).replace('\r', "");
        let item = match line.first() {
            Some(b'*') if line.len() == 1 && open.len() < 8 => {
                open.push(Vec::new());
                continue;
            }
            Some(b'.') if line.len() == 1 && open.len() > 1 => {
                Item::List(open.pop().unwrap_or_default())
            }
            Some(b':') => rest().parse().map_or(Item::Nothing, Item::Number),
            Some(b'+') => Item::Simple(rest()),
            Some(b'-') => Item::Error(rest()),
            Some(b'_') if line.len() == 1 => Item::Nothing,
            _ => Item::Bulk(line.to_vec()),
        };
        if let Some(list) = open.last_mut() {
            list.push(item);
        }
    }
    let close = |inner, mut outer: Vec<Item>| {
        outer.push(Item::List(inner));
        outer
    };
    let all = open.into_iter().rev().reduce(close);
    all.and_then(|all| all.into_iter().next()).unwrap_or(Item::Nothing)
}

fn encode(item: &Item, into: &mut Vec<u8>) {
    match item {
        Item::Number(number) => into.extend(format!(":{number}\r\n").bytes()),
        Item::Simple(text) => into.extend(format!("+{text}\r\n").bytes()),
        Item::Error(text) => into.extend(format!("-{text}\r\n").bytes()),
        Item::Nothing => into.extend(b"$-1\r\n"),
        Item::Bulk(bytes) => {
            into.extend(format!("${}\r\n", bytes.len()).bytes());
            into.extend(bytes);
            into.extend(b"\r\n");
        }
        Item::List(items) => {
            into.extend(format!("*{}\r\n", items.len()).bytes());
            for item in items {
                encode(item, into);
            }
        }
    }
}

/// One command of each kind.
fn commands() -> [Op; 12] {
    let resource = || Resource::new("r").expect("a short name");
    let owner = || OwnerId::new("o").expect("a short name");
    let (lease, round_id, token) = (Duration::from_secs(10), RoundId::new(NUMBER, 7), TOKEN);
    let turn = Turn { request: 7, ticket: TOKEN, accepted: false };
    let acquire = |mode| Op::Acquire {
        lock: resource(),
        owner: owner(),
        lease,
        round_id,
        token,
        mode,
        turn: None,
        min_hold: Duration::ZERO,
    };
    [
        acquire(AcquireMode::Plain),
        acquire(AcquireMode::Adopt),
        Op::Acquire {
            lock: resource(),
            owner: owner(),
            lease,
            round_id,
            token,
            mode: AcquireMode::Adopt,
            turn: Some(turn),
            min_hold: Duration::ZERO,
        },
        extend(resource(), owner(), NUMBER, NewLease::AtLeast(lease)),
        Op::Copy {
            lock: resource(),
            owner: owner(),
            number: NUMBER,
            acquired_at: NUMBER,
            lease,
            min_hold: Duration::ZERO,
        },
        release(resource(), owner(), NUMBER, true),
        Op::Undo { lock: resource(), owner: owner(), round_id, publish: true },
        Op::RenewTicket { lock: resource(), turn },
        Op::LeaveQueue { lock: resource(), turn },
        Op::CountQueue { lock: resource() },
        Op::Inspect { lock: resource() },
        Op::Ping,
    ]
}

impl Item {
    fn text(&self) -> Option<&str> {
        match self {
            Self::Simple(text) => Some(text),
            Self::Bulk(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// The first word of a script's reply.
    fn word(&self) -> Option<&str> {
        match self {
            Self::List(items) => items.first()?.text(),
            _ => None,
        }
    }
}

/// Whether the node may vote at `time`, according to its marker. With `fence`, whether it may also accept the
/// token.
fn lets_vote(time: &Item, marker: &Item, fence: bool) -> bool {
    let number = |text: &str| text.parse::<u64>().unwrap_or(u64::MAX);
    let Item::List(time) = time else { return false };
    let [seconds, micros] = &time[..] else {
        return false;
    };
    let time = [seconds, micros].map(|part| number(part.text().unwrap_or_default()));
    let time = time[0].saturating_mul(1_000_000).saturating_add(time[1]);
    let words: Vec<_> = marker.text().unwrap_or_default().split(' ').collect();
    let ["3" | "4", highest, _, base, from, _, RUN, _, _, _, _, baseline, ..] = words[..] else {
        return false;
    };
    // Tokens may be ahead by two seconds, and by as much as the node's clock is behind, in whole milliseconds.
    let behind =
        baseline.strip_prefix('-').and_then(|it| it.split_once(':')).map_or(0, |it| number(it.0));
    let latest =
        time.saturating_add(2_000_000).saturating_add(behind.div_ceil(1_000).saturating_mul(1_000));
    let is_kept = number(highest) < NUMBER + 3_600_000_000;
    let fences = number(base) < NUMBER && NUMBER <= latest && is_kept;
    number(from) <= time && (fences || !fence)
}

fn check(command: &Op, answer: &Item, reply: &Reply) {
    let vote = &reply.vote;
    let what = || format!("{vote:?} to {} from {answer:?}", command.name());
    // Printing a vote must not panic.
    let _ = vote.to_string();
    let (time, replies, marker) = match answer {
        Item::List(items) => match &items[..] {
            [time, replies @ .., marker] => (time, replies, marker),
            _ => (&Item::Nothing, &[][..], &Item::Nothing),
        },
        _ => (&Item::Nothing, &[][..], &Item::Nothing),
    };
    let word = replies.first().and_then(Item::word);
    let set = replies.first() == Some(&Item::Simple("OK".to_owned()));
    let (is_acquire, grants, is_taken) = match command {
        Op::Acquire { mode: AcquireMode::Plain, .. } => {
            let is_greater = replies.get(1) == Some(&Item::Number(1));
            (true, set && is_greater && replies.len() == 2, set)
        }
        Op::Acquire { .. } => {
            let is_taken = matches!(word, Some("granted" | "unfenced"));
            (true, word == Some("granted"), is_taken)
        }
        Op::Copy { .. } => (false, replies == [Item::Number(1)], false),
        _ => (false, false, false),
    };
    match vote {
        Vote::Granted => {
            let counts = !is_acquire || lets_vote(time, marker, true);
            assert!(grants && counts, "{}", what());
        }
        Vote::Extended { .. } => {
            // The short path answers with the owner's pinned value.
            let is_short = matches!((command, replies), (Op::Extend { owner, .. }, [value])
                if value.text().is_some_and(|it| it.get(16..17) == Some("+") && it.get(34..) == Some(owner.as_str())));
            let counts = (word == Some("extended") || is_short) && lets_vote(time, marker, false);
            assert!(counts, "{}", what());
        }
        Vote::Pong => assert!(set && lets_vote(time, marker, false), "{}", what()),
        _ => {}
    }
    if is_acquire {
        assert!(!is_taken || vote.may_be_taken(), "not undone: {}", what());
        let is_won = wins(reply);
        assert!(!is_won || *vote == Vote::Granted, "won by {}", what());
    }
    if reply.accepted {
        let last = match replies {
            [Item::List(items)] => items.last(),
            _ => None,
        };
        let accepts = last == Some(&Item::Number(1)) && lets_vote(time, marker, true);
        assert!(accepts, "accepted by {}", what());
    }
}

/// Whether an attempt succeeds if three nodes send this reply.
fn wins(reply: &Reply) -> bool {
    let started = Moment::from_origin(Duration::from_hours(1));
    let mut attempt = VoteCount::new(Terms {
        nodes: 3,
        lease: Duration::from_secs(10),
        started,
        token: TOKEN,
        drift: Drift::default(),
        max_lease: DEFAULT_MAX_LEASE,
        new_ticket: false,
    });
    let mut result = None;
    for node in 0..3 {
        result = attempt.reply(node, reply.clone(), started + Duration::from_millis(5));
    }
    result.expect("all nodes have replied").is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seeds must contain real grants. Otherwise the checks above would have no effect.
    #[test]
    fn seeds_of_grants_are_read_as_grants() {
        let seeds = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/seeds/replies/");
        let [plain, script, in_turn, ..] = commands();
        for (name, command) in
            [("acquire-granted", plain), ("script-granted", script), ("script-granted", in_turn)]
        {
            let mut resp = Vec::new();
            encode(&parse(&std::fs::read(format!("{seeds}{name}")).unwrap()), &mut resp);
            let vote = read(&command, &resp).vote;
            assert_eq!(vote, Vote::Granted, "{name}");
        }
    }
}
