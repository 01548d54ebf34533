//! The limits of a cluster, how far each node has recovered from a loss of data, and the status of each node.
//!
//! [`Overview`] has the limits and the recovery, and [`NodeStatus`] has the status.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Admissions, Cluster, STEP_TIMEOUT, within};
use crate::error::ConfigError;
use crate::names::NodeId;
use crate::node::{Node, ReplyReceiver};
use crate::protocol::clocks::Span;
use crate::protocol::members::admission::ServerFacts;
use crate::protocol::members::clock_monitor::{ClockMonitor, ClockSample};
use crate::protocol::members::generation::{FIRST_GENERATION, time_of};
use crate::protocol::members::marker::pause_record::Outcome;
use crate::protocol::members::marker::{Cause, Marked, MarkerCommand, NotVoting, Phase};
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::vote::{Fault, FaultKind, Vote, majority};
use crate::time::{Moment, WallTime};

/// The limits of a cluster, and the recovery of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overview {
    /// The longest lease that clients may ask for.
    pub max_lease: Duration,
    /// How long a node waits after a loss of data if it can't be rebuilt.
    pub recovery_wait: Duration,
    /// How much longer a node waits that loses its data now. After the recovery wait was shortened, earlier leases
    /// still rely on the old one, and after a failover, an old server may still grant locks. This time runs down to
    /// zero.
    pub extra_wait: Duration,
    /// The nodes, in the order of the configuration, or of the groups of a Redis Cluster.
    pub nodes: Vec<NodeOverview>,
    /// How long clients may count a server that is replaced now.
    discovery_time: Duration,
}

impl Overview {
    /// Joins the results of all groups. It fails if any of them has.
    pub(super) fn of_all(
        groups: &[Cluster],
        each: Vec<Result<Self, ConfigError>>,
    ) -> Result<Self, ConfigError> {
        let failure = each.iter().find_map(|group| group.clone().err());
        failure.map_or_else(|| Self::of_any(groups, each), Err)
    }

    /// Joins the results of all groups. Unless all have failed, the nodes of those that have are away.
    pub(super) fn of_any(
        groups: &[Cluster],
        each: Vec<Result<Self, ConfigError>>,
    ) -> Result<Self, ConfigError> {
        let first = each.iter().find(|group| group.is_ok()).unwrap_or(&each[0]).clone()?;
        let mut all = Self { nodes: Vec::new(), ..first };
        for (group, (cluster, overview)) in groups.iter().zip(each).enumerate() {
            let nodes = overview.map_or_else(|error| away(cluster, &error), |it| it.nodes);
            all.nodes.extend(nodes.into_iter().map(|node| NodeOverview { group, ..node }));
        }
        Ok(all)
    }

    /// How long a node does not vote after a loss of data, if it can't be rebuilt: the recovery wait, and
    /// the time in which clients may still count its old server.
    pub fn pause(&self) -> Duration {
        self.recovery_wait + self.extra_wait + self.discovery_time
    }

    /// Whether all nodes vote.
    pub fn is_complete(&self) -> bool {
        self.nodes.iter().all(|node| node.recovery == Recovery::Votes)
    }

    /// Whether a quorum of the nodes votes, in each group.
    pub fn has_quorum(&self) -> bool {
        self.nodes.chunk_by(|one, next| one.group == next.group).all(|group| {
            let voting = group.iter().filter(|node| node.recovery == Recovery::Votes);
            voting.count() >= majority(group.len())
        })
    }
}

/// The recovery of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeOverview {
    /// The node.
    pub id: NodeId,
    /// The index of its group in a Redis Cluster.
    pub group: usize,
    /// The format of its data; `None` if it is not used.
    pub format: Option<u32>,
    /// Whether it votes.
    pub recovery: Recovery,
    /// Whether its server has evicted keys since its start or its last `CONFIG RESETSTAT`, and has a policy that lets
    /// it evict more. Each eviction takes the node's vote until it is rebuilt, so don't count on such a node.
    pub evicts: bool,
    /// The last time for which it did not vote, since it may have lost data. `None` until that time is over.
    pub last_wait: Option<LastWait>,
    /// What has decided the length of the present or the last pause. Only a single server of format 5 records that.
    pub evidence: Option<PauseEvidence>,
}

/// The evidence that an old primary had stopped granting locks, or the reason why there was none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PauseEvidence {
    /// Whether it has shortened the pause.
    pub is_found: bool,
    /// A word for programs, such as `demotion` or `no-answer`.
    pub name: &'static str,
    /// The same for people.
    pub explanation: &'static str,
}

impl PauseEvidence {
    fn of(marked: &Marked) -> Option<Self> {
        let record = marked.pause().filter(|it| it.outcome != Outcome::NoDoubt)?;
        let (name, explanation) = record.outcome.texts();
        Some(Self { is_found: record.proof().is_some(), name, explanation })
    }
}

/// A time for which a node did not vote. Its marker has only the last one, by the node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LastWait {
    /// When a client noticed the loss. The server may have been down before. It is not known for an eviction.
    pub from: Option<WallTime>,
    /// When the node voted again.
    pub until: WallTime,
    /// How it lost its data. `None` if its server has evicted keys, or has hidden that by a reset of its statistics.
    pub cause: Option<Cause>,
}

impl LastWait {
    fn of(marked: &Marked) -> Option<Self> {
        let (recovery, cause) = (marked.recovery()?, marked.marker()?.cause);
        let Phase::VotesFrom { time: until, .. } = recovery.phase else { return None };
        let (generation, is_eviction) = (recovery.generations.own, recovery.evictions.is_cause);
        let has_waited = generation != FIRST_GENERATION && (cause.is_some() || is_eviction);
        (has_waited && until <= marked.time).then(|| Self {
            from: (!is_eviction).then(|| time_of(generation).min(until)),
            until,
            cause,
        })
    }
}

/// Whether a node votes, or when it will.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recovery {
    /// It votes.
    Votes,
    /// A client copies the held locks to it.
    #[non_exhaustive]
    Rebuilding {
        /// The number of locks that were copied so far.
        copied: u64,
    },
    /// It may have lost data, and no client rebuilds it.
    #[non_exhaustive]
    Waiting {
        /// The time until it votes without a rebuild; `None` if the wait has not begun.
        votes_in: Option<Duration>,
        /// How it lost its data, if that is known.
        cause: Option<Cause>,
        /// Why it is not rebuilt, and what to do.
        reason: String,
    },
    /// It does not answer, or can't be used.
    Away(Fault),
}

/// Does [`Cluster::overview`] for one group.
pub(super) async fn overview_group(group: &Cluster) -> Result<Overview, ConfigError> {
    let seen = group.members().await;
    let markers = group.maintenance.round().await;
    describe(group, seen, &markers, &[])
}

/// The overview by these markers. `failures` are those of the last rebuilds.
pub(super) fn describe(
    group: &Cluster,
    seen: Admissions,
    markers: &[Option<Marked>],
    failures: &[(usize, Fault)],
) -> Result<Overview, ConfigError> {
    let Some(first) = markers.iter().flatten().find_map(|marked| marked.stored.as_ref()) else {
        seen.require_all("a node of the cluster is needed")?;
        return Err(ConfigError::NotInitialised);
    };
    let (all, away) = (Markers(markers), seen.away());
    let limits = all.settings().map(|settings| (settings.max_lease, settings.recovery_wait));
    let (max_lease, recovery_wait) = limits.unwrap_or((first.max_lease(), first.max_lease()));
    let now = markers.iter().flatten().map(|marked| marked.time).max();
    let protected = all.settings().zip(now);
    let discovery_time = protected.map_or_default(|(it, now)| it.discovery_left(now));
    let protected = protected.map(|(it, now)| it.protected_until.saturating_since(now));
    let node = |(index, marked): (usize, &Option<Marked>)| {
        let id = group.nodes()[index].id().clone();
        let fault = away.iter().find(|(away, _)| *away == id).map(|(_, fault)| fault.clone());
        let failure = failures.iter().find(|(node, _)| *node == index).map(|(_, fault)| fault);
        let recovery = match marked {
            Some(marked) => recovery(all, index, marked, failure),
            None => Recovery::Away(fault.unwrap_or(Fault::maybe_executed(FaultKind::Timeout, ""))),
        };
        let format = marked.as_ref().and_then(|marked| Some(marked.recovery()?.settings.format()));
        let record = marked.as_ref().and_then(Marked::recovery).map(|it| it.evictions);
        let evicts = record.is_some_and(|it| it.is_watched && it.counters.evicted_keys > 0);
        let last_wait = marked.as_ref().and_then(LastWait::of);
        let evidence = marked.as_ref().and_then(PauseEvidence::of);
        NodeOverview { id, group: 0, format, recovery, evicts, last_wait, evidence }
    };
    Ok(Overview {
        max_lease,
        recovery_wait,
        extra_wait: protected.unwrap_or_default().saturating_sub(recovery_wait),
        nodes: markers.iter().enumerate().map(node).collect(),
        discovery_time,
    })
}

fn recovery(all: Markers<'_>, node: usize, marked: &Marked, failure: Option<&Fault>) -> Recovery {
    if all.votes(node) {
        return Recovery::Votes;
    }
    let claim = marked.recovery().and_then(|recovery| recovery.claim(marked.time));
    if let Some(claim) = claim.filter(|claim| claim.until > marked.time) {
        return Recovery::Rebuilding { copied: claim.copied };
    }
    let has_begun = marked.recovery().is_none_or(|it| matches!(it.phase, Phase::VotesFrom { .. }));
    let votes_in = match marked.not_voting() {
        Some(NotVoting::Guarded(left)) if has_begun && marked.has_baseline() => Some(left),
        _ => None,
    };
    let reason = if let Some(fault) = failure {
        format!("its rebuild failed: {fault}")
    } else if all.is_outdated(node) {
        "another server has replaced this one: use its address, or start the other nodes".to_owned()
    } else if votes_in.is_none() {
        "its wait begins once a quorum of nodes answers, and their clocks agree".to_owned()
    } else if all.peers(node).is_some() && marked.recovery().is_some() {
        "running clients rebuild it, and so does `everlock cluster repair`".to_owned()
    } else {
        let why = if all.0.len() == 1 {
            "it is the only node"
        } else {
            "too few other nodes vote to rebuild it"
        };
        format!(
            "{why}; `everlock cluster resume` ends the wait, which is safe only if all holders have stopped"
        )
    };
    let reason = match marked.eviction_problem() {
        Some(problem) => format!("{problem}; {reason}"),
        None => reason,
    };
    Recovery::Waiting { votes_in, cause: marked.marker().and_then(|marker| marker.cause), reason }
}

/// The nodes of a group whose command has failed.
fn away(group: &Cluster, error: &ConfigError) -> Vec<NodeOverview> {
    let known = Admissions::last(group.nodes()).away();
    let nodes = group.nodes().iter().map(|node| {
        let own = known.iter().find(|(id, _)| id == node.id()).map(|(_, fault)| fault.clone());
        let recovery = Recovery::Away(own.unwrap_or_else(|| error.to_fault()));
        NodeOverview {
            id: node.id().clone(),
            group: 0,
            format: None,
            recovery,
            evicts: false,
            last_wait: None,
            evidence: None,
        }
    });
    nodes.collect()
}

/// The status of one node.
#[derive(Clone, Debug)]
pub struct NodeStatus {
    /// The node.
    pub id: NodeId,
    /// The server's description of itself, its clock and its marker; or why it does not answer.
    pub answer: Result<(ServerFacts, ClockSample), Fault>,
    /// Why clients don't use the server although it responds. For example, it refuses writes.
    pub refused: Option<String>,
    /// How far the node's clock is ahead of this machine's, in microseconds.
    pub clock_offset_us: Option<i64>,
}

impl NodeStatus {
    /// Whether the node votes now.
    pub fn votes(&self) -> bool {
        self.used()
            .is_some_and(|clock| clock.state.not_voting().is_none() && clock.shift().is_some())
    }

    /// The clock and the marker, if clients use the server.
    fn used(&self) -> Option<&ClockSample> {
        let (_, clock) = self.answer.as_ref().ok()?;
        self.refused.is_none().then_some(clock)
    }
}

/// Whether the nodes of one group grant locks: a quorum votes, and the clocks of a quorum agree.
pub fn is_ready(nodes: &[NodeStatus]) -> bool {
    let quorum = majority(nodes.len());
    let samples: Vec<_> = nodes.iter().map(|node| node.used().cloned()).collect();
    let mut clocks = ClockMonitor::new(quorum);
    clocks.compare(&samples, Moment::default());
    nodes.iter().filter(|node| node.votes()).count() >= quorum && !clocks.disagree()
}

/// Why a node would refuse extensions, if it says so in time.
pub(super) async fn extension_problem(node: &dyn Node) -> Option<String> {
    let tried = async { node.server().await.ok()??.extension_problem().await };
    tokio::time::timeout(STEP_TIMEOUT, tried).await.ok()?
}

pub(super) async fn status_group(group: &Cluster) -> Vec<NodeStatus> {
    let mut seen = group.members().await;
    let markers = group.maintenance.round().await;
    let outdated = (0..markers.len()).filter(|node| Markers(&markers).is_outdated(*node));
    let replaced = |node: usize| {
        (group.nodes()[node].id().clone(), "another server has replaced this one".to_owned())
    };
    seen.unfit.extend(outdated.map(replaced));
    status_after(group, &seen, STEP_TIMEOUT).await
}

pub(super) async fn status_within_group(group: &Cluster, time: Duration) -> Vec<NodeStatus> {
    status_after(group, &group.check(time).await, time).await
}

/// One entry for a Redis Cluster whose nodes are not known.
pub(super) fn unknown_nodes(cluster: &Cluster, error: &ConfigError) -> Vec<NodeStatus> {
    let whole = cluster.slot_groups.iter().map(|groups| NodeStatus {
        id: groups.slots.id().clone(),
        answer: Err(error.to_fault()),
        refused: None,
        clock_offset_us: None,
    });
    whole.collect()
}

async fn status_after(group: &Cluster, seen: &Admissions, time: Duration) -> Vec<NodeStatus> {
    let all = group.nodes().iter().map(async |node| {
        let missing = seen.missing.iter().find(|(missing, _)| missing == node.id());
        let answer = async {
            if let Some((_, fault)) = missing {
                return Err(fault.clone());
            }
            let facts = within(time, node.facts()).await?;
            let sent = group.clock().now();
            let state = within(time, node.mark(MarkerCommand::Read)).await?;
            Ok((facts, ClockSample::new(state, sent, group.clock().now())))
        };
        let answer = answer.await;
        let problem = seen.unfit.iter().find(|(unfit, _)| unfit == node.id());
        let refused = match (&answer, problem) {
            (Err(_), _) => None,
            (_, Some((_, problem))) => Some(problem.clone()),
            _ => write_fault(group, &**node, time).await.map(|fault| fault.to_string()),
        };
        let now = group.clock().now();
        let own = Span::measured(group.clock().wall(), now, now).middle();
        let ahead = |(_, clock): &(_, ClockSample)| clock.offset().saturating_sub(own);
        let clock_offset_us = answer.as_ref().ok().map(ahead);
        NodeStatus { id: node.id().clone(), answer, refused, clock_offset_us }
    });
    join_all(all).await
}

/// Why a node that responds refuses writes; `None` if it accepts them.
async fn write_fault(group: &Cluster, node: &dyn Node, time: Duration) -> Option<Fault> {
    let mut receiver = ReplyReceiver::new();
    let not_after = group.clock().now() + time;
    node.submit(Op::Ping, not_after, receiver.sender(0));
    match within(time, async { Ok(receiver.next().await.1.vote) }).await {
        Ok(Vote::Failed(fault)) | Err(fault) => Some(fault),
        Ok(_) => None,
    }
}
