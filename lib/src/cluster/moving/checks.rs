//! Reads all nodes before a move, and refuses those with which it could not be finished.
//!
//! Invariant: nothing here writes a marker or a lock to a new node.

use std::sync::Arc;

use futures_util::future::{join_all, try_join_all};

use super::side::{Side, count_locks};
use super::{Move, MovePlan};
use crate::cluster::Cluster;
use crate::cluster::status::extension_problem;
use crate::error::ConfigError;
use crate::names::Resource;
use crate::node::{Admission, within};
use crate::protocol::members::admission::mismatch;
use crate::protocol::members::init::PrefixMistake;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::moving::{AWAITS_MOVE, Continuation, OldNodes, Stage, Staged};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::vote::{Fault, FaultKind};

const NO_SOURCE: &str = "nothing was changed, since a quorum of the old nodes is needed";
const NO_TARGET: &str = "nothing was changed, since all new nodes must be usable and empty";
const IN_USE: &str = "it is in use: give an empty server that is not initialised, or another prefix, \
                      such as ?prefix=new:";

/// The old and the new nodes, by groups.
pub(super) struct Survey<'a> {
    pub(super) old: Vec<Side<'a>>,
    /// Empty for a Redis Cluster whose slots are not chosen yet.
    pub(super) new: Vec<Side<'a>>,
    pub(super) next: Continuation,
}

impl Move {
    pub(super) async fn survey(&self) -> Result<Survey<'_>, ConfigError> {
        if self.new.slot_groups.is_none() {
            self.shape.check_shape()?;
        }
        let new = match self.new.own_groups().await {
            Err(ConfigError::NotInitialised) => &[],
            groups => groups?,
        };
        // The new nodes are read first, so no decision is older than their markers.
        let new = join_all(new.iter().map(Side::read)).await;
        let old = join_all(self.old.own_groups().await?.iter().map(read_old)).await;
        let answered: Vec<_> = new.iter().flat_map(|side| side.nodes.iter().flatten()).collect();
        let next = Continuation::of(&old[0].readings(), &answered);
        let mut survey = Survey { old, new, next };
        match survey.next {
            Continuation::Copy => survey.check().await?,
            Continuation::Elsewhere => return Err(survey.moved_elsewhere()),
            Continuation::Decide(_) | Continuation::Activate(_) => return Ok(survey),
        }
        if !self.ends_holders {
            survey.check_holders()?;
        }
        if let Some(groups) = &self.new.slot_groups {
            groups.check_for_move(self.shape, NO_TARGET).await?;
        }
        Ok(survey)
    }
}

/// Reads an old group. Only its members are left.
async fn read_old(cluster: &Cluster) -> Side<'_> {
    let mut side = Side::read(cluster).await;
    let is_retired = side.nodes.iter().flatten().any(|node| node.stage != Stage::Plain);
    if !is_retired && OldNodes::of(&side.readings()).is_none_or(|source| !source.wait.is_zero()) {
        // No client may have looked at the nodes since they were restarted.
        cluster.members().await;
        cluster.maintenance.round().await;
        side = Side::read(cluster).await;
    }
    let named = || side.nodes.iter().flatten().filter_map(Staged::cluster);
    let largest = named().max_by_key(|one| named().filter(|other| other == one).count()).cloned();
    side.exclude(|node| match node.cluster() {
        _ if node.is_prepared() => Some(AWAITS_MOVE.to_owned()),
        None => Some("it is not initialised".to_owned()),
        Some(own) => mismatch(own, largest.as_ref(), cluster.nodes().len()),
    });
    side
}

impl Survey<'_> {
    fn members(&self) -> impl Iterator<Item = &Staged> {
        self.old.iter().flat_map(|side| side.nodes.iter().flatten())
    }

    /// The cluster of the first old group.
    pub(super) fn source(&self) -> Result<&ClusterInfo, ConfigError> {
        let cluster = self.old[0].nodes.iter().flatten().find_map(Staged::cluster);
        cluster.ok_or_else(|| self.old[0].failures(NO_SOURCE))
    }

    /// The newest settings of the old nodes.
    pub(super) fn settings(&self) -> Result<ClusterSettings, ConfigError> {
        let all = self.members().filter_map(|node| Some(&node.marked.recovery()?.settings));
        all.max().cloned().ok_or_else(|| self.old[0].failures(NO_SOURCE))
    }

    fn sources(&self) -> Result<Vec<OldNodes>, ConfigError> {
        let source = |side: &Side<'_>| {
            OldNodes::of(&side.readings()).ok_or_else(|| side.failures(NO_SOURCE))
        };
        self.old.iter().map(source).collect()
    }

    pub(super) async fn plan(&self) -> Result<MovePlan, ConfigError> {
        let mut plan = MovePlan { locks: None, wait: std::time::Duration::ZERO };
        if self.next == Continuation::Copy {
            for (side, source) in self.old.iter().zip(self.sources()?) {
                let names = side.names(&source, NO_SOURCE).await?;
                *plan.locks.get_or_insert(0) += count_locks(names.iter());
                plan.wait = plan.wait.max(source.wait);
            }
        }
        Ok(plan)
    }

    /// Fails if holders keep their locks only by reclaims, which the new nodes would refuse. A move that has retired
    /// the node must go on.
    fn check_holders(&self) -> Result<(), ConfigError> {
        let wait = self.sources()?[0].wait;
        let has_begun = self.members().any(|node| node.stage != Stage::Plain);
        if wait.is_zero() || has_begun || !self.settings()?.has_reclaims() {
            return Ok(());
        }
        let problem = format!(
            "it may have lost data, and waits: repeat the move in {} s, or add `--end-holders`",
            wait.as_secs() + 1
        );
        let need = "nothing was changed, since holders would lose their locks";
        Err(self.old[0].failure(need, 0, &unsuitable(&problem)))
    }

    fn moved_elsewhere(&self) -> ConfigError {
        if let Some(side) = self.new.iter().find(|side| side.nodes.iter().any(Result::is_err)) {
            return side.failures("the locks have moved, and the new nodes must answer");
        }
        let flags = self.settings().map_or_else(
            |_| String::new(),
            |old| {
                let (lease, wait) = (old.max_lease.as_millis(), old.recovery_wait.as_millis());
                format!(" --max-lease {lease}ms --recovery-wait {wait}ms")
            },
        );
        let problem = format!(
            "its deployment has moved to other nodes than the given ones. If these are the same, and have all lost \
             their data or returned to an earlier state, stop their clients, empty them or give them another \
             ?prefix=, and run `everlock cluster init --unattended{flags}` for them"
        );
        self.old[0].failure("nothing was changed", 0, &unsuitable(&problem))
    }

    /// Fails if a server could evict the marker that keeps it from voting.
    async fn check_policies(&self) -> Result<(), ConfigError> {
        for side in self.old.iter().chain(&self.new).filter(|side| side.cluster.refuses_eviction) {
            if let Some(policy) = side.cluster.cache_policy().await {
                let problem = format!(
                    "maxmemory-policy is {policy}, which may evict the record of the move, so that both \
                     servers would grant locks: set noeviction or volatile-lru"
                );
                return Err(side.failure("nothing was changed", 0, &unsuitable(&problem)));
            }
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<(), ConfigError> {
        self.check_policies().await?;
        let (first, peer) = (&self.old[0], self.sources()?[0].peers[0]);
        let page = first.client(peer).scan(0).await;
        let (names, _) = page.map_err(|fault| first.failure(NO_SOURCE, peer, &fault))?;
        let (names, id): (Arc<[_]>, _) = (names.into(), self.source()?.id.clone());
        let old = first.nodes[peer].clone().map_err(|_| first.failures(NO_SOURCE))?;
        try_join_all(self.new.iter_mut().map(async |side| {
            side.exclude(|node| match (&node.stage, node.skew(&old)) {
                (Stage::Prepared { source, .. }, _) if *source != id => {
                    Some(format!("it is prepared for a move from another cluster, {source}"))
                }
                _ if !node.is_prepared() && !node.text.is_empty() => Some(IN_USE.to_owned()),
                (_, skew) => skew.map(|millis| {
                    format!(
                        "its clock differs from those of the old nodes by {millis:+} ms, and fencing \
                         tokens follow the clocks: set them to within a second"
                    )
                }),
            });
            side.require_all(NO_TARGET, |_| true)?;
            let side = &*side;
            try_join_all((0..side.nodes.len()).map(async |node| {
                let tried = try_node(side, node, &names).await;
                tried.map_err(|fault| side.failure(NO_TARGET, node, &fault))
            }))
            .await
        }))
        .await
        .map(drop)
    }
}

/// Fails unless clients could use a new node, and its user may use the keys of these locks.
async fn try_node(side: &Side<'_>, node: usize, names: &Arc<[Resource]>) -> Result<(), Fault> {
    if let Some(problem) = side.cluster.prefix_mistake.and_then(PrefixMistake::refusal) {
        return Err(unsuitable(&problem));
    }
    let checked = async { Ok(side.cluster.nodes()[node].check().await) };
    let is_empty = match within(side.cluster.connect_time, checked).await? {
        Admission::Uninitialised => true,
        Admission::Refused(problem) if problem == AWAITS_MOVE => false,
        Admission::Refused(problem) => return Err(unsuitable(&problem)),
        Admission::Admitted(_) => return Err(unsuitable(IN_USE)),
        Admission::Unreachable(fault) => return Err(fault),
    };
    if let Some(problem) = extension_problem(&*side.cluster.nodes()[node]).await {
        return Err(unsuitable(&problem));
    }
    let (held, _) = side.client(node).scan(0).await?;
    if is_empty && !held.is_empty() {
        return Err(unsuitable(IN_USE));
    }
    side.client(node).read(names).await.map(drop)
}

fn unsuitable(problem: &str) -> Fault {
    Fault::unsent(FaultKind::Unsuitable, problem)
}
