//! The data of a simulated server, and the Redis commands that the client and its scripts use.
//!
//! It knows nothing about locks.

use std::collections::BTreeMap;
use std::ops::Bound;

use everlock::clock::WallTime;

use super::Answer;

type Hash = BTreeMap<String, String>;
type Scores = BTreeMap<String, f64>;

#[derive(Clone, Debug)]
enum Value {
    Text(String),
    Hash(Hash),
    Sorted(Scores),
}

impl Value {
    fn kind(&self) -> &'static str {
        match self {
            Self::Text(_) => "string",
            Self::Hash(_) => "hash",
            Self::Sorted(_) => "zset",
        }
    }

    /// Redis deletes a collection with its last member.
    fn exists(&self) -> bool {
        match self {
            Self::Text(_) => true,
            Self::Hash(hash) => !hash.is_empty(),
            Self::Sorted(scores) => !scores.is_empty(),
        }
    }
}

#[derive(Clone, Debug)]
struct Stored {
    value: Value,
    /// The last millisecond in which the key exists.
    until: Option<i64>,
}

impl Stored {
    fn exists(&self, now: i64) -> bool {
        self.value.exists() && self.until.is_none_or(|until| until >= now)
    }
}

/// The data of one server.
#[derive(Clone, Debug, Default)]
pub struct Data(BTreeMap<String, Stored>);

impl Data {
    /// The value of a string key.
    pub(super) fn text(&self, key: &str, now: WallTime) -> Option<&str> {
        match &self.0.get(key).filter(|stored| stored.exists(millis(now)))?.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Executes a command. Panics if it is unknown.
    pub(super) fn execute(&mut self, words: &[&str], time: WallTime) -> Answer {
        let now = millis(time);
        // Any word may be a key.
        for word in &words[1..] {
            if self.0.get(*word).is_some_and(|stored| !stored.exists(now)) {
                self.0.remove(*word);
            }
        }
        match words {
            ["TIME"] => {
                let micros = time.as_micros();
                Answer::texts([micros / 1_000_000, micros % 1_000_000].map(|it| it.to_string()))
            }
            ["DEL", keys @ ..] => {
                Answer::count(keys.iter().filter_map(|key| self.0.remove(*key)).count())
            }
            ["EXISTS", keys @ ..] => {
                Answer::count(keys.iter().filter(|key| self.0.contains_key(**key)).count())
            }
            ["TYPE", key] => {
                Answer::Status(self.0.get(*key).map_or("none", |it| it.value.kind()).to_owned())
            }
            ["PTTL", key] => Answer::Int(
                self.0.get(*key).map_or(-2, |stored| stored.until.map_or(-1, |until| until - now)),
            ),
            ["PEXPIRE", key, life] => self.expire(key, now + integer(life), now),
            ["PEXPIREAT", key, until] => self.expire(key, integer(until), now),
            ["SCAN", "0", options @ ..] => {
                self.0.retain(|_, stored| stored.exists(now));
                let found = self.0.iter().filter(|(key, stored)| {
                    is_found(key, options)
                        && after("TYPE", options).is_none_or(|it| it[0] == stored.value.kind())
                });
                Answer::page(Answer::texts(found.map(|(key, _)| key)))
            }
            ["GET", key] => match self.0.get(*key).map(|stored| &stored.value) {
                None => Answer::Nil,
                Some(Value::Text(text)) => Answer::text(text),
                Some(_) => wrong_type(),
            },
            ["SET", key, value, options @ ..] => self.set(key, value, options, now),
            [name, key, args @ ..] if name.starts_with('H') => {
                match self.value_or(key, Value::Hash(Hash::new())) {
                    Value::Hash(hash) => on_hash(hash, name, args),
                    _ => wrong_type(),
                }
            }
            [name, key, args @ ..] if name.starts_with('Z') => {
                match self.value_or(key, Value::Sorted(Scores::new())) {
                    Value::Sorted(scores) => on_sorted_set(scores, name, args),
                    _ => wrong_type(),
                }
            }
            unknown => panic!("unknown command: {unknown:?}"),
        }
    }

    fn value_or(&mut self, key: &str, empty: Value) -> &mut Value {
        &mut self.0.entry(key.to_owned()).or_insert(Stored { value: empty, until: None }).value
    }

    fn expire(&mut self, key: &str, until: i64, now: i64) -> Answer {
        let Some(stored) = self.0.get_mut(key) else { return Answer::Int(0) };
        stored.until = Some(until);
        if until <= now {
            self.0.remove(key);
        }
        Answer::Int(1)
    }

    fn set(&mut self, key: &str, value: &str, options: &[&str], now: i64) -> Answer {
        let present = self.0.get(key);
        let (is_allowed, expiry) = match options {
            ["NX", expiry @ ..] => (present.is_none(), expiry),
            ["XX", expiry @ ..] => (present.is_some(), expiry),
            expiry => (true, expiry),
        };
        let until = match expiry {
            [] => None,
            ["PX" | "PXAT", time] if integer(time) <= 0 => {
                return Answer::Error("ERR invalid expire time in 'set' command".to_owned());
            }
            ["PX", life] => Some(now + integer(life)),
            ["PXAT", until] => Some(integer(until)),
            ["KEEPTTL"] => present.and_then(|stored| stored.until),
            unknown => panic!("unknown options of SET: {unknown:?}"),
        };
        if !is_allowed {
            return Answer::Nil;
        }
        self.0.insert(key.to_owned(), Stored { value: Value::Text(value.to_owned()), until });
        Answer::ok()
    }
}

fn on_hash(hash: &mut Hash, name: &str, args: &[&str]) -> Answer {
    match (name, args) {
        ("HGET", [field]) => hash.get(*field).map_or(Answer::Nil, Answer::text),
        ("HGETALL", []) => Answer::texts(hash.iter().flat_map(<[_; 2]>::from)),
        ("HLEN", []) => Answer::count(hash.len()),
        ("HDEL", fields) => Answer::count(fields.iter().filter_map(|it| hash.remove(*it)).count()),
        ("HSET", pairs) => {
            let before = hash.len();
            hash.extend(pairs.chunks(2).map(|pair| (pair[0].to_owned(), pair[1].to_owned())));
            Answer::count(hash.len() - before)
        }
        unknown => panic!("unknown command: {unknown:?}"),
    }
}

fn on_sorted_set(scores: &mut Scores, name: &str, args: &[&str]) -> Answer {
    match (name, args) {
        ("ZADD", args) => add(scores, args),
        ("ZCARD", []) => Answer::count(scores.len()),
        ("ZSCORE", [member]) => {
            scores.get(*member).map_or(Answer::Nil, |score| Answer::text(score.to_string()))
        }
        ("ZRANK", [member]) => {
            let rank = in_order(scores.iter()).iter().position(|(other, _)| other == member);
            rank.map_or(Answer::Nil, Answer::count)
        }
        ("ZCOUNT", [low, high]) => Answer::count(by_score(scores, low, high).len()),
        ("ZRANGE", [high, low, "BYSCORE", "REV", options @ ..]) => {
            list(by_score(scores, low, high).into_iter().rev(), options)
        }
        ("ZRANGE", [low, high, "BYSCORE", options @ ..])
        | ("ZRANGEBYSCORE", [low, high, options @ ..]) => {
            list(by_score(scores, low, high).into_iter(), options)
        }
        ("ZRANGE", [first, last, options @ ..]) if matches!(options, [] | ["WITHSCORES"]) => {
            list(by_rank(scores, first, last).into_iter(), options)
        }
        ("ZSCAN", ["0", options @ ..]) => {
            let found = in_order(scores.iter()).into_iter().filter(|(it, _)| is_found(it, options));
            Answer::page(list(found, &["WITHSCORES"]))
        }
        ("ZREM", members) => {
            Answer::count(members.iter().filter_map(|it| scores.remove(*it)).count())
        }
        ("ZREMRANGEBYRANK", [first, last]) => remove(&by_rank(scores, first, last), scores),
        ("ZREMRANGEBYSCORE", [low, high]) => remove(&by_score(scores, low, high), scores),
        unknown => panic!("unknown command: {unknown:?}"),
    }
}

fn add(scores: &mut Scores, args: &[&str]) -> Answer {
    let flags = args.iter().take_while(|word| ["NX", "XX", "GT", "LT", "CH"].contains(word));
    let (flags, pairs) = args.split_at(flags.count());
    let has = |flag| flags.contains(&flag);
    let mut counted = 0;
    for pair in pairs.chunks(2) {
        let score: f64 = pair[0].parse().unwrap();
        let before = scores.get(pair[1]).copied();
        let changes = before.map_or(!has("XX"), |before| {
            !has("NX") && (score > before && !has("LT") || score < before && !has("GT"))
        });
        if changes {
            scores.insert(pair[1].to_owned(), score);
            counted += i64::from(before.is_none() || has("CH"));
        }
    }
    Answer::Int(counted)
}

fn remove(members: &[(String, f64)], scores: &mut Scores) -> Answer {
    Answer::count(members.iter().filter_map(|(member, _)| scores.remove(member)).count())
}

/// Members with the same score are in the order of their names.
fn in_order<'a>(scores: impl Iterator<Item = (&'a String, &'a f64)>) -> Vec<(String, f64)> {
    let mut members: Vec<_> = scores.map(|(member, score)| (member.clone(), *score)).collect();
    members.sort_by(|one, other| one.1.partial_cmp(&other.1).unwrap());
    members
}

fn by_score(scores: &Scores, low: &str, high: &str) -> Vec<(String, f64)> {
    use std::ops::RangeBounds as _;
    let bound = |text: &str| match text.strip_prefix('(') {
        Some(score) => Bound::Excluded(score.parse::<f64>().unwrap()),
        None => Bound::Included(text.parse().unwrap()),
    };
    let range = (bound(low), bound(high));
    in_order(scores.iter().filter(|(_, score)| range.contains(*score)))
}

/// Negative ranks count from the end.
fn by_rank(scores: &Scores, first: &str, last: &str) -> Vec<(String, f64)> {
    let length = i64::try_from(scores.len()).unwrap();
    let [first, last] = [first, last].map(integer).map(|it| if it < 0 { it + length } else { it });
    let members =
        (0..).zip(in_order(scores.iter())).filter(|(rank, _)| (first..=last).contains(rank));
    members.map(|(_, member)| member).collect()
}

/// Applies `LIMIT` and `WITHSCORES`.
fn list(members: impl Iterator<Item = (String, f64)>, options: &[&str]) -> Answer {
    let limit = after("LIMIT", options).unwrap_or(&["0", "-1"]);
    let members = members.skip(limit[0].parse().unwrap());
    let members = members.take(integer(limit[1]).try_into().unwrap_or(usize::MAX));
    let words = if options.contains(&"WITHSCORES") { 2 } else { 1 };
    Answer::texts(members.flat_map(|(it, score)| [it, score.to_string()].into_iter().take(words)))
}

/// The words after an option.
fn after<'a>(option: &str, options: &'a [&'a str]) -> Option<&'a [&'a str]> {
    Some(&options[options.iter().position(|word| *word == option)? + 1..])
}

fn is_found(name: &str, options: &[&str]) -> bool {
    after("MATCH", options).is_none_or(|pattern| fits(name.as_bytes(), pattern[0].as_bytes()))
}

/// The client's patterns have only stars and escapes.
fn fits(name: &[u8], pattern: &[u8]) -> bool {
    match pattern {
        [] => name.is_empty(),
        [b'*', rest @ ..] => (0..=name.len()).any(|skipped| fits(&name[skipped..], rest)),
        [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
            name.first() == Some(byte) && fits(&name[1..], rest)
        }
    }
}

fn wrong_type() -> Answer {
    Answer::Error("WRONGTYPE Operation against a key holding the wrong kind of value".to_owned())
}

fn integer(text: &str) -> i64 {
    text.parse().unwrap()
}

fn millis(time: WallTime) -> i64 {
    (time.as_micros() / 1_000).try_into().unwrap()
}
