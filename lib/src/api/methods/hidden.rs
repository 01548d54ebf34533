//! The methods for the proxy, the packages for Python and Node.js, and the tests. The modules `internal` and `testing` export them.

use std::future::ready;
use std::time::Duration;

use futures_util::future::Either;

use crate::api::Redlock;
use crate::client::acquire::Tentative;
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::guard::Guard;
use crate::client::hold::Released;
use crate::client::inspect::pause::Pause;
use crate::client::inspect::presence::{Presence, presence_of};
use crate::client::inspect::revoke::{Revocation, revoke_names};
use crate::client::job::End;
use crate::client::spec::{AcquireState, Locks, Spec};
use crate::clock::{Moment, WallTime};
use crate::config::QueuePlace;
use crate::error::Error;
use crate::names::{OwnerId, Resource};
use crate::node::redis::DataNode;
use crate::protocol::inspect::survey::Acquisition;
use crate::protocol::job::{AskAgain, RunOutcome, Schedule};
use crate::protocol::step::Step;

impl Redlock {
    /// Acquires what `spec` describes, without a guard. The caller decides afterwards whether it takes the locks.
    pub(crate) fn acquire_tentatively(
        &self,
        locks: Locks,
        spec: Spec,
        state: AcquireState,
    ) -> impl Future<Output = Result<Tentative, Error>> {
        // In an async function, the future of each waiter would keep room for another copy of the request.
        match self.checked(spec) {
            Ok(spec) => Either::Left(self.client.acquirer.enter(locks, spec, state)),
            Err(error) => Either::Right(ready(Err(error))),
        }
    }

    /// Acquires what `spec` describes, with a guard.
    pub(crate) fn acquire_guard(
        &self,
        locks: Locks,
        spec: Spec,
    ) -> impl Future<Output = Result<Guard, Error>> {
        self.acquire_guard_in(locks, spec, None)
    }

    /// Like [`Self::acquire_guard`], but the request waits in the `place` in the queue that an earlier request has
    /// kept.
    pub(crate) fn acquire_guard_in(
        &self,
        locks: Locks,
        spec: Spec,
        place: Option<QueuePlace>,
    ) -> impl Future<Output = Result<Guard, Error>> {
        match self.checked(spec) {
            Ok(spec) => Either::Left(Guard::acquire_in(&self.client.renewer, locks, spec, place)),
            Err(error) => Either::Right(ready(Err(error))),
        }
    }

    /// Begins the run of a job under a lock that has no guard. After an error, the caller must drop the lock.
    pub(crate) async fn begin_run(
        &self,
        lock: &Tentative,
        job: Schedule,
        is_standby: bool,
        lease: Duration,
    ) -> Result<(), Error> {
        Box::pin(self.client.jobs.begin(lock.grant(), job, is_standby, lease)).await
    }

    /// Whether a caller that was refused a job should ask again.
    pub(crate) async fn ask_again(
        &self,
        name: &Resource,
        job: Schedule,
        is_standby: bool,
    ) -> Result<Option<AskAgain>, Error> {
        Box::pin(self.client.jobs.after_refusal(name, job, is_standby)).await
    }

    /// Ends a run that has no guard. Its release must follow, with [`Schedule::min_hold_after`]. If the lock gets its minimum
    /// hold only now, that is tried `within` this time, and the result says whether it has it.
    pub(crate) async fn end_run(
        &self,
        (name, owner): (&Resource, &OwnerId),
        job: Schedule,
        outcome: RunOutcome,
        within: Duration,
    ) -> Result<bool, Error> {
        let lock = &self.client.group().namespace.key(name)?;
        Box::pin(self.client.jobs.end(End { lock, owner, job, outcome, grant: None }, within)).await
    }

    /// Releases a lock whose grant the caller will never see. It does not stay for its minimum hold.
    pub(crate) fn release_in_background(&self, grant: &Grant) {
        self.client.releaser.release_in_background(grant);
    }

    pub(super) fn checked(&self, spec: Spec) -> Result<Box<Spec>, Error> {
        spec.checked(self.client.group().max_lease())
    }

    /// Releases a lock [after](LockRef::after) a step. If a minority of nodes has kept later values, it also returns the
    /// step that ends these. This is for the proxy.
    pub(crate) async fn release_step(
        &self,
        held: LockRef,
    ) -> Result<(Released, Option<Step>), Error> {
        self.client
            .releaser
            .release_with_age(held, None)
            .await
            .map(|ended| (ended.released(), ended.rest))
    }

    /// Like [`Redlock::revoke`], and revokes the same owners under a second name, too. This is for the proxy.
    pub(crate) async fn revoke_linked(
        &self,
        name: &Resource,
        second: Option<&Resource>,
        acquisition: Option<Acquisition>,
    ) -> Result<Revocation, Error> {
        revoke_names(&self.client.groups, &self.client.releaser, name, second, acquisition).await
    }

    /// Looks for a lock until a node shows it, or all have answered. Unless it `is_thorough`, a quorum is enough. This is
    /// for the proxy.
    pub(crate) async fn presence(&self, held: &LockRef, is_thorough: bool) -> Presence {
        presence_of(&self.client.groups, held, is_thorough).await
    }

    /// The pause, if there is one. This is for the proxy.
    pub(crate) async fn current_pause(&self) -> Option<Pause> {
        let groups: Vec<_> = self.client.groups.iter().map(|group| &group.nodes[..]).collect();
        Pause::of_groups(&groups).await
    }

    /// Deletes, in the background, what earlier processes have left of the locks whose keys begin with `prefix`.
    pub(crate) fn sweep_leftovers(&self, prefix: &str) {
        self.client.healers.iter().for_each(|healer| healer.sweep(prefix));
    }

    /// Whether holders can reclaim their locks while the node waits.
    pub(crate) fn has_reclaims(&self) -> bool {
        self.client.group().maintenance.has_reclaims()
    }

    /// The default lease of a lock that renews itself. The proxy tells it to its clients.
    pub(crate) fn default_lease(&self) -> Duration {
        self.client.group().default_lease()
    }

    /// The number of attempts that wait for their turn on the nodes. This is for the proxy.
    pub(crate) fn queued_attempts(&self) -> usize {
        self.client.groups.iter().map(|group| group.concurrency.attempts.waiting()).sum()
    }

    /// The lowest `maxmemory` of the nodes in bytes, if any has one. This is for the proxy.
    pub(crate) fn max_memory(&self) -> Option<u64> {
        let nodes = self.client.groups.iter().flat_map(|group| group.nodes.iter());
        nodes.filter_map(|node| node.max_memory()).min()
    }

    /// The nodes that the proxy keeps its own data on.
    pub(crate) fn data_nodes(&self) -> Vec<DataNode> {
        self.client.group().nodes.iter().filter_map(|node| node.data()).collect()
    }

    /// The present moment on this client's clock, for the proxy.
    pub(crate) fn now(&self) -> Moment {
        self.client.group().now()
    }

    /// The time of day on this client's clock, for the proxy.
    pub(crate) fn wall_time(&self) -> WallTime {
        self.client.group().env.clock.wall()
    }

    /// Makes the next round due, as a connection does that finds a guarded or a new server.
    #[cfg(feature = "test-util")]
    pub(crate) fn check_nodes_soon(&self) {
        self.client.groups.iter().for_each(|group| group.env.maintenance_due.notify_one());
    }
}
