//! An operator repairs nodes, ends their wait, or changes the limits of a cluster in service.
//!
//! Invariant: each operation can be repeated, and may be dropped at any await point.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;

use super::overview::describe;
use super::{Admissions, Cluster, Limits, Overview, Recovery, rebuild_nodes};
use crate::error::ConfigError;
use crate::names::Resource;
use crate::protocol::healing::rebuild::{LackedAcquisition, gaps};
use crate::protocol::members::marker::Marked;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::moving::is_retired;
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::vote::{Fault, FaultKind};

const INTERVAL: Duration = Duration::from_millis(100);
/// `repair` waits for nodes that vote within this time.
const SOON: Duration = TOKEN_LEAD.saturating_add(INTERVAL);
/// `repair` gives up after this many rebuilds that failed.
const MAX_FAILURES: u32 = 3;

/// Rebuilds the nodes of one group that have lost data.
async fn repair_group(group: &Cluster, within: Duration) -> Result<Overview, ConfigError> {
    let deadline = group.clock().now() + within;
    let (mut failures, mut failed) = (Vec::new(), 0);
    loop {
        let seen = group.members().await;
        let markers = group.maintenance.round().await;
        let overview = describe(group, seen, &markers, &failures)?;
        let left = deadline.saturating_since(group.clock().now());
        let is_hopeless = failures.iter().any(|(_, fault)| fault.kind == FaultKind::NoPermission);
        if left.is_zero() || is_hopeless || failed >= MAX_FAILURES {
            return Ok(overview);
        }
        let is_busy = |recovery: &Recovery| match recovery {
            Recovery::Rebuilding { .. } => true,
            Recovery::Waiting { votes_in, .. } => votes_in.is_some_and(|left| left <= SOON),
            _ => false,
        };
        if (0..markers.len()).any(|node| Markers(&markers).can_rebuild(node)) {
            let rebuilt =
                tokio::time::timeout(left, rebuild_nodes(&group.maintenance, markers)).await;
            failures = rebuilt.unwrap_or_default();
            failed += u32::from(!failures.is_empty());
        } else if !group.maintenance.clocks_disagree()
            && !overview.nodes.iter().any(|node| is_busy(&node.recovery))
        {
            return Ok(overview);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Does [`Cluster::resume`] for one group.
pub(super) async fn resume_group(group: &Cluster) -> Result<Overview, ConfigError> {
    let mut nodes = group.members().await.unfit;
    nodes.retain(|(_, problem)| is_retired(problem));
    if !nodes.is_empty() {
        // Another node may have lost its retirement with its data.
        return Err(ConfigError::UnfitNodes {
            need: "the old nodes of a move can't be resumed",
            nodes,
        });
    }
    let mut markers = group.maintenance.round().await;
    require_settings(group, &markers, false)?;
    let resume = |all: Markers<'_>, node: usize| {
        let generation = all.0[node].as_ref()?.generations()?.own;
        (!all.votes(node) && all.peers(node).is_none()).then_some(Change::Resume { generation })
    };
    group.maintenance.change(&mut markers, resume).await;
    // A write that had to be repeated ends the wait a little later than a repair would wait for.
    let left = |it: &Marked| Some(it.recovery()?.wait_left(it.time)).filter(|it| *it <= 2 * SOON);
    let longest = markers.iter().flatten().filter_map(left).max();
    tokio::time::sleep(longest.unwrap_or_default().saturating_sub(TOKEN_LEAD)).await;
    repair_group(group, Duration::from_mins(1)).await
}

/// Does [`Cluster::restored`] for one group.
pub(super) async fn restored_group(group: &Cluster) -> Result<Overview, ConfigError> {
    let seen = group.members().await;
    let mut markers = group.maintenance.round().await;
    require_settings(group, &markers, true)?;
    let renew = |all: Markers<'_>, node: usize| {
        Some(Change::Renew { generation: all.0[node].as_ref()?.generations()?.own })
    };
    group.maintenance.change(&mut markers, renew).await;
    let is_lost = |marked: &Marked| marked.recovery().is_some_and(|it| it.numbered().is_none());
    let failed = group.nodes().iter().zip(&markers);
    let failed = failed.filter(|(_, marked)| !marked.as_ref().is_some_and(is_lost));
    let problem = "it has failed, or a client uses it";
    let nodes: Vec<_> = failed.map(|(node, _)| (node.id().clone(), problem.into())).collect();
    if !nodes.is_empty() {
        let need = "the nodes are not safe yet: try again";
        return Err(ConfigError::UnfitNodes { need, nodes });
    }
    describe(group, seen, &group.maintenance.round().await, &[])
}

/// Does [`Cluster::set`] for one group.
pub(super) async fn set_group(group: &Cluster, limits: Limits) -> Result<Overview, ConfigError> {
    let seen = group.members().await;
    let mut markers = group.maintenance.round().await;
    let present = require_settings(group, &markers, true)?;
    let (max_lease, wait) = limits.resolve((present.max_lease, present.recovery_wait))?;
    if (max_lease, wait) != (present.max_lease, present.recovery_wait) {
        let nonce = u32::try_from(group.maintenance.entropy.bits() >> 32).unwrap_or_default();
        let first = present.before(max_lease, wait, nonce);
        store_settings(group, &mut markers, &first).await?;
        let now = markers.iter().flatten().map(|marked| marked.time).max().unwrap_or_default();
        let second = first.with_limits(max_lease, wait, now).after(&present, now);
        store_settings(group, &mut markers, &second).await?;
    }
    describe(group, seen, &markers, &[])
}

async fn store_settings(
    group: &Cluster,
    markers: &mut Vec<Option<Marked>>,
    settings: &ClusterSettings,
) -> Result<(), ConfigError> {
    group.maintenance.change(markers, |all, node| all.announcement(node, settings)).await;
    // A node that has lost its data meanwhile may have got the old settings from another one.
    *markers = group.maintenance.round().await;
    let all = Markers(markers);
    let has_them =
        |marked: &Marked| marked.recovery().is_some_and(|it| it.settings.is_same(settings));
    let problem = "it failed, or another operator changed the limits at the same time";
    let failed = (0..markers.len())
        .filter(|node| !all.0[*node].as_ref().is_some_and(has_them) || all.is_outdated(*node));
    let nodes: Vec<_> =
        failed.map(|node| (group.nodes()[node].id().clone(), problem.to_owned())).collect();
    let need = "the limits were changed in part, which is safe: try again";
    if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
}

/// The settings, if the nodes that answer are active, and `all` are if that is needed.
fn require_settings(
    group: &Cluster,
    markers: &[Option<Marked>],
    all: bool,
) -> Result<ClusterSettings, ConfigError> {
    let away = Admissions::last(group.nodes()).away();
    let problem = |(node, marked): (usize, &Option<Marked>)| {
        let id = group.nodes()[node].id().clone();
        let problem = match (marked, away.iter().find(|(away, _)| *away == id)) {
            (Some(marked), _) if marked.recovery().is_some() => return None,
            (Some(_), _) => "it is not initialised".to_owned(),
            (None, _) if !all && markers.iter().any(Option::is_some) => return None,
            (None, Some((_, fault))) => fault.to_string(),
            (None, None) => "it does not answer".to_owned(),
        };
        Some((id, problem))
    };
    let nodes: Vec<_> = markers.iter().enumerate().filter_map(problem).collect();
    let need =
        if all { "nothing was changed, since all nodes are needed" } else { "nothing was changed" };
    let settings = Markers(markers).settings().filter(|_| nodes.is_empty());
    settings.cloned().ok_or(ConfigError::UnfitNodes { need, nodes })
}

// These functions compare the locks of nodes that all vote, and rebuild those that have missed some.
//
// Invariant: a node loses its vote for that only while all others vote.

/// A request reaches the nodes at different times, so a gap counts only if it is still there after this time.
const SETTLE_TIME: Duration = crate::protocol::healing::rebuild::SETTLE_TIME;
/// The number of locks in one request.
const PAGE: usize = 500;
/// The most locks with gaps that are remembered for one node.
const MAX_GAPS: usize = 2_000;

/// Rebuilds the nodes that don't vote, and then each one that lacks held locks, in turn.
pub(super) async fn repair_with_gaps(
    group: &Cluster,
    within: Duration,
) -> Result<Overview, ConfigError> {
    let mut rebuilt = BTreeSet::new();
    loop {
        let overview = repair_group(group, within).await?;
        if !overview.is_complete() || group.nodes().len() <= 2 {
            return Ok(overview);
        }
        let Some(node) = lagging(group).await?.difference(&rebuilt).next().copied() else {
            return Ok(overview);
        };
        let mut markers = group.maintenance.round().await;
        let renew = |all: Markers<'_>, one: usize| {
            let is_due = one == node && (0..all.0.len()).all(|any| all.votes(any));
            let generation = all.0[one].as_ref()?.generations()?.own;
            (is_due && all.peers(one).is_some()).then_some(Change::Renew { generation })
        };
        group.maintenance.change(&mut markers, renew).await;
        if markers[node].is_none() || Markers(&markers).votes(node) {
            let problem = "it lacks held locks, and its rebuild could not begin".to_owned();
            let nodes = vec![(group.nodes()[node].id().clone(), problem)];
            return Err(ConfigError::UnfitNodes { need: "the repair is not finished", nodes });
        }
        rebuilt.insert(node);
    }
}

/// The nodes that lack a held lock.
async fn lagging(group: &Cluster) -> Result<BTreeSet<usize>, ConfigError> {
    let (mut names, mut suspects) = (BTreeSet::new(), BTreeMap::new());
    // The other nodes are too few for a quorum.
    for node in 0..group.nodes().len().div_ceil(2) {
        let mut cursor = Some(0);
        while let Some(next) = cursor {
            let page = group.maintenance.client(node).scan(next).await;
            let (page, next) = page.map_err(|fault| unread(group, node, &fault))?;
            names.extend(page);
            cursor = next;
        }
    }
    let mut counts = vec![0; group.nodes().len()];
    for page in Vec::from_iter(names).chunks(PAGE) {
        for (name, mut gaps) in page.iter().zip(read_gaps(group, page).await?) {
            gaps.retain(|(node, _)| {
                counts[*node] += 1;
                counts[*node] <= MAX_GAPS
            });
            suspects.extend((!gaps.is_empty()).then(|| (name.clone(), gaps)));
        }
    }
    let mut lagging = BTreeSet::new();
    if !suspects.is_empty() {
        tokio::time::sleep(SETTLE_TIME).await;
    }
    for page in suspects.keys().cloned().collect::<Vec<_>>().chunks(PAGE) {
        for (name, gaps) in page.iter().zip(read_gaps(group, page).await?) {
            lagging.extend(gaps.intersection(&suspects[name]).map(|(node, _)| *node));
        }
    }
    // The locks that were not remembered may be the ones that stay.
    lagging.extend((0..counts.len()).filter(|node| counts[*node] > MAX_GAPS));
    Ok(lagging)
}

async fn read_gaps(
    group: &Cluster,
    names: &[Resource],
) -> Result<Vec<BTreeSet<LackedAcquisition>>, ConfigError> {
    let read = |node: usize| async move {
        let locks = group.maintenance.client(node).read(names).await;
        locks.map_err(|fault| unread(group, node, &fault))
    };
    let all = try_join_all((0..group.nodes().len()).map(read)).await?;
    let of_lock = |index: usize| all.iter().map(|locks| locks[index].as_ref()).collect::<Vec<_>>();
    Ok((0..names.len()).map(|index| gaps(&of_lock(index))).collect())
}

fn unread(group: &Cluster, node: usize, fault: &Fault) -> ConfigError {
    let need = "all nodes vote, but their locks can't be compared";
    let nodes = vec![(group.nodes()[node].id().clone(), fault.to_string())];
    ConfigError::UnfitNodes { need, nodes }
}
