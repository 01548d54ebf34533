//! The client: each operation sends a command to all nodes, and a quorum of responses decides.

mod acquire;
mod attempt;
mod background;
mod builder;
mod compat;
mod format;
mod gate;
mod grant;
mod holding;
mod look_ups;
mod operator;
mod quorum;
mod request;
mod runtime;
mod shared;
pub(crate) mod spec;
mod waiting;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;

pub use self::attempt::tentative::Tentative;
pub use self::grant::lock_ref::LockRef;
pub use self::holding::extend::Extension;
pub use self::holding::guard::{Guard, Held, UpgradeError};
pub use self::holding::release::Released;
pub use self::holding::with_lock::Outcome;
pub use self::operator::force::Occupants;
pub use self::operator::list::{ListedLock, LockPage};
pub use self::operator::pause::Pause;
pub use self::operator::presence::Presence;
pub use self::operator::revoke::Revocation;
pub use self::operator::status::{Holder, LockStatus};
pub use self::operator::survey::{Leftover, ListedHolder};
pub use builder::RedlockBuilder;
pub use grant::Grant;

use self::background::alarms::Alarms;
use self::background::cleanup::Cleanup;
use self::background::copies::Copies;
use self::background::leftovers::Leftovers;
use self::background::overdue::Overdue;
use self::gate::Gate;
use self::holding::guard::owners::Owners;
use self::quorum::first_quorum::FirstQuorum;
use self::shared::freed_permits::FreedPermits;
use self::shared::pace::Pace;
use crate::clock::{Clock, Moment, WallTime};
use crate::cluster::{Admissions, Cluster, Maintenance, NodeStatus, within};
use crate::config::Namespace;
use crate::core::members::groups::group_of;
use crate::core::members::init::{PrefixMistake, unprotected};
use crate::core::members::marker::{Cause, MarkerCommand};
use crate::core::members::settings::LONGEST_MAX_LEASE;
use crate::core::names::{InvalidName, NodeId, Resource};
use crate::core::op::Op;
use crate::core::quorum::replies::Replies;
use crate::core::token::TokenClock;
use crate::core::vote::{Fault, FaultKind, Reply, Vote, majority};
use crate::core::waiting::outage_retry::Rests;
use crate::entropy::Entropy;
use crate::environment::Environment;
use crate::error::Error;
use crate::node::redis::DataNode;
use crate::node::{Node, Purpose};
use quorum::Driver;
use waiting::Waiting;

/// A client for locks on a quorum of independent Redis nodes.
///
/// To lock something, get a handle from [`mutex`](Self::mutex), [`rw_lock`](Self::rw_lock) or
/// [`semaphore`](Self::semaphore). The methods that take [`AcquireOptions`](crate::AcquireOptions) are low-level.
///
/// Clones are cheap and share all state. The future of any operation may be dropped at any await point. A
/// dropped acquire is undone in the background. A release or an extension that was sent still takes effect.
#[derive(Clone, derive_more::Debug)]
#[debug("Redlock({:?})", inner.nodes)]
pub struct Redlock {
    /// The first group. It serves for what all groups share: the settings, the clock and the names.
    inner: Arc<Inner>,
    groups: Arc<[Arc<Inner>]>,
}

/// One group of nodes, and the client's state for the locks that it has.
pub(crate) struct Inner {
    environment: Arc<Environment>,
    nodes: Vec<Arc<dyn Node>>,
    namespace: Arc<Namespace>,
    tokens: Arc<Mutex<TokenClock>>,
    maintenance: Arc<Maintenance>,
    cleanup: Cleanup,
    copies: Copies,
    leftovers: Leftovers,
    overdue: Overdue,
    alarms: Alarms,
    owners: Owners,
    waiting: Waiting,
    first_quorum: FirstQuorum,
    freed_permits: FreedPermits,
    pace: Pace,
    rests: Mutex<Rests>,
    /// Bounds the attempts to acquire locks.
    attempts: Arc<Gate>,
    /// Bounds the renewals of tickets and reservations. They would expire in the line of the attempts.
    reminders: Arc<Gate>,
    /// Bound the extensions and the releases of callers without a grant, who can name any number of locks.
    extensions: Arc<Gate>,
    releases: Arc<Gate>,
    /// Bounds the releases of grants, which must not wait behind those.
    grant_releases: Arc<Gate>,
    /// Whether a reply has shown an upgrade that the maintenance may not know yet.
    has_seen_format_3: AtomicBool,
}

impl Deref for Inner {
    type Target = Environment;

    fn deref(&self) -> &Environment {
        &self.environment
    }
}

/// Whether each node responds and may vote.
#[derive(Clone, Debug)]
pub struct Readiness {
    /// The response of each node, in the order of the configuration.
    pub nodes: Vec<(NodeId, Vote)>,
    /// Why nodes are guarded, for the nodes that reported a cause.
    pub guards: Vec<(NodeId, Cause)>,
    /// Whether too many clocks jumped. No lock can be acquired until ten seconds and the cluster's maximum lease
    /// have passed.
    pub clocks_disagree: bool,
    /// The size of a quorum.
    pub quorum: usize,
}

impl Readiness {
    /// Whether locks can be acquired: a quorum of nodes votes, and their clocks agree.
    pub fn is_ready(&self) -> bool {
        !self.clocks_disagree && self.votes() >= self.quorum
    }

    fn votes(&self) -> usize {
        self.nodes.iter().filter(|(_, vote)| *vote == Vote::Pong).count()
    }
}

impl Redlock {
    /// Starts the configuration of a client.
    pub fn builder() -> RedlockBuilder {
        RedlockBuilder::default()
    }

    /// The group of nodes that has the lock with this key.
    fn group(&self, key: &Resource) -> &Arc<Inner> {
        &self.groups[group_of(key, self.groups.len())]
    }

    /// The nodes that the proxy keeps its own data on. This is not part of the stable interface.
    #[doc(hidden)]
    pub fn data_nodes(&self) -> Vec<DataNode> {
        self.inner.nodes.iter().filter_map(|node| node.data()).collect()
    }

    /// The present moment on this client's clock, for the proxy.
    #[doc(hidden)]
    pub fn now(&self) -> Moment {
        self.clock().now()
    }

    /// The time of day on this client's clock, for the proxy.
    #[doc(hidden)]
    pub fn wall_time(&self) -> WallTime {
        self.clock().wall()
    }

    pub(crate) fn clock(&self) -> &Arc<dyn Clock> {
        &self.inner.clock
    }

    pub(crate) fn entropy(&self) -> &Arc<dyn Entropy> {
        &self.inner.entropy
    }

    /// The longest lease that this client accepts, also while it does not know the cluster's.
    pub(crate) fn lease_limit(&self) -> Duration {
        self.inner.max_lease()
    }

    /// Checks the name of a lock.
    pub(crate) fn check_name(&self, name: &Resource) -> Result<(), InvalidName> {
        self.inner.namespace.key(name).map(drop)
    }

    /// The number of configured nodes; in a Redis Cluster, the number of nodes in each group.
    pub fn node_count(&self) -> usize {
        self.inner.nodes.len()
    }

    /// Problems of the configuration that don't prevent a quorum: nodes that can't be used, an even number
    /// of nodes, a recovery wait of zero, a URL with too few Sentinels, a parameter inside a URL's prefix,
    /// a setting that has no effect in a Redis Cluster, and the use of a name that has the
    /// [prefix](RedlockBuilder::global_prefix) already. The last one is also written to standard error, once.
    pub fn warnings(&self) -> Vec<String> {
        let nodes = self.node_count();
        let even = nodes.is_multiple_of(2).then(|| {
            format!(
                "{nodes} nodes tolerate no more failures than {} nodes: use an odd number",
                nodes - 1
            )
        });
        let unfit = self.groups.iter().flat_map(|group| Admissions::last(&group.nodes).unusable());
        let unfit = unfit.map(|(node, problem)| format!("node {node} is not used: {problem}"));
        let (own, of_nodes) = (&self.inner.settings, self.inner.maintenance.settings());
        let wait =
            of_nodes.as_ref().map(|it| it.recovery_wait).or(self.inner.maintenance.max_lease());
        let sentinels = wait.and_then(|wait| self.inner.nodes[0].data()?.sentinel_warning(wait));
        let no_wait = of_nodes.and_then(|settings| unprotected(&settings, own.init));
        let prefix = own.prefix_mistake.map(PrefixMistake::warning);
        let ignored = own.ignored.map(str::to_owned);
        let others = [no_wait, sentinels, prefix, ignored, self.inner.namespace.warning()];
        even.into_iter().chain(unfit).chain(others.into_iter().flatten()).collect()
    }

    /// The longest lease that a request may have: the maximum of the cluster, or the lower one of this
    /// client. `None` until a quorum of nodes has reported the cluster's.
    pub fn max_lease(&self) -> Option<Duration> {
        self.inner.maintenance.max_lease()?;
        Some(self.inner.max_lease())
    }

    /// Asks each node whether it may vote, and guarded nodes for the cause. The node timeout applies to each
    /// response. In a Redis Cluster, this is the group that has the fewest votes.
    pub async fn readiness(&self) -> Readiness {
        let mut groups = self.group_readiness().await;
        groups.sort_by_key(|group| (group.is_ready(), group.votes()));
        groups.swap_remove(0)
    }

    /// The [readiness](Self::readiness) of each group of nodes. A Redis Cluster has several, and each has a part of
    /// the locks. All other deployments have one.
    pub async fn group_readiness(&self) -> Vec<Readiness> {
        join_all(self.groups.iter().map(|group| group.readiness())).await
    }

    /// The server, the clock and the marker of each node, for operators. `time` is the timeout of each
    /// response. This asks more of the nodes than [`Redlock::readiness`].
    pub async fn node_status(&self, time: Duration) -> Vec<NodeStatus> {
        let all = self.groups.iter().map(async |group| {
            let (clock, entropy) = (Arc::clone(self.clock()), Arc::clone(self.entropy()));
            Cluster::of(group.nodes.clone(), clock, entropy).status_within(time).await
        });
        join_all(all).await.concat()
    }

    /// The part of this lease that is reserved for clock drift. The validity is shorter by that much.
    pub fn drift_of(&self, lease: Duration) -> Duration {
        self.inner.settings.drift.of(lease)
    }

    /// Asks each node for the holder of the lock. Changes nothing.
    ///
    /// Fails only for an invalid name. A node that does not respond has the vote [`Vote::Failed`].
    pub async fn inspect<R>(&self, resource: R) -> Result<Vec<(NodeId, Vote)>, Error>
    where
        R: TryInto<Resource, Error: Into<Error>>,
    {
        let name = resource.try_into().map_err(Into::into)?;
        let resource = self.inner.namespace.key(&name)?;
        let group = self.group(&resource);
        let replies = group.ask(&Op::Inspect { lock: resource }).await;
        let votes = replies.into_iter().map(|reply| reply.vote);
        let nodes = group.nodes.iter().map(|node| node.id().clone());
        Ok(nodes.zip(votes).collect())
    }

    /// The number of clean-up commands without a response: undos, and releases that are repeated.
    ///
    /// Each is sent again until its node responds. It is given up after the lock must have expired.
    pub fn pending_cleanups(&self) -> usize {
        self.groups.iter().map(|group| group.cleanup.pending()).sum()
    }

    /// The number of attempts that wait for their turn on the nodes. This is for the proxy, and not part of the stable
    /// interface.
    #[doc(hidden)]
    pub fn queued_attempts(&self) -> usize {
        self.groups.iter().map(|group| group.attempts.waiting()).sum()
    }

    /// Waits until the nodes have executed all commands of this client, for `within` at most. That includes
    /// locks and releases on nodes beyond the quorum, and clean-up in the background. Call it before the process exits.
    ///
    /// It does not wait for nodes that are down. Returns whether no clean-up is pending on any node.
    pub async fn drained(&self, within: Duration) -> bool {
        let all = join_all(self.groups.iter().map(|group| group.drained()));
        let _ = tokio::time::timeout(within, all).await;
        self.pending_cleanups() == 0
    }

    /// Finishes the rebuild of nodes that have lost data, for `within` at most. It returns at once if this client
    /// knows no such node. Programs that run only briefly should call it before they exit: if no client finishes a
    /// rebuild, the restart of a second node stops all locks.
    pub async fn finish_rebuilds(&self, within: Duration) {
        let all = join_all(self.groups.iter().map(|group| group.maintenance.finish_rebuilds()));
        let _ = tokio::time::timeout(within, all).await;
    }
}

impl Inner {
    fn quorum(&self) -> usize {
        majority(self.nodes.len())
    }

    async fn readiness(&self) -> Readiness {
        let replies = self.ask(&Op::Ping).await;
        let nodes = self.nodes.iter().zip(replies);
        let nodes: Vec<_> = nodes.map(|(node, reply)| (node.id().clone(), reply.vote)).collect();
        Readiness {
            guards: self.guards(&nodes).await,
            nodes,
            clocks_disagree: self.maintenance.clocks_disagree(),
            quorum: self.quorum(),
        }
    }

    async fn drained(&self) {
        // Nodes respond in order, so this waits for all earlier commands.
        self.ask_with(self.driver().with_purpose(Purpose::Barrier), &Op::Ping).await;
        while self.waiting.is_cancelling() || self.copies.is_busy() || self.leftovers.is_busy() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        self.cleanup.done().await;
    }

    /// Asks the guarded nodes for the cause.
    async fn guards(&self, nodes: &[(NodeId, Vote)]) -> Vec<(NodeId, Cause)> {
        let time = self.settings.node_timeout;
        let asked = self.nodes.iter().zip(nodes);
        let guarded = asked.filter(|(_, (_, vote))| matches!(vote, Vote::Guarded { .. }));
        let all = guarded.map(|(node, (id, _))| async move {
            let state = within(time, node.mark(MarkerCommand::Read)).await.ok()?;
            Some((id.clone(), state.marker?.cause?))
        });
        let causes = join_all(all).await;
        causes.into_iter().flatten().collect()
    }

    /// The longest lease that any client of the cluster may have.
    fn cluster_max_lease(&self) -> Duration {
        self.maintenance.max_lease().unwrap_or(LONGEST_MAX_LEASE)
    }

    fn max_lease(&self) -> Duration {
        let cluster = self.cluster_max_lease();
        self.settings.max_lease.map_or(cluster, |own| own.min(cluster))
    }

    /// The next sequence number of the token clock, for a round, a release or an extension.
    fn number(&self) -> u64 {
        self.tokens.lock().number(self.clock.now())
    }

    /// The time since a lock was acquired with this sequence number.
    fn age(&self, acquired_at: u64) -> Duration {
        Duration::from_micros(self.number().saturating_sub(acquired_at))
    }

    /// Aligns the token clock with the replies to a command that was sent at `started`.
    fn align(&self, started: Moment, median: WallTime) {
        let (mut tokens, now) = (self.tokens.lock(), self.clock.now());
        tokens.align_after(now.saturating_since(started), now, median);
    }

    /// Sends a command to all nodes and waits for their responses, up to the node timeout. Nodes that this client
    /// has never connected to fail at once.
    async fn ask(&self, op: &Op) -> Vec<Reply> {
        self.ask_with(self.driver(), op).await
    }

    async fn ask_with(&self, driver: Driver, op: &Op) -> Vec<Reply> {
        for (number, node) in self.nodes.iter().enumerate() {
            if node.admission().is_some() {
                driver.send_to(&**node, number, op.clone());
            } else {
                let fault = Fault::unsent(FaultKind::Unreachable, "not connected yet");
                driver.sender(number).fail(fault);
            }
        }
        driver.all(&*self.clock, self.nodes.len()).await
    }

    /// Sends an operation to all nodes, and waits until a quorum has given this vote, or all have replied.
    async fn ask_for(&self, op: &Op, wanted: &Vote) -> Replies {
        let (mut replies, mut driver) =
            (Replies::new(self.nodes.len(), self.clock.now()), self.driver());
        driver.send(&self.nodes, op);
        let verdict = |replies: &Replies| {
            let count = replies.votes().filter(|vote| *vote == Some(wanted)).count();
            (count >= self.quorum() || replies.pending() == 0).then_some(())
        };
        driver.outcome(&*self.clock, &mut replies, verdict).await;
        replies
    }

    /// A driver for a command that is sent now, and whose late replies don't matter.
    fn driver(&self) -> Driver {
        Driver::new(self.clock.now() + self.settings.node_timeout)
    }

    fn remaining(&self, until: Moment) -> Duration {
        until.saturating_since(self.clock.now())
    }
}
