//! Brings nodes of an earlier format to the current one. No other module knows those formats, and clients refuse them.
//!
//! All nodes are read first, and [`plan`] decides whether the upgrade may begin. Then all of them are upgraded at
//! the same time, which keeps the time without a quorum short.
//!
//! Invariant: each node keeps its locks, tokens and guards. So any two quorums still share a node that refuses a
//! second holder or a lower token, whichever nodes are upgraded.

pub(crate) mod format1;
mod format2;
mod permits;
mod plan;
pub(crate) mod raw;
mod steps;
mod stored;

use std::time::Duration;

use futures_util::future::join_all;

use self::raw::Converted;
use self::stored::Stored;
use super::{Cluster, STEP_TIMEOUT, within};
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::redis::format;
use crate::node::redis::server::Server;
use crate::node::{Node, RecoveryClient};
use crate::protocol::members::admission::unfit;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::marker::change::Change;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};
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

impl Upgrade {
    /// Whether no node is left for a later upgrade.
    pub fn is_complete(&self) -> bool {
        !self.nodes.iter().any(|(_, outcome)| matches!(outcome, NodeUpgrade::Failed(_)))
    }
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
    Box::pin(steps::convert(group, &cluster, &mut found)).await;
    if let [Ok(Found { stored: Stored::Marked(from, _), .. })] = found[..]
        && from.max(FORMAT) < format
        && let Err(fault) = steps::raise_single_server(group, format).await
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
    let (cluster, faults) = plan::decide(&seen.collect::<Vec<_>>())?;
    let mut found: Vec<_> =
        found.into_iter().zip(faults).map(|(found, fault)| fault.map_or(found, Err)).collect();
    steps::check_tokens(&mut found);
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
    let (time, mut counted, mut highest) = (raw::time(&mut server.0).await?, counted, None);
    if let Stored::Marked(from @ ..FORMAT, marker) = &stored {
        raw::try_scans(&mut server.0).await?;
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
