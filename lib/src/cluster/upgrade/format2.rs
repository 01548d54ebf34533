//! The step from format 2 to the current one, for markers, the set of tokens and permits.
//!
//! In format 2, the marker has no settings and no generations, a guard is only a time, and tokens may be ahead of the
//! clocks by the maximum lease. The set of tokens may lack the names of held locks, which a rebuild needs. The step has
//! three parts:
//!
//! 1. [`switch`] writes an *unfinished* marker. Clients refuse that, so an interrupted upgrade is safe.
//! 2. [`index`] adds the names of all held locks.
//! 3. [`finish`] lets clients use the node.
//!
//! [`convert_permits`] gives permits of format 2 their entries.
//!
//! Invariant: a node keeps its votes only at a position that no other node can have, and only if it was not guarded.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use redis::Pipeline;

use super::{PAGE, call, last_answer};
use crate::names::Resource;
use crate::node::redis::codec::decode;
use crate::node::redis::format::refusal;
use crate::node::redis::server::{Connection, Server};
use crate::protocol::members::generation::FIRST_GENERATION;
use crate::protocol::members::marker::{
    self, Cause, Marked, Marker, NO_POSITION, Recovery, ServerRun, StoredMarker,
};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::stored::{CONVERTED, Entry, SUFFIX};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};
use crate::time::WallTime;

const INDEX: &str = include_str!("format2/index.lua");
/// The index of the marker's word that is 0 until the step is finished, and then 1.
const STATE: usize = 18;
/// A marker is replaced within this time after it was read, or read again.
const ALLOWANCE: Duration = Duration::from_secs(2);
/// Another upgrade may write the marker at the same time.
const MAX_TRIES: usize = 8;

/// Reads a marker of format 2.
pub(super) fn parse(text: &str) -> Option<Marker> {
    marker::read_common_words(&mut text.strip_prefix("2 ")?.split(' '))
}

/// The text with another state, if it has this one.
fn with_state(text: &str, from: &str, to: &str) -> Option<String> {
    let mut words: Vec<_> = text.split(' ').collect();
    *words.get_mut(STATE).filter(|word| **word == from)? = to;
    Some(words.join(" "))
}

/// Reads an unfinished marker as if it were finished.
pub(super) fn parse_unfinished(text: &str) -> Option<StoredMarker> {
    StoredMarker::parse(&with_state(text, "0", "1")?)
}

/// One reading of a marker that is a text.
pub(super) struct TextMarker {
    text: String,
    /// Without a marker if that has format 2.
    pub(super) marked: Marked,
    /// The marker, if it is an active one of format 2.
    pub(super) old: Option<Marker>,
}

impl TextMarker {
    pub(super) async fn of(server: &mut Server) -> Result<Self, Fault> {
        let (text, mut marked, _) = server.marker_text().await?;
        marked.stored = StoredMarker::parse(&text).or_else(|| parse_unfinished(&text));
        let old = parse(&text).filter(|marker| marker.nonce.is_none());
        if marked.stored.is_none() && old.is_none() && !text.is_empty() {
            return Err(refusal(&text));
        }
        Ok(Self { text, marked, old })
    }

    pub(super) fn is_unfinished(&self) -> bool {
        parse_unfinished(&self.text).is_some()
    }
}

/// The highest token that can have counted on a node of format 1 or 2.
pub(super) fn most(marker: &Marker, now: WallTime) -> FencingToken {
    FencingToken::new(marker.highest_time.max(now).plus(marker.cluster.max_lease).as_micros())
}

/// The refusal while a token is further ahead than the current format allows. Its nodes would lower such a token.
pub(super) fn token_ahead(highest: FencingToken, now: WallTime) -> Option<Fault> {
    let left = WallTime::from_micros(highest.as_u64()).saturating_since(now.plus(TOKEN_LEAD));
    let why =
        format!("a fencing token is ahead of the clocks: try again in {} s", left.as_secs() + 1);
    (!left.is_zero()).then(|| Fault::unsent(FaultKind::Unsuitable, why))
}

/// The place of a node of format 2 among the upgraded ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewPosition {
    At(usize),
    /// A node was replaced since the others were upgraded, and this may be its old server.
    Doubted,
}

/// The place of each of the `old` nodes; `None` if it is not certain. `addresses` are those of all nodes.
pub(super) fn places(
    all: Markers<'_>,
    old: &[usize],
    addresses: &[u32],
    settings: &ClusterSettings,
) -> Vec<Option<NewPosition>> {
    let listed = |node: usize| settings.addresses.iter().position(|it| *it == addresses[node]);
    let mut places = vec![None; addresses.len()];
    if all.known().iter().any(|known| *known > FIRST_GENERATION) {
        // Without peers, a server at another address could form a second quorum.
        for node in old.iter().filter(|it| listed(**it).is_some() || all.peers(**it).is_some()) {
            places[*node] = Some(NewPosition::Doubted);
        }
    } else {
        for (node, position) in all.positions(old, |node| [listed(node), None, None], false) {
            places[node] = Some(NewPosition::At(position));
        }
    }
    places
}

/// The text that replaces a marker of format 2 by the time `latest`. It keeps the run and the times of the old one, so
/// clients notice a restart or a step of the clock that came before it.
fn translate(
    mut marker: Marker,
    (place, settings): (NewPosition, &ClusterSettings),
    run: &ServerRun,
    (read_at, latest): (WallTime, WallTime),
) -> String {
    let position = if let NewPosition::At(position) = place { position } else { NO_POSITION };
    let mut recovery = Recovery::new(position, settings.clone(), run);
    let was_guarded = std::mem::take(&mut marker.voting_from) > read_at;
    if place == NewPosition::Doubted {
        marker.floor_base =
            marker.floor_base.max(FencingToken::new(latest.plus(TOKEN_LEAD).as_micros()));
        marker.cause = marker.cause.or(Some(Cause::Restarted));
    }
    // A node that has lost data needs no index: after a rebuild or its wait, that has all locks that matter.
    let is_lost = was_guarded || place == NewPosition::Doubted;
    if is_lost {
        recovery.lose(run, latest);
    }
    let text = StoredMarker { marker, recovery: Some(recovery) }.to_string();
    with_state(&text, "1", "0").filter(|_| !is_lost).unwrap_or(text)
}

/// Replaces the marker by the result of `change`, until that is `None`.
async fn rewrite(
    server: &mut Server,
    change: impl Fn(&TextMarker, WallTime) -> Option<String>,
) -> Result<TextMarker, Fault> {
    for _ in 0..MAX_TRIES {
        let reading = TextMarker::of(server).await?;
        let latest = reading.marked.time.plus(ALLOWANCE);
        let Some(text) = change(&reading, latest) else { return Ok(reading) };
        server.replace_text(&reading.text, &text, latest).await?;
    }
    Err(Fault::maybe_executed(FaultKind::Unexpected, "the node's marker keeps changing"))
}

/// Replaces a marker of format 2 of the cluster with this id. Returns the marker after that.
pub(super) async fn switch(
    server: &mut Server,
    cluster: &str,
    to: (NewPosition, &ClusterSettings),
) -> Result<TextMarker, Fault> {
    rewrite(server, |TextMarker { marked, old, .. }, latest| {
        let old = old.clone().filter(|old| old.cluster.id == cluster)?;
        Some(translate(old, to, &marked.run, (marked.time, latest)))
    })
    .await
}

/// Adds the names of all held locks to the set of tokens. Returns their number.
pub(super) async fn index(server: &mut Server) -> Result<u64, Fault> {
    let (keys, mut cursor, mut locks) = (server.0.keys.clone(), "0".to_owned(), 0);
    loop {
        let args = [&cursor, &PAGE.to_string(), keys.prefix()];
        let (next, held): (String, u64) =
            call(&mut server.0, INDEX, &[keys.tokens()], &args).await?;
        (cursor, locks) = (next, locks + held);
        if cursor == "0" {
            return Ok(locks);
        }
    }
}

/// Finishes the marker of a server that was indexed in this `run`.
pub(super) async fn finish(server: &mut Server, run: &ServerRun) -> Result<(), Fault> {
    let finished = |TextMarker { text, marked, .. }: &TextMarker, _| {
        with_state(text, "0", "1").filter(|_| marked.run.promotion == run.promotion)
    };
    let reading = rewrite(server, finished).await?;
    if reading.is_unfinished() || reading.marked.recovery().is_none() {
        return Err(Fault::maybe_executed(FaultKind::Unsuitable, "it has lost data meanwhile"));
    }
    Ok(())
}

// These functions give permits of format 2 their entries. Nodes of the current format may have such permits, too.
//
// Each such permit is a lock of its own, with the suffix `~permit` and its number. Its holder has also renewed the
// *sign*: a lock whose owner is the number of permits. Nodes refuse writers and new entries while they have the sign,
// until this step has marked it (`protocol::stored`).
//
// No program that may run beside this one renews the old keys, so they end with their leases.
//
// Invariant: a node's sign is marked only if the node has an entry of each permit that any node of a voting quorum has,
// for its longest lease there. A permit and its sign may be on different quorums. `testing/model/src/permits.rs`
// explores this.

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
pub(super) fn unconverted_fault() -> Fault {
    let why = "some of its readers or permits of format 2 are not converted yet: try again, while most nodes \
               vote and no plain lock has the same name";
    Fault::unsent(FaultKind::Unsuitable, why)
}

/// Converts the permits of all names. No node of a quorum may have format 2 any more, so that none are added.
pub(super) async fn convert_permits(members: &mut [Member<'_>], quorum: usize) {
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

/// The field, the head, the total and the number of each permit's entry. Those that most nodes have come first, so that
/// a value of a failed attempt does not take a holder's place.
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::members::marker::Phase;

    #[test]
    fn only_a_node_that_has_voted_keeps_its_votes_and_then_it_is_unfinished() {
        let minute = Duration::from_mins(1);
        let (settings, now) =
            (ClusterSettings::new(minute, minute, vec![7; 3]), WallTime::from_micros(100));
        let translated = |voting_from: u64, place| {
            let old = parse(&format!("2 1 60000 0 {voting_from} - run 0 id 3 - - -")).unwrap();
            translate(old, (place, &settings), &ServerRun::new("run"), (now, now.plus(ALLOWANCE)))
        };
        let voting = translated(100, NewPosition::At(1));
        assert_eq!(StoredMarker::parse(&voting), None);
        assert_eq!(
            parse_unfinished(&voting).unwrap().not_voting(&ServerRun::new("run"), now),
            None
        );
        for lost in [translated(101, NewPosition::At(1)), translated(0, NewPosition::Doubted)] {
            assert_eq!(StoredMarker::parse(&lost).unwrap().recovery.unwrap().phase, Phase::Lost);
        }
    }
}
