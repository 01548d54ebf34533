//! Moves a deployment to other nodes: prepares them, retires the old ones, copies the locks, records the decision
//! on the old nodes, and activates the new ones.
//!
//! `protocol/members/moving.rs` has the markers, and `testing/model/src/moving.rs` checks the order of the steps.
//!
//! Invariant: a move may be dropped at any await point. The next one continues it, or copies all locks again.

mod checks;
mod copying;
mod side;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};

use self::checks::Survey;
use self::side::Side;
use super::{Cluster, InitOptions, Overview};
use crate::entropy::uuid_v7;
use crate::error::ConfigError;
use crate::protocol::members::marker::ClusterInfo;
use crate::protocol::members::moving::{Continuation, LAST_RELEASES, Stage, Staged, lacks_quorum};
use crate::protocol::members::settings::ClusterSettings;
use crate::protocol::token::FencingToken;

const NOT_PREPARED: &str = "the old nodes are unchanged, since the new ones can't be prepared";
const INTERRUPTED: &str =
    "the move is not finished, and no locks are granted until it is: repeat it";
const NOT_ACTIVE: &str = "the locks have moved, but not all new nodes are active: repeat the move";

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

    /// Whether to move a single node with reclaims although it waits after a loss of data. The new nodes get the rest of
    /// the wait, and extend no lock meanwhile. By default, such a move is refused.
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
        let sources = try_join_all(survey.old.iter_mut().map(|side| copying::retire(side, id)));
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
        let locks = copying::copy(survey, &sources, claim, &*self.progress).await?;
        also.await?;
        let floors = survey.old.iter_mut().zip(&sources);
        let floors = floors.map(|(side, source)| copying::floor(side, source, id));
        let floor = try_join_all(floors).await?.into_iter().max().unwrap_or_default();
        let wait = sources.iter().map(|source| source.wait).max().unwrap_or_default();
        try_join_all(survey.new.iter_mut().map(|side| complete(side, stage, floor, wait))).await?;
        Ok(locks)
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
