//! Initialises new nodes, finds that they are initialised, or lets empty servers return to their cluster.
//!
//! First, each node gets a *prepared* marker with a nonce. Clients that do this at once agree on
//! the lowest cluster id, so once all nodes are prepared for one cluster, no client changes them. When two
//! reads in a row have found all nodes prepared with the same nonces, each is activated by its nonce. At the
//! end of the first read, all nodes were prepared at once and none had voted. A node that loses its data
//! later loses its nonce, too. If any node is active already, the others may have lost data. They are
//! guarded.
//!
//! Each round checks all nodes and takes one step. Failures of a step are ignored: they show in the next round.

use std::time::Duration;

use super::{Admissions, Cluster, InitOptions, STEP_TIMEOUT};
use crate::entropy::uuid_v7;
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::protocol::members::init::{Init, PrefixMistake};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::{
    ClusterInfo, DEFAULT_MAX_LEASE, DataLoss, Marked, MarkerCommand, NotVoting,
};
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::vote::{Fault, majority};
use crate::time::median;

/// Another client has this long to finish. After that, nodes that are not active count as lost.
const TIMEOUT: Duration = Duration::from_secs(3);
const INTERVAL: Duration = Duration::from_millis(50);

/// The result of [`Cluster::init`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Initialised {
    /// The cluster; in a Redis Cluster, that of the first group.
    pub cluster: ClusterInfo,
    /// Whether the nodes were new. Otherwise they had been initialised before.
    pub is_new: bool,
    /// Nodes that are guarded, and for how long they don't vote.
    pub guarded: Vec<(NodeId, Duration)>,
    /// Nodes that did not answer, or can't be used. The latter have a fault of the kind
    /// [`Unsuitable`](crate::protocol::FaultKind::Unsuitable).
    pub away: Vec<(NodeId, Fault)>,
}

/// Initialises the nodes of one group, or finds them initialised.
pub(crate) async fn init_group(
    group: &Cluster,
    options: InitOptions,
) -> Result<Initialised, ConfigError> {
    if group.nodes().is_empty() {
        return Err(ConfigError::NoNodes);
    }
    let options = options.with_url(group.url_init)?;
    options.check_shape()?;
    if let Some(format) = options.format {
        group.check_format(format)?;
    }
    let (max_lease, _) = options.limits.resolve((DEFAULT_MAX_LEASE, DEFAULT_MAX_LEASE))?;
    let (started, quorum) = (group.clock().now(), majority(group.nodes().len()));
    let id = uuid_v7(&*group.maintenance.entropy, group.clock().wall()).to_string();
    let proposal = ClusterInfo { id, nodes: group.nodes().len(), max_lease };
    // When an active node was seen first. Slow clients have the whole time after that to activate the others.
    let mut begun = None;
    // The changes with which this client has activated the nodes.
    let (mut activations, mut is_new) = (Vec::new(), false);
    loop {
        // This also guards active nodes that may have lost data.
        let seen = group.check(STEP_TIMEOUT).await;
        let mut markers = group.sample(&seen).await;
        let now = group.clock().now();
        begun = begun.or(seen.largest.as_ref().map(|_| now));
        let waited = now.saturating_since(begun.unwrap_or(started));
        if let Some(cluster) = seen.largest.clone() {
            let stored = markers.iter().flatten().find_map(|marked| marked.stored.as_ref());
            if let Some(problem) = group.url_init.zip(stored).and_then(|(it, of)| it.mismatch(of)) {
                return Err(ConfigError::BadUrl { index: 1, problem });
            }
            // Deployment files keep the first maximum lease after `cluster set`.
            if options.max_lease() != Some(cluster.max_lease) {
                let present = Markers(&markers).settings().map(|settings| settings.max_lease);
                let max_lease = present.unwrap_or(cluster.max_lease);
                agree_on_lease(&ClusterInfo { max_lease, ..cluster.clone() }, options.max_lease())?;
            }
            // New nodes complete a quorum only if no other node belongs elsewhere.
            let joining = if seen.unfit.is_empty() { seen.new.len() } else { 0 };
            if seen.members.len() + joining < quorum {
                seen.require_all("a quorum of the nodes is needed")?;
            }
            let has_quorum = seen.members.len() >= quorum;
            if seen.new.is_empty() || (has_quorum && waited >= 2 * TIMEOUT) {
                return Ok(initialised(group, cluster, seen, is_new).await);
            }
            if !has_quorum {
                require_known_addresses(group, &cluster, &markers)?;
            }
            if waited >= TIMEOUT {
                guard(group, &cluster, None, &mut markers).await;
            } else {
                // This client has seen these nonces twice, so it is still safe to activate them.
                group
                    .maintenance
                    .change(&mut markers, |_, node| activations.get(node).cloned())
                    .await;
            }
            tokio::time::sleep(INTERVAL).await;
        } else {
            seen.require_all("new nodes are initialised only if all of them can be used")?;
            if let Some((cluster, nonces)) = common_nonces(&markers) {
                let again = common_nonces(&group.sample(&seen).await);
                if again.is_some_and(|(_, again)| again == nonces) {
                    activations = activate(group, &cluster, nonces, options, &mut markers).await?;
                    is_new = true;
                }
            } else {
                let clusters =
                    markers.iter().flatten().filter_map(Marked::marker).map(|it| &it.cluster);
                let lowest =
                    clusters.min_by_key(|cluster| &cluster.id).unwrap_or(&proposal).clone();
                agree_on_lease(&lowest, options.max_lease())?;
                prepare(group, &lowest, &mut markers).await?;
            }
        }
        if waited >= (2 * TIMEOUT).max(3 * group.connect_time) {
            let problem = "the nodes' markers keep changing: is another init running with \
                           other nodes?";
            return Err(ConfigError::CannotInitialise { problem: problem.to_owned() });
        }
    }
}

/// Gives the clocks their first baselines, and begins the waits of guarded nodes.
async fn initialised(
    group: &Cluster,
    mut cluster: ClusterInfo,
    seen: Admissions,
    is_new: bool,
) -> Initialised {
    let mut markers = group.maintenance.round().await;
    if seen.cluster().is_some() {
        record_addresses(group, &mut markers).await;
    }
    if let Some(settings) = Markers(&markers).settings() {
        cluster.max_lease = settings.max_lease;
    }
    let guarded = group.nodes().iter().zip(&markers).filter_map(|(node, marked)| {
        match marked.as_ref()?.not_voting()? {
            NotVoting::Guarded(left) => Some((node.id().clone(), left)),
            _ => None,
        }
    });
    Initialised { cluster, is_new, guarded: guarded.collect(), away: seen.away() }
}

/// Writes prepared markers.
async fn prepare(
    group: &Cluster,
    cluster: &ClusterInfo,
    markers: &mut [Option<Marked>],
) -> Result<(), ConfigError> {
    if let Some(problem) = group.prefix_mistake.and_then(PrefixMistake::refusal) {
        return Err(ConfigError::BadUrl { index: 1, problem });
    }
    let prepare = |all: Markers<'_>, node: usize| {
        Some(Change::Command(MarkerCommand::Prepare {
            cluster: cluster.clone(),
            nonce: format!("{:016x}", group.maintenance.entropy.bits()),
            over: all.0[node].as_ref()?.marker().and_then(|marker| marker.nonce.clone()),
        }))
    };
    let faults = group.maintenance.try_change(markers, prepare).await.into_iter();
    let refusals = faults.filter(|(_, fault)| is_refusal(fault));
    let nodes: Vec<_> = refusals.map(|(node, fault)| (node, fault.to_string())).collect();
    let need = "new nodes are initialised only if all of them accept a marker";
    if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
}

/// Whether the only server may look new because it is a cache. Its operator could not know that, and a restart or
/// `CONFIG RESETSTAT` hides the evictions.
async fn may_have_evicted_marker(group: &Cluster, markers: &[Option<Marked>]) -> bool {
    let mut statistics = markers.iter().flatten().filter_map(|marked| marked.run.statistics);
    statistics.any(|it| !it.is_allowed) && group.cache_policy().await.is_some()
}

/// Activates the nodes that still have these nonces. Returns the changes that can be repeated for that.
async fn activate(
    group: &Cluster,
    cluster: &ClusterInfo,
    nonces: Vec<String>,
    options: InitOptions,
    markers: &mut [Option<Marked>],
) -> Result<Vec<Change>, ConfigError> {
    agree_on_lease(cluster, options.max_lease())?;
    // All clients see the same nonces, but their lists of nodes may have other orders.
    let mut order: Vec<_> = (0..nonces.len()).collect();
    order.sort_by_key(|node| &nonces[*node]);
    let (max_lease, wait) = options.limits.resolve((cluster.max_lease, cluster.max_lease))?;
    let addresses = order.iter().map(|node| group.maintenance.address(*node)).collect();
    let new = ClusterSettings::new(max_lease, wait, addresses);
    let now = markers.iter().flatten().map(|marked| marked.time).max().unwrap_or_default();
    let format = match options.format {
        Some(format) => format,
        // The server may be one that has just lost its data, and still has its clients.
        None => group.format_for_clients().await.unwrap_or(group.highest_format()),
    };
    let new = ClusterSettings { records_pauses: format == 5, ..new };
    let settings = match format {
        4.. if !options.new_servers && !group.url_init.is_some_and(Init::has_pause) => {
            new.in_format_4_unattended(now)
        }
        4.. => new.in_format_4(),
        _ => new,
    };
    if !options.new_servers || may_have_evicted_marker(group, markers).await {
        guard(group, cluster, Some(settings), markers).await;
        return Ok(Vec::new());
    }
    let activate = |(node, nonce): (usize, String)| {
        let position = order.iter().position(|ordered| *ordered == node).unwrap_or(node);
        Change::Activate { nonce, position, settings: settings.clone() }
    };
    let changes: Vec<_> = nonces.into_iter().enumerate().map(activate).collect();
    group.maintenance.change(markers, |_, node| changes.get(node).cloned()).await;
    Ok(changes)
}

/// Whether a server would answer the same write with the same error.
fn is_refusal(fault: &Fault) -> bool {
    use crate::protocol::vote::FaultKind::{
        NoPermission, OutOfMemory, Unexpected, Unsuitable, WritesDisabled,
    };
    matches!(fault.kind, NoPermission | OutOfMemory | Unsuitable | WritesDisabled)
        || fault.kind == Unexpected && fault.detail.contains("ERR ")
}

/// The cluster and the nonces of all nodes, if all are prepared for it in their present runs.
fn common_nonces(markers: &[Option<Marked>]) -> Option<(ClusterInfo, Vec<String>)> {
    let first = markers.first()?.as_ref()?.marker()?;
    let nonces = markers.iter().map(|marked| {
        let Marked { run, stored, .. } = marked.as_ref()?;
        let marker = &stored.as_ref()?.marker;
        let is_common = marker.cluster == first.cluster && *marker.run_id == *run.id;
        marker.nonce.clone().filter(|_| is_common)
    });
    Some((first.cluster.clone(), nonces.collect::<Option<_>>()?))
}

/// Fails if `wanted` is not the maximum lease of an existing cluster.
pub(crate) fn agree_on_lease(
    cluster: &ClusterInfo,
    wanted: Option<Duration>,
) -> Result<(), ConfigError> {
    let Some(wanted) = wanted.filter(|wanted| *wanted != cluster.max_lease) else {
        return Ok(());
    };
    let bounds = format!(
        "{} ms, as this cluster has; `everlock cluster set` changes it",
        cluster.max_lease.as_millis()
    );
    let wanted = format!("{} ms", wanted.as_millis());
    Err(ConfigError::out_of_bounds("maximum lease", &wanted, bounds))
}

// These functions let empty servers return to a cluster of which fewer than a quorum of nodes are left.
//
// They look like new servers in a list that shares one node with another cluster. Both lists would have a quorum.
//
// Invariant: without a quorum of members, a server joins only at an address that the cluster has recorded.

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
fn require_known_addresses(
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
async fn record_addresses(group: &Cluster, markers: &mut [Option<Marked>]) {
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
