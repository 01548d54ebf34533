//! Whether enough nodes can be used together.
//!
//! A client begins once a quorum can be used and the others have had a short time to respond. It uses each of those as
//! soon as it is available.
//!
//! Invariant: all members belong to one cluster, which has as many nodes as were given.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::clock::Clock;
use crate::config::scope::Sign;
use crate::error::{ConfigError, FOR_LOCKS};
use crate::names::NodeId;
use crate::node::redis::LONGEST_DNS_DELAY;
use crate::node::{Admission, Node};
use crate::protocol::members::admission::{IS_REPLICA, mismatch};
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::moving::AWAITS_MOVE;
use crate::protocol::vote::{Fault, FaultKind, is_slow_dns, majority};

/// A node whose first connection still waits for DNS is checked again after this time.
const DNS_INTERVAL: Duration = Duration::from_millis(50);

/// How long a check waits for a quorum. A new connection and its check take about a dozen round trips.
pub(super) fn connect_time(node_timeout: Duration) -> Duration {
    (6 * node_timeout).clamp(Duration::from_secs(2), Duration::from_secs(6))
}

/// The results of the nodes' checks.
#[derive(Default)]
pub(crate) struct Admissions {
    quorum: usize,
    /// The cluster that most nodes belong to.
    pub(super) largest: Option<ClusterInfo>,
    /// The nodes of this cluster.
    pub(crate) members: Vec<NodeId>,
    /// The nodes that are not initialised.
    pub(crate) new: Vec<NodeId>,
    /// The nodes that can't be used until an operator changes something, each with its problem.
    pub(super) unfit: Vec<(NodeId, String)>,
    /// The nodes that did not respond.
    pub(super) missing: Vec<(NodeId, Fault)>,
}

impl Admissions {
    fn of(nodes: &[Arc<dyn Node>], admissions: &[Option<Admission>]) -> Self {
        let clusters = admissions.iter().flatten().filter_map(Admission::cluster);
        let count = |of: &&ClusterInfo| clusters.clone().filter(|other| other == of).count();
        let cluster = clusters.clone().max_by_key(count);
        let quorum = majority(nodes.len());
        let mut seen = Self { quorum, largest: cluster.cloned(), ..Self::default() };
        for (node, admission) in nodes.iter().zip(admissions) {
            let node = node.id().clone();
            match admission {
                None => seen.missing.push((node, Fault::maybe_executed(FaultKind::Timeout, ""))),
                Some(Admission::Admitted(own)) => match mismatch(own, cluster, nodes.len()) {
                    None => seen.members.push(node),
                    Some(problem) => seen.unfit.push((node, problem)),
                },
                Some(Admission::Uninitialised) => seen.new.push(node),
                Some(Admission::Refused(problem)) => seen.unfit.push((node, problem.clone())),
                Some(Admission::Unreachable(fault)) => match fault.kind {
                    FaultKind::NotAuthenticated | FaultKind::NoPermission => {
                        seen.unfit.push((node, format!("it {}", fault.explained())));
                    }
                    FaultKind::Unsuitable => seen.unfit.push((node, fault.detail.to_string())),
                    _ => seen.missing.push((node, fault.clone())),
                },
            }
        }
        seen
    }

    /// The results of the last checks. Sends no request.
    pub(crate) fn last(nodes: &[Arc<dyn Node>]) -> Self {
        let admissions: Vec<_> = nodes.iter().map(|node| node.admission()).collect();
        Self::of(nodes, &admissions)
    }

    /// Checks all nodes. Once a quorum can be used, it waits for the others for as long as the quorum took, and
    /// for the `extra` time. Slow DNS prolongs the time `within` which it waits for a quorum.
    pub(super) async fn check(
        nodes: &[Arc<dyn Node>],
        clock: &dyn Clock,
        within: Duration,
        extra: Duration,
    ) -> Self {
        let mut admissions = vec![None; nodes.len()];
        let mut seen = Self::of(nodes, &admissions);
        let check = async |index: usize, is_repeated: bool| {
            if is_repeated {
                tokio::time::sleep(DNS_INTERVAL).await;
            }
            (index, nodes[index].check().await)
        };
        let mut checks: FuturesUnordered<_> =
            (0..nodes.len()).map(|index| check(index, false)).collect();
        let started = clock.now();
        let mut end = started + within;
        loop {
            let left = end.saturating_since(clock.now());
            let Ok(Some((index, admission))) = tokio::time::timeout(left, checks.next()).await
            else {
                return seen;
            };
            let had_quorum = seen.cluster().is_some();
            if matches!(&admission, Admission::Unreachable(fault) if is_slow_dns(fault)) {
                checks.push(check(index, true));
                if !had_quorum {
                    end = (clock.now() + within).min(started + within + LONGEST_DNS_DELAY);
                }
            }
            admissions[index] = Some(admission);
            seen = Self::of(nodes, &admissions);
            if !had_quorum && seen.cluster().is_some() {
                let now = clock.now();
                end = now + now.saturating_since(started) + extra;
            }
        }
    }

    /// The cluster that a quorum of the nodes belongs to.
    pub(crate) fn cluster(&self) -> Option<&ClusterInfo> {
        self.largest.as_ref().filter(|_| self.members.len() >= self.quorum)
    }

    /// The nodes that clients can't use until an operator changes something, each with its problem.
    pub(crate) fn unusable(self) -> Vec<(NodeId, String)> {
        let new = self.new.into_iter().map(|node| (node, "it is not initialised".to_owned()));
        self.unfit.into_iter().chain(new).collect()
    }

    /// The nodes that can't be used now, each with the reason.
    pub(super) fn away(self) -> Vec<(NodeId, Fault)> {
        let missing = self.missing.clone();
        let unfit = self.unusable().into_iter();
        let unfit = unfit.map(|(node, why)| (node, Fault::unsent(FaultKind::Unsuitable, why)));
        missing.into_iter().chain(unfit).collect()
    }

    /// Whether a quorum lacks only servers that are replicas, as it does during a failover.
    pub(crate) fn awaits_primary(&self) -> bool {
        let replicas = self.unfit.iter().filter(|(_, problem)| problem == IS_REPLICA).count();
        let others = self.members.len() + self.missing.len();
        others < self.quorum && others + replicas >= self.quorum
    }

    /// An error if there is no quorum, and a node was refused for this sign.
    pub(crate) fn require_no_sign(&self, sign: Option<&Sign>) -> Result<(), ConfigError> {
        let is_seen = |sign: &&Sign| self.unfit.iter().any(|(_, problem)| *problem == sign.problem);
        match sign.filter(is_seen).filter(|_| self.cluster().is_none()) {
            Some(sign) => Err(ConfigError::Ambiguous { problem: sign.problem.clone() }),
            None => Ok(()),
        }
    }

    /// An error if so many nodes are unfit that no quorum is left.
    pub(crate) fn require_quorum(self) -> Result<(), ConfigError> {
        if self.members.len() + self.missing.len() >= self.quorum {
            return Ok(());
        }
        if self.unfit.is_empty() {
            return Err(ConfigError::NotInitialised);
        }
        if self.unfit.iter().all(|(_, problem)| problem == AWAITS_MOVE) {
            return Err(ConfigError::AwaitsMove);
        }
        Err(ConfigError::UnfitNodes { need: FOR_LOCKS, nodes: self.unusable() })
    }

    /// An error if any node can neither be used nor initialised.
    pub(super) fn require_all(&self, need: &'static str) -> Result<(), ConfigError> {
        if !self.unfit.is_empty() {
            return Err(ConfigError::UnfitNodes { need, nodes: self.unfit.clone() });
        }
        if self.missing.is_empty() {
            return Ok(());
        }
        let faults = self.missing.iter();
        let faults =
            faults.map(|(node, fault)| format!("{node} does not answer: it {}", fault.explained()));
        let problem = format!("{} ({need})", faults.collect::<Vec<_>>().join("; "));
        Err(ConfigError::CannotInitialise { problem })
    }
}
