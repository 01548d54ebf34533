//! Compares the locks of nodes that all vote, and rebuilds those that have missed some.
//!
//! Invariant: a node loses its vote for that only while all others vote.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::try_join_all;

use super::operations::repair_group;
use super::{Cluster, Overview};
use crate::error::ConfigError;
use crate::names::Resource;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::recovery::Markers;
use crate::protocol::rebuild::gaps::{LackedAcquisition, gaps};
use crate::protocol::vote::Fault;

/// A request reaches the nodes at different times, so a gap counts only if it is still there after this time.
const SETTLE_TIME: Duration = crate::protocol::rebuild::SETTLE_TIME;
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
