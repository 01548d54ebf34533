//! Releases locks, and joins the outcomes of several. `protocol/locks/hold/release.rs` decides for each.
//!
//! The [`Releaser`] also releases a grant by its token, ends the lock that a conversion has replaced, and keeps minimum
//! holds. A [`RevocationCheck`] ends the minimum hold of a revoked holder.

use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::{HoldContext, HoldHost, HoldPurpose, Resolver, second_if_held};
use crate::client::grant::{Grant, LockRef, Validity};
use crate::client::group::Group;
use crate::client::group::driver::{Broadcast, Driver};
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::wait::AfterRelease;
use crate::clock::Moment;
use crate::error::Error;
use crate::names::Resource;
use crate::observer::Event;
use crate::protocol::locks::hold::release::{Bounds, Outcome, Release};
use crate::protocol::locks::inspect::owners;
use crate::protocol::op::{ANY_TIME, NewLease};
use crate::protocol::quorum::{HoldOutcome, Replies};
use crate::protocol::shared::Access;
use crate::protocol::step::{RELEASED, Sighting, Step};
use crate::protocol::vote::{Blocker, Reply, Report, Vote};
use crate::protocol::waiting::retry::FailedAttempt;

/// If no quorum has answered the releases of grants for this long, those that wait for a slot are sent at once. So
/// an outage does not hold up the end of a program with many locks.
const PATIENCE_FOR_SLOT: Duration = Duration::from_secs(1);

/// Releases the locks of one client. Clones share all state.
#[derive(Clone)]
pub(crate) struct Releaser {
    pub(super) resolver: Resolver,
}

impl Releaser {
    pub(crate) const fn new(resolver: Resolver) -> Self {
        Self { resolver }
    }

    /// Releases a lock in the background.
    pub(crate) fn release_in_background(&self, grant: &Grant) {
        for held in LockRef::from(grant).take_apart() {
            self.release_key_in_background(&held);
        }
    }

    /// Releases a single key in the background.
    pub(crate) fn release_key_in_background(&self, held: &LockRef) {
        send_release(self.resolver.context(&held.resource), held);
    }

    /// Passes a held lock on to the next section of this process, without a request to the nodes. Returns whether a
    /// section has it now.
    pub(crate) fn pass_on_locally(&self, grant: &Grant) -> bool {
        let context = self.resolver.context(&grant.key);
        context.waiters.queue(&grant.key).is_some_and(|queue| {
            let context = Arc::clone(context);
            queue.pass_on_locally(grant, move |held| send_release(&context, held))
        })
    }

    /// Releases a lock that was held for `age`. If that is `None`, the time is computed from the nodes' responses. The
    /// future is boxed, because the futures of all callers would otherwise be large and slow to move.
    pub(crate) fn release_with_age(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> BoxFuture<'_, Result<Ended, Error>> {
        if held.follows == Some(RELEASED) {
            Box::pin(ready(Ok(Ended::default())))
        } else if held.is_under_token() {
            Box::pin(self.release_under_token(held, age))
        } else if held.is_named() || held.permits.is_some() || !held.is_one() {
            Box::pin(self.resolve_and_release(held, age))
        } else {
            Box::pin(release_key(self.resolver.context(&held.resource), Box::new(held), age))
        }
    }

    async fn resolve_and_release(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let named = held.is_named().then(|| held.clone());
        let found = self.resolver.resolve(held, HoldPurpose::Release).await?;
        let release = |lock: LockRef| self.release_found(lock, age);
        let Some(named) = named else { return release(found).await };
        let released = release(found.clone()).await;
        match released {
            // If the owner has upgraded on the other nodes, the deleted value was only left from an earlier
            // acquisition. So release the upgrade, too.
            Ok(Ended { has_met_shares: true, .. }) => {
                let upgrade = found.entry(Access::Upgrade).following(found.follows);
                second_if_held(released, Box::pin(release(upgrade)).await)
            }
            Ok(_) => released,
            Err(error) => {
                Box::pin(self.resolver.retry_elsewhere(
                    named,
                    &found,
                    error,
                    HoldPurpose::Release,
                    release,
                ))
                .await
            }
        }
    }

    pub(crate) async fn release_found(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        if held.is_one() {
            return release_key(self.resolver.context(&held.resource), Box::new(held), age).await;
        }
        let (has_minimum, mut parts) = (!held.min_hold.is_zero(), held.take_apart().into_vec());
        if has_minimum {
            Box::pin(self.end_minimum_if_revoked(&mut parts)).await;
        }
        let all = parts.iter().map(|part| self.release_with_age(part.clone(), age));
        // All are sent, also if one fails.
        let released = join_all(all).await;
        let next = |(part, ended): (&LockRef, &Result<Ended, Error>)| match ended {
            Ok(Ended { rest: Some(step), .. }) | Err(Error::StepOutdated { step }) => {
                step.only_number()
            }
            Ok(_) => RELEASED,
            Err(_) => part.follows.unwrap_or_default(),
        };
        let step =
            || Step::of_all(parts.iter().zip(&released).map(|it| (&it.0.resource, next(it))));
        if released.iter().any(is_outdated) {
            return Err(Error::StepOutdated { step: step() });
        }
        let rest = released.iter().flatten().any(|ended| ended.rest.is_some()).then(step);
        let released: Vec<_> = released.into_iter().collect::<Result<_, _>>()?;
        let held_for = released.iter().filter_map(|one| one.held_for).max();
        let min_hold_lost = released.iter().any(|one| one.min_hold_lost);
        Ok(Ended { held_for, rest, has_met_shares: false, min_hold_lost })
    }
}

/// Releases one grant of a lock by its name, its owner and its token.
///
/// The nodes don't report tokens, but they report when the owner acquired the lock. A token is at least that sequence
/// number, rounded down to a multiple of 64. So a number beyond the token's range belongs to a later grant.
impl Releaser {
    /// Releases a lock that was given by its token.
    async fn release_under_token(
        &self,
        held: LockRef,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let number = self.number_for(&held);
        let mut unsent = Unchecked(self, Some((held.clone(), number)));
        let released = self.check_and_release(held, number, age).await;
        unsent.1 = None;
        released
    }

    /// Like [`Self::release_under_token`], without waiting for the nodes.
    fn release_under_token_in_background(&self, held: &LockRef) {
        drop(Unchecked(self, Some((held.clone(), self.number_for(held)))));
    }

    /// The sequence number of a release under a token that begins now.
    fn number_for(&self, held: &LockRef) -> u64 {
        self.resolver.first().number().max(held.token.unwrap_or_default().last_of_grant().as_u64())
    }

    async fn check_and_release(
        &self,
        named: LockRef,
        number: u64,
        age: Option<Duration>,
    ) -> Result<Ended, Error> {
        let found = self.resolver.resolve(named.clone(), HoldPurpose::Release).await?;
        self.resolver
            .check_token(&found, named.token.unwrap_or_default(), HoldPurpose::Release)
            .await?;
        let released = self.release_found(found.clone().up_to(number), age).await;
        if let Err(error) = &released
            && let Some(other) =
                self.resolver.find_elsewhere(named, &found, error, HoldPurpose::Release).await?
            && let ended @ Ok(_) = self.release_found(other.up_to(number), age).await
        {
            return ended;
        }
        released
    }
}

/// Ends the lock that an upgrade or a downgrade has replaced, and explains a downgrade that has found none.
impl Releaser {
    /// Explains why a downgrade that follows this `step` has found no lock. The owner may still have the lock with a
    /// later step, so this inspects the nodes before it returns `not_held`.
    pub(crate) async fn error_of_downgrade(
        &self,
        whole: &LockRef,
        step: u64,
        not_held: Error,
    ) -> Error {
        let group = self.resolver.group(&whole.resource);
        let votes = not_held.report().into_iter().flat_map(|report| &report.nodes);
        let converted =
            votes.filter(|(_, vote)| vote.as_ref().is_some_and(Vote::may_be_taken)).count();
        let mut error = not_held;
        for held in [whole, &whole.entry(Access::Upgrade)] {
            let (seen, replies) = group.look(held.hold(), step, Sighting::shows_enough).await;
            if seen.is_unclear() {
                return group.unavailable(replies.votes());
            }
            if seen.highest > step && seen.is_replaced() != Some(true) {
                return match group.record_step(&held.resource, seen.highest).await {
                    Ok(step) => Error::StepOutdated { step },
                    Err(error) => error,
                };
            }
            if seen.may_be_hidden(converted) {
                error = group.unavailable(replies.votes());
            }
        }
        error
    }

    /// Makes the nodes replace the owner's read lock by the entry of its upgrade. Any extension of that entry does so,
    /// so this sends one that adds no time.
    pub(crate) fn replace_reader(&self, writer: &Grant) {
        let context = self.resolver.context(&writer.key);
        let extend =
            writer.hold().extend(writer.number, ANY_TIME, NewLease::AtLeast(Duration::ZERO));
        for node in 0..context.group.nodes.len() {
            context.healer.cleanup.send(node, extend.clone(), RETRY_FOR, None);
        }
    }

    /// Releases the exclusive lock of an owner up to this sequence number, also if that is an upgrade.
    pub(crate) fn release_exclusive(&self, whole: &LockRef, up_to: Option<u64>) {
        self.release_key_in_background(&whole.clone().following(up_to));
        self.release_key_in_background(&whole.entry(Access::Upgrade).following(up_to));
    }
}

/// Keeps the minimum holds in the client. `protocol/stored.rs` has the rules of the nodes.
///
/// A grant has the minimum of its request. A [`LockRef`] has one only if it is given one.
///
/// Nodes keep no minimum for readers, writers and permits. Then the first lease covers the minimum, and the holder
/// sends no release within it.
///
/// A revocation ends the minimum. A node notices that only when the revoked key itself is released with its minimum.
/// For all other keys, the client has to ask.
impl Releaser {
    /// Releases the lock of a guard in the background. It stays for its minimum hold.
    pub(crate) fn finish_in_background(&self, grant: &Grant) {
        self.finish_all_in_background(&grant.with_minimum().take_apart());
    }

    fn finish_all_in_background(&self, locks: &[LockRef]) {
        let finish = || {
            for held in locks {
                self.release_key_in_background(held);
            }
        };
        match locks {
            [first, _, ..] if !first.min_hold.is_zero() => {
                drop(RevocationCheck::before(self, locks, finish));
            }
            _ => finish(),
        }
    }

    /// Removes the minimum hold from locks that are released together, if one of them is revoked. The nodes apply a
    /// revocation only to its own lock, so the client does it for the others. If the future is dropped, the locks are
    /// released in the background.
    async fn end_minimum_if_revoked(&self, parts: &mut [LockRef]) {
        let is_revoked = async |part: &LockRef| {
            let Ok(part) = part.clone().with_key(&self.resolver.first().namespace) else {
                return false;
            };
            let revoked = revoked_owners(self.resolver.group(&part.resource), &part.resource).await;
            revoked.contains(part.owner.as_str())
        };
        let mut unfinished = Unfinished(self, parts.to_vec());
        let revoked = join_all(parts.iter().map(is_revoked)).await;
        unfinished.1.clear();
        if revoked.contains(&true) {
            for part in parts {
                part.min_hold = Duration::ZERO;
            }
        }
    }
}

/// A release that has succeeded.
#[derive(Clone, Default)]
pub(crate) struct Ended {
    held_for: Option<Duration>,
    /// The step of the values that a minority of nodes has kept.
    pub(crate) rest: Option<Step>,
    /// Whether it has deleted a whole lock on a minority only, and another node has entries.
    has_met_shares: bool,
    min_hold_lost: bool,
}

impl Ended {
    pub(crate) const fn released(&self) -> Released {
        Released { held_for: self.held_for, min_hold_lost: self.min_hold_lost }
    }
}

/// A lock that was released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Released {
    /// How long the lock was held, from the acquire to the release, also if different clients made them.
    /// `None` if another Redlock library wrote the lock's key.
    ///
    /// This is measured by the nodes' clocks, to a few milliseconds. Use it for statistics only.
    pub held_for: Option<Duration>,
    /// Whether the release named a minimum hold, but the nodes had lost the lock with their data. Another owner can
    /// then get it within that minimum.
    pub min_hold_lost: bool,
}

/// A release that waits for its slot. If this is dropped, it is sent in the background.
struct Unsent<'a>(&'a HoldContext, Option<&'a LockRef>);

impl Drop for Unsent<'_> {
    fn drop(&mut self) {
        if let Some(held) = self.1 {
            send_release(self.0, held);
        }
    }
}

/// A release that continues in the background if this is dropped.
struct Unchecked<'a>(&'a Releaser, Option<(LockRef, u64)>);

impl Drop for Unchecked<'_> {
    fn drop(&mut self) {
        let Some((held, number)) = self.1.take() else { return };
        let task = Arc::new((self.0.clone(), held));
        self.0.resolver.first().env.background.spawn(move || {
            let task = Arc::clone(&task);
            async move {
                let (releaser, held) = &*task;
                drop(releaser.check_and_release(held.clone(), number, None).await);
            }
        });
    }
}

/// If this is dropped, its locks are released in the background, and stay for their minimum hold.
struct Unfinished<'a>(&'a Releaser, Vec<LockRef>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        let mut locks = Vec::new();
        for part in self.1.drain(..).filter(|part| part.follows != Some(RELEASED)) {
            if part.is_under_token() {
                self.0.release_under_token_in_background(&part);
            } else {
                locks.extend(part.with_key(&self.0.resolver.first().namespace));
            }
        }
        self.0.finish_all_in_background(&locks);
    }
}

const fn is_unanswered(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Failed { why: HoldOutcome::Unavailable, .. } | Outcome::Unanswered(_)
    )
}

const fn is_outdated(result: &Result<Ended, Error>) -> bool {
    matches!(result, Err(Error::StepOutdated { .. }))
}

/// Releases a lock on all nodes in the background.
pub(super) fn send_release(context: &HoldContext, held: &LockRef) {
    let now = context.group.now();
    let present = context.group.tokens.lock().number_of_release(now);
    let bounds = held.bounds(now, present);
    let mut release = Release::new(context.group.nodes.len(), bounds, now, present);
    if let Some(after_release) = prepare(context, held, &mut release, bounds.at_once) {
        let op = release.command(held.hold(), held.validity().is_some(), bounds.at_once);
        for node in 0..context.group.nodes.len() {
            context.healer.cleanup.send(node, op.clone(), RETRY_FOR, None);
        }
        after_release();
    }
}

/// Ends the validity, and looks for the next waiter of this process. `None` if another section of the process
/// has the lock, with the same owner id on the nodes.
fn prepare(
    context: &HoldContext,
    held: &LockRef,
    release: &mut Release,
    up_to: u64,
) -> Option<AfterRelease> {
    // Another client may acquire the lock as soon as the release is sent.
    if !held.end(up_to) {
        return None;
    }
    if !held.min_hold.is_zero()
        && let Some(time) = context.group.tokens.lock().time_without_lead(context.group.now())
    {
        release.nodes_time = time;
    }
    context.freed_permits.record(held.hold());
    context.healer.copies.cancel(held.hold(), held.follows);
    let mut after_release: AfterRelease = Box::new(|| ());
    if let Some(queue) = context.waiters.queue(&held.resource).filter(|_| release.publish) {
        let op = release.command(held.hold(), held.validity().is_some(), up_to);
        release.has_queue = true;
        (release.publish, after_release) = queue.before_release(up_to, op);
    }
    Some(after_release)
}

async fn release_key(
    context: &Arc<HoldContext>,
    held: Box<LockRef>,
    age: Option<Duration>,
) -> Result<Ended, Error> {
    let (min_hold, mut slot) = (held.min_hold, None);
    let has_grant = held.validity().is_some();
    let limit = if has_grant {
        &context.group.concurrency.grant_releases
    } else {
        &context.group.concurrency.releases
    };
    let bypass = if has_grant { limit.bypass() } else { None };
    if bypass.is_none() {
        let mut unsent = Unsent(context, Some(&held));
        slot = limit.slot().await;
        unsent.1.take();
    }
    let started = context.group.now();
    let present = context.group.tokens.lock().number(started);
    let bounds = held.bounds(started, present);
    let (mut driver, after_release) = {
        let mut release = Release::new(context.group.nodes.len(), bounds, started, present);
        let Some(after_release) = prepare(context, &held, &mut release, bounds.first) else {
            return Err(Error::NotHeld { report: Report::default() });
        };
        (Driver::new(HoldHost::new(context, *held), release), after_release)
    };
    driver.begin_round(started);
    after_release();
    let (outcome, now) = driver.finish().await;
    drop(bypass);
    if let Some(mut slot) = slot {
        slot.took = Some(now.saturating_since(started));
        if has_grant && is_unanswered(&outcome) {
            slot.record_outage(FailedAttempt::unanswered(now), PATIENCE_FOR_SLOT);
        }
    }
    let report = |outcome, acquired_at: Option<u64>| {
        let held =
            acquired_at.map(|acquired_at| age.unwrap_or_else(|| context.group.age(acquired_at)));
        let took = now.saturating_since(started);
        if !driver.operation.host.held.is_reported {
            context.group.env.event(&Event::Released { outcome: Some(outcome), held, took });
        }
        held
    };
    match outcome {
        Outcome::Released { acquired_at, rest, has_met_shares, was_forgotten } => {
            let held_for = report(HoldOutcome::Done, acquired_at);
            let min_hold_lost = was_forgotten && age.unwrap_or_default() < min_hold;
            if min_hold_lost {
                context.group.env.event(&Event::MinHoldLost);
            }
            Ok(Ended { held_for, rest: rest.map(Step::one), has_met_shares, min_hold_lost })
        }
        Outcome::Failed { why, acquired_at, replies } => {
            let held = &driver.operation.host.held;
            if why == HoldOutcome::Unavailable
                && has_grant
                && Box::pin(confirm_after_own_fault(context, held, bounds, &replies, started)).await
            {
                report(HoldOutcome::Done, acquired_at);
                return Ok(Ended { held_for: age, ..Ended::default() });
            }
            report(why, acquired_at);
            Err(context.hold_error(why, &replies))
        }
        Outcome::Outdated(step) => Err(Error::StepOutdated { step: Step::one(step) }),
        Outcome::Unanswered(replies) => Err(context.group.unavailable(replies.votes())),
    }
}

/// Repeats the release of a grant that began at `started`, if this process, and not the nodes, has caused the
/// missing `replies`: for example, its own thread had a backlog. Returns whether the lock is released.
async fn confirm_after_own_fault(
    context: &Arc<HoldContext>,
    held: &LockRef,
    bounds: Bounds,
    replies: &Replies,
    started: Moment,
) -> bool {
    let confirm = || confirm_release(context, held, bounds);
    if context.group.is_cut_off(&context.group.unavailable(replies.votes())) {
        context.group.repeat(confirm).await.is_ok()
    } else {
        context.group.repeat_in_backlog(started, confirm).await
    }
}

/// Repeats the release of a grant. The first one may have deleted the lock, so it is no error if that is gone.
async fn confirm_release(
    context: &Arc<HoldContext>,
    held: &LockRef,
    bounds: Bounds,
) -> Result<(), Error> {
    let (present, now) = (context.group.number(), context.group.now());
    let mut release = Release::new(context.group.nodes.len(), bounds, now, present);
    if let Some(time) = context.group.tokens.lock().time_without_lead(now) {
        release.nodes_time = time;
    }
    let mut driver = Driver::new(HoldHost::new(context, held.clone()), release);
    driver.begin_round(now);
    match driver.finish().await.0 {
        Outcome::Failed { why: HoldOutcome::Unavailable, replies, .. }
        | Outcome::Unanswered(replies) => Err(context.group.unavailable(replies.votes())),
        Outcome::Outdated(step) => Err(Error::StepOutdated { step: Step::one(step) }),
        Outcome::Released { .. } | Outcome::Failed { .. } => Ok(()),
    }
}

/// The owners of a lock that are revoked, as far as the nodes that answer show it.
async fn revoked_owners(group: &Group, key: &Resource) -> HashSet<String> {
    let (nodes, keys): (Vec<_>, _) = ((0..group.nodes.len()).collect(), Arc::from([key.clone()]));
    let (answers, _) = group.survey(&nodes, &keys, group.env.settings.node_timeout).await;
    let all = owners(&answers.iter().flatten().collect::<Vec<_>>(), nodes.len());
    all.iter().filter(|owner| owner.is_revoked()).map(|owner| owner.id.to_owned()).collect()
}

/// Ends the minimum hold of a holder that was revoked after its last renewal.
///
/// Nodes refuse the extensions of a revoked owner. So the holder finds out by sending an extension that adds no time. A
/// value of this type is a check whose extensions were sent. If it is dropped, a late refusal still releases the locks
/// in the background.
///
/// Invariant: the release that follows has a sequence number from the time of that extension, so it can't end a later
/// acquisition of the owner.
pub(crate) struct RevocationCheck<'a> {
    releaser: &'a Releaser,
    asked: Vec<(&'a Group, Broadcast)>,
    /// The locks to release after a refusal, without their minimum.
    unreleased: Arc<Mutex<Vec<LockRef>>>,
}

impl<'a> RevocationCheck<'a> {
    /// Checks a grant that gets no release, because only its lease covers its minimum hold.
    pub(crate) fn of(releaser: &'a Releaser, grant: &Grant) -> Self {
        Self::before(releaser, &LockRef::from(grant).take_apart(), || ())
    }

    /// Checks these locks, and then calls `finish`. So each node answers the check before it executes what `finish`
    /// sends.
    fn before(releaser: &'a Releaser, locks: &[LockRef], finish: impl FnOnce()) -> Self {
        let unreleased = Arc::new(Mutex::new(Vec::<LockRef>::new()));
        let ask = |held: &LockRef| {
            let (late_releaser, unreleased) = (releaser.clone(), Arc::clone(&unreleased));
            let on_late = move |_, reply: Reply| {
                if is_refusal(&reply.vote) {
                    let locks = std::mem::take(&mut *unreleased.lock());
                    for held in locks {
                        late_releaser.release_key_in_background(&held);
                    }
                }
            };
            let group = releaser.resolver.group(&held.resource);
            let broadcast =
                Broadcast::with_late(group.now() + group.env.settings.node_timeout, on_late);
            // With a higher sequence number, the lock would outlast a release that names its step.
            let number = held.validity().map_or(0, Validity::number);
            broadcast.send(
                &group.nodes,
                &held.hold().extend(number, ANY_TIME, NewLease::AtLeast(Duration::ZERO)),
            );
            (group, broadcast)
        };
        let asked: Vec<_> = locks.iter().map(ask).collect();
        finish();
        let bounded = locks.iter().zip(&asked).map(|(held, (group, _))| {
            let number = held.bounds(group.now(), group.number()).at_once;
            LockRef { min_hold: Duration::ZERO, ..held.clone().up_to(number) }
        });
        *unreleased.lock() = bounded.collect();
        Self { releaser, asked, unreleased }
    }

    /// Waits for the answers of a quorum, and for the release if one is a refusal.
    pub(crate) async fn release_if_revoked(mut self) {
        for (group, broadcast) in &mut self.asked {
            let verdict = |replies: &Replies| {
                let answers =
                    || replies.votes().flatten().filter(|it| !matches!(it, Vote::Failed(_)));
                let is_revoked = answers().any(is_refusal);
                let is_decided = answers().count() >= group.quorum() || replies.pending() == 0;
                (is_revoked || is_decided).then_some(is_revoked)
            };
            let mut replies = Replies::new(group.nodes.len(), group.now());
            if broadcast.outcome(&*group.env.clock, &mut replies, verdict).await == Some(true) {
                let locks = std::mem::take(&mut *self.unreleased.lock());
                // A release that fails is repeated in the background.
                join_all(locks.into_iter().map(|held| self.releaser.release_with_age(held, None)))
                    .await;
                return;
            }
        }
    }
}

fn is_refusal(vote: &Vote) -> bool {
    vote.blocker() == Some(Blocker::Revocation)
}
