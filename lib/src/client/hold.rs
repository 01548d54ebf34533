//! Extends and releases locks that are held, by their grants or by their names.
//!
//! The [`Extender`] and the [`Releaser`] do that. Both ask the [`Resolver`] which key and which entry the caller means.
//! The [`HoldHost`] connects their machines to the client.

mod extend;
mod release;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

pub(crate) use self::extend::Extender;
pub use self::extend::Extension;
pub use self::release::Released;
use self::release::send_release;
pub(crate) use self::release::{Releaser, RevocationCheck};
use super::attempt::{AttemptContext, FreedPermits};
use super::group::{Group, PerGroup};
use super::heal::Healer;
use super::wait::Waiters;
use crate::client::grant::{LockRef, Stated};
use crate::client::group::driver::{Host, Operation};
use crate::client::heal::ReleaseListener as _;
use crate::client::heal::cleanup::{PendingRelease, RETRY_FOR};
use crate::client::heal::copies::{Gap, HeldLock};
use crate::clock::Moment;
use crate::config::check_want;
use crate::error::Error;
use crate::names::Resource;
use crate::observer::Trace;
use crate::protocol::locks::hold::receipt::ReceiptPart;
use crate::protocol::locks::hold::{Effect, HolderView, NeedsNumber};
use crate::protocol::locks::inspect::LockState;
use crate::protocol::machine::Machine;
use crate::protocol::op::{Hold, Op};
use crate::protocol::quorum::{HoldOutcome, Replies};
use crate::protocol::shared::Access;
use crate::protocol::step::{Sighting, UNKNOWN};
use crate::protocol::stored::{StoredOwner, is_holder_refused};
use crate::protocol::token::FencingToken;
use crate::protocol::vote::Vote;
use crate::protocol::want::Want;

/// Finds the group of nodes, the key and the entry that an extension or a release is for. Clones share all state.
///
/// A grant has both. A name does not show how the nodes store the lock, so the request first goes to the likely form.
/// If that fails, it goes to at most one other form:
///
/// | the caller names | first | then |
/// |---|---|---|
/// | a plain lock | the whole lock | the entry of an upgrade, if the nodes show a shared lock |
/// | a permit or a read lock | the owner's entry | |
/// | a read lock, to extend it | the reader's entry | the entry of an upgrade, if the owner has one |
#[derive(Clone)]
pub(crate) struct Resolver(PerGroup<HoldContext>);

impl Resolver {
    pub(crate) fn new(waiters: &PerGroup<Waiters>) -> Self {
        Self(waiters.map(|waiters| {
            let AttemptContext { group, healer, freed_permits, .. } = &*waiters.context;
            Arc::new(HoldContext {
                group: Arc::clone(group),
                healer: Arc::clone(healer),
                waiters: Arc::clone(waiters),
                freed_permits: Arc::clone(freed_permits),
            })
        }))
    }

    fn context(&self, key: &Resource) -> &Arc<HoldContext> {
        self.0.of(key)
    }

    fn group(&self, key: &Resource) -> &Group {
        &self.context(key).group
    }

    /// The first group, from which to read what all groups share: the settings, the clock and the names.
    fn first(&self) -> &Group {
        &self.0.first().group
    }

    /// Replaces a name by the key, and a number of permits by the owner's permit. Each of several locks is resolved by
    /// its own request.
    async fn resolve(&self, held: LockRef, purpose: HoldPurpose) -> Result<LockRef, Error> {
        let (token, follows) = (held.token.filter(|_| held.is_named()), held.follows);
        let mut held = held.with_key(&self.first().namespace)?;
        let group = self.group(&held.resource);
        group.learn_time().await?;
        if let Some(want) = held.permits {
            check_want(want)?;
            let stated = std::mem::take(&mut held.stated);
            held = held.entry(Access::Read);
            held.stated = stated;
        }
        if let (Some(token), HoldPurpose::Extend) = (token, purpose) {
            Box::pin(self.check_token(&held, token, purpose)).await?;
        }
        Ok(held.following(follows))
    }

    /// Sends the `request` for a `named` lock to its other form, after the form that was `tried` has given this error.
    ///
    /// The other form keeps the caller's validity, but not the receipt. For example, a reader has upgraded, has lost
    /// the response, and extends with the reader's receipt. A reclaim with that receipt would store the writer's entry
    /// with the token and the single permit of a reader.
    async fn retry_elsewhere<T, F: Future<Output = Result<T, Error>>>(
        &self,
        named: LockRef,
        tried: &LockRef,
        error: Error,
        purpose: HoldPurpose,
        request: impl FnOnce(LockRef) -> F,
    ) -> Result<T, Error> {
        let Some(other) = self.find_elsewhere(named.clone(), tried, &error, purpose).await? else {
            return Err(self.error_of_permit(named, error).await);
        };
        let stated = Stated { valid_until: named.stated.valid_until, receipt: None };
        second_if_held(Err(error), request(LockRef { stated, ..other }).await)
    }

    /// Returns the other form in which the owner may hold a lock that was given by its name, after the form that was
    /// `tried` has failed. The owner may have upgraded the lock.
    async fn find_elsewhere(
        &self,
        named: LockRef,
        tried: &LockRef,
        error: &Error,
        purpose: HoldPurpose,
    ) -> Result<Option<LockRef>, Error> {
        let (token, follows) = (named.token, named.follows);
        let held = named.with_key(&self.first().namespace)?;
        let key = &held.resource;
        let (group, writer) = (self.group(key), held.entry(Access::Upgrade));
        let may_be_upgraded = held.permits == Some(Want::Read) && tried.share.is_some();
        if !purpose.is_release()
            && may_be_upgraded
            && token.is_none()
            && has_upgraded(group, &writer, error).await
        {
            // The response to the upgrade may have been lost. The write lock began after the reader's step.
            return Ok(Some(writer));
        }
        if !matches!(error, Error::NotHeld { .. } | Error::HeldByAnother { .. }) {
            return Ok(None);
        }
        let other = (held.permits.is_none() && error.shows_shared_lock()).then_some(writer);
        if let (Some(other), Some(token)) = (&other, token)
            && self.check_token(other, token, purpose).await.is_err()
        {
            return Ok(None);
        }
        Ok(other.map(|other| other.following(follows)))
    }

    /// Fails if the owner has acquired the lock again since the grant with this token. The name in `held` must have
    /// been resolved.
    async fn check_token(
        &self,
        held: &LockRef,
        token: FencingToken,
        purpose: HoldPurpose,
    ) -> Result<(), Error> {
        // Several locks have a token each.
        if !held.is_one() {
            return Ok(());
        }
        let group = self.group(&held.resource);
        let replies = group.ask(&held.hold().inspect()).await;
        let votes = || replies.iter().map(|reply| &reply.vote);
        let report = group.report(votes().map(Some));
        match LockState::of(votes()) {
            LockState::Unknown => Err(Error::unavailable(report)),
            LockState::Held { owner, since: acquired_at, remaining }
                if *owner == *held.owner.as_str()
                    && acquired_at > Some(token.last_of_grant().as_u64()) =>
            {
                Err(if purpose.is_release() {
                    Error::NotHeld { report }
                } else {
                    Error::HeldByAnother { retry_after: remaining, report }
                })
            }
            _ => Ok(()),
        }
    }

    /// The error for a permit that was given by its name. Nodes only report that the owner has no entry. If others have
    /// permits, the error is that of a plain lock with another holder.
    async fn error_of_permit(&self, named: LockRef, error: Error) -> Error {
        let is_semaphore = matches!(named.permits, Some(Want::Permits { .. }));
        let held = named.with_key(&self.first().namespace).ok().filter(|_| is_semaphore);
        let (Some(held), Error::NotHeld { report }) = (held, &error) else { return error };
        let (group, lock) = (self.group(&held.resource), held.resource.clone());
        let (shared, own) = tokio::join!(
            lease_on_quorum(group, Op::Inspect { lock: lock.clone() }, StoredOwner::is_shares),
            // The owner may have a later acquisition than the one that it has named.
            lease_on_quorum(
                group,
                Op::InspectShare { lock, owner: held.owner.clone(), is_upgrade: false },
                |_| true
            ),
        );
        match shared.filter(|_| own.is_none()) {
            None => error,
            retry_after => Error::HeldByAnother { retry_after, report: report.clone() },
        }
    }
}

/// The request that a lock is resolved for.
#[derive(Clone, Copy)]
enum HoldPurpose {
    Extend,
    Release,
}

impl HoldPurpose {
    const fn is_release(self) -> bool {
        matches!(self, Self::Release)
    }
}

/// Chooses the result of a request that went to two forms of a lock. The second result counts, unless it says that the
/// owner does not hold that form.
fn second_if_held<T>(first: Result<T, Error>, second: Result<T, Error>) -> Result<T, Error> {
    match second {
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => first,
        second => second,
    }
}

/// The shortest lease that an inspection shows for a holder that `counts`, if a quorum of nodes has one.
async fn lease_on_quorum(group: &Group, op: Op, counts: fn(&str) -> bool) -> Option<Duration> {
    let leases = |replies: &Replies| -> Vec<_> {
        let of_node = |vote: &Vote| match vote {
            Vote::Holder { owner, remaining, .. } if counts(owner) => *remaining,
            _ => None,
        };
        replies.votes().flatten().filter_map(of_node).collect()
    };
    let is_decided = |replies: &Replies| {
        let found = leases(replies).len();
        found >= group.quorum() || found + replies.pending() < group.quorum()
    };
    let leases = leases(&group.ask_for(&op, is_decided).await);
    leases.iter().copied().min().filter(|_| leases.len() >= group.quorum())
}

/// Whether the extension of a reader has failed with this error because its owner has the entry of a `writer`.
async fn has_upgraded(group: &Group, writer: &LockRef, error: &Error) -> bool {
    let votes = || error.report().into_iter().flat_map(|report| &report.nodes);
    // Nodes have no read entry after an upgrade, or don't extend it.
    let lacks_it =
        |vote: &Vote| matches!(vote, Vote::Absent | Vote::Guarded { remaining: Some(_), .. });
    if !votes().any(|(_, vote)| vote.as_ref().is_some_and(lacks_it)) {
        return false;
    }
    // If a node has failed or lost its data, a single entry can decide whether the lock may still be held.
    let is_guarded = votes().any(|(_, vote)| matches!(vote, Some(Vote::Guarded { .. })));
    let enough =
        |seen: &Sighting| seen.is_held().is_some() && seen.may_be_held(is_guarded.into()).is_some();
    let (seen, _) = group.look(writer.hold(), UNKNOWN, enough).await;
    // An entry on fewer nodes than a quorum may belong to an attempt that is failing. An extension would pin it, so
    // that it could no longer be undone.
    let may_have_it = seen.same > 0 || seen.may_be_held(0) == Some(true);
    seen.is_held() == Some(true) || may_have_it && matches!(error, Error::NotHeld { .. })
}

/// The parts of the client that an extension or a release uses on one group of nodes.
struct HoldContext {
    group: Arc<Group>,
    healer: Arc<Healer>,
    /// A release lets the next waiter of this client try.
    waiters: Arc<Waiters>,
    freed_permits: Arc<FreedPermits>,
}

impl HoldContext {
    /// The error of an extension or a release with this outcome.
    fn hold_error(&self, outcome: HoldOutcome, replies: &Replies) -> Error {
        let attempts = 0;
        let report = self.group.report(replies.counted());
        let usable = replies.votes().filter(|vote| *vote != Some(&Vote::NotALock)).count();
        match outcome {
            HoldOutcome::HeldByAnother | HoldOutcome::NotHeld
                if is_holder_refused(replies.votes()) =>
            {
                Error::Revoked { report }
            }
            HoldOutcome::HeldByAnother => {
                Error::HeldByAnother { retry_after: replies.free_in(), report }
            }
            HoldOutcome::NotHeld if usable < self.group.quorum() => {
                Error::NotALock { attempts, report }
            }
            HoldOutcome::NotHeld => Error::NotHeld { report },
            HoldOutcome::Done | HoldOutcome::Unavailable => Error::unavailable(report),
        }
    }
}

/// Connects the machine of an extension or a release to the client. It answers the machine's questions, and performs
/// its effects.
struct HoldHost {
    context: Arc<HoldContext>,
    held: LockRef,
    trace: Option<Arc<dyn Trace>>,
}

impl HoldHost {
    fn new(context: &Arc<HoldContext>, held: LockRef) -> Self {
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
