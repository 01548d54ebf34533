//! Lets empty servers return to a cluster of which fewer than a quorum of nodes are left.
//!
//! They look like new servers in a list that shares one node with another cluster. Both lists would have a quorum.
//!
//! Invariant: without a quorum of members, a server joins only at an address that the cluster has recorded.

use super::{Admissions, Cluster};
use crate::error::ConfigError;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::marker::{ClusterInfo, DataLoss, NotVoting};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::ClusterSettings;
use crate::time::median;

/// Guards the empty nodes that may join the cluster of the others. Returns whether there were any.
pub(crate) async fn rejoin(group: &Cluster, seen: &Admissions) -> bool {
    let Some(cluster) = seen.largest.as_ref().filter(|_| !seen.new.is_empty()) else {
        return false;
    };
    let mut markers = group.sample(seen).await;
    // Prepared nodes are left to the client that initialises them.
    let is_prepared = |marked: &Marked| marked.not_voting() == Some(NotVoting::Prepared);
    let is_known = seen.unfit.is_empty()
        && Markers(&markers).settings().is_some()
        && require_known_addresses(group, cluster, &markers).is_ok();
    let may_join =
        (seen.cluster().is_some() || is_known) && !markers.iter().flatten().any(is_prepared);
    if may_join {
        guard(group, cluster, None, &mut markers).await;
    }
    may_join
}

/// Fails if a server that is no member has an address that the cluster has not recorded.
pub(super) fn require_known_addresses(
    group: &Cluster,
    cluster: &ClusterInfo,
    markers: &[Option<Marked>],
) -> Result<(), ConfigError> {
    let Some(settings) = Markers(markers).settings() else { return Ok(()) };
    let is_stranger = |node: &usize| {
        let is_member = |it: &Marked| it.marker().is_some_and(|it| it.cluster.id == cluster.id);
        markers[*node].as_ref().is_some_and(|marked| !is_member(marked))
            && !settings.addresses.contains(&group.maintenance.address(*node))
    };
    let problem = "it is empty, and its address was not one of the cluster's";
    let named = |node: usize| (group.nodes()[node].id().clone(), problem.to_owned());
    let nodes: Vec<_> = (0..markers.len()).filter(is_stranger).map(named).collect();
    let need = "a minority of these nodes belongs to a cluster whose other nodes may still grant locks. \
                Give the addresses of the last `everlock cluster init`, or replace one node at a time. \
                If its other servers are gone for good, empty the remaining ones, and run \
                `everlock cluster init` with the same --max-lease and --recovery-wait as before";
    if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
}

/// Guards the nodes that are not active, since they may have lost data. `settings` are for a new cluster.
pub(super) async fn guard(
    group: &Cluster,
    cluster: &ClusterInfo,
    settings: Option<ClusterSettings>,
    markers: &mut [Option<Marked>],
) {
    let nodes_time = median(markers.iter().flatten().map(|marked| marked.time).collect());
    let guard = |all: Markers<'_>, node: usize| {
        let reason = all.0[node].as_ref()?.not_voting()?;
        let loss = DataLoss { cluster: cluster.clone(), started: None, durable: false, nodes_time };
        let change = Change::Guard(loss, all.settings().or(settings.as_ref())?.clone());
        matches!(reason, NotVoting::Unmarked | NotVoting::Prepared).then_some(change)
    };
    group.maintenance.change(markers, guard).await;
}

/// Records the addresses of the members, after the operator has replaced or renamed some.
pub(super) async fn record_addresses(group: &Cluster, markers: &mut [Option<Marked>]) {
    let all = Markers(markers);
    let Some(present) = all.settings() else { return };
    let mut settings = ClusterSettings { version: present.version + 1, ..present.clone() };
    for (node, marked) in markers.iter().enumerate().filter(|(node, _)| !all.is_outdated(*node)) {
        if let Some(generations) = marked.as_ref().and_then(Marked::generations) {
            settings.addresses[generations.position] = group.maintenance.address(node);
        }
    }
    if settings.addresses != present.addresses {
        group.maintenance.change(markers, |all, node| all.announcement(node, &settings)).await;
    }
}
