//! Runs the [state machine](crate::protocol::hold::machine) of an extension or a release on the nodes.
//!
//! Invariant: the machine is not locked while a command is sent, since a node may reply within that call.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::Keeper;
use crate::client::grant::lock_ref::LockRef;
use crate::client::group::broadcast::Broadcast;
use crate::client::heal::ReleaseListener as _;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::heal::copies::{Gap, HeldLock};
use crate::client::heal::overdue::Unanswered;
use crate::clock::Moment;
use crate::protocol::hold::machine::{Client, Confirmation, Effect, Late, Machine, Request, Wait};
use crate::protocol::hold::receipt::ReceiptPart;
use crate::protocol::op::Hold;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;

/// One extension or release. It exists until the last node has replied.
pub(super) struct Operation<M> {
    keeper: Arc<Keeper>,
    pub(super) held: LockRef,
    machine: Mutex<M>,
}

/// Tells the machine if the future is dropped during a round.
struct Awaited<'a, M: Machine>(&'a Mutex<M>);

impl<M: Machine> Drop for Awaited<'_, M> {
    fn drop(&mut self) {
        self.0.lock().abandon();
    }
}

impl<M: Machine + Send + 'static> Operation<M> {
    pub(super) fn new(keeper: &Arc<Keeper>, held: LockRef, machine: M) -> Arc<Self> {
        Arc::new(Self { keeper: Arc::clone(keeper), held, machine: Mutex::new(machine) })
    }

    /// Runs the rounds from `now` on, when the token clock showed `present`, and calls `sent` after each request. Returns
    /// the outcome and its time.
    pub(super) async fn run(
        self: &Arc<Self>,
        mut now: Moment,
        mut present: u64,
        mut sent: impl FnMut(),
    ) -> (M::Outcome, Moment) {
        let trace = self.keeper.group.follow();
        loop {
            let (request, mut replies) =
                self.step(|machine, it| machine.begin_round(it, now, present));
            let not_after = now + self.keeper.group.settings.node_timeout;
            let driver = match &request {
                Request::Change { op, round } => {
                    if let Some(number) = op.confirms() {
                        self.held.record_extension(number);
                    }
                    Some((self.driver_for(*round, not_after).traced(trace.as_ref()), op))
                }
                Request::Question(op) => Some((Broadcast::new(not_after), op)),
                Request::Markers => None,
            };
            if let Some((driver, op)) = driver {
                driver.send(&self.keeper.group.nodes, op);
                sent();
                self.collect(driver, &mut replies).await;
            } else {
                Box::pin(self.keeper.group.ask_markers(&mut replies)).await;
            }
            now = self.keeper.group.clock.now();
            if let Some(outcome) = self.step(|machine, it| machine.end_round(it, replies, now)) {
                return (outcome, now);
            }
            present = self.keeper.group.number();
        }
    }

    fn driver_for(self: &Arc<Self>, round: u64, not_after: Moment) -> Broadcast {
        let this = Arc::clone(self);
        Broadcast::with_late_details(not_after, move |node, vote, details| {
            let late = Late { round, node, vote, details };
            this.step(|machine, it| machine.late_reply(it, late, || this.keeper.group.clock.now()));
        })
    }

    /// Passes replies to the machine until the round is over. The drop of the `driver` makes the others late.
    async fn collect(self: &Arc<Self>, mut driver: Broadcast, replies: &mut Replies) {
        let awaited = Awaited(&self.machine);
        let change = |replies: &mut Replies, node, now| {
            let wait = self.step(|machine, it| machine.reply(it, replies, node, now));
            (wait != Wait::On).then_some(wait)
        };
        loop {
            match driver.decide(&*self.keeper.group.clock, replies, change).await {
                Some(Wait::Until(time)) => driver.shorten(time),
                Some(_) => break,
                None => break self.machine.lock().time_out(replies),
            }
        }
        std::mem::forget(awaited);
    }

    /// Calls the machine, and performs its effects.
    fn step<T>(self: &Arc<Self>, call: impl FnOnce(&mut M, &Caller<'_>) -> T) -> T {
        let mut machine = self.machine.lock();
        let caller = Caller { keeper: &self.keeper, held: &self.held };
        let (result, effects) = (call(&mut machine, &caller), machine.take_effects());
        drop(machine);
        if !effects.is_empty() {
            self.perform(effects);
        }
        result
    }

    fn perform(self: &Arc<Self>, effects: Vec<Effect>) {
        let Self { keeper, held, .. } = &**self;
        for effect in effects {
            match effect {
                Effect::Send { node, op } => keeper.healer.cleanup.send(node, op, RETRY_FOR, None),
                Effect::Repeat { node, op } => {
                    keeper.healer.cleanup.send_again(node, op, RETRY_FOR)
                }
                Effect::SendToAll(op) => keeper.healer.cleanup.send_to_all(&op),
                Effect::StoreTombstone(op) => {
                    // Beside a hung node, each release needs one. Together they must not fill the other nodes' queues.
                    let pass = keeper
                        .group
                        .gates
                        .grant_releases
                        .force()
                        .detach(keeper.group.clock.now(), keeper.group.quorum());
                    keeper.healer.cleanup.store_tombstone(&op, &Arc::new(pass));
                }
                Effect::CheckAt(due) => keeper.healer.check_at(due, Arc::<Self>::downgrade(self)),
                Effect::ReleaseReader(up_to) => {
                    keeper.release_in_background(&held.entry(Access::Read).following(Some(up_to)));
                }
                Effect::NoteSubscribers { node, count } => {
                    Arc::clone(&keeper.waiters).published_to(&held.resource, node, count);
                }
                Effect::ValidUntil(end) => {
                    if let Some(validity) = held.validity() {
                        validity.extend(end, keeper.group.clock.now());
                    }
                }
                Effect::Copy { lock, node, number } => {
                    keeper.healer.send_copy(&held_lock(held, lock), node, number);
                }
                Effect::CopyLater { lock, node, vote } => {
                    keeper.healer.copy_later(held_lock(held, lock), Gap::after(node, &vote));
                }
                Effect::NoteGuard(vote) => keeper.group.maintenance.note(&vote),
                Effect::CheckNodes => keeper.group.maintenance_due.notify_one(),
                Effect::FindLeftover(leftover, why) => keeper.healer.delete_leftover(leftover, why),
                Effect::FindRaised => keeper.healer.delete_raised(held.hold()),
                Effect::PassOnReleases(missed) => {
                    keeper.healer.pass_on_releases_later(held.resource.clone(), missed);
                }
                Effect::PassNumber(number) => {
                    keeper.group.tokens.lock().pass(keeper.group.clock.now(), number)
                }
                Effect::PassCutoffs { median, started } => {
                    keeper.group.pass_cutoffs(median, started)
                }
            }
        }
    }
}

impl<M: Machine + Send + 'static> Unanswered for Operation<M> {
    fn overdue(self: Arc<Self>) {
        self.step(|machine, it| machine.overdue(it));
    }
}

fn held_lock(held: &LockRef, lock: Confirmation) -> HeldLock {
    let Confirmation { share, acquired_at, number, valid_until, nodes, has_all_permits } = lock;
    HeldLock {
        key: held.resource.clone(),
        owner: held.owner.clone(),
        share,
        min_hold: held.min_hold,
        acquired_at,
        number,
        valid_until,
        validity: held.validity().cloned(),
        confirmed: nodes,
        has_all_permits,
        token: None,
    }
}

/// The client and the lock, as a machine reads them.
pub(super) struct Caller<'a> {
    pub(super) keeper: &'a Keeper,
    pub(super) held: &'a LockRef,
}

impl Client for Caller<'_> {
    fn nodes(&self) -> usize {
        self.keeper.group.nodes.len()
    }

    fn node_timeout(&self) -> Duration {
        self.keeper.group.settings.node_timeout
    }

    fn hold(&self) -> Hold<'_> {
        self.held.hold()
    }

    fn has_grant(&self) -> bool {
        self.held.validity().is_some()
    }

    fn step(&self) -> Option<u64> {
        self.held.follows
    }

    fn valid_until(&self) -> Option<Moment> {
        self.held.end_of_validity()
    }

    fn knows_of_rebuild(&self) -> bool {
        self.keeper.group.maintenance.awaits_rebuild()
    }

    fn is_connecting(&self) -> bool {
        self.nodes() > 1 && self.keeper.group.nodes.iter().any(|node| node.is_connecting())
    }

    fn reclaimable(&self) -> Option<(Arc<ReceiptPart>, Duration)> {
        let acquisition =
            self.held.acquisition().filter(|_| self.keeper.group.maintenance.has_reclaims());
        Some((acquisition?, self.keeper.group.max_lease()))
    }
}
