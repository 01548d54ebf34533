//! Gives permits of format 2 their entries. Nodes of the current format may have such permits, too.
//!
//! Each of them is a lock of its own, with the suffix `~permit` and its number. Its holder has also renewed the *sign*: a
//! lock whose owner is the number of permits. Nodes refuse writers and new entries while they have the sign, until this step has
//! [marked it](crate::protocol::stored::unconverted).
//!
//! No program that may run beside this one renews the old keys, so they end with their leases.
//!
//! Invariant: a node's sign is marked only if the node has an entry of each permit that any node of a voting quorum has,
//! for its longest lease there. A permit and its sign may be on different quorums. `testing/model/src/permits.rs` explores
//! this.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use redis::Pipeline;

use super::raw::{PAGE, call, last_answer};
use crate::names::Resource;
use crate::node::redis::codec::values::decode;
use crate::node::redis::server::{Connection, Server};
use crate::protocol::stored::entry::Entry;
use crate::protocol::stored::unconverted::{CONVERTED, SUFFIX};
use crate::protocol::vote::{Fault, FaultKind};

const CONVERT: &str = include_str!("permits/convert.lua");
/// The highest number of permits, which is also that of readers.
const MOST_PERMITS: u16 = 100;
/// A plain lock of the same name may be in the way for a moment.
const MAX_CONVERSION_TRIES: usize = 5;
const BACK_OFF: Duration = Duration::from_millis(100);

/// A node that takes part, until it fails.
pub(super) struct Member<'a> {
    pub(super) server: &'a mut Server,
    pub(super) votes: bool,
    pub(super) fault: Option<Fault>,
    /// Whether it still refuses a name because of its sign.
    pub(super) has_unconverted: bool,
}

/// What one node has of a name.
#[derive(Default)]
struct NameOnNode {
    sign: Option<String>,
    /// The number and the value of each permit.
    permits: Vec<(u16, String)>,
    /// The longest lease of these permits, in milliseconds.
    lease: i64,
}

/// The fault of a node that [has unconverted permits](Member::has_unconverted).
pub(super) fn left() -> Fault {
    let why = "some of its readers or permits of format 2 are not converted yet: try again, while most nodes \
               vote and no plain lock has the same name";
    Fault::unsent(FaultKind::Unsuitable, why)
}

/// Converts the permits of all names. No node of a quorum may have format 2 any more, so that none are added.
pub(super) async fn convert(members: &mut [Member<'_>], quorum: usize) {
    let found = each(members, async |connection| names(connection).await).await;
    for name in found.into_iter().flatten().flatten().collect::<BTreeSet<_>>() {
        let mut done = convert_name(members, &name, quorum).await;
        for _ in 1..MAX_CONVERSION_TRIES {
            if done.contains(&Some(false)) {
                tokio::time::sleep(BACK_OFF).await;
                done = convert_name(members, &name, quorum).await;
            }
        }
        for (member, done) in members.iter_mut().zip(done) {
            member.has_unconverted |= done == Some(false);
        }
    }
}

/// Takes a step on each member that has not failed.
async fn each<T>(
    members: &mut [Member<'_>],
    step: impl AsyncFn(&mut Connection) -> Result<T, Fault>,
) -> Vec<Option<T>> {
    let all = members.iter_mut().map(async |member| {
        if member.fault.is_some() {
            return None;
        }
        step(&mut member.server.0).await.map_err(|fault| member.fault = Some(fault)).ok()
    });
    join_all(all).await
}

/// Returns whether each member is done with the name.
async fn convert_name(
    members: &mut [Member<'_>],
    name: &Resource,
    quorum: usize,
) -> Vec<Option<bool>> {
    let seen = each(members, async |connection| read(connection, name).await).await;
    let voters = members.iter().zip(&seen).filter(|(member, seen)| member.votes && seen.is_some());
    let may_mark = if voters.count() >= quorum { "mark" } else { "" };
    let lease = seen.iter().flatten().map(|it| it.lease).max().unwrap_or_default().to_string();
    let entries = entries(&seen.iter().flatten().collect::<Vec<_>>());
    each(members, async |connection| {
        let keys = ["", "~holders", "~slots", SUFFIX].map(|suffix| key(connection, name, suffix));
        let tokens = connection.keys.tokens().to_owned();
        let args = [may_mark, &lease].into_iter();
        let args: Vec<_> = args.chain(entries.iter().flatten().map(String::as_str)).collect();
        call(connection, CONVERT, &[&keys[0], &keys[1], &keys[2], &tokens, &keys[3]], &args).await
    })
    .await
}

/// The field, the head, the total and the number of each permit's entry. Those that most nodes have come first, so that a
/// value of a failed attempt does not take a holder's place.
fn entries(seen: &[&NameOnNode]) -> Vec<[String; 4]> {
    let totals = seen.iter().filter_map(|it| Entry::parse(it.sign.as_ref()?)?.1.parse().ok());
    let total: u16 = totals.min().unwrap_or(MOST_PERMITS);
    let mut copies = BTreeMap::<_, Vec<Entry>>::new();
    for (number, value) in seen.iter().flat_map(|it| &it.permits) {
        if let Some((entry, owner)) = Entry::parse(value) {
            copies.entry((*number, owner)).or_default().push(entry);
        }
    }
    let mut copies: Vec<_> = copies.into_iter().collect();
    copies.sort_by_key(|(_, all)| std::cmp::Reverse(all.len()));
    let entry = |((number, owner), all): ((u16, &str), Vec<Entry>)| {
        let latest = all.into_iter().max_by_key(|entry| entry.number())?;
        let head = latest.held_at(latest.number()).head();
        Some([format!("s{owner}"), head, total.max(number).to_string(), number.to_string()])
    };
    copies.into_iter().filter_map(entry).collect()
}

fn key(connection: &Connection, name: &Resource, suffix: &str) -> String {
    [connection.keys.prefix(), &name.companion(suffix)].concat()
}

/// The names whose signs the node has without a mark.
async fn names(connection: &mut Connection) -> Result<Vec<Resource>, Fault> {
    let (mut cursor, mut names) = (0, Vec::new());
    loop {
        let mut scan = Pipeline::new();
        scan.cmd("ZSCAN").arg(connection.keys.tokens()).arg(cursor);
        scan.arg("MATCH").arg(format!("*{SUFFIX}*")).arg("COUNT").arg(PAGE);
        let (next, found): (u64, Vec<(Vec<u8>, String)>) = last_answer(connection, &scan).await?;
        for sign in found.iter().filter_map(|(member, _)| str::from_utf8(member).ok()) {
            let Some(name) = sign.strip_prefix(connection.keys.prefix()).and_then(name_of) else {
                continue;
            };
            let value: Option<String> =
                last_answer(connection, Pipeline::new().cmd("GET").arg(sign)).await?;
            let entry = value.as_deref().and_then(Entry::parse);
            names.extend(entry.filter(|(entry, _)| entry.number() != CONVERTED).map(|_| name));
        }
        if next == 0 {
            return Ok(names);
        }
        cursor = next;
    }
}

/// The name whose sign has this key. `None` if it is not the key of a sign.
fn name_of(sign: &str) -> Option<Resource> {
    let (first, rest) = sign.split_at(sign.find(':').unwrap_or(sign.len()));
    let first = first.strip_suffix(SUFFIX).filter(|first| !first.contains('~'))?;
    Resource::new(format!("{first}{rest}")).ok()
}

async fn read(connection: &mut Connection, name: &Resource) -> Result<NameOnNode, Fault> {
    let mut read = Pipeline::new();
    read.cmd("GET").arg(key(connection, name, SUFFIX));
    for number in 1..=MOST_PERMITS {
        let permit = key(connection, name, &format!("~permit{number}"));
        read.cmd("GET").arg(&permit).cmd("PTTL").arg(&permit);
    }
    let mut answers = connection.send(&read).await?.into_iter();
    let mut next = || answers.next().unwrap_or(redis::Value::Nil);
    let mut seen = NameOnNode { sign: decode(next())?, ..NameOnNode::default() };
    for number in 1..=MOST_PERMITS {
        let (value, lease): (Option<String>, i64) = (decode(next())?, decode(next())?);
        seen.permits.extend(value.map(|value| (number, value)));
        seen.lease = seen.lease.max(lease);
    }
    Ok(seen)
}
