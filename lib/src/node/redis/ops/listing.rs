//! Reads the holders and the waiters of locks on the server, for lists and revocations.
//!
//! Invariant: an answer that can't be read is a fault. It never stands for a free lock.

use std::borrow::Cow;
use std::time::Duration;

use redis::{Pipeline, Value};

use super::rebuilding::{MAX_ENTRIES, page};
use crate::names::Resource;
use crate::node::recovery::Response;
use crate::node::redis::codec::{self, number, unreadable};
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::scripts::{LACKING, SCAN, SHORTEN, SURVEY, script};
use crate::protocol::locks::inspect::{Seen, SeenHolder};
use crate::protocol::vote::Fault;
use crate::time::millis_ceil;

/// The most locks of one script call. Each takes the server a few microseconds.
const MAX_KEYS: usize = 1_000;

/// The next held locks whose keys begin like this. It reads no other keys, so the user needs no access to them.
pub(crate) async fn find(
    connection: &mut Connection,
    start: &str,
    cursor: u64,
) -> Result<Response, Fault> {
    let pattern = pattern(&connection.keys.of(start));
    page(connection, &SCAN, cursor, Some(&pattern)).await
}

pub(crate) async fn lacking(
    connection: &mut Connection,
    names: &[Resource],
) -> Result<Response, Fault> {
    let mut lacking = Vec::new();
    for names in names.chunks(MAX_KEYS) {
        let keys: Vec<_> = names.iter().map(|name| connection.keys.of(name.as_str())).collect();
        let mut write = Pipeline::new();
        script(&mut write, &LACKING, &keys);
        let keys: Vec<String> = connection.call(&LACKING, &write).await?;
        lacking.extend(keys.iter().filter_map(|key| connection.keys.lock(key)));
    }
    Ok(Response::Page { names: lacking, next: 0 })
}

pub(crate) async fn shorten(
    connection: &mut Connection,
    lock: &Resource,
    owner: &str,
    most: Duration,
) -> Result<Response, Fault> {
    let mut write = Pipeline::new();
    let call = super::add_holders_call(&mut write, &SHORTEN, (&connection.keys, lock));
    call.arg(owner).arg(millis_ceil(most));
    connection.call(&SHORTEN, &write).await.map(Response::Done)
}

/// Reads at least one of these locks, from the first on. One with very many holders takes several calls.
pub(crate) async fn survey(
    connection: &mut Connection,
    names: &[Resource],
) -> Result<Response, Fault> {
    let (mut all, mut from) =
        survey_from(connection, &names[..names.len().min(MAX_KEYS)], 0).await?;
    if from > 0 {
        let (last, mut rest) = (all.pop().ok_or_else(unreadable)?, Vec::new());
        while from > 0 {
            let (more, next) = survey_from(connection, &names[all.len()..][..1], from).await?;
            // A position that does not advance would keep this loop running for ever.
            if (1..=from).contains(&next) {
                return Err(unreadable());
            }
            rest.extend(more.into_iter().flat_map(|it| it.holders));
            from = next;
        }
        all.push(Seen::new([last.holders, rest].concat(), last.waiters));
    }
    Ok(Response::Surveyed(all))
}

/// One call of `survey.lua`.
async fn survey_from(
    connection: &mut Connection,
    names: &[Resource],
    from: u64,
) -> Result<(Vec<Seen>, u64), Fault> {
    let locks = names.iter().map(|name| connection.keys.of(name.as_str()));
    let keys: Vec<_> = [Cow::Borrowed(connection.keys.tokens())].into_iter().chain(locks).collect();
    let mut write = Pipeline::new();
    let call = script(&mut write, &SURVEY, &keys).arg(connection.keys.prefix());
    call.arg(numsub(connection)).arg(MAX_ENTRIES).arg(from);
    let answer: Value = connection.call(&SURVEY, &write).await?;
    let read = |(next, locks): (&Value, &[Value])| {
        Some((locks.iter().map(seen).collect::<Option<_>>()?, number(next)?))
    };
    answer.as_sequence().and_then(<[_]>::split_first).and_then(read).ok_or_else(unreadable)
}

/// The subcommand of `PUBSUB` that counts subscribers.
const fn numsub(connection: &Connection) -> &'static str {
    if connection.keys.is_sharded { "SHARDNUMSUB" } else { "NUMSUB" }
}

/// Reads the answer of `survey.lua` for one lock.
fn seen(lock: &Value) -> Option<Seen> {
    let (waiters, holders) = lock.as_sequence()?.split_first()?;
    let holder = |fields: &[Value]| {
        let [value, left, is_revoked, total, permits] = fields else { return None };
        let (remaining, is_revoked) =
            (number(left).map(Duration::from_millis), *is_revoked == Value::Int(1));
        let holder = SeenHolder::of(&codec::lock(value)?, remaining, is_revoked, number(total)?);
        Some(SeenHolder { permits: number(permits)?, ..holder })
    };
    Some(Seen::new(holders.chunks(5).map(holder).collect::<Option<_>>()?, number(waiters)?))
}

/// The pattern of Redis for all texts that begin like this.
fn pattern(start: &str) -> String {
    let mut pattern = String::new();
    for char in start.chars() {
        if matches!(char, '*' | '?' | '[' | ']' | '\\') {
            pattern.push('\\');
        }
        pattern.push(char);
    }
    pattern + "*"
}
