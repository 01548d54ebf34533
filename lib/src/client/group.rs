//! One group of nodes, a quorum of which has each of its locks. A Redis Cluster has several groups, and each other
//! deployment has one.
//!
//! This is the lowest part of the client. It sends commands and collects replies, and keeps no state about any lock.

pub(crate) mod broadcast;
pub(crate) mod concurrency;
pub(crate) mod driver;
mod leases;
mod look_ups;
mod maintenance;
mod per_group;
mod readiness;
mod reading;
mod repeat;
mod time;

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use self::broadcast::Broadcast;
use self::concurrency::ConcurrencyLimits;
pub(crate) use self::per_group::PerGroup;
pub use self::readiness::Readiness;
use crate::clock::Moment;
use crate::cluster::Maintenance;
use crate::config::{MIN_LEASE, Namespace};
use crate::environment::Environment;
use crate::error::{ConfigError, Error};
use crate::node::Node;
use crate::protocol::members::recovery::Markers;
use crate::protocol::op::Op;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::token::TokenClock;
use crate::protocol::vote::{Fault, FaultKind, Reply, Report, Vote, majority};

/// The nodes of one quorum, with the clock that numbers the commands for them.
pub(crate) struct Group {
    /// The settings, the clock and the observer, which all groups of a client share. It does not keep the nodes alive.
    pub(crate) env: Arc<Environment>,
    pub(crate) nodes: Vec<Arc<dyn Node>>,
    pub(crate) namespace: Arc<Namespace>,
    pub(crate) tokens: Arc<Mutex<TokenClock>>,
    pub(crate) maintenance: Arc<Maintenance>,
    pub(crate) concurrency: ConcurrencyLimits,
}

impl Group {
    /// Takes a first look at the nodes, and begins to look after them. Fails if the client's maximum lease is above
    /// theirs.
    pub(crate) async fn start(
        env: Arc<Environment>,
        nodes: Vec<Arc<dyn Node>>,
        tokens: Arc<Mutex<TokenClock>>,
        maintenance: Maintenance,
        namespace: Arc<Namespace>,
    ) -> Result<Arc<Self>, ConfigError> {
        let (concurrency, maintenance) = (ConcurrencyLimits::new(&env), Arc::new(maintenance));
        let group = Arc::new(Self { env, nodes, namespace, tokens, maintenance, concurrency });
        let markers = Box::pin(group.first_round()).await;
        let max_lease = group.env.settings.max_lease.unwrap_or(MIN_LEASE);
        ConfigError::check("maximum lease", max_lease, MIN_LEASE..=group.cluster_max_lease())?;
        if Markers(&markers).is_recovering() {
            group.env.maintenance_due.notify_one();
        }
        let weak = Arc::downgrade(&group);
        group.env.background.spawn(move || maintenance::run(Weak::clone(&weak)));
        Ok(group)
    }

    pub(crate) fn quorum(&self) -> usize {
        majority(self.nodes.len())
    }

    pub(crate) fn now(&self) -> Moment {
        self.env.clock.now()
    }

    pub(crate) fn remaining(&self, until: Moment) -> Duration {
        until.saturating_since(self.now())
    }

    /// A broadcast that begins now, and whose late replies don't matter.
    pub(crate) fn broadcast(&self) -> Broadcast {
        Broadcast::new(self.now() + self.env.settings.node_timeout)
    }

    /// Sends a command to all nodes and waits for their responses, up to the node timeout. Nodes that this client
    /// has never connected to fail at once.
    pub(crate) async fn ask(&self, op: &Op) -> Vec<Reply> {
        self.ask_with(self.broadcast(), op).await
    }

    pub(crate) async fn ask_with(&self, broadcast: Broadcast, op: &Op) -> Vec<Reply> {
        self.send_to_known(&broadcast, op);
        broadcast.all(&*self.env.clock, self.nodes.len()).await
    }

    fn send_to_known(&self, broadcast: &Broadcast, op: &Op) {
        for (number, node) in self.nodes.iter().enumerate() {
            if node.admission().is_some() {
                broadcast.send_to(&**node, number, op.clone());
            } else {
                let fault = Fault::unsent(FaultKind::Unreachable, "not connected yet");
                broadcast.sender(number).fail(fault);
            }
        }
    }

    /// Sends a command to all nodes, and waits until their replies give a `verdict`. After the node timeout, the missing
    /// ones count as failures.
    pub(crate) async fn ask_until<T>(
        &self,
        op: &Op,
        verdict: impl Fn(&Replies) -> Option<T>,
    ) -> (Option<T>, Replies) {
        let (mut replies, mut broadcast) =
            (Replies::new(self.nodes.len(), self.now()), self.broadcast());
        broadcast.send(&self.nodes, op);
        (broadcast.outcome(&*self.env.clock, &mut replies, verdict).await, replies)
    }

    /// Sends a command to all nodes, and waits until their replies are `enough`, or until all have replied.
    pub(crate) async fn ask_for(&self, op: &Op, enough: impl Fn(&Replies) -> bool) -> Replies {
        self.ask_until(op, |replies| (replies.pending() == 0 || enough(replies)).then_some(()))
            .await
            .1
    }

    /// The vote of each node, for error messages and logs.
    pub(crate) fn report<'a>(&self, votes: impl IntoIterator<Item = Option<&'a Vote>>) -> Report {
        broadcast::report(&self.nodes, votes)
    }

    /// The error for a request that has got these votes, and no quorum.
    pub(crate) fn unavailable<'a>(
        &self,
        votes: impl IntoIterator<Item = Option<&'a Vote>>,
    ) -> Error {
        Error::unavailable(self.report(votes))
    }
}
