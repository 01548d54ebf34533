//! Moves a deployment to other nodes: prepares them, retires the old ones, copies the locks, records the decision
//! on the old nodes, and activates the new ones.
//!
//! `protocol/members/moving.rs` has the markers, and `testing/model/src/moving.rs` checks the order of the steps.
//!
//! [`Move`] takes the steps. A [`Survey`] checks all nodes before them, and a [`Side`] is one group of old or new
//! nodes.
//!
//! Invariant: a move may be dropped at any await point. The next one continues it, or copies all locks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use parking_lot::Mutex;

use super::{Cluster, InitOptions, Overview};
use crate::cluster::STEP_TIMEOUT;
use crate::cluster::maintenance::rebuild::Peers;
use crate::cluster::overview::extension_problem;
use crate::entropy::uuid_v7;
use crate::error::ConfigError;
use crate::names::{NodeId, Resource};
use crate::node::redis::server::Server;
use crate::node::{Admission, Node, RecoveryClient, within};
use crate::protocol::healing::rebuild::{SETTLE_TIME, StoredLock};
use crate::protocol::members::admission::mismatch;
use crate::protocol::members::init::PrefixMistake;
use crate::protocol::members::layout::group_of;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::moving::{
    AWAITS_MOVE, Continuation, LAST_RELEASES, OldNodes, Stage, Staged, lacks_quorum,
};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::stored::{self, Entry};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Fault, FaultKind, majority};
use crate::time::WallTime;

const NOT_PREPARED: &str = "the old nodes are unchanged, since the new ones can't be prepared";
const INTERRUPTED: &str =
    "the move is not finished, and no locks are granted until it is: repeat it";
const NOT_ACTIVE: &str = "the locks have moved, but not all new nodes are active: repeat the move";

const NO_SOURCE: &str = "nothing was changed, since a quorum of the old nodes is needed";
const NO_TARGET: &str = "nothing was changed, since all new nodes must be usable and empty";
const IN_USE: &str = "it is in use: give an empty server that is not initialised, or another prefix, \
                      such as ?prefix=new:";

/// A move of a deployment to other nodes, with its limits, held locks, minimum holds, revocations and tokens.
///
/// Each method may be dropped and repeated, also by another process. The deleted API keys and the usage of proxies are
/// not the library's data: if the deployment has any, use `everlock cluster move`.
///
/// ```no_run
/// # async fn example() -> Result<(), everlock::ConfigError> {
/// use everlock::Redlock;
///
/// let old = Redlock::builder().node_urls(["redis://old"]).cluster()?;
/// let new = Redlock::builder().node_urls(["redis://a", "redis://b", "redis://c"]).cluster()?;
/// let moving = old.move_to(&new);
/// moving.prepare().await?;
/// // Stop the clients of the old nodes here.
/// moving.finish().await?;
/// # Ok(()) }
/// ```
#[derive(Clone, derive_more::Debug)]
#[must_use]
pub struct Move {
    old: Cluster,
    new: Cluster,
    /// Only its groups and their size are used.
    shape: InitOptions,
    ends_holders: bool,
    #[debug(skip)]
    progress: Arc<dyn Fn(MoveStep) + Send + Sync>,
}

/// What a move would do now.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MovePlan {
    /// The number of held locks; `None` if an earlier call has copied them for good.
    pub locks: Option<u64>,
    /// How long the new nodes would wait before they vote, since the old ones have lost data.
    pub wait: Duration,
}

/// The result of a move.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Moved {
    /// The number of locks that this call has copied; `None` if an earlier call had copied them.
    pub locks: Option<u64>,
    /// The state of the new nodes.
    pub overview: Overview,
}

/// The progress of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MoveStep {
    /// The old nodes don't vote any more.
    Retired,
    /// Another page of locks is copied.
    #[non_exhaustive]
    Copied {
        /// The number of locks so far.
        locks: u64,
    },
    /// The old nodes name the new ones, so no others can be chosen.
    Decided,
}

impl Move {
    pub(super) fn new(old: Cluster, new: Cluster) -> Self {
        Self {
            old,
            new,
            shape: InitOptions::new(),
            ends_holders: false,
            progress: Arc::new(|_| {}),
        }
    }

    /// The number of groups in a new Redis Cluster, as in [`InitOptions::groups`].
    pub fn groups(self, groups: usize) -> Self {
        Self { shape: self.shape.groups(groups), ..self }
    }

    /// The number of nodes in each group of a new Redis Cluster, as in [`InitOptions::group_size`].
    pub fn group_size(self, size: usize) -> Self {
        Self { shape: self.shape.group_size(size), ..self }
    }

    /// Whether to move a single node with reclaims although it waits after a loss of data. The new nodes get the rest
    /// of the wait, and extend no lock meanwhile. By default, such a move is refused.
    pub fn end_holders(self, ends_holders: bool) -> Self {
        Self { ends_holders, ..self }
    }

    /// Calls this function after each step. It must not block.
    pub fn on_progress(self, progress: impl Fn(MoveStep) + Send + Sync + 'static) -> Self {
        Self { progress: Arc::new(progress), ..self }
    }

    /// Checks all nodes, and changes nothing. A quorum of the old nodes must answer, and all new ones.
    pub async fn dry_run(&self) -> Result<MovePlan, ConfigError> {
        self.survey().await?.plan().await
    }

    /// Checks and reserves the new nodes, while the old ones keep granting locks. Proxies for the new nodes can start
    /// after this, and are ready once the move is finished.
    pub async fn prepare(&self) -> Result<MovePlan, ConfigError> {
        self.prepared().await?.plan().await
    }

    /// Does all that is left of the move.
    ///
    /// **Stop the clients of the old nodes first.** The old nodes refuse them from now on, but a server that loses its
    /// data forgets that, and would grant locks again after the recovery wait.
    pub async fn finish(&self) -> Result<Moved, ConfigError> {
        self.finish_with(async { Ok(()) }).await
    }

    /// Like [`finish`](Self::finish). `also` copies other data while no node votes. If it fails, so does the move.
    /// It is not run if an earlier call has copied everything.
    pub async fn finish_with(
        &self,
        also: impl Future<Output = Result<(), ConfigError>>,
    ) -> Result<Moved, ConfigError> {
        let mut survey = Box::pin(self.prepared()).await?;
        let (id, locks) = match survey.next.clone() {
            Continuation::Decide(id) | Continuation::Activate(id) => (id, None),
            _ => {
                let id = uuid_v7(&*self.old.maintenance.entropy, self.old.clock().wall());
                let id = id.to_string();
                let locks = Box::pin(self.fill(&mut survey, &id, also)).await?;
                (id, Some(locks))
            }
        };
        if !matches!(survey.next, Continuation::Activate(_)) {
            let overrules = matches!(survey.next, Continuation::Decide(_))
                && lacks_quorum(&survey.old[0].readings(), &id);
            if overrules {
                let claim = self.old.maintenance.entropy.bits();
                try_join_all(survey.new.iter_mut().map(|side| claim_again(side, &id, claim)))
                    .await?;
            }
            decide(&mut survey.old[0], &id, overrules).await?;
            (self.progress)(MoveStep::Decided);
        }
        let activated = join_all(survey.new.iter_mut().map(|side| activate(side, &id))).await;
        // This gives the clocks their first baselines, without which no vote counts.
        let overview = self.new.overview().await;
        activated.into_iter().collect::<Result<(), _>>()?;
        Ok(Moved { locks, overview: overview? })
    }

    /// Checks all nodes, and gives the empty new ones their markers.
    async fn prepared(&self) -> Result<Survey<'_>, ConfigError> {
        let mut survey = self.survey().await?;
        if survey.next != Continuation::Copy {
            return Ok(survey);
        }
        if let Some(groups) = self.new.slot_groups.as_ref().filter(|_| survey.new.is_empty()) {
            groups.clusters(Some(self.shape)).await?;
            survey = self.survey().await?;
        }
        let (source, claim) = (survey.source()?.id.clone(), 0);
        let text = &Stage::Prepared { source, claim }.around(None);
        try_join_all(survey.new.iter_mut().map(async |side| {
            side.change(|_, node| node.text.is_empty().then(|| text.clone())).await;
            side.require_all(NOT_PREPARED, Staged::is_prepared)
        }))
        .await?;
        Ok(survey)
    }

    /// Retires the old nodes, and gives the new ones all that they need to be the cluster `id`. Returns the number
    /// of locks.
    async fn fill(
        &self,
        survey: &mut Survey<'_>,
        id: &str,
        also: impl Future<Output = Result<(), ConfigError>>,
    ) -> Result<u64, ConfigError> {
        let sources = try_join_all(survey.old.iter_mut().map(|side| retire(side, id)));
        let sources = sources.await?;
        (self.progress)(MoveStep::Retired);
        let (old, mut settings) = (survey.source()?.clone(), survey.settings()?);
        if self.new.is_single_server {
            settings = settings.in_format_4();
        } else {
            (settings.old_discovery_end, settings.records_pauses) = (None, false);
        }
        let claim = self.old.maintenance.entropy.bits();
        let stage = &Stage::Prepared { source: old.id.clone(), claim };
        let cluster = &ClusterInfo { id: id.to_owned(), ..old };
        try_join_all(survey.new.iter_mut().map(|side| begin(side, stage, cluster, &settings)))
            .await?;
        tokio::time::sleep(LAST_RELEASES).await;
        let locks = copy(survey, &sources, claim, &*self.progress).await?;
        also.await?;
        let floors = survey.old.iter_mut().zip(&sources);
        let floors = floors.map(|(side, source)| floor(side, source, id));
        let floor = try_join_all(floors).await?.into_iter().max().unwrap_or_default();
        let wait = sources.iter().map(|source| source.wait).max().unwrap_or_default();
        try_join_all(survey.new.iter_mut().map(|side| complete(side, stage, floor, wait))).await?;
        Ok(locks)
    }

    async fn survey(&self) -> Result<Survey<'_>, ConfigError> {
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

/// Claims the new nodes of a group. Their markers must be those from before the retirement, so that a stalled attempt
/// takes no node from a later one.
async fn begin(
    side: &mut Side<'_>,
    stage: &Stage,
    cluster: &ClusterInfo,
    settings: &ClusterSettings,
) -> Result<(), ConfigError> {
    let (before, nodes) = (side.nodes.clone(), side.nodes.len());
    let addresses = (0..nodes).map(|node| side.cluster.maintenance.address(node)).collect();
    let settings = ClusterSettings { addresses, ..settings.clone() };
    side.change(|position, node| {
        before[position].as_ref().ok().filter(|before| before.text == node.text)?;
        let cluster = ClusterInfo { nodes, ..cluster.clone() };
        Some(stage.around(node.first_marker(cluster, position, settings.clone()).as_ref()))
    })
    .await;
    side.require_all(INTERRUPTED, |node| node.stage == *stage)
}

/// Gives the new nodes of a group their floor and their wait, if they have kept the copy.
async fn complete(
    side: &mut Side<'_>,
    stage: &Stage,
    floor: FencingToken,
    wait: Duration,
) -> Result<(), ConfigError> {
    let is_complete = |node: &Staged| {
        node.stage == *stage && node.marked.marker().is_some_and(|it| it.floor_base == floor)
    };
    side.read_again().await;
    side.change(|_, node| {
        let is_due = node.stage == *stage && !is_complete(node);
        Some(stage.around(Some(&node.last_marker(floor, wait).filter(|_| is_due)?)))
    })
    .await;
    side.require_all(INTERRUPTED, is_complete)
}

/// Changes the claim on the new nodes of a group, so that no run that has read them before can take them.
async fn claim_again(side: &mut Side<'_>, id: &str, claim: u64) -> Result<(), ConfigError> {
    let claimed = |node: &Staged| match &node.stage {
        Stage::Prepared { source, .. } if node.is_of(id) => {
            Some(Stage::Prepared { source: source.clone(), claim })
        }
        _ => None,
    };
    side.change(|_, node| Some(node.text_in(&claimed(node)?))).await;
    side.require_all(INTERRUPTED, |node| claimed(node).as_ref() == Some(&node.stage))
}

/// Records on the first old group that the cluster `id` has all locks. A run that `overrules` others also does so on
/// each undecided node whose stage is still that of the last reading.
async fn decide(side: &mut Side<'_>, id: &str, overrules: bool) -> Result<(), ConfigError> {
    let (retired, moved) = (Stage::Retired(id.to_owned()), Stage::Moved(id.to_owned()));
    let before = side.nodes.clone();
    side.change(|position, node| {
        let is_unchanged = before[position].as_ref().is_ok_and(|it| it.stage == node.stage);
        let is_open =
            matches!(node.stage, Stage::Plain | Stage::Retired(_)) && node.cluster().is_some();
        let is_due = node.stage == retired || (overrules && is_unchanged && is_open);
        is_due.then(|| node.text_in(&moved))
    })
    .await;
    side.require_quorum(INTERRUPTED, |node| node.stage == moved)
}

/// Unwraps the markers of a new group. Clients guard a node that has lost data since the copy began, like any other.
async fn activate(side: &mut Side<'_>, id: &str) -> Result<(), ConfigError> {
    let is_due = |node: &Staged| node.is_prepared() && node.is_of(id);
    side.change(|_, node| is_due(node).then(|| node.text_in(&Stage::Plain))).await;
    side.require_all(NOT_ACTIVE, |node| node.stage == Stage::Plain)
}

/// The old and the new nodes, by groups. A move reads them all first, and refuses those with which it could not be
/// finished.
///
/// Invariant: neither the survey nor its checks write a marker or a lock to a new node.
struct Survey<'a> {
    old: Vec<Side<'a>>,
    /// Empty for a Redis Cluster whose slots are not chosen yet.
    new: Vec<Side<'a>>,
    next: Continuation,
}

impl Survey<'_> {
    fn members(&self) -> impl Iterator<Item = &Staged> {
        self.old.iter().flat_map(|side| side.nodes.iter().flatten())
    }

    /// The cluster of the first old group.
    fn source(&self) -> Result<&ClusterInfo, ConfigError> {
        let cluster = self.old[0].nodes.iter().flatten().find_map(Staged::cluster);
        cluster.ok_or_else(|| self.old[0].failures(NO_SOURCE))
    }

    /// The newest settings of the old nodes.
    fn settings(&self) -> Result<ClusterSettings, ConfigError> {
        let all = self.members().filter_map(|node| Some(&node.marked.recovery()?.settings));
        all.max().cloned().ok_or_else(|| self.old[0].failures(NO_SOURCE))
    }

    fn sources(&self) -> Result<Vec<OldNodes>, ConfigError> {
        let source = |side: &Side<'_>| {
            OldNodes::of(&side.readings()).ok_or_else(|| side.failures(NO_SOURCE))
        };
        self.old.iter().map(source).collect()
    }

    async fn plan(&self) -> Result<MovePlan, ConfigError> {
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

// These functions retire the old nodes, and give each new node what a rebuild from them would give it.
//
// One witness of each lock is enough, since retired nodes grant and extend nothing. But they still store the values of
// clients that have not noticed the retirement. So recent locks are read again when these rounds have been undone.
//
// Invariant: the peers are read only after their retirement, and checked after the last read.

/// The number of locks in one request.
const PAGE: usize = 500;
/// An acquire reaches its nodes within this time, unless a link fails.
const LONGEST_ROUND: Duration = Duration::from_secs(1);

/// Retires an old group for the new cluster `id`.
async fn retire(side: &mut Side<'_>, id: &str) -> Result<OldNodes, ConfigError> {
    let retired = Stage::Retired(id.to_owned());
    side.change(|_, node| {
        let is_due = matches!(node.stage, Stage::Plain | Stage::Retired(_));
        (is_due && node.cluster().is_some()).then(|| node.text_in(&retired))
    })
    .await;
    side.require_quorum(INTERRUPTED, |node| node.stage == retired)?;
    OldNodes::of(&side.readings()).ok_or_else(|| side.failures(INTERRUPTED))
}

/// Copies the locks of all old groups. Returns their number.
async fn copy(
    survey: &Survey<'_>,
    sources: &[OldNodes],
    claim: u64,
    progress: &(dyn Fn(MoveStep) + Send + Sync),
) -> Result<u64, ConfigError> {
    let (copied, revocations) = (AtomicU64::new(0), Mutex::new(BTreeMap::new()));
    try_join_all(survey.old.iter().zip(sources).map(async |(side, source)| {
        let mut names: Vec<_> = side.names(source, INTERRUPTED).await?.into_iter().collect();
        let clients = source.peers.iter().map(|peer| side.client(*peer)).collect();
        let peers = Peers { clients, nodes: source.nodes, target: None };
        let mut retired_at = side.nodes.iter().flatten().map(|node| node.marked.time).min();
        let clock = side.cluster.clock();
        while !names.is_empty() {
            let (mut recent, mut settled) = (Vec::new(), clock.now());
            let mut rest = &names[..];
            while !rest.is_empty() {
                let witnesses = peers.witness(&rest[..rest.len().min(PAGE)]).await;
                let witnesses = witnesses.map_err(|(peer, fault)| {
                    side.failure(INTERRUPTED, source.peers[peer], &fault)
                })?;
                let (page, others) = rest.split_at(witnesses.len());
                rest = others;
                let mut locks = Vec::new();
                for (name, witness) in page.iter().zip(witnesses) {
                    let Some(lock) = witness.copy() else { continue };
                    if is_revocation(name) {
                        keep_latest(&mut revocations.lock(), name, lock);
                    } else if retired_at.is_some_and(|at| may_be_undone(&lock, at)) {
                        recent.push(name.clone());
                        settled = clock.now() + SETTLE_TIME;
                    } else {
                        locks.push((name, lock));
                    }
                }
                store(&survey.new, claim, &locks).await?;
                let count = count_locks(locks.iter().map(|(name, _)| *name));
                progress(MoveStep::Copied {
                    locks: copied.fetch_add(count, Ordering::Relaxed) + count,
                });
            }
            tokio::time::sleep(settled.saturating_since(clock.now())).await;
            (names, retired_at) = (recent, None);
        }
        Ok::<_, ConfigError>(())
    }))
    .await?;
    let revocations = revocations.into_inner();
    let revocations: Vec<_> = revocations.iter().map(|(name, it)| (name, it.clone())).collect();
    for page in revocations.chunks(PAGE) {
        store(&survey.new, claim, page).await?;
    }
    Ok(copied.into_inner())
}

/// Whether a lock may be the value of an acquire that has failed because its nodes were retired at this time.
fn may_be_undone(lock: &StoredLock, retired_at: WallTime) -> bool {
    let is_recent = |entry: Entry| {
        Blocker::of(entry.since()) == Blocker::Placeholder
            || entry.since() >= retired_at.minus(LONGEST_ROUND).as_micros()
    };
    let shares = lock.shares.iter().flatten().map(|share| share.entry);
    shares.chain(Entry::of_value(&lock.value)).any(is_recent)
}

fn is_revocation(name: &Resource) -> bool {
    name.as_str().starts_with(stored::KEY_PREFIX)
}

/// After an earlier move, all old groups have a revocation, and only the group of its lock has a later one.
fn keep_latest(all: &mut BTreeMap<Resource, StoredLock>, name: &Resource, revocation: StoredLock) {
    let rank = |it: &StoredLock| (Entry::of_value(&it.value).map(Entry::number), it.lease);
    if all.get(name).is_none_or(|known| rank(known) < rank(&revocation)) {
        all.insert(name.clone(), revocation);
    }
}

/// Stores each lock on all nodes of its new group. The key of a revocation does not show its lock, so each group
/// gets it.
async fn store(
    groups: &[Side<'_>],
    claim: u64,
    locks: &[(&Resource, StoredLock)],
) -> Result<(), ConfigError> {
    let mut writes = Vec::new();
    for (group, side) in groups.iter().enumerate() {
        let own = locks
            .iter()
            .filter(|(name, _)| is_revocation(name) || group_of(name, groups.len()) == group);
        let own: Vec<_> = own.map(|(name, lock)| ((*name).clone(), Some(lock.clone()))).collect();
        writes.extend((0..side.nodes.len()).map(|node| (side, node, own.clone())));
    }
    try_join_all(writes.into_iter().map(async |(side, node, own)| {
        let stored = side.client(node).store(claim, own).await;
        let stored = stored.and_then(|is_done| is_done.then_some(()).ok_or_else(changed));
        stored.map_err(|fault| side.failure(INTERRUPTED, node, &fault))
    }))
    .await
    .map(drop)
}

/// The highest token that an old group can have granted, if its peers have kept their data and their clocks.
async fn floor(
    side: &mut Side<'_>,
    source: &OldNodes,
    id: &str,
) -> Result<FencingToken, ConfigError> {
    let highest = source.peers.iter().map(async |peer| {
        let client = side.client(*peer);
        // A server that was replaced may still answer.
        let is_present = client.look_up().await;
        let token = client.highest_token(FencingToken::MAX).await;
        let token = token.and_then(|token| is_present.then_some(token).ok_or_else(changed));
        token.map_err(|fault| side.failure(INTERRUPTED, *peer, &fault))
    });
    let highest = try_join_all(highest).await?;
    // The markers must be read after the tokens, since they bound the tokens that were deleted.
    side.read_again().await;
    let retired = Stage::Retired(id.to_owned());
    side.require_quorum(INTERRUPTED, |node| node.stage == retired)?;
    let last = OldNodes::of(&side.readings()).ok_or_else(|| side.failures(INTERRUPTED))?;
    let mut floor = FencingToken::ZERO;
    for (peer, highest) in source.peers.iter().zip(highest) {
        let is_kept = !source.wait.is_zero() || last.wait.is_zero() && last.peers.contains(peer);
        let node = side.nodes[*peer].as_ref().ok().filter(|_| is_kept);
        let node = node.ok_or_else(|| side.failure(INTERRUPTED, *peer, &changed()))?;
        floor = floor.max(node.floor(highest, source));
    }
    Ok(floor)
}

fn changed() -> Fault {
    Fault::unsent(FaultKind::Unsuitable, CHANGED)
}

/// Running clients change a marker every few seconds.
const MAX_TRIES: usize = 8;
const CHANGED: &str = "it has lost data meanwhile, or another move has changed it";

/// One group of old or new nodes. It reads and replaces their markers, and lists their locks.
struct Side<'a> {
    cluster: &'a Cluster,
    /// The last reading of each node. A node that has failed is not asked again.
    nodes: Vec<Result<Staged, Fault>>,
}

impl<'a> Side<'a> {
    async fn read(cluster: &'a Cluster) -> Self {
        let read = cluster.nodes().iter().map(|node| {
            within(cluster.connect_time, async move { server(&**node).await?.staged().await })
        });
        Self { cluster, nodes: join_all(read).await }
    }

    async fn read_again(&mut self) {
        let all = self.cluster.nodes().iter().zip(&mut self.nodes).filter(|(_, last)| last.is_ok());
        join_all(all.map(async |(node, last)| {
            *last = within(STEP_TIMEOUT, async { server(&**node).await?.staged().await }).await;
        }))
        .await;
    }

    /// Replaces each marker with its `new` text, until that is `None` or the present one.
    async fn change(&mut self, new: impl Fn(usize, &Staged) -> Option<String>) {
        let all = self.cluster.nodes().iter().zip(&mut self.nodes).enumerate();
        join_all(all.map(async |(index, (node, last))| {
            for _ in 0..MAX_TRIES {
                let Ok(seen) = &*last else { return };
                let Some(text) = new(index, seen).filter(|text| *text != seen.text) else { return };
                let replaced = async { server(&**node).await?.replace(seen, &text).await };
                let replaced = within(STEP_TIMEOUT, replaced).await;
                *last = replaced;
            }
        }))
        .await;
    }

    /// The readings of the nodes that have not failed.
    fn readings(&self) -> Vec<Option<&Staged>> {
        self.nodes.iter().map(|node| node.as_ref().ok()).collect()
    }

    /// A client for the server that was read last.
    fn client(&self, node: usize) -> RecoveryClient<'_> {
        let run_id = self.nodes[node].as_ref().ok().map(|staged| &staged.marked.run.id);
        RecoveryClient { run_id, ..self.cluster.maintenance.client(node) }
    }

    /// The names in the indexes of all peers whose keys exist.
    async fn names(
        &self,
        source: &OldNodes,
        need: &'static str,
    ) -> Result<BTreeSet<Resource>, ConfigError> {
        let each = source.peers.iter().map(async |peer| {
            let (mut all, mut cursor) = (Vec::new(), Some(0));
            while let Some(next) = cursor {
                let page = self.client(*peer).scan(next).await;
                let (names, next) = page.map_err(|fault| self.failure(need, *peer, &fault))?;
                all.extend(names);
                cursor = next;
            }
            Ok::<_, ConfigError>(all)
        });
        Ok(try_join_all(each).await?.into_iter().flatten().collect())
    }

    /// Leaves out the nodes for which there is a `problem`.
    fn exclude(&mut self, problem: impl Fn(&Staged) -> Option<String>) {
        for node in &mut self.nodes {
            if let Some(problem) = node.as_ref().ok().and_then(&problem) {
                *node = Err(Fault::unsent(FaultKind::Unsuitable, problem));
            }
        }
    }

    /// Leaves out the nodes that are not as `expected`, and fails if any is left out.
    fn require_all(
        &mut self,
        need: &'static str,
        expected: impl Fn(&Staged) -> bool,
    ) -> Result<(), ConfigError> {
        self.exclude(|node| (!expected(node)).then(|| CHANGED.to_owned()));
        if self.nodes.iter().all(Result::is_ok) { Ok(()) } else { Err(self.failures(need)) }
    }

    /// Leaves out the nodes that are not as `expected`, and fails if no quorum is left.
    fn require_quorum(
        &mut self,
        need: &'static str,
        expected: impl Fn(&Staged) -> bool,
    ) -> Result<(), ConfigError> {
        let all = self.require_all(need, expected);
        if self.nodes.iter().flatten().count() >= majority(self.nodes.len()) { Ok(()) } else { all }
    }

    /// The error with all nodes that are left out.
    fn failures(&self, need: &'static str) -> ConfigError {
        let nodes = self.nodes.iter().enumerate();
        let nodes = nodes.filter_map(|(node, it)| Some(self.named(node, it.as_ref().err()?)));
        ConfigError::UnfitNodes { need, nodes: nodes.collect() }
    }

    /// The error for the fault of one node.
    fn failure(&self, need: &'static str, node: usize, fault: &Fault) -> ConfigError {
        ConfigError::UnfitNodes { need, nodes: vec![self.named(node, fault)] }
    }

    fn named(&self, node: usize, fault: &Fault) -> (NodeId, String) {
        let problem = match fault.kind {
            FaultKind::Unsuitable => fault.detail.to_string(),
            _ => fault.to_string(),
        };
        (self.cluster.nodes()[node].id().clone(), problem)
    }
}

/// The number of names that are not everlock's own.
fn count_locks<'a>(names: impl Iterator<Item = &'a Resource>) -> u64 {
    names.filter(|name| !name.is_reserved()).count() as u64
}

async fn server(node: &dyn Node) -> Result<Server, Fault> {
    let problem = "only nodes on Redis or Valkey servers can take part in a move";
    node.server().await?.ok_or_else(|| Fault::unsent(FaultKind::Unsuitable, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_revocation_stays_in_whichever_order_the_groups_answer() {
        let name = stored::revocation_key(&Resource::new("r").unwrap(), "a");
        let stored = |number, seconds| StoredLock {
            value: (Entry::Pinned { number, since: number }.head() + stored::OWNER).into_bytes(),
            lease: Duration::from_secs(seconds),
            shares: None,
        };
        for order in [[stored(5, 60), stored(9, 20)], [stored(9, 20), stored(5, 60)]] {
            let mut all = BTreeMap::new();
            for revocation in order {
                keep_latest(&mut all, &name, revocation);
            }
            assert_eq!(all[&name], stored(9, 20));
        }
    }
}
