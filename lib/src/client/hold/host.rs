//! Connects the machine of an extension or a release to the client. The host answers its questions, and performs its effects.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use super::HoldContext;
use super::release::send_release;
use crate::client::grant::lock_ref::LockRef;
use crate::client::group::Group;
use crate::client::group::driver::{Host, Operation};
use crate::client::heal::ReleaseListener as _;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::heal::copies::{Gap, HeldLock};
use crate::client::heal::overdue::PendingRelease;
use crate::clock::Moment;
use crate::observer::Trace;
use crate::protocol::hold::receipt::ReceiptPart;
use crate::protocol::hold::view::{Effect, HolderView, NeedsNumber};
use crate::protocol::machine::Machine;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;

pub(super) struct HoldHost {
    context: Arc<HoldContext>,
    pub(super) held: LockRef,
    trace: Option<Arc<dyn Trace>>,
}

impl HoldHost {
    pub(super) fn new(context: &Arc<HoldContext>, held: LockRef) -> Self {
        Self { context: Arc::clone(context), held, trace: context.group.env.follow() }
    }
}

impl<M> Host<M> for HoldHost
where
    M: Machine<Self, Count = Replies, Needs = NeedsNumber, Input = u64, Effect = Effect>
        + Send
        + 'static,
{
    fn group(&self) -> &Group {
        &self.context.group
    }

    fn trace(&self) -> Option<&Arc<dyn Trace>> {
        self.trace.as_ref()
    }

    fn draw(&self, _: NeedsNumber, now: Moment) -> u64 {
        self.context.group.tokens.lock().number(now)
    }

    fn before_change(&self, op: &Op) {
        if let Some(number) = op.confirms() {
            self.held.record_extension(number);
        }
    }

    /// Reads the markers, since they show a guarded node also if that refuses pings.
    fn read<'a>(&'a self, replies: &'a mut Replies) -> BoxFuture<'a, ()> {
        Box::pin(self.context.group.ask_markers(replies))
    }

    fn perform(operation: &Arc<Operation<Self, M>>, effect: Effect) {
        let Self { context, held, .. } = &operation.host;
        let (group, healer) = (&context.group, &context.healer);
        let held_lock = |lock| HeldLock::new(held.hold(), held.validity().cloned(), lock);
        match effect {
            Effect::Send { node, op } => healer.cleanup.send(node, op, RETRY_FOR, None),
            Effect::Repeat { node, op } => healer.cleanup.send_again(node, op, RETRY_FOR),
            Effect::SendToAll(op) => healer.cleanup.send_to_all(&op),
            Effect::StoreTombstone(op) => {
                // Beside a hung node, each release needs one. Together they must not fill the other nodes' queues.
                let slot = group
                    .concurrency
                    .grant_releases
                    .force_slot()
                    .detach(group.now(), group.quorum());
                healer.cleanup.store_tombstone(&op, &Arc::new(slot));
            }
            Effect::CheckAt(due) => {
                healer.overdue.check_at(due, Arc::<Operation<Self, M>>::downgrade(operation));
            }
            Effect::ReleaseReader(up_to) => {
                send_release(context, &held.entry(Access::Read).following(Some(up_to)));
            }
            Effect::NoteSubscribers { node, count } => {
                Arc::clone(&context.waiters).published_to(&held.resource, node, count);
            }
            Effect::ValidUntil(end) => {
                if let Some(validity) = held.validity() {
                    validity.extend(end, group.now());
                }
            }
            Effect::Copy { lock, node, number } => {
                healer.copies.send_copy(&held_lock(lock), node, number);
            }
            Effect::CopyLater { lock, node, vote } => {
                healer.copies.copy_later(held_lock(lock), Gap::after(node, &vote));
            }
            Effect::NoteGuard(vote) => group.maintenance.note(&vote),
            Effect::CheckNodes => group.env.maintenance_due.notify_one(),
            Effect::FindLeftover(leftover, why) => healer.leftovers.delete(leftover, why),
            Effect::FindRaised => healer.leftovers.delete_raised(held.hold()),
            Effect::PassOnReleases(missed) => {
                healer.missed.pass_on_later(held.resource.clone(), missed);
            }
            Effect::PassNumber(number) => group.tokens.lock().pass(group.now(), number),
            Effect::PassCutoffs { median, started } => {
                let (mut tokens, now) = (group.tokens.lock(), group.now());
                tokens.pass_cutoffs(now.saturating_since(started), now, median);
            }
        }
    }
}

impl<M> PendingRelease for Operation<HoldHost, M>
where
    M: Machine<HoldHost, Count = Replies, Needs = NeedsNumber, Input = u64, Effect = Effect>
        + Send
        + 'static,
{
    fn overdue(self: Arc<Self>) {
        self.step(Machine::overdue);
    }
}

impl HolderView for HoldHost {
    fn nodes(&self) -> usize {
        self.context.group.nodes.len()
    }

    fn node_timeout(&self) -> Duration {
        self.context.group.env.settings.node_timeout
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
        self.context.group.maintenance.awaits_rebuild()
    }

    fn is_connecting(&self) -> bool {
        self.nodes() > 1 && self.context.group.nodes.iter().any(|node| node.is_connecting())
    }

    fn reclaimable(&self) -> Option<(Arc<ReceiptPart>, Duration)> {
        let acquisition =
            self.held.acquisition().filter(|_| self.context.group.maintenance.has_reclaims());
        Some((acquisition?, self.context.group.max_lease()))
    }
}
