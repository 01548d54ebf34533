//! The order of the steps on all nodes. A node that fails in one of them takes no part in the later ones.
//!
//! Invariant: each step reads from the nodes how far an earlier upgrade has got.

use futures_util::future::join_all;

use super::format2::{self, TextMarker};
use super::permits::{self, Member};
use super::stored::Stored;
use super::{Found, format1};
use crate::cluster::Cluster;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::vote::{Fault, FaultKind, majority};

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
pub(super) fn check_tokens(nodes: &mut Nodes) {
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
pub(super) async fn convert(group: &Cluster, cluster: &ClusterInfo, nodes: &mut Nodes) {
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
        if left.contains(&node) { Err(permits::left()) } else { Ok(Some(())) }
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
pub(super) async fn raise_single_server(group: &Cluster, format: u32) -> Result<(), Fault> {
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
    permits::convert(&mut members, quorum).await;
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
