//! Describes the pause for operators, and reads the locks that nodes have while they wait.
//!
//! Invariant: no decision about a lock uses this. A node that waits may lack held locks, and have released ones.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::list::{ListedLock, LockPage};
use super::status::{ListedHolder, SETTLE};
use crate::cluster::Cluster;
use crate::names::Resource;
use crate::node::{Node, RecoveryClient};
use crate::protocol::locks::inspect::{Seen, limit, owners, permits_taken};
use crate::protocol::members::marker::change::Change;
use crate::protocol::members::marker::pause_record::Outcome;
use crate::protocol::members::marker::{Cause, Marked, NotVoting};
use crate::protocol::vote::{Fault, majority};

/// The time for each answer of a node.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time in which a quorum of nodes answers, but waits before it votes. This is for the proxy.
#[derive(Debug)]
#[non_exhaustive]
pub struct Pause {
    /// The time until a quorum votes, in each group that is paused.
    pub left: Duration,
    /// Why the node waits that completes this quorum.
    pub cause: Option<Cause>,
    /// Whether the node has a format in which holders reclaim their locks.
    pub has_reclaims: bool,
    /// Whether this client or the node refuses reclaims, since an old primary may still grant locks.
    pub forbids_reclaims: bool,
    /// The number of all groups of nodes.
    pub all_groups: usize,
    /// For each group that is paused, the nodes that have answered.
    groups: Vec<Vec<Arc<dyn Node>>>,
}

impl Pause {
    /// The pause of a cluster whose nodes were checked, if there is one.
    pub async fn of(cluster: &Cluster) -> Option<Self> {
        let groups = cluster.groups().await.ok()?;
        let groups: Vec<_> = groups.iter().map(Cluster::nodes).collect();
        Self::of_groups(&groups).await
    }

    pub(crate) async fn of_groups(all: &[&[Arc<dyn Node>]]) -> Option<Self> {
        let each = join_all((0..all.len()).map(|group| Self::of_group(all[group]))).await;
        let groups = each.iter().flatten().flat_map(|pause| pause.groups.clone()).collect();
        let longest = each.into_iter().flatten().max_by_key(|pause| pause.left)?;
        Some(Self { all_groups: all.len(), groups, ..longest })
    }

    async fn of_group(nodes: &[Arc<dyn Node>]) -> Option<Self> {
        let waits = join_all((0..nodes.len()).map(|node| wait(&*nodes[node]))).await;
        let mut waits: Vec<_> =
            waits.into_iter().zip(nodes).filter_map(|(wait, node)| Some((wait?, node))).collect();
        waits.sort_by_key(|((left, _), _)| *left);
        let ((left, marked), node) = waits.get(majority(nodes.len()) - 1)?;
        let stored = marked.stored.as_ref().filter(|_| !left.is_zero())?;
        // A new client makes no reclaims itself, but the clients that have seen a harmless loss do.
        let is_harmless = marked.pause().is_some_and(|it| it.outcome == Outcome::NoDoubt)
            && marked.recovery().is_some_and(|it| it.promotion.is_none());
        Some(Self {
            left: *left,
            cause: stored.marker.cause,
            has_reclaims: stored.has_reclaims(),
            forbids_reclaims: node.forbids_reclaims() && !is_harmless
                || stored.has_closed_reclaims(marked.time),
            all_groups: 1,
            groups: vec![waits.iter().map(|(_, node)| Arc::clone(node)).collect()],
        })
    }

    /// The number of groups that are paused.
    pub const fn paused_groups(&self) -> usize {
        self.groups.len()
    }

    /// Passes on the locks that any node of these groups has, page by page: those that holders have reclaimed, and
    /// those that it has kept. Their names are the whole keys, which begin with `start`.
    pub async fn locks(&self, start: &str, mut each: impl FnMut(LockPage)) -> Result<(), Fault> {
        for nodes in &self.groups {
            for (index, node) in nodes.iter().enumerate() {
                let mut cursor = Some(0);
                while let Some(place) = cursor {
                    let (mut keys, next) = reader(&**node).find(start, place).await?;
                    cursor = next;
                    keys.retain(|key| !key.is_reserved());
                    for earlier in &nodes[..index] {
                        if !keys.is_empty() {
                            keys = reader(&**earlier).lacking(&keys.into()).await?;
                        }
                    }
                    if !keys.is_empty() {
                        let locks = lasting(&**node, keys.into()).await?;
                        each(LockPage { locks, cursor: None });
                    }
                }
            }
        }
        Ok(())
    }
}

fn reader(node: &dyn Node) -> RecoveryClient<'_> {
    RecoveryClient { node, timeout: TIMEOUT, run_id: None }
}

/// The time until a node votes, and its marker. `None` if that time is not known.
async fn wait(node: &dyn Node) -> Option<(Duration, Marked)> {
    if !node.serves() {
        return None;
    }
    let marked = reader(node).mark(Change::READ).await.ok()?;
    match marked.not_voting() {
        None => Some((Duration::ZERO, marked)),
        Some(NotVoting::Guarded(left)) => Some((left, marked)),
        Some(_) => None,
    }
}

/// Reads locks twice, since a node that waits stores each attempt until that is undone.
async fn lasting(node: &dyn Node, keys: Arc<[Resource]>) -> Result<Vec<ListedLock>, Fault> {
    let first = reader(node).survey(&keys).await?;
    tokio::time::sleep(SETTLE).await;
    let second = reader(node).survey(&keys).await?;
    let now = reader(node).mark(Change::READ).await?.time.as_micros();
    let listed = |(key, (first, second)): (&Resource, (&Seen, &Seen))| {
        let earlier: HashSet<_> =
            first.holders.iter().map(|it| (&*it.owner, it.acquired_at())).collect();
        let mut owners = owners(&[second], 1);
        owners.retain(|owner| earlier.contains(&(owner.id, owner.acquired_at())));
        Some(ListedLock {
            name: key.clone(),
            kind: owners.first()?.copies[0].kind,
            holders: owners.iter().map(|owner| ListedHolder::of(owner, now)).collect(),
            waiters: second.waiters,
            leftovers: Vec::new(),
            limit: limit(&owners),
            permits_taken: permits_taken(&owners),
            last_run: None,
        })
    };
    Ok(keys.iter().zip(first.iter().zip(&second)).filter_map(listed).collect())
}
