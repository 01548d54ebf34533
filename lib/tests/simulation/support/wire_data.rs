//! The data of a simulated server, and the commands and scripts that change it.
//!
//! The conformance suites test the real scripts on real servers, by the same rules.

use super::prelude::*;
use std::fmt::Write as _;

/// A rule that servers can break, to show that the simulation notices it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(crate) enum Rule {
    /// A call that is given up is undone.
    Undo,
    /// `CLIENT KILL` closes a connection. The server does not execute requests that it has not read yet.
    Kill,
}

const SCRIPTS: [&str; 18] = [
    "acquire",
    "extend",
    "repair",
    "release",
    "finish",
    "undo",
    "leave_queue",
    "mark",
    "trim",
    "scan",
    "read",
    "store",
    "share",
    "holder",
    "release_share",
    "waiter",
    "copy_shares",
    "stale",
];

/// The name of the script with this code. The client changes constants in it, but not the first line.
pub(crate) fn script_name(code: &str) -> &'static str {
    let has_its_first_line = |name: &&str| {
        let file = format!("{}/src/node/redis/scripts/{name}.lua", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(file).unwrap().lines().next() == code.lines().next()
    };
    SCRIPTS.into_iter().find(has_its_first_line).unwrap()
}

/// The reply of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Ok,
    Nil,
    Int(i64),
    Text(String),
    All(Vec<Answer>),
    Error(&'static str),
}

impl Answer {
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// An array with a word and these elements.
    fn word<const N: usize>(word: &str, rest: [Self; N]) -> Self {
        Self::All([Self::text(word)].into_iter().chain(rest).collect())
    }

    /// Appends the reply to the bytes that are sent.
    pub(crate) fn write(&self, to: &mut String) {
        match self {
            Self::Ok => to.push_str("+OK\r\n"),
            Self::Nil => to.push_str("$-1\r\n"),
            Self::Int(number) => write!(to, ":{number}\r\n").unwrap(),
            Self::Text(text) => write!(to, "${}\r\n{text}\r\n", text.len()).unwrap(),
            Self::Error(error) => write!(to, "-{error}\r\n").unwrap(),
            Self::All(answers) => {
                write!(to, "*{}\r\n", answers.len()).unwrap();
                for answer in answers {
                    answer.write(to);
                }
            }
        }
    }
}

fn int(number: u64) -> Answer {
    Answer::Int(i64::try_from(number).unwrap())
}

#[derive(Clone, Debug)]
struct Stored {
    value: String,
    expires: WallTime,
}

/// The parsed value of a lock's key.
struct Held {
    value: String,
    entry: Entry,
    /// That of a placeholder is no valid owner id.
    owner: String,
}

impl Held {
    fn read(value: &str) -> Self {
        let (entry, owner) = Entry::parse(value).unwrap();
        Self { value: value.to_owned(), entry, owner: owner.to_owned() }
    }

    /// The heir of a placeholder that has this many milliseconds left, once the other leases have ended.
    fn heir(&self, left: u64) -> Option<Self> {
        let (time, value) = self.owner.split_once("; the last ")?.1.split_once(" ms are for ")?;
        (left < time.parse().ok()?).then(|| Self::read(value))
    }

    fn held_at(&self, number: u64) -> String {
        self.entry.held_at(number).value(&OwnerId::new(self.owner.as_str()).unwrap())
    }
}

/// The data of one server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Data {
    strings: BTreeMap<String, Stored>,
    /// The members of `everlock~tokens`.
    tokens: BTreeMap<String, u64>,
    /// Those of them that have the number of a lock's last release.
    releases: BTreeMap<String, u64>,
    /// And those that have its cutoff.
    cutoffs: BTreeMap<String, u64>,
    /// And its highest token that was above the number of its round.
    ahead: BTreeMap<String, u64>,
}

impl Data {
    fn get(&self, key: &str, now: WallTime) -> Option<&Stored> {
        self.strings.get(key).filter(|stored| stored.expires > now)
    }

    fn set(&mut self, key: &str, value: impl Into<String>, expires: WallTime) {
        let value = value.into();
        self.strings.insert(key.to_owned(), Stored { value, expires });
    }

    /// The holder of the lock.
    pub(crate) fn holder(&self, key: &str, now: WallTime) -> Option<String> {
        let held = Held::read(&self.get(key, now)?.value);
        Some(held.owner)
    }

    fn left(&self, key: &str, now: WallTime) -> u64 {
        let left = |stored: &Stored| stored.expires.saturating_since(now).as_millis();
        u64::try_from(self.get(key, now).map_or(0, left)).unwrap()
    }

    /// `ZADD … GT CH`.
    fn raise(&mut self, key: &str, token: u64) -> bool {
        let floor = self.tokens.entry(key.to_owned()).or_default();
        let greater = token > *floor;
        *floor = token.max(*floor);
        greater
    }

    fn record_release(&mut self, key: &str, number: u64) {
        self.raise(key, number);
        let last = self.releases.entry(key.to_owned()).or_default();
        *last = number.max(*last);
    }

    fn leave_tombstone(&mut self, key: &str, held: &Held, now: WallTime) {
        let hash = sha1_smol::Sha1::from(format!("{} {key}w{}", key.len(), held.owner)).digest();
        let expires = now.plus(Duration::from_secs(30));
        self.set(&format!("everlock~tombstone:{hash}"), &held.value[..34], expires);
    }

    /// A number in the marker.
    fn marker(&self, word: usize, now: WallTime) -> Option<u64> {
        let marker = self.get("everlock~marker", now)?;
        marker.value.split(' ').nth(word)?.parse().ok()
    }

    /// Executes a plain command.
    pub(crate) fn plain(&mut self, words: &[&str], now: WallTime) -> Answer {
        match words {
            ["TIME"] => {
                let micros = now.as_micros();
                Answer::All(vec![
                    Answer::text((micros / 1_000_000).to_string()),
                    Answer::text((micros % 1_000_000).to_string()),
                ])
            }
            ["GET", key] => {
                self.get(key, now).map_or(Answer::Nil, |stored| Answer::text(stored.value.clone()))
            }
            ["PTTL", key] if self.get(key, now).is_some() => int(self.left(key, now)),
            ["PTTL", _] => Answer::Int(-2),
            ["SET", key, _, "NX", ..] if self.get(key, now).is_some() => Answer::Nil,
            ["SET", key, value, "NX", "PX", lease] | ["SET", key, value, "PX", lease] => {
                self.set(key, *value, now.plus(millis(lease)));
                Answer::Ok
            }
            ["ZADD", "everlock~tokens", "GT", "CH", pairs @ ..] => {
                let raised = pairs.chunks(2).map(|it| self.raise(it[1], it[0].parse().unwrap()));
                Answer::Int(raised.map(i64::from).sum())
            }
            ["ZADD", "everlock~tokens", "XX", ..] => Answer::Int(0),
            ["ZRANGE", "everlock~tokens", up_to, "-inf", "BYSCORE", "REV", ..] => {
                let up_to: u64 = up_to.parse().unwrap();
                let tokens = self.tokens.iter().filter(|(_, token)| **token <= up_to);
                let highest = tokens.max_by_key(|(_, token)| **token);
                let words = highest.map(|(key, token)| [key.clone(), token.to_string()]);
                Answer::All(words.into_iter().flatten().map(Answer::Text).collect())
            }
            other => panic!("{other:?}"),
        }
    }

    /// Reads locks, for a rebuild.
    pub(crate) fn read(&self, locks: &[&str], now: WallTime) -> Answer {
        let read = |key: &&str| match self.get(key, now) {
            Some(stored) => Answer::word(&stored.value, [int(self.left(key, now) + 1)]),
            None => Answer::word("", [int(0)]),
        };
        Answer::All(locks.iter().map(read).collect())
    }

    /// Writes or deletes locks during a rebuild. The arguments are the claim, and a value and a lease for each.
    pub(crate) fn store(&mut self, locks: &[&str], args: &[&str], now: WallTime) -> Answer {
        let is_claimed = self.marker(0, now) == Some(3)
            && self.marker(5, now) == args[0].parse().ok()
            && self.marker(4, now) > Some(now.as_micros());
        if !is_claimed {
            return Answer::Int(0);
        }
        for (key, lock) in locks.iter().zip(args[1..].chunks(2)) {
            if lock[1] == "0" {
                self.strings.remove(*key);
            } else {
                self.raise(key, 1);
                self.set(key, lock[0], now.plus(millis(lock[1])));
            }
        }
        Answer::Int(1)
    }

    /// Whether the marker lets the node vote.
    pub(crate) fn votes(&self, now: WallTime) -> bool {
        let is_waiting = |marker: &Stored| {
            marker.value.contains(" lost:") || marker.value.contains(" numbered:")
        };
        self.get("everlock~marker", now).is_some_and(|marker| !is_waiting(marker))
            && self.marker(4, now) <= Some(now.as_micros())
    }

    /// Executes a script.
    pub(crate) fn script(
        &mut self,
        script: &str,
        (key, args): (&str, &[&str]),
        now: WallTime,
        without: Option<Rule>,
    ) -> Answer {
        let is_lock = !["mark", "trim", "scan"].contains(&script);
        let held = self.get(key, now).filter(|_| is_lock);
        let held = held.map(|stored| Held::read(&stored.value));
        let left = self.left(key, now);
        match (script, args) {
            ("acquire", [value, lease, token]) => {
                self.acquire(key, held, (value, millis(lease), token), now)
            }
            ("extend", [number, owner, time, max_lease, adds]) => {
                let Some(held) = held else {
                    return Answer::word("absent", []);
                };
                let released = self.releases.get(key).copied().unwrap_or(0);
                let may_have = |heir: &Held| heir.owner == *owner && released < heir.entry.number();
                let held = held.heir(left).filter(may_have).unwrap_or(held);
                if held.owner != *owner {
                    return Answer::word("held", [int(left), Answer::Text(held.value)]);
                }
                if self.cutoffs.get(key) >= Some(&number.parse().unwrap()) {
                    let placeholder = Answer::Text(format!("{number}+{:016} ", 0));
                    return Answer::word("held", [int(0), placeholder]);
                }
                let left_before = if *adds == "1" { left } else { 0 };
                let asked = time.parse::<u64>().unwrap() + left_before;
                let left = left.max(asked.min(max_lease.parse().unwrap()));
                let value = held.held_at(number.parse().unwrap());
                self.set(key, value, now.plus(Duration::from_millis(left)));
                self.raise(key, number.parse().unwrap());
                Answer::word("extended", [int(left), Answer::Text(held.value)])
            }
            ("repair", [value, lease]) => {
                let number = Held::read(value).entry.number();
                let base = match self.marker(0, now) {
                    Some(3) => 0,
                    _ => self.marker(3, now).unwrap_or(u64::MAX),
                };
                let released = self.releases.get(key).copied().unwrap_or(0);
                if base.max(released) >= number {
                    return Answer::Int(0);
                }
                let value = match held {
                    None => (*value).to_owned(),
                    Some(held) if held.owner == Held::read(value).owner => held.held_at(number),
                    Some(_) => return Answer::Int(-1),
                };
                self.raise(key, 1);
                self.set(key, value, now.plus(millis(lease).max(Duration::from_millis(left))));
                Answer::Int(1)
            }
            ("stale", [operation, field, cutoff]) => {
                let own = Held::read(&format!("{cutoff}{}", &field[1..]));
                self.stale(key, held, (operation, own), now)
            }
            ("undo", [value, ..]) => {
                let is_its = held.is_some_and(|held| held.value == *value);
                if is_its && without != Some(Rule::Undo) {
                    self.strings.remove(key);
                }
                Answer::Int(is_its.into())
            }
            ("mark", [before, after, latest]) => {
                let marker = self.get(key, now);
                let marker = marker.map_or("", |stored| &stored.value).to_owned();
                let in_time = now.as_micros() <= latest.parse().unwrap();
                let marker = if marker == *before && in_time {
                    self.set(key, *after, WallTime::from_micros(u64::MAX));
                    Answer::text(*after)
                } else {
                    Answer::text(marker)
                };
                Answer::All(vec![marker, self.plain(&["TIME"], now)])
            }
            ("scan", _) => {
                let held = self.tokens.keys().filter(|name| self.get(name, now).is_some());
                Answer::word("0", [Answer::All(held.map(Answer::text).collect())])
            }
            // Schedules are shorter than the time for which tokens are kept.
            ("trim", _) => Answer::Int(0),
            other => panic!("{other:?}"),
        }
    }

    /// Releases locks. Each order has a number, a separator and the owner.
    pub(crate) fn release(&mut self, locks: &[&str], orders: &[&str], now: WallTime) -> Answer {
        let mut answers = Vec::new();
        for (key, order) in locks.iter().zip(orders) {
            let (up_to, owner) = (order[..16].parse().unwrap(), &order[17..]);
            let held = self.get(key, now).map(|stored| Held::read(&stored.value));
            answers.push(match held {
                Some(held) if held.owner == owner && held.entry.number() > up_to => {
                    Answer::word("newer", [Answer::Text(held.value)])
                }
                Some(held) if held.owner == owner => {
                    self.strings.remove(*key);
                    if matches!(held.entry, Entry::Held { .. }) {
                        self.record_release(key, up_to);
                        let was_extended = held.entry.number() > held.entry.since();
                        if was_extended && matches!(&order[16..17], "+" | "-") {
                            self.leave_tombstone(key, &held, now);
                        }
                    } else if held.entry.number() < up_to {
                        self.raise(key, up_to);
                    }
                    Answer::Text(held.value)
                }
                other => {
                    self.record_release(key, up_to);
                    other.map_or(Answer::word("absent", []), |held| {
                        let left = self.left(key, now);
                        Answer::word("held", [int(left), Answer::Text(held.value)])
                    })
                }
            });
        }
        if answers.len() == 1 { answers.remove(0) } else { Answer::All(answers) }
    }

    /// Sets a cutoff for a plain lock, or deletes a value up to it. That is the number of `own`.
    fn stale(
        &mut self,
        key: &str,
        held: Option<Held>,
        (operation, own): (&str, Held),
        now: WallTime,
    ) -> Answer {
        let cutoff = own.entry.number();
        let latest = self.marker(2, now).map(|lead| now.as_micros() + lead * 1_000 - 1_500_000);
        let held = held.filter(|_| self.marker(0, now) == Some(3) && Some(cutoff) <= latest);
        if operation == "cut-off" {
            if held.is_none_or(|held| held.owner != own.owner) {
                return Answer::word("absent", []);
            }
            self.raise(key, cutoff);
            let last = self.cutoffs.entry(key.to_owned()).or_default();
            *last = cutoff.max(*last);
            return Answer::word("cut-off", []);
        }
        let is_overtaken = |held: &Held| {
            matches!(held.entry, Entry::Call(_)) && self.ahead.get(key) <= Some(&cutoff)
        };
        let held = held.filter(|held| operation == "delete" || is_overtaken(held));
        match held.filter(|held| held.owner != own.owner && held.entry.number() <= cutoff) {
            Some(held) if held.entry.since() != 0 => _ = self.strings.remove(key),
            Some(_) if self.releases.get(key) < Some(&cutoff) => {
                self.strings.get_mut(key).unwrap().value = own.value;
            }
            _ => return Answer::word("undone", [int(0)]),
        }
        Answer::word("undone", [int(1)])
    }

    fn acquire(
        &mut self,
        key: &str,
        held: Option<Held>,
        (value, mut lease, token): (&str, Duration, &str),
        now: WallTime,
    ) -> Answer {
        let asker = Held::read(value);
        let (number, mut value) = (asker.entry.number(), value.to_owned());
        if let Some(held) = held {
            let left = self.left(key, now);
            if held.owner != asker.owner {
                let held = Answer::Text(held.value);
                return Answer::word("held", [int(left), held, Answer::Int(0)]);
            }
            let is_repeated = held.value[16..33] == value[16..33];
            if !is_repeated || held.value > value {
                value = held.held_at(number);
            }
            lease = lease.max(Duration::from_millis(left));
        }
        self.set(key, value, now.plus(lease));
        let token = token.parse().unwrap();
        let is_highest = self.raise(key, token);
        if is_highest && token > number {
            self.ahead.insert(key.to_owned(), token);
        }
        if is_highest && self.cutoffs.get(key) < Some(&number) {
            return Answer::word("granted", [Answer::Int(0)]);
        }
        let mut floor = self.tokens[key];
        if let (Some(highest), Some(max_lease)) = (self.marker(1, now), self.marker(2, now)) {
            let highest = highest.max(now.as_micros()) + max_lease * 1_000;
            if floor > highest {
                floor = highest;
                self.tokens.insert(key.to_owned(), floor);
                if self.raise(key, token) {
                    return Answer::word("granted", [Answer::Int(0)]);
                }
            }
        }
        Answer::word("unfenced", [int(floor), Answer::Int(0)])
    }
}

fn millis(text: &str) -> Duration {
    Duration::from_millis(text.parse().unwrap())
}
