//! The parts behind a [`Redlock`](crate::Redlock). They send and wait, and `protocol/` decides.
//!
//! Each part owns its state, and may use only those below it:
//!
//! | module | type | task |
//! |---|---|---|
//! | `inspect` | functions only | status, lists, revocations and releases by force |
//! | `guard` | `Renewer` | guards, with their renewals and conversions |
//! | `job` | `Jobs` | the runs of scheduled jobs, and their records |
//! | `acquire` | `Acquirer` | the entrance of each request, and requests for several keys |
//! | `hold` | `Extender`, `Releaser` | extensions and releases |
//! | `wait` | `Waiters` | the retries of a request, and the queue of each contended lock |
//! | `attempt` | `AttemptContext` | one attempt to acquire a key |
//! | `heal` | `Healer` | undos, copies and dead values |
//! | `group` | `Group` | the nodes, the token clock and the concurrency limits |
//!
//! `grant` and `spec` have the values that they pass to each other.

pub(crate) mod acquire;
mod attempt;
pub(crate) mod grant;
pub(crate) mod group;
pub(crate) mod guard;
mod heal;
pub(crate) mod hold;
pub(crate) mod inspect;
pub(crate) mod job;
pub(crate) mod spec;
mod wait;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use self::acquire::Acquirer;
use self::attempt::AttemptContext;
use self::group::{Group, PerGroup};
use self::guard::Renewer;
use self::heal::Healer;
use self::hold::{Extender, Releaser, Resolver};
use self::job::Jobs;
use self::wait::Waiters;
use crate::node::Purpose;
use crate::protocol::op::Op;

/// Connects the parts for the public methods. No part knows it.
#[derive(derive_more::Debug)]
#[debug("Redlock({:?})", self.group().nodes)]
pub(crate) struct Client {
    pub(crate) groups: PerGroup<Group>,
    pub(crate) healers: PerGroup<Healer>,
    waiters: PerGroup<Waiters>,
    pub(crate) extender: Extender,
    pub(crate) releaser: Releaser,
    pub(crate) acquirer: Acquirer,
    pub(crate) jobs: Jobs,
    pub(crate) renewer: Arc<Renewer>,
}

impl Client {
    pub(crate) fn new(groups: PerGroup<Group>) -> Arc<Self> {
        let waiters = groups
            .map(|group| Waiters::new(|waiters| AttemptContext::new(Healer::new(group, waiters))));
        let healers = waiters.map(|waiters| Arc::clone(&waiters.context.healer));
        let resolver = Resolver::new(&waiters);
        let (extender, releaser) = (Extender::new(resolver.clone()), Releaser::new(resolver));
        let acquirer = Acquirer::new(waiters.clone(), releaser.clone());
        let jobs = Jobs::new(groups.clone(), acquirer.clone());
        let renewer = Renewer::new(
            Arc::clone(groups.first()),
            acquirer.clone(),
            extender.clone(),
            releaser.clone(),
            jobs.clone(),
        );
        Arc::new(Self { groups, healers, waiters, extender, releaser, acquirer, jobs, renewer })
    }

    /// The first group. It serves for what all groups share: the settings, the clock and the names.
    pub(crate) fn group(&self) -> &Group {
        self.groups.first()
    }

    /// Waits until the nodes that are up have executed all commands, also those of the work in the background.
    pub(crate) async fn drained(&self) {
        let each = self.healers.iter().zip(&*self.waiters).map(async |(healer, waiters)| {
            // Nodes respond in order, so this waits for all earlier commands.
            let barrier = healer.group.broadcast().with_purpose(Purpose::Barrier);
            healer.group.ask_with(barrier, &Op::Ping).await;
            while waiters.is_cancelling() || healer.is_busy() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            healer.cleanup.done().await;
        });
        join_all(each.collect::<Vec<_>>()).await;
    }
}
