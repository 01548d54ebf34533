//! The step from format 1 to format 2.
//!
//! In format 1, the marker is a hash, and the value of a lock is only its owner. Each lock has a *fence*: a key
//! with its highest token and its last grant. The step has three parts. Each script is atomic, and can be repeated.
//!
//! 1. `stop.lua` replaces the marker with a text that has the same fields. Clients of format 1 can't read a text,
//!    and clients of format 2 refuse this one. So the node grants nothing, and no fence changes its token.
//! 2. `convert.lua` moves the token of each fence to the sorted set, and gives held locks an entry.
//! 3. `finish.lua` writes the marker of format 2.
//!
//! Locks keep their keys and their expiry, so holders of both formats exclude each other on each node. Queues and
//! the keys of proxies are the same in both formats. The highest tickets are not needed, since all waiters of
//! format 1 have lost their places. These keys expire within a day.
//!
//! Invariant: the node votes for clients of at most one format. It votes in format 2 only with all of its locks,
//! highest tokens and guards.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Duration;

use redis::{Pipeline, Value};

use super::{Converted, PAGE, call, last_answer};
use crate::node::redis::codec::{MARKER_KEY, TOKENS_KEY, decode};
use crate::node::redis::format::{UPGRADING, damaged, unreadable};
use crate::node::redis::server::Connection;
use crate::protocol::clocks::{Baseline, ClockRecord};
use crate::protocol::members::marker::{self, Cause, ClusterInfo, HEADROOM, Marker};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};
use crate::time::WallTime;

/// A copy of the marker that clients of format 1 use for a second.
const GATE_KEY: &str = "everlock~gate";
/// The suffix to the first segment of a lock's key that makes it the key of its fence.
const FENCE: &str = "~fence";

const STOP: &str = include_str!("format1/stop.lua");
const CONVERT: &str = include_str!("format1/convert.lua");
const FINISH: &str = include_str!("format1/finish.lua");

/// The first line of the marker between the first and the last part.
static STOPPED: LazyLock<String> = LazyLock::new(|| format!("{UPGRADING} 1\n"));

/// Reads and translates the hash. `None` if the marker is not a hash any more.
pub(super) async fn read(connection: &mut Connection) -> Result<Option<Marker>, Fault> {
    let mut read = Pipeline::new();
    read.cmd("HGETALL").arg(MARKER_KEY).cmd("GET").arg(MARKER_KEY);
    match &connection.send(&read).await?[..] {
        [_, Value::BulkString(_) | Value::Nil] => Ok(None),
        [Value::ServerError(error), _] if error.code() == "WRONGTYPE" => Err(damaged()),
        [fields, _] => {
            let fields: Vec<(String, String)> = decode(fields.clone())?;
            let fields = fields.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            translate(&fields.collect()).map(Some).ok_or_else(damaged)
        }
        _ => Err(unreadable()),
    }
}

/// Translates the marker that `stop.lua` has written.
pub(super) fn parse_stopped(text: &str) -> Option<Marker> {
    let mut lines = text.strip_prefix(&*STOPPED)?.split('\n');
    let fields = std::iter::from_fn(|| lines.next().zip(lines.next()));
    translate(&fields.collect())
}

/// Counts the fences and the held locks. Also returns the highest token that is not above `most`.
pub(crate) async fn count(
    connection: &mut Connection,
    most: FencingToken,
) -> Result<(Converted, FencingToken), Fault> {
    convert_all(connection, "", most).await
}

/// Upgrades a node of this cluster, or finishes its upgrade. Several clients may do that at once.
pub(crate) async fn upgrade(
    connection: &mut Connection,
    cluster: &str,
) -> Result<Converted, Fault> {
    let keys = [MARKER_KEY, GATE_KEY];
    let mut text: String = call(connection, STOP, &keys, &[&STOPPED, cluster]).await?;
    let mut converted = Converted::default();
    if let Some(marker) = parse_stopped(&text).filter(|marker| marker.cluster.id == cluster) {
        converted = convert_all(connection, &text, FencingToken::ZERO).await?.0;
        text = call(connection, FINISH, &keys, &[&text, &marker.to_string()]).await?;
    }
    // The markers of all later formats begin with the same words.
    if marker::read_common_words(&mut text.split(' ').skip(1))
        .is_some_and(|marker| marker.cluster.id == cluster)
    {
        return Ok(converted);
    }
    Err(Fault::maybe_executed(FaultKind::Unexpected, "its marker has changed during the upgrade"))
}

/// Converts all fences while the marker is `stopped`. If that is empty, it only counts them.
async fn convert_all(
    connection: &mut Connection,
    stopped: &str,
    most: FencingToken,
) -> Result<(Converted, FencingToken), Fault> {
    let (mut cursor, mut converted, mut highest) = (0, Converted::default(), FencingToken::ZERO);
    loop {
        let mut scan = Pipeline::new();
        scan.cmd("SCAN").arg(cursor).arg("MATCH").arg(format!("*{FENCE}*")).arg("COUNT").arg(PAGE);
        let (next, found): (u64, Vec<Vec<u8>>) = last_answer(connection, &scan).await?;
        // The names of locks are UTF-8, so other keys belong to other applications.
        let found = found.iter().filter_map(|key| std::str::from_utf8(key).ok());
        let pairs: Vec<_> = found.filter_map(|fence| Some((fence, lock_of(fence)?))).collect();
        if !pairs.is_empty() {
            let mut keys = vec![MARKER_KEY, GATE_KEY, TOKENS_KEY];
            keys.extend(pairs.iter().flat_map(|(fence, lock)| [*fence, lock.as_str()]));
            let args = [stopped, &most.to_string()];
            let (tokens, locks, token): (u64, u64, u64) =
                call(connection, CONVERT, &keys, &args).await?;
            highest = highest.max(FencingToken::new(token));
            converted.tokens += tokens;
            converted.locks += locks;
        }
        if next == 0 {
            return Ok((converted, highest));
        }
        cursor = next;
    }
}

/// The key of the lock whose fence has this key. `None` if it is not the key of a fence.
fn lock_of(fence: &str) -> Option<String> {
    let (first, rest) = fence.split_at(fence.find(':').unwrap_or(fence.len()));
    let first = first.strip_suffix(FENCE).filter(|first| !first.contains('~'))?;
    Some(format!("{first}{rest}"))
}

/// Translates the fields of a marker of format 1 into a marker of format 2. `None` if one is missing or invalid.
///
/// The translation does not depend on the present time or the present run of the server. So clients
/// notice a restart or a jump of the clock that happened before the upgrade, or during it.
fn translate(fields: &HashMap<&str, &str>) -> Option<Marker> {
    let field = |name: &str| fields.get(name).copied();
    let number = |name: &str| field(name)?.parse::<u64>().ok();
    // The marker of format 2 separates its fields by spaces.
    let word = |name: &str| {
        let word = field(name).filter(|word| !word.is_empty() && !word.contains(' '));
        word.map(ToOwned::to_owned)
    };
    Some(Marker {
        cluster: ClusterInfo {
            id: word("cluster")?,
            nodes: field("nodes")?.parse().ok()?,
            max_lease: Duration::from_millis(number("max_lease")?),
        },
        nonce: if field("phase")? == "active" { None } else { Some(word("nonce")?) },
        run_id: word("run")?,
        voting_from: WallTime::from_micros(number("voting_from")?),
        floor_base: FencingToken::new(number("floor_base")?),
        // The node has voted for up to a second after this time, which the headroom covers. Fences have expired
        // only if their tokens are a day older, and later formats refuse all tokens that are an hour older.
        highest_time: WallTime::from_micros(number("high_water")?).plus(HEADROOM),
        durable: field("durable")? == "1",
        clock: ClockRecord {
            first: field("clock_first").and_then(baseline),
            baseline: field("clock").and_then(baseline),
        },
        cause: field("cause").and_then(cause),
    })
}

fn baseline(text: &str) -> Option<Baseline> {
    let mut words = text.split(' ');
    Some(Baseline {
        offset: words.next()?.parse().ok()?,
        width: words.next()?.parse().ok()?,
        at: WallTime::from_micros(words.next()?.parse().ok()?),
    })
}

fn cause(text: &str) -> Option<Cause> {
    match text {
        "lost" => Some(Cause::Lost),
        "restarted" => Some(Cause::Restarted),
        "stepped-back" => Some(Cause::SteppedBack),
        _ => Some(Cause::Jumped { by: text.strip_prefix("jumped ")?.parse().ok()? }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::{NotVoting, not_voting};

    #[test]
    fn only_the_first_segment_makes_a_key_a_fence() {
        for (key, lock) in [
            ("a~fence", Some("a")),
            ("a~fence:b:c", Some("a:b:c")),
            ("~fence:b", Some(":b")),
            ("a~fence:b~fence", Some("a:b~fence")),
            ("a:b~fence", None),
            ("a~fences:b", None),
            ("a~queue:b~fence", None),
            ("a~b~fence:c", None),
        ] {
            assert_eq!(lock_of(key).as_deref(), lock, "{key}");
        }
    }

    const FIELDS: [(&str, &str); 14] = [
        ("cluster", "0197c2f4"),
        ("nodes", "5"),
        ("max_lease", "60000"),
        ("phase", "active"),
        ("nonce", ""),
        ("run", "run"),
        ("voting_from", "1030000000"),
        ("floor_base", "1020000000"),
        ("high_water", "1000000000"),
        ("durable", "1"),
        ("cause", "jumped -3"),
        ("clock_era", "7"),
        ("clock", "-7 12 999000000"),
        ("clock_first", ""),
    ];

    #[test]
    fn settings_guards_and_baselines_are_kept() {
        assert_eq!(
            translate(&FIELDS.into()).unwrap().to_string(),
            "2 1010000000 60000 1020000000 1030000000 - run 1 0197c2f4 5 - -7:12:999000000 jumped:-3"
        );
    }

    #[test]
    fn a_node_that_did_not_vote_in_format_1_does_not_vote_in_format_2() {
        let reason = |changed: &[(&'static str, &'static str)], run: &str, seconds: u64| {
            let marker = translate(&FIELDS.iter().chain(changed).copied().collect());
            not_voting(marker.as_ref(), run, WallTime::from_micros(seconds * 1_000_000))
        };
        assert_eq!(reason(&[], "run", 1_030), None);
        assert_eq!(reason(&[], "run", 1_029), Some(NotVoting::Guarded(Duration::from_secs(1))));
        assert_eq!(reason(&[], "other", 1_030), Some(NotVoting::MayHaveLostData));
        assert_eq!(reason(&[("voting_from", "0")], "run", 997), Some(NotVoting::SteppedBack));
        let prepared = [("phase", "prepared"), ("nonce", "abc")];
        assert_eq!(reason(&prepared, "run", 1_030), Some(NotVoting::Prepared));
    }

    #[test]
    fn a_hash_that_lacks_a_needed_field_is_no_marker() {
        for needed in ["cluster", "max_lease", "phase", "run", "voting_from", "floor_base"] {
            let fields = FIELDS.into_iter().filter(|(name, _)| *name != needed);
            assert_eq!(translate(&fields.collect()), None, "{needed}");
        }
    }
}
