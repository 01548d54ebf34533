//! Brings nodes of an earlier format to the current one. No other module knows those formats, and clients refuse them.
//!
//! All nodes are read first, and [`decide`] decides whether the upgrade may begin. Then all of them are upgraded at
//! the same time, which keeps the time without a quorum short.
//!
//! Invariant: each node keeps its locks, tokens and guards. So any two quorums still share a node that refuses a
//! second holder or a lower token, whichever nodes are upgraded.

pub(crate) mod format1;
mod format2;

use std::time::Duration;

use futures_util::future::join_all;
use redis::{FromRedisValue, Pipeline, Script, Value};

use self::format2::{Member, TextMarker};
use super::{Cluster, STEP_TIMEOUT, within};
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::codec::{self, decode};
use crate::node::redis::format::{self, damaged, format_of, newer, unreadable};
use crate::node::redis::scripts::assemble_text;
use crate::node::redis::server::{Connection, Server};
use crate::node::{Node, RecoveryClient};
use crate::protocol::members::admission::{mismatch, unfit};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{ClusterInfo, Marked, Marker, StoredMarker};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind, majority};
use crate::time::WallTime;

/// The newest format that any number of nodes can have. It rises with later versions. A single node can also have
/// format 4 or 5.
pub const FORMAT: u32 = format::OLDEST;
/// The newest format that this version reads. This is for the proxy.
pub const NEWEST_FORMAT: u32 = format::FORMAT;

/// The result of [`Cluster::upgrade`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Upgrade {
    /// The cluster, which an upgrade does not change.
    pub cluster: ClusterInfo,
    /// The outcome for each node, in the order of the nodes.
    pub nodes: Vec<(NodeId, NodeUpgrade)>,
    /// The format of these nodes after the upgrade.
    pub format: u32,
}

impl Upgrade {
    /// Whether no node is left for a later upgrade.
    pub fn is_complete(&self) -> bool {
        !self.nodes.iter().any(|(_, outcome)| matches!(outcome, NodeUpgrade::Failed(_)))
    }
}

/// The outcome of an upgrade for one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeUpgrade {
    /// It had an earlier format, and has the current one now.
    #[non_exhaustive]
    Upgraded {
        /// The earlier format.
        from: u32,
        /// The number of held locks that this call has converted.
        locks: u64,
        /// The number of locks whose highest token this call has converted.
        tokens: u64,
    },
    /// It had the current format already.
    Current,
    /// It had no data. It gets the current format, and votes after a rebuild or the recovery wait.
    Empty,
    /// It is not upgraded, for this reason. A later upgrade continues with it.
    Failed(Fault),
}

/// The data that an upgrade converts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Converted {
    /// Locks that are held.
    pub(crate) locks: u64,
    /// Locks with a highest token.
    pub(crate) tokens: u64,
}

/// A node before the upgrade.
struct Found {
    /// `None` if the node is not a Redis server, and so can't have format 1.
    server: Option<Server>,
    run_id: String,
    stored: Stored,
    /// The data that the upgrade would convert.
    counted: Converted,
    /// The highest token that has counted, if the node has an earlier format.
    highest: Option<FencingToken>,
    /// The clock of a Redis server.
    time: WallTime,
}

/// Brings the nodes of one group to this format.
pub(super) async fn upgrade_group(group: &Cluster, format: u32) -> Result<Upgrade, ConfigError> {
    let (cluster, mut found) = survey(group).await?;
    Box::pin(convert(group, &cluster, &mut found)).await;
    if let [Ok(Found { stored: Stored::Marked(from, _), .. })] = found[..]
        && from.max(FORMAT) < format
        && let Err(fault) = raise_single_server(group, format).await
    {
        found[0] = Err(fault);
    }
    let mut upgrade = outcome(group, cluster, found, format);
    add_empty_nodes(group, &mut upgrade).await;
    Ok(upgrade)
}

/// Returns what [`upgrade_group`] would do now.
pub(super) async fn preview_upgrade(group: &Cluster, format: u32) -> Result<Upgrade, ConfigError> {
    let (cluster, found) = survey(group).await?;
    Ok(outcome(group, cluster, found, format))
}

/// Reads all nodes. Those that must not be upgraded have a fault.
async fn survey(group: &Cluster) -> Result<(ClusterInfo, Vec<Result<Found, Fault>>), ConfigError> {
    let found = join_all(group.nodes().iter().map(|node| read(&**node, group.connect_time))).await;
    let seen = group.nodes().iter().zip(&found).map(|(node, found)| {
        let found = found.as_ref().map(|found| (found.run_id.as_str(), &found.stored));
        (node.id(), found)
    });
    let (cluster, faults) = decide(&seen.collect::<Vec<_>>())?;
    let mut found: Vec<_> =
        found.into_iter().zip(faults).map(|(found, fault)| fault.map_or(found, Err)).collect();
    check_tokens(&mut found);
    Ok((with_present_limit(group, cluster).await, found))
}

/// A marker names its cluster with the first maximum lease, which `cluster set` may have changed.
pub(super) async fn with_present_limit(group: &Cluster, cluster: ClusterInfo) -> ClusterInfo {
    let all: Vec<_> = group.nodes().iter().map(|node| node.id().clone()).collect();
    let markers = group.maintenance.sample(&all).await.markers;
    let stored = markers.iter().flatten().filter_map(|marked| marked.stored.as_ref());
    let newest =
        stored.filter_map(|it| it.settings().filter(|_| it.marker.cluster == cluster)).max();
    ClusterInfo { max_lease: newest.map_or(cluster.max_lease, |it| it.max_lease), ..cluster }
}

fn outcome(
    group: &Cluster,
    cluster: ClusterInfo,
    found: Vec<Result<Found, Fault>>,
    target: u32,
) -> Upgrade {
    let format = match found[..] {
        [Ok(Found { stored: Stored::Marked(present, _), .. })] => present.max(target),
        _ => target,
    };
    let outcomes = found.into_iter().map(|found| match found {
        Err(fault) => NodeUpgrade::Failed(fault),
        Ok(Found { stored: Stored::Empty, .. }) => NodeUpgrade::Empty,
        Ok(Found { stored: Stored::Marked(from, _), counted, .. }) if from < format => {
            NodeUpgrade::Upgraded { from, locks: counted.locks, tokens: counted.tokens }
        }
        Ok(_) => NodeUpgrade::Current,
    });
    let ids = group.nodes().iter().map(|node| node.id().clone());
    Upgrade { cluster, nodes: ids.zip(outcomes).collect(), format }
}

/// Guards the empty nodes now. Otherwise a client of the earlier format could give them that format.
async fn add_empty_nodes(group: &Cluster, upgrade: &mut Upgrade) {
    // Without an active node, this would begin a new cluster.
    let has_active = upgrade
        .nodes
        .iter()
        .any(|(_, it)| matches!(it, NodeUpgrade::Upgraded { .. } | NodeUpgrade::Current));
    let nodes = upgrade.nodes.iter_mut();
    let empty: Vec<_> = nodes.filter(|(_, outcome)| *outcome == NodeUpgrade::Empty).collect();
    if empty.is_empty() {
        return;
    }
    let initialised =
        if has_active { group.init(None).await } else { Err(ConfigError::NotInitialised) };
    for (node, outcome) in empty {
        let fault = match &initialised {
            Ok(done) => done.away.iter().find(|(away, _)| away == node).map(|it| it.1.clone()),
            Err(error) => Some(Fault::unsent(FaultKind::Unsuitable, error.to_string())),
        };
        *outcome = fault.map_or(NodeUpgrade::Empty, NodeUpgrade::Failed);
    }
}

/// Reads all data that the upgrade needs. So a missing permission shows while the node still votes.
async fn read(node: &dyn Node, connect_time: Duration) -> Result<Found, Fault> {
    let server = within(connect_time, node.server()).await?;
    let facts = within(STEP_TIMEOUT, node.facts()).await?;
    // A node that may evict keys can be upgraded. Each client decides whether it uses the node.
    if let Some(problem) = unfit(&facts, true) {
        return Err(Fault::unsent(FaultKind::Unsuitable, problem));
    }
    let (counted, time) = (Converted::default(), WallTime::default());
    let Some(mut server) = server else {
        let client = RecoveryClient { node, timeout: STEP_TIMEOUT, run_id: None };
        let stored = client.mark(Change::READ).await?.stored.map_or(Stored::Empty, Stored::current);
        return Ok(Found {
            server: None,
            run_id: facts.run_id,
            stored,
            counted,
            highest: None,
            time,
        });
    };
    let stored = Stored::read(&mut server.0).await?;
    let (time, mut counted, mut highest) = (server_time(&mut server.0).await?, counted, None);
    if let Stored::Marked(from @ ..FORMAT, marker) = &stored {
        try_scans(&mut server.0).await?;
        let most = format2::most(marker, time);
        // An interrupted step from format 1 has moved some of the tokens.
        highest = Some(server.highest_token(most).await?);
        if *from == 1 {
            let (all, of_fences) = format1::count(&mut server.0, most).await?;
            (counted, highest) = (all, highest.max(Some(of_fences)));
        }
    }
    Ok(Found { server: Some(server), run_id: facts.run_id, stored, counted, highest, time })
}

/// A node with the run id and the content of its server, or with the reason why these are not known.
type Seen<'a> = (&'a NodeId, Result<(&'a str, &'a Stored), &'a Fault>);

/// Decides whether the upgrade may begin. Returns the cluster, and the reason for each node that is left out.
///
/// Invariant: an upgrade begins only if it can reach a quorum of one cluster, and no node has a newer format.
/// Otherwise neither the old release nor the new one would have a quorum afterwards.
fn decide(nodes: &[Seen<'_>]) -> Result<(ClusterInfo, Vec<Option<Fault>>), ConfigError> {
    if nodes.is_empty() {
        return Err(ConfigError::NoNodes);
    }
    let stored = || nodes.iter().map(|(_, seen)| seen.ok().map(|(_, stored)| stored));
    let too_new = stored().map(|stored| match stored {
        Some(Stored::Newer(format)) => Some(newer(*format)),
        _ => None,
    });
    let too_new: Vec<_> = too_new.collect();
    if too_new.iter().any(Option::is_some) {
        return Err(refusal("no node was upgraded", nodes, &too_new));
    }
    let markers = stored().filter_map(|stored| match stored? {
        Stored::Marked(_, marker) => Some(marker),
        _ => None,
    });
    let markers: Vec<_> = markers.collect();
    // A prepared marker may name a cluster that was never initialised.
    let rank = |of: &&ClusterInfo| {
        let own = markers.iter().filter(|marker| marker.cluster == **of);
        (own.clone().filter(|marker| marker.nonce.is_none()).count(), own.count())
    };
    let cluster = markers.iter().map(|marker| &marker.cluster).max_by_key(rank);
    let faults: Vec<_> = (0..nodes.len()).map(|index| fault(nodes, index, cluster)).collect();
    let left_out = faults.iter().flatten().count();
    // Empty nodes complete a quorum only if no other node belongs elsewhere, as for `Cluster::init`.
    let is_unsuitable = |fault: &Fault| fault.kind == FaultKind::Unsuitable;
    let empty = stored().filter(|stored| *stored == Some(&Stored::Empty)).count();
    let doubtful = if faults.iter().flatten().any(is_unsuitable) { empty } else { 0 };
    match cluster {
        Some(cluster) if nodes.len() >= majority(nodes.len()) + left_out + doubtful => {
            Ok((cluster.clone(), faults))
        }
        None if left_out == 0 => Err(ConfigError::NotInitialised),
        _ => Err(refusal("no node was upgraded, since a quorum is needed", nodes, &faults)),
    }
}

/// Why the node at this index is left out; `None` if it is not.
fn fault(nodes: &[Seen<'_>], index: usize, cluster: Option<&ClusterInfo>) -> Option<Fault> {
    let (run_id, stored) = match nodes[index].1 {
        Ok(seen) => seen,
        Err(fault) => return Some(fault.clone()),
    };
    let is_same = |(_, seen): &Seen<'_>| seen.is_ok_and(|(other, _)| other == run_id);
    let problem = match (nodes[..index].iter().position(is_same), stored) {
        (Some(other), _) => format!("it is the same server as node {}", other + 1),
        (None, Stored::Marked(_, marker)) => mismatch(&marker.cluster, cluster, nodes.len())?,
        (None, _) => return None,
    };
    Some(Fault::unsent(FaultKind::Unsuitable, problem))
}

fn refusal(need: &'static str, nodes: &[Seen<'_>], faults: &[Option<Fault>]) -> ConfigError {
    let problems = nodes.iter().zip(faults).filter_map(|((node, _), fault)| {
        let problem = match fault.as_ref()? {
            Fault { kind: FaultKind::Unsuitable, detail, .. } => detail.to_string(),
            fault => fault.to_string(),
        };
        Some(((*node).clone(), problem))
    });
    ConfigError::UnfitNodes { need, nodes: problems.collect() }
}

// These functions order the steps on all nodes. A node that fails in one of them takes no part in the later ones.
//
// Invariant: each step reads from the nodes how far an earlier upgrade has got.

type Nodes = [Result<Found, Fault>];

/// Takes a step on each Redis node that has a marker and has not failed, with its index.
async fn each<T>(
    nodes: &mut Nodes,
    step: impl AsyncFn(usize, &mut Found) -> Result<Option<T>, Fault>,
) -> Vec<Option<T>> {
    let all = nodes.iter_mut().enumerate().map(async |(index, node)| {
        let found = node.as_mut().ok().filter(|it| it.stored != Stored::Empty)?;
        step(index, found).await.map_err(|fault| *node = Err(fault)).ok()?
    });
    join_all(all).await
}

/// Leaves out all nodes of earlier formats if any of them has a token that is too far ahead.
fn check_tokens(nodes: &mut Nodes) {
    let found = || nodes.iter().flatten();
    let (highest, now) =
        (found().filter_map(|it| it.highest).max(), found().map(|it| it.time).max());
    if let Some(fault) =
        highest.zip(now).and_then(|(highest, now)| format2::token_ahead(highest, now))
    {
        for node in nodes.iter_mut().filter(|it| it.as_ref().is_ok_and(|it| it.highest.is_some())) {
            *node = Err(fault.clone());
        }
    }
}

/// The markers of the readings that belong to the cluster.
fn markers(readings: &[Option<TextMarker>], cluster: &ClusterInfo) -> Vec<Option<Marked>> {
    let is_own = |marked: &Marked| marked.marker().is_none_or(|it| it.cluster.id == cluster.id);
    readings.iter().map(|it| Some(it.as_ref()?.marked.clone()).filter(is_own)).collect()
}

/// Brings the nodes to the current format.
async fn convert(group: &Cluster, cluster: &ClusterInfo, nodes: &mut Nodes) {
    each(nodes, async |_, found| {
        if let (Some(server), Stored::Marked(1, _)) = (&mut found.server, &found.stored) {
            found.counted = format1::upgrade(&mut server.0, &cluster.id).await?;
        }
        Ok(Some(()))
    })
    .await;
    let readings = switch(group, cluster, nodes).await;
    let unfinished = |node: usize| readings[node].as_ref().filter(|it| it.is_unfinished());
    each(nodes, async |node, found| {
        if let Some(server) = found.server.as_mut().filter(|_| unfinished(node).is_some()) {
            let locks = format2::index(server).await?;
            if matches!(found.stored, Stored::Marked(2, _)) {
                found.counted.locks = locks;
            }
        }
        Ok(Some(()))
    })
    .await;
    let left = convert_permits(nodes, Markers(&markers(&readings, cluster))).await;
    each(nodes, async |node, found| {
        if let Some((server, reading)) = found.server.as_mut().zip(unfinished(node)) {
            format2::finish(server, &reading.marked.run).await?;
        }
        if left.contains(&node) { Err(format2::unconverted_fault()) } else { Ok(Some(())) }
    })
    .await;
}

/// Replaces the markers of format 2. Returns those of all nodes after that.
async fn switch(
    group: &Cluster,
    cluster: &ClusterInfo,
    nodes: &mut Nodes,
) -> Vec<Option<TextMarker>> {
    let readings = each(nodes, async |_, found| {
        let Some(server) = &mut found.server else { return Ok(None) };
        let reading = TextMarker::of(server).await?;
        // A client that the operator has failed to stop may have been given further tokens since the survey.
        (found.time, found.highest) = (reading.marked.time, None);
        if let Some(old) = &reading.old {
            found.highest = Some(server.highest_token(format2::most(old, found.time)).await?);
        } else if reading.marked.recovery().is_none() {
            found.stored = Stored::Empty;
        }
        Ok(Some(reading))
    })
    .await;
    check_tokens(nodes);
    let markers = markers(&readings, cluster);
    let addresses: Vec<_> = (0..nodes.len()).map(|it| group.maintenance.address(it)).collect();
    let settings = Markers(&markers).settings().cloned().unwrap_or_else(|| {
        // Operators who upgrade at once may list the nodes in different orders.
        let mut sorted = addresses.clone();
        sorted.sort_unstable();
        ClusterSettings::new(cluster.max_lease, cluster.max_lease, sorted)
    });
    let is_old = |node: &usize| readings[*node].as_ref().is_some_and(|it| it.old.is_some());
    let old: Vec<_> = (0..nodes.len()).filter(is_old).collect();
    let places = format2::places(Markers(&markers), &old, &addresses, &settings);
    each(nodes, async |node, found| {
        let Some(server) = &mut found.server else { return Ok(None) };
        let reading = match places[node] {
            Some(place) => format2::switch(server, &cluster.id, (place, &settings)).await?,
            None => TextMarker::of(server).await?,
        };
        let why = "its position is not known: use the addresses of the first upgrade";
        if reading.old.is_some() {
            return Err(Fault::unsent(FaultKind::Unsuitable, why));
        }
        Ok(Some(reading))
    })
    .await
}

/// Gives a single server format 4 or 5. That is a new version of the settings, so clients that have seen it restore it
/// after a loss of data. The node keeps its longer discovery time until no client counts any server by that.
async fn raise_single_server(group: &Cluster, format: u32) -> Result<(), Fault> {
    let settings = |markers: &[Option<Marked>]| {
        let marked = markers.first()?.as_ref()?;
        Some((marked.recovery()?.settings.clone(), marked.time))
    };
    group.members().await;
    let mut markers = group.maintenance.round().await;
    if let Some((old, now)) = settings(&markers).filter(|(old, _)| old.format() < format) {
        let (version, records_pauses) = (old.version + 1, format == 5);
        let new = ClusterSettings { version, records_pauses, ..old.clone() };
        let new = new.after(&old, now).in_format_4();
        group.maintenance.change(&mut markers, |all, node| all.announcement(node, &new)).await;
    }
    if settings(&markers).is_some_and(|(new, _)| new.format() >= format) {
        return Ok(());
    }
    let why = "it has stopped answering or lost data, or clients can't use it";
    Err(Fault::maybe_executed(FaultKind::Unsuitable, why))
}

/// Converts the permits on the active nodes. Returns those on which some are left.
async fn convert_permits(nodes: &mut Nodes, all: Markers<'_>) -> Vec<usize> {
    let quorum = majority(nodes.len());
    let members = nodes.iter_mut().enumerate().filter_map(|(node, found)| {
        all.0[node].as_ref()?.recovery()?;
        let server = found.as_mut().ok()?.server.as_mut()?;
        Some((node, Member { server, votes: all.votes(node), fault: None, has_unconverted: false }))
    });
    let (indexes, mut members): (Vec<_>, Vec<_>) = members.unzip();
    format2::convert_permits(&mut members, quorum).await;
    let ends: Vec<_> = members.into_iter().map(|it| (it.fault, it.has_unconverted)).collect();
    let mut left = Vec::new();
    for (node, (fault, has_unconverted)) in indexes.into_iter().zip(ends) {
        left.extend(has_unconverted.then_some(node));
        if let Some(fault) = fault {
            nodes[node] = Err(fault);
        }
    }
    left
}

// These functions send commands to a node over a connection of its own, which no check of a client has to admit.

/// About this many keys are read at once, so that neither the client nor the server needs much memory or time.
const PAGE: usize = 1_000;

/// The server's clock.
async fn server_time(connection: &mut Connection) -> Result<WallTime, Fault> {
    codec::time(&last_answer(connection, Pipeline::new().cmd("TIME")).await?).ok_or_else(unreadable)
}

/// Fails if the user may not search the keys and the tokens.
async fn try_scans(connection: &mut Connection) -> Result<(), Fault> {
    let mut scans = Pipeline::new();
    scans.cmd("SCAN").arg(&["0", "COUNT", "1"]);
    scans.cmd("ZSCAN").arg(&[connection.keys.tokens(), "0", "COUNT", "1"]);
    for answer in connection.send(&scans).await? {
        answer.extract_error()?;
    }
    Ok(())
}

/// Loads and calls a script. Nodes' users may call scripts by their hashes only.
async fn call<T: FromRedisValue>(
    connection: &mut Connection,
    text: &str,
    keys: &[&str],
    args: &[&str],
) -> Result<T, Fault> {
    let (code, mut call) = (assemble_text(text), Pipeline::new());
    call.cmd("SCRIPT").arg("LOAD").arg(&code);
    call.cmd("EVALSHA").arg(Script::new(&code).get_hash()).arg(keys.len()).arg(keys).arg(args);
    last_answer(connection, &call).await
}

async fn last_answer<T: FromRedisValue>(
    connection: &mut Connection,
    commands: &Pipeline,
) -> Result<T, Fault> {
    decode(connection.send(commands).await?.pop().ok_or_else(unreadable)?)
}

/// The content of a node, by its marker in any format.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stored {
    /// It has no marker.
    Empty,
    /// It has this format, or has not finished the step from it. The marker is translated.
    Marked(u32, Box<Marker>),
    /// It has this format, which is newer than the current one.
    Newer(u32),
}

impl Stored {
    /// The content by a marker that clients can read. A prepared one holds no data, and counts as none.
    fn current(stored: StoredMarker) -> Self {
        stored
            .recovery
            .map_or(Self::Empty, |it| Self::Marked(it.settings.format(), Box::new(stored.marker)))
    }

    /// The content by a marker that is a text.
    fn of(text: &str) -> Result<Self, Fault> {
        let marked = |format, marker| Self::Marked(format, Box::new(marker));
        let stored = match format_of(text) {
            Some((_, Some(1))) => format1::parse_stopped(text).map(|it| marked(1, it)),
            Some((format, _)) if format > format::FORMAT => Some(Self::Newer(format)),
            Some((2, None)) => format2::parse(text).map(|it| marked(2, it)),
            _ => match format2::parse_unfinished(text) {
                Some(stored) => Some(marked(2, stored.marker)),
                None => StoredMarker::parse(text).map(Self::current),
            },
        };
        stored.ok_or_else(|| format::refusal(text))
    }

    async fn read(connection: &mut Connection) -> Result<Self, Fault> {
        let mut read = Pipeline::new();
        read.cmd("GET").arg(connection.keys.marker());
        match connection.send(&read).await?.pop().ok_or_else(unreadable)? {
            Value::Nil => Ok(Self::Empty),
            // Nodes of format 1 have no prefix.
            Value::ServerError(error) if error.code() == "WRONGTYPE" => {
                if !connection.keys.prefix().is_empty() {
                    return Err(damaged());
                }
                match format1::read(connection).await? {
                    Some(marker) => Ok(Self::Marked(1, Box::new(marker))),
                    // Another upgrade has replaced the marker since.
                    None => Box::pin(Self::read(connection)).await,
                }
            }
            Value::ServerError(error) => Err(error.into()),
            marker => Self::of(codec::text(&marker).ok_or_else(damaged)?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decides for one node of each letter: `o`ld, `c`urrent, `n`ewer, `e`mpty, `d`own, of a `f`oreign cluster,
    /// `p`repared for a foreign cluster, or the `s`ame server as the first. Returns `x` for nodes that are left out.
    fn decided(letters: &str) -> Result<String, String> {
        let marked = |format, nonce: &str, id: &str| {
            let marker =
                format2::parse(&format!("2 1 60000 0 0 {nonce} run 0 {id} 5 - - -")).unwrap();
            Ok(Stored::Marked(format, Box::new(marker)))
        };
        let nodes = letters.char_indices().map(|(index, letter)| {
            let stored = match letter {
                'o' | 's' => marked(1, "-", "own"),
                'c' => marked(2, "-", "own"),
                'f' => marked(1, "-", "foreign"),
                'p' => marked(1, "nonce", "foreign"),
                'n' => Ok(Stored::Newer(5)),
                'e' => Ok(Stored::Empty),
                _ => Err(Fault::unsent(FaultKind::Timeout, "")),
            };
            let run_id = if letter == 's' { 0 } else { index };
            (NodeId::new(index.to_string()), run_id.to_string(), stored)
        });
        let nodes: Vec<_> = nodes.collect();
        let seen = nodes
            .iter()
            .map(|(id, run_id, stored)| (id, stored.as_ref().map(|it| (run_id.as_str(), it))));
        let (cluster, faults) =
            decide(&seen.collect::<Vec<_>>()).map_err(|error| error.to_string())?;
        assert_eq!(cluster.id, "own");
        Ok(faults.iter().map(|fault| if fault.is_some() { 'x' } else { '-' }).collect())
    }

    #[test]
    fn a_minority_is_left_out() {
        for (nodes, left_out) in [
            ("ooooo", "-----"),
            ("ccodd", "---xx"),
            ("oeedd", "---xx"),
            ("ooofs", "---xx"),
            ("ffooc", "xx---"),
        ] {
            assert_eq!(decided(nodes).as_deref(), Ok(left_out), "{nodes}");
        }
    }

    #[test]
    fn nothing_is_upgraded_without_a_quorum_or_beside_a_newer_format() {
        for (nodes, problem) in [
            ("oooon", "4 has format 5"),
            ("ooddd", "timeout (no node was upgraded, since a quorum is needed)"),
            ("ossss", "the same server as node 1"),
            ("ooo", "its cluster has 5 nodes, but 3 are configured"),
            ("ooeef", "belongs to cluster foreign"),
            ("ooppp", "belongs to cluster foreign"),
            ("eeeee", "not initialised"),
            ("eeeed", "a quorum is needed"),
            ("", "no nodes"),
        ] {
            let error = decided(nodes).unwrap_err();
            assert!(error.contains(problem), "{nodes}: {error}");
        }
    }
}
