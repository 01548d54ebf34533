//! An operator repairs nodes, ends their wait, or changes the limits of a cluster in service.
//!
//! Invariant: each operation can be repeated, and may be dropped at any await point.

use std::time::Duration;

use futures_util::future::join_all;

use super::{Admissions, Cluster, Limits, Overview, Recovery, STEP_TIMEOUT};
use crate::error::ConfigError;
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::stored::Marked;
use crate::protocol::members::moving::is_retired;
use crate::protocol::members::recovery::Markers;
use crate::protocol::members::settings::{ClusterSettings, TOKEN_LEAD};
use crate::protocol::vote::FaultKind;

const INTERVAL: Duration = Duration::from_millis(100);
/// `repair` waits for nodes that vote within this time.
const SOON: Duration = TOKEN_LEAD.saturating_add(INTERVAL);
/// `repair` gives up after this many rebuilds that failed.
const MAX_FAILURES: u32 = 3;

impl Cluster {
    /// Checks all nodes, and lets empty ones return.
    pub(super) async fn members(&self) -> Admissions {
        let check = || self.check(STEP_TIMEOUT);
        let seen = check().await;
        if self.rejoin(&seen).await { check().await } else { seen }
    }

    /// Rebuilds the nodes that have lost data, as running clients do. If one of them is at work, it waits for it.
    /// Once all nodes vote, it compares their locks, and rebuilds each node that has missed some.
    ///
    /// It returns when no more can be done now, or after about the time `within` for each rebuild.
    /// [`Overview::is_complete`] says whether all nodes vote. Then the next one may be restarted.
    pub async fn repair(&self, within: Duration) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_any(
            groups,
            join_all(groups.iter().map(|group| group.repair_with_gaps(within))).await,
        )
    }

    pub(super) async fn repair_group(&self, within: Duration) -> Result<Overview, ConfigError> {
        let deadline = self.clock().now() + within;
        let (mut failures, mut failed) = (Vec::new(), 0);
        loop {
            let seen = self.members().await;
            let markers = self.maintenance.round().await;
            let overview = self.describe(seen, &markers, &failures)?;
            let left = deadline.saturating_since(self.clock().now());
            let is_hopeless =
                failures.iter().any(|(_, fault)| fault.kind == FaultKind::NoPermission);
            if left.is_zero() || is_hopeless || failed >= MAX_FAILURES {
                return Ok(overview);
            }
            let is_busy = |recovery: &Recovery| match recovery {
                Recovery::Rebuilding { .. } => true,
                Recovery::Waiting { votes_in, .. } => votes_in.is_some_and(|left| left <= SOON),
                _ => false,
            };
            if (0..markers.len()).any(|node| Markers(&markers).can_rebuild(node)) {
                let rebuilt = tokio::time::timeout(left, self.maintenance.rebuild(markers)).await;
                failures = rebuilt.unwrap_or_default();
                failed += u32::from(!failures.is_empty());
            } else if !self.maintenance.clocks_disagree()
                && !overview.nodes.iter().any(|node| is_busy(&node.recovery))
            {
                return Ok(overview);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Ends the wait of the nodes that can't be rebuilt, and rebuilds the others. It takes about two seconds.
    ///
    /// **Call it only if no lock is held.** These nodes may have forgotten locks, and would grant them again.
    pub async fn resume(&self) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(groups, join_all(groups.iter().map(Self::resume_group)).await)
    }

    async fn resume_group(&self) -> Result<Overview, ConfigError> {
        let mut nodes = self.members().await.unfit;
        nodes.retain(|(_, problem)| is_retired(problem));
        if !nodes.is_empty() {
            // Another node may have lost its retirement with its data.
            return Err(ConfigError::UnfitNodes {
                need: "the old nodes of a move can't be resumed",
                nodes,
            });
        }
        let mut markers = self.maintenance.round().await;
        self.require_settings(&markers, false)?;
        let resume = |all: Markers<'_>, node: usize| {
            let generation = all.0[node].as_ref()?.generations()?.own;
            (!all.votes(node) && all.peers(node).is_none()).then_some(Change::Resume { generation })
        };
        self.maintenance.change(&mut markers, resume).await;
        // A write that had to be repeated ends the wait a little later than a repair would wait for.
        let left =
            |it: &Marked| Some(it.recovery()?.wait_left(it.time)).filter(|it| *it <= 2 * SOON);
        let longest = markers.iter().flatten().filter_map(left).max();
        tokio::time::sleep(longest.unwrap_or_default().saturating_sub(TOKEN_LEAD)).await;
        self.repair_group(Duration::from_mins(1)).await
    }

    /// Treats all nodes as having lost data, after they were restored from a backup. So they wait for the recovery
    /// wait, and grant higher tokens than before. All nodes must answer.
    ///
    /// This is needed if URLs have `aof=trusted`, since such clients can't tell a backup from a server's own data.
    /// **None of them may reach the nodes before this has succeeded.**
    pub async fn restored(&self) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(groups, join_all(groups.iter().map(Self::restored_group)).await)
    }

    async fn restored_group(&self) -> Result<Overview, ConfigError> {
        let seen = self.members().await;
        let mut markers = self.maintenance.round().await;
        self.require_settings(&markers, true)?;
        let renew = |all: Markers<'_>, node: usize| {
            Some(Change::Renew { generation: all.0[node].as_ref()?.generations()?.own })
        };
        self.maintenance.change(&mut markers, renew).await;
        let is_lost = |marked: &Marked| marked.recovery().is_some_and(|it| it.numbered().is_none());
        let failed = self.nodes().iter().zip(&markers);
        let failed = failed.filter(|(_, marked)| !marked.as_ref().is_some_and(is_lost));
        let problem = "it has failed, or a client uses it";
        let nodes: Vec<_> = failed.map(|(node, _)| (node.id().clone(), problem.into())).collect();
        if !nodes.is_empty() {
            let need = "the nodes are not safe yet: try again";
            return Err(ConfigError::UnfitNodes { need, nodes });
        }
        self.describe(seen, &self.maintenance.round().await, &[])
    }

    /// Changes the limits while clients run. They follow within a few seconds. All nodes must answer.
    /// A client with `?init=` in its URL refuses to start with another recovery wait.
    ///
    /// Leases that were granted before stay as they are, and keep the protection of the old recovery wait.
    pub async fn set(&self, limits: Limits) -> Result<Overview, ConfigError> {
        let groups = self.own_groups().await?;
        Overview::of_all(groups, join_all(groups.iter().map(|group| group.set_group(limits))).await)
    }

    async fn set_group(&self, limits: Limits) -> Result<Overview, ConfigError> {
        let seen = self.members().await;
        let mut markers = self.maintenance.round().await;
        let present = self.require_settings(&markers, true)?;
        let (max_lease, wait) = limits.resolve((present.max_lease, present.recovery_wait))?;
        if (max_lease, wait) != (present.max_lease, present.recovery_wait) {
            let nonce = u32::try_from(self.maintenance.entropy.bits() >> 32).unwrap_or_default();
            let first = present.before(max_lease, wait, nonce);
            self.store_settings(&mut markers, &first).await?;
            let now = markers.iter().flatten().map(|marked| marked.time).max().unwrap_or_default();
            let second = first.with_limits(max_lease, wait, now).after(&present, now);
            self.store_settings(&mut markers, &second).await?;
        }
        self.describe(seen, &markers, &[])
    }

    async fn store_settings(
        &self,
        markers: &mut Vec<Option<Marked>>,
        settings: &ClusterSettings,
    ) -> Result<(), ConfigError> {
        self.maintenance.change(markers, |all, node| all.announcement(node, settings)).await;
        // A node that has lost its data meanwhile may have got the old settings from another one.
        *markers = self.maintenance.round().await;
        let all = Markers(markers);
        let has_them =
            |marked: &Marked| marked.recovery().is_some_and(|it| it.settings.is_same(settings));
        let problem = "it failed, or another operator changed the limits at the same time";
        let failed = (0..markers.len())
            .filter(|node| !all.0[*node].as_ref().is_some_and(has_them) || all.is_outdated(*node));
        let nodes: Vec<_> =
            failed.map(|node| (self.nodes()[node].id().clone(), problem.to_owned())).collect();
        let need = "the limits were changed in part, which is safe: try again";
        if nodes.is_empty() { Ok(()) } else { Err(ConfigError::UnfitNodes { need, nodes }) }
    }

    /// The settings, if the nodes that answer are active, and `all` are if that is needed.
    fn require_settings(
        &self,
        markers: &[Option<Marked>],
        all: bool,
    ) -> Result<ClusterSettings, ConfigError> {
        let away = Admissions::last(self.nodes()).away();
        let problem = |(node, marked): (usize, &Option<Marked>)| {
            let id = self.nodes()[node].id().clone();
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
        let need = if all {
            "nothing was changed, since all nodes are needed"
        } else {
            "nothing was changed"
        };
        let settings = Markers(markers).settings().filter(|_| nodes.is_empty());
        settings.cloned().ok_or(ConfigError::UnfitNodes { need, nodes })
    }
}
