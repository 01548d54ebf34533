//! Reads and writes the locks on the server, for rebuilds.
//!
//! Invariant: an answer that can't be read is a fault. It never stands for a free lock.

use std::borrow::Cow;
use std::time::Duration;

use redis::{Pipeline, Script};

use crate::names::Resource;
use crate::node::recovery::Response;
use crate::node::redis::codec::{decode, unreadable};
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::scripts::{self, COPY_SHARES, READ, SCAN, STORE};
use crate::protocol::healing::rebuild::{EndedShare, StoredLock, StoredShare};
use crate::protocol::shared::PermitNumbers;
use crate::protocol::stored::Entry;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Fault;
use crate::time::millis_ceil;

/// The number of names that one script call looks at, so that other commands wait about a millisecond at most.
const PAGE: u32 = 500;
/// About the most entries that one request reads, and the most that one script call stores. The comparison with nodes in
/// memory has only small locks, and must also see those that need several calls.
pub(super) const MAX_ENTRIES: usize = if cfg!(test) { 2 } else { 1_000 };

/// Sends writes of a rebuild for shared locks. Returns whether the claim was valid for all.
async fn write_shares(connection: &mut Connection, write: &Pipeline) -> Result<bool, Fault> {
    Ok(connection.call_all::<bool>(&COPY_SHARES, write).await?.into_iter().all(|is_done| is_done))
}

pub(crate) async fn page(
    connection: &mut Connection,
    script: &Script,
    cursor: u64,
    pattern: Option<&str>,
) -> Result<Response, Fault> {
    let mut write = Pipeline::new();
    let page = scripts::script(&mut write, script, &[connection.keys.tokens()]);
    page.arg(cursor).arg(PAGE).arg(connection.keys.prefix()).arg(pattern);
    let (next, names): (u64, Vec<Vec<u8>>) = connection.call(script, &write).await?;
    // Other keys can't be locks of everlock.
    let name = |name: Vec<u8>| connection.keys.lock(str::from_utf8(&name).ok()?);
    Ok(Response::Page { names: names.into_iter().filter_map(name).collect(), next })
}

pub(crate) async fn scan(connection: &mut Connection, cursor: u64) -> Result<Response, Fault> {
    page(connection, &SCAN, cursor, None).await
}

/// Reads at least one of these locks, from the first on. The entries of each are read at one moment.
pub(crate) async fn read(
    connection: &mut Connection,
    names: &[Resource],
) -> Result<Response, Fault> {
    let keys: Vec<_> = names.iter().map(|name| connection.keys.of(name.as_str())).collect();
    let mut write = Pipeline::new();
    // An entry has a member for its expiry, and one for each permit.
    scripts::script(&mut write, &READ, &keys).arg(connection.keys.prefix()).arg(2 * MAX_ENTRIES);
    let locks: Vec<(Vec<u8>, u64)> = connection.call(&READ, &write).await?;
    let lock = |(value, left)| {
        (left > 0).then(|| StoredLock { value, lease: Duration::from_millis(left), shares: None })
    };
    let mut locks: Vec<_> = locks.into_iter().map(lock).collect();
    let with_entries =
        names.iter().zip(&mut locks).filter_map(|(name, lock)| Some((name, lock.as_mut()?)));
    let with_entries: Vec<_> = with_entries.filter(|(_, lock)| lock.may_have_shares()).collect();
    write.clear();
    for (name, _) in &with_entries {
        super::add_holders_call(&mut write, &COPY_SHARES, (&connection.keys, name)).arg("read");
    }
    let all: Vec<(u64, Vec<String>)> = connection.call_all(&COPY_SHARES, &write).await?;
    for ((_, lock), (now, fields)) in with_entries.into_iter().zip(all) {
        let shares = fields.chunks(2).map(|pair| stored_share(pair, now));
        let mut shares = shares.collect::<Option<Vec<_>>>().ok_or_else(unreadable)?;
        shares.retain(|share| !share.lease.is_zero());
        lock.shares = Some(shares);
    }
    Ok(Response::Locks(locks))
}

pub(crate) async fn store(
    connection: &mut Connection,
    claim: u64,
    locks: &[(Resource, Option<StoredLock>)],
) -> Result<Response, Fault> {
    let (shared, locks): (Vec<_>, Vec<_>) =
        locks.iter().partition(|(_, lock)| lock.as_ref().is_some_and(StoredLock::may_have_shares));
    let mut write = Pipeline::new();
    for (name, lock) in shared.into_iter().filter_map(|(name, lock)| Some((name, lock.as_ref()?))) {
        let entries = lock.shares.as_deref().unwrap_or_default();
        for first in (0..entries.len().max(1)).step_by(MAX_ENTRIES) {
            let call = super::add_holders_call(&mut write, &COPY_SHARES, (&connection.keys, name));
            call.arg("store").arg(claim).arg(&lock.value[..]).arg(millis_ceil(lock.lease));
            call.arg(u8::from(lock.shares.is_some() && first == 0));
            for StoredShare { owner, entry, permits, lease } in
                entries[first..].iter().take(MAX_ENTRIES)
            {
                call.arg(super::field(owner, permits.is_exclusive())).arg(entry.head());
                call.arg(millis_ceil(*lease)).arg(permits.total);
                call.arg(PermitNumbers::text(&permits.numbers));
            }
        }
    }
    if !write_shares(connection, &write).await? {
        return Ok(Response::Done(false));
    }
    let names = locks.iter().map(|(name, _)| connection.keys.of(name.as_str()));
    let own = [connection.keys.marker(), connection.keys.tokens()].map(Cow::Borrowed);
    let keys: Vec<_> = own.into_iter().chain(names).collect();
    let mut write = Pipeline::new();
    let call = scripts::script(&mut write, &STORE, &keys).arg(claim);
    for (_, lock) in locks {
        match lock {
            Some(StoredLock { value, lease, .. }) => call.arg(&value[..]).arg(millis_ceil(*lease)),
            None => call.arg("").arg(0),
        };
    }
    connection.call(&STORE, &write).await.map(Response::Done)
}

pub(crate) async fn delete_shares(
    connection: &mut Connection,
    claim: u64,
    ended: &[(Resource, Vec<EndedShare>)],
) -> Result<Response, Fault> {
    let mut write = Pipeline::new();
    for (name, ids) in ended {
        let call = super::add_holders_call(&mut write, &COPY_SHARES, (&connection.keys, name));
        call.arg("delete").arg(claim);
        for ((owner, is_exclusive), numbers) in ids {
            call.arg(super::field(owner, *is_exclusive)).arg(PermitNumbers::text(numbers));
        }
    }
    write_shares(connection, &write).await.map(Response::Done)
}

/// The highest token of any lock. This is the last read of a rebuild, so it also checks the server's role
/// and its eviction policy.
pub(crate) async fn highest_token(
    connection: &mut Connection,
    up_to: FencingToken,
) -> Result<FencingToken, Fault> {
    let mut write = Pipeline::new();
    write
        .cmd("ZRANGE")
        .arg(connection.keys.tokens())
        .arg(up_to.as_u64())
        .arg(&["-inf", "BYSCORE", "REV"]);
    write.arg(&["LIMIT", "0", "1", "WITHSCORES"]);
    write.cmd("INFO");
    let asked_at = connection.clock.now();
    let mut answers = connection.send(&write).await?;
    // A replica answers reads, but its data may be those of another server.
    connection.require_primary(answers.pop().ok_or_else(unreadable)?, asked_at)?;
    let highest: Vec<(Vec<u8>, f64)> = decode(answers.pop().ok_or_else(unreadable)?)?;
    let highest = highest.first().map_or(0.0, |(_, score)| score.ceil());
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    Ok(FencingToken::new(highest as u64))
}

/// Reads a field and its value in the hash of holders (see `holders.lua`), at this time in milliseconds.
fn stored_share(pair: &[String], now: u64) -> Option<StoredShare> {
    let [field, value] = pair else { return None };
    let (entry, rest) = Entry::parse(value)?;
    let (expiry, rest) = rest.split_once(' ')?;
    let (total, numbers) = rest.split_once(' ')?;
    // An entry lasts through the millisecond of its expiry.
    let lease = Duration::from_millis((expiry.parse::<u64>().ok()? + 1).saturating_sub(now));
    let permits = PermitNumbers::parse(numbers, total.parse().ok()?)?;
    Some(StoredShare { owner: field.get(1..)?.into(), entry, permits, lease })
}
