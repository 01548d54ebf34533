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

mod marker;

use std::sync::LazyLock;

use redis::{Pipeline, Value};

use super::raw::{Converted, PAGE, call, last_answer};
use crate::node::redis::codec::keys::{MARKER_KEY, TOKENS_KEY};
use crate::node::redis::codec::values::decode;
use crate::node::redis::format::{UPGRADING, damaged, unreadable};
use crate::node::redis::server::Connection;
use crate::protocol::members::marker::{Marker, text};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};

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
            marker::translate(&fields.collect()).map(Some).ok_or_else(damaged)
        }
        _ => Err(unreadable()),
    }
}

/// Translates the marker that `stop.lua` has written.
pub(super) fn parse_stopped(text: &str) -> Option<Marker> {
    let mut lines = text.strip_prefix(&*STOPPED)?.split('\n');
    let fields = std::iter::from_fn(|| lines.next().zip(lines.next()));
    marker::translate(&fields.collect())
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
    if text::read(&mut text.split(' ').skip(1)).is_some_and(|marker| marker.cluster.id == cluster) {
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
