//! Releases locks, and joins the outcomes of several. `protocol/hold/release.rs` decides for each.

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};

use super::host::HoldHost;
use super::resolve::{HoldPurpose, second_if_held};
use super::{HoldContext, Resolver};
use crate::client::grant::Grant;
use crate::client::grant::lock_ref::LockRef;
use crate::client::group::driver::Driver;
use crate::client::heal::cleanup::RETRY_FOR;
use crate::client::wait::AfterRelease;
use crate::clock::Moment;
use crate::error::Error;
use crate::observer::Event;
use crate::protocol::hold::release::{Bounds, Outcome, Release};
use crate::protocol::quorum::hold_outcome::HoldOutcome;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::Access;
use crate::protocol::step::{RELEASED, Step};
use crate::protocol::vote::Report;
use crate::protocol::wait::progress::FailedAttempt;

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

    /// Passes a held lock on to the next section of this process, without a request to the nodes. Returns whether a section
    /// has it now.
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

const fn is_unanswered(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Outcome::Failed { why: HoldOutcome::Unavailable, .. } | Outcome::Unanswered(_)
    )
}

const fn is_outdated(result: &Result<Ended, Error>) -> bool {
    matches!(result, Err(Error::StepOutdated { .. }))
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
        && let Some(time) = context.group.tokens.lock().nodes_time(context.group.now())
    {
        release.nodes_time = time.as_micros();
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
    if let Some(time) = context.group.tokens.lock().nodes_time(now) {
        release.nodes_time = time.as_micros();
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
