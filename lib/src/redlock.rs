//! The client: each operation sends a command to all nodes, and a quorum of responses decides.

mod acquire;
mod api;
mod attempt;
mod background;
mod builder;
mod client;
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

pub(crate) use self::client::Client;

use self::background::alarms::Alarms;
use self::background::cleanup::Cleanup;
use self::background::copies::Copies;
use self::background::leftovers::Leftovers;
use self::background::missed::Searches;
use self::background::overdue::Overdue;
use self::gate::Gate;
use self::holding::guard::owners::Owners;
use self::quorum::first_quorum::FirstQuorum;
use self::shared::freed_permits::FreedPermits;
use self::shared::pace::Pace;
use crate::clock::{Moment, WallTime};
use crate::cluster::{Maintenance, within};
use crate::config::Namespace;
use crate::environment::Environment;
use crate::node::{Node, Purpose};
use crate::protocol::members::marker::{Cause, MarkerCommand};
use crate::protocol::members::settings::LONGEST_MAX_LEASE;
use crate::protocol::names::NodeId;
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::token::TokenClock;
use crate::protocol::vote::{Fault, FaultKind, Reply, Vote, majority};
use crate::protocol::wait::outage_retry::Rests;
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
#[debug("Redlock({:?})", client.inner.nodes)]
pub struct Redlock {
    pub(crate) client: Client,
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
    searches: Searches,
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
