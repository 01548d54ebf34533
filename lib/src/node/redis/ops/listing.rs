//! Reads the holders and the waiters of locks on the server, for lists and revocations.
//!
//! Invariant: an answer that can't be read is a fault. It never stands for a free lock.

use std::borrow::Cow;
use std::time::Duration;

use redis::{Pipeline, Value};

use super::rebuilding::page;
use super::shares;
use crate::names::Resource;
use crate::node::recovery::Response;
use crate::node::redis::codec::errors::unreadable;
use crate::node::redis::codec::values;
use crate::node::redis::codec::values::number;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::scripts::{LACKING, SCAN, SHORTEN, SURVEY, script};
use crate::protocol::inspect::survey::{Seen, SeenHolder};
use crate::protocol::vote::Fault;
use crate::time::millis_ceil;

/// The most locks of one script call. Lua limits the arguments of a command.
const MAX_KEYS: usize = 2_000;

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
    let call = shares::call(&mut write, &SHORTEN, (&connection.keys, lock));
    call.arg(owner).arg(millis_ceil(most));
    connection.call(&SHORTEN, &write).await.map(Response::Done)
}

pub(crate) async fn survey(
    connection: &mut Connection,
    names: &[Resource],
) -> Result<Response, Fault> {
    let mut all = Vec::with_capacity(names.len());
    for names in names.chunks(MAX_KEYS) {
        let locks = names.iter().map(|name| connection.keys.of(name.as_str()));
        let keys: Vec<_> =
            [Cow::Borrowed(connection.keys.tokens())].into_iter().chain(locks).collect();
        let mut write = Pipeline::new();
        script(&mut write, &SURVEY, &keys).arg(connection.keys.prefix()).arg(numsub(connection));
        let locks: Value = connection.call(&SURVEY, &write).await?;
        for lock in locks.as_sequence().ok_or_else(unreadable)? {
            all.push(seen(lock).ok_or_else(unreadable)?);
        }
    }
    Ok(Response::Surveyed(all))
}

/// The subcommand of `PUBSUB` that counts subscribers.
const fn numsub(connection: &Connection) -> &'static str {
    if connection.keys.is_sharded { "SHARDNUMSUB" } else { "NUMSUB" }
}

/// Reads the answer of `survey.lua` for one lock.
fn seen(lock: &Value) -> Option<Seen> {
    let (waiters, holders) = lock.as_sequence()?.split_first()?;
    let holder = |fields: &[Value]| {
        let [value, left, is_revoked, total] = fields else { return None };
        let (remaining, is_revoked) =
            (number(left).map(Duration::from_millis), *is_revoked == Value::Int(1));
        Some(SeenHolder::of(&values::lock(value)?, remaining, is_revoked, number(total)?))
    };
    Some(Seen::new(holders.chunks(4).map(holder).collect::<Option<_>>()?, number(waiters)?))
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
