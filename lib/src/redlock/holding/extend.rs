//! Extends a lease. A quorum of the configured nodes must confirm it.

mod reclaim;
mod round;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::try_join_all;

use self::round::{Copier, ExtendRound};
use crate::clock::{Clock, Moment};
use crate::config::MIN_LEASE;
use crate::core::holding::refill::{Refill, to_fill};
use crate::core::holding::step::{RELEASED, Step};
use crate::core::op::{NewLease, Op};
use crate::core::quorum::hold_outcome::{Counts, HoldOutcome, confirmed_for, unless_not_a_lock};
use crate::core::quorum::replies::{Confirmed, Replies};
use crate::core::token::FencingToken;
use crate::error::{ConfigError, Error};
use crate::observer::{Event, Trace};
use crate::redlock::grant::shared_validity::Validity;
use crate::redlock::quorum::Driver;
use crate::redlock::{Inner, LockRef, Redlock};

/// How often a round that has met a cutoff is repeated. The repetition for a value with a higher number does not count,
/// since safety depends on it.
const MAX_CUTOFFS: u32 = 3;

/// A lease that was extended.
#[derive(Clone, Debug)]
pub struct Extension {
    valid_until: Moment,
    token: Option<FencingToken>,
    step: Step,
    clock: Arc<dyn Clock>,
}

impl Extension {
    /// The step of this extension. This is for the proxy, and not part of the stable interface.
    #[doc(hidden)]
    pub const fn step(&self) -> &Step {
        &self.step
    }

    /// The fencing token, which an extension does not change. `None` if the lock was given only by its name
    /// and owner: the nodes don't report tokens.
    pub const fn token(&self) -> Option<FencingToken> {
        self.token
    }

    /// The new end of the validity.
    pub const fn valid_until(&self) -> Moment {
        self.valid_until
    }

    /// The remaining validity; zero once it is over.
    pub fn remaining(&self) -> Duration {
        self.valid_until.saturating_since(self.clock.now())
    }
}

impl Redlock {
    /// Extends the lease, so that it lasts for at least `lease` from now. A longer lease stays as it is.
    ///
    /// It is safe to retry, for example after [`Error::Unavailable`]. A failed extension does not release the
    /// lock. If the future is dropped, an extension that was sent still takes effect.
    ///
    /// A lock that has expired or was released is not acquired again. The error is [`Error::Lost`] if the
    /// given grant is no longer valid, and [`Error::NotHeld`] or [`Error::HeldByAnother`] if the nodes report
    /// it. After [`Error::Revoked`], the lock stays valid as before. If a minority of the nodes lacks the lock's key, they get it in the background.
    ///
    /// If you have only the lock's name and owner, add [`LockRef::valid_until`]. Otherwise a node that never got
    /// the lock counts as failed.
    pub async fn extend(
        &self,
        held: impl Into<LockRef>,
        lease: Duration,
    ) -> Result<Extension, Error> {
        self.extend_to(held.into(), NewLease::AtLeast(lease)).await
    }

    /// Adds `by` to the remaining lease, up to the cluster's maximum.
    ///
    /// A retry may add the time twice. If the holder dies, its lock stays for that much longer. So prefer
    /// [`Redlock::extend`], which has the same errors.
    pub async fn extend_by(
        &self,
        held: impl Into<LockRef>,
        by: Duration,
    ) -> Result<Extension, Error> {
        self.extend_to(held.into(), NewLease::LongerBy(by)).await
    }

    async fn extend_to(&self, held: LockRef, lease: NewLease) -> Result<Extension, Error> {
        let inner = &self.inner;
        let (field, time, shortest) = match lease {
            NewLease::AtLeast(lease) => ("lease", lease, MIN_LEASE),
            NewLease::LongerBy(by) => ("extension", by, Duration::from_millis(1)),
        };
        let max_lease = inner.max_lease();
        ConfigError::check_lease(field, time, shortest..=max_lease)?;
        let named = held.named.then(|| held.clone());
        let (stated_end, stated) = (held.stated_end, held.stated.clone());
        let found = LockRef { stated_end, stated, ..self.find(held, false).await? };
        let extended = self.extend_found(&found, lease).await;
        let (Err(error), Some(named)) = (&extended, named) else { return extended };
        if let Some(other) =
            Box::pin(self.find_elsewhere((named.clone(), &found), error, false)).await
        {
            let other = LockRef { stated_end, ..other };
            return match Box::pin(self.extend_found(&other, lease)).await {
                Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => extended,
                other => other,
            };
        }
        Err(Box::pin(self.error_of_permit(named, error.clone())).await)
    }

    async fn extend_found(&self, held: &LockRef, lease: NewLease) -> Result<Extension, Error> {
        let inner = &self.inner;
        if held.has_expired(inner.clock.now()) {
            return Err(Error::Lost);
        }
        if !held.parts.is_empty() {
            return self.extend_all(held, lease).await;
        }
        self.group(&held.resource).extend_key(held, lease).await
    }

    /// Extends locks that are held together. All of them must succeed.
    async fn extend_all(&self, held: &LockRef, lease: NewLease) -> Result<Extension, Error> {
        let parts = held
            .parts
            .iter()
            .map(|part| LockRef { stated_end: held.stated_end, ..part.held.clone() });
        let all = parts.map(|part| Box::pin(self.extend_to(part, lease)));
        let extensions = try_join_all(all).await?;
        let ends = extensions.iter().map(Extension::valid_until);
        let own = held.parts.iter().zip(&extensions).filter(|(part, _)| !part.stays);
        let step = Step::of_all(own.map(|(part, it)| (&part.held.resource, it.step.only_number())));
        self.inner.extended(held, ends.min().unwrap_or_default(), step)
    }
}

impl Inner {
    async fn extend_key(
        self: &Arc<Self>,
        held: &LockRef,
        mut lease: NewLease,
    ) -> Result<Extension, Error> {
        let (started, trace) = (self.clock.now(), self.follow());
        let mut floor = held.validity.as_ref().map_or(0, Validity::number);
        if let Some(step) = held.follows {
            floor = floor.max(Box::pin(self.check_step(held, step, started)).await?);
        }
        let mut round = self.ask_to_extend(held, (lease, floor), None, trace.as_ref()).await;
        if let Some((acquisition, time)) = self.to_reclaim(held, lease, &round) {
            lease = NewLease::AtLeast(time);
            round = Box::pin(self.reclaim(held, acquisition, (time, floor), trace.as_ref())).await;
        }
        self.pass_cutoffs_of(&round);
        if let Some(lease) = self.restore(held, &round) {
            let refill =
                Refill::after(&round.replies, self.clock.now(), self.settings.node_timeout);
            let asked = (lease, round.highest_number());
            round = Box::pin(self.ask_again(held, asked, refill, trace.as_ref())).await;
            self.pass_cutoffs_of(&round);
        }
        let (mut again, mut cutoffs, mut has_caught_up) = (lease, 0, false);
        loop {
            let next = if round.was_cut_off() {
                cutoffs += 1;
                round.after_cutoff(again).filter(|_| cutoffs <= MAX_CUTOFFS)
            } else {
                round.if_behind(again).filter(|_| !std::mem::replace(&mut has_caught_up, true))
            };
            let Some(next) = next else { break };
            let floor = round.highest_number();
            again = next;
            round = Box::pin(self.ask_to_extend(held, (again, floor), None, trace.as_ref())).await;
            self.pass_cutoffs_of(&round);
            if let Some((acquisition, time)) = self.to_reclaim(held, again, &round) {
                round =
                    Box::pin(self.reclaim(held, acquisition, (time, floor), trace.as_ref())).await;
            }
        }
        if held.follows.is_some_and(|step| round.began_after(step) >= self.quorum()) {
            round.outcome = HoldOutcome::NotHeld;
        }
        let ExtendRound { outcome, replies, copier, .. } = &round;
        let (outcome, took) = (*outcome, self.clock.now().saturating_since(started));
        self.event(&Event::Extended { outcome, took });
        if round.ended_early {
            // The validity has ended before the next try.
            return Err(Error::Lost);
        }
        if outcome != HoldOutcome::Done {
            self.delete_if_raised(held.hold(), replies);
            return Err(self.hold_error("extend", outcome, replies));
        }
        let mut confirmed = confirmed_for(replies.counted(), self.nodes.len()).unwrap_or_default();
        if let (NewLease::AtLeast(lease), false) = (lease, held.min_hold.is_zero()) {
            // The key lasts for the minimum. An outage must end the validity as soon as without one.
            confirmed = confirmed.min(lease);
        }
        let valid_until = self.settings.drift.valid_until(round.started, confirmed);
        let extension = self.extended(held, valid_until, Step::one(copier.number))?;
        if let Some(lock) = round.lock(held, valid_until) {
            let _ = copier.lock.set((lock, Confirmed::by(replies)));
            for (node, vote) in replies.votes_by_slots().enumerate() {
                if let Some(vote) = vote {
                    copier.replied(node, vote, replies.slots_of(node));
                }
            }
        }
        Ok(extension)
    }

    fn pass_cutoffs_of(&self, round: &ExtendRound) {
        if round.was_cut_off() {
            self.pass_cutoffs(&round.replies, round.started);
        }
    }

    /// Asks again after the free nodes were sent copies. If rivals' attempts have kept these away, it repeats both.
    async fn ask_again(
        self: &Arc<Self>,
        held: &LockRef,
        (mut lease, floor): (NewLease, u64),
        mut refill: Refill,
        trace: Option<&Arc<dyn Trace>>,
    ) -> ExtendRound {
        loop {
            let round = self.ask_to_extend(held, (lease, floor), Some(&mut refill), trace).await;
            if !round.ended_early || held.has_expired(self.clock.now()) {
                return round;
            }
            lease = self.restore(held, &round).unwrap_or(lease);
        }
    }

    /// One round, whose number is not below `floor`.
    fn ask_to_extend<'a>(
        self: &'a Arc<Self>,
        held: &'a LockRef,
        (lease, floor): (NewLease, u64),
        refill: Option<&'a mut Refill>,
        trace: Option<&'a Arc<dyn Trace>>,
    ) -> impl Future<Output = ExtendRound> {
        self.ask_to_confirm(
            held,
            move |number| held.hold().extend(number, lease),
            floor,
            refill,
            trace,
        )
    }

    /// The same with the operation that `op` returns for the number.
    async fn ask_to_confirm(
        self: &Arc<Self>,
        held: &LockRef,
        op: impl FnOnce(u64) -> Op,
        floor: u64,
        refill: Option<&mut Refill>,
        trace: Option<&Arc<dyn Trace>>,
    ) -> ExtendRound {
        let (started, number) = (self.clock.now(), self.number().max(floor));
        held.record_extension(number);
        let copier =
            Arc::new(Copier { inner: Arc::clone(self), number, started, lock: OnceLock::new() });
        let late = Arc::clone(&copier);
        let not_after = started + self.settings.node_timeout;
        let driver = Driver::with_late_details(not_after, move |node, vote, details| {
            if let Some((_, confirmed)) = late.lock.get() {
                late.replied(node, confirmed.judge(vote, details), details.slots.as_deref());
            }
        });
        let mut driver = driver.traced(trace);
        driver.send(&self.nodes, &op(number));
        let granted = held.share.as_deref().filter(|_| held.validity.is_some());
        let mut replies = Replies::of_extension(self.nodes.len(), started, granted);
        let verdict = |replies: &Replies| {
            let outcome = Counts::of(replies.counted()).extend()?;
            // The missing replies may show which slots are stray.
            let is_open = replies.pending() > 0
                && replies.has_other_slots()
                && !(outcome == HoldOutcome::Done && replies.rules_out_other_slots());
            unless_not_a_lock(outcome, replies).filter(|_| !is_open)
        };
        let clock = &*self.clock;
        let is_due =
            |replies: &Replies| refill.as_ref().is_some_and(|it| it.is_due(replies, clock.now()));
        let ends = |replies: &Replies| match verdict(replies) {
            None if is_due(replies) => Some(None),
            outcome => outcome.map(Some),
        };
        let (mut outcome, mut ended_early) =
            (driver.outcome(clock, &mut replies, ends).await, false);
        if let (Some(None), Some(refill)) = (outcome, refill) {
            driver.shorten(refill.next_try(clock.now()));
            outcome = Some(driver.outcome(clock, &mut replies, verdict).await);
            ended_early = outcome == Some(Some(HoldOutcome::Unavailable));
        }
        replies.votes().flatten().for_each(|vote| self.maintenance.note(vote));
        if replies.needs_check() {
            self.maintenance_due.notify_one();
        }
        let outcome = outcome.flatten().unwrap_or(HoldOutcome::Unavailable);
        ExtendRound { started, outcome, ended_early, replies, copier, _driver: driver }
    }

    /// Copies a valid lock to free nodes if too few of the nodes that have it answer. Returns the lease for
    /// another round, unless that can't succeed.
    ///
    /// Only the holder knows that the lock was held without a gap. The nodes don't show whether it has expired.
    fn restore(self: &Arc<Self>, held: &LockRef, round: &ExtendRound) -> Option<NewLease> {
        let end = held.end_of_validity().filter(|_| round.outcome == HoldOutcome::Unavailable)?;
        let replies = &round.replies;
        let lacking = to_fill(replies)?;
        // Without a grant, the slots come from the nodes.
        let is_by_name = held.validity.is_none() && held.share.is_some();
        if is_by_name && !replies.rules_out_other_slots() {
            return None;
        }
        let lock = round.lock(held, end)?;
        // The owner may have released the lock by this step, and given up the extension.
        let step = held.follows.filter(|step| *step > RELEASED);
        for node in lacking {
            self.send_copy(&lock, node, step.unwrap_or(lock.number).min(lock.number));
        }
        let longest = round.extensions().map(|(remaining, _)| remaining).max()?;
        Some(NewLease::AtLeast(longest))
    }

    /// Extends the validity, unless the lock was lost, released or passed on meanwhile.
    fn extended(
        &self,
        held: &LockRef,
        valid_until: Moment,
        step: Step,
    ) -> Result<Extension, Error> {
        let clock = Arc::clone(&self.clock);
        let now = clock.now();
        if let Some(validity) = &held.validity {
            validity.extend(valid_until, now);
        }
        if valid_until <= now || held.has_expired(now) {
            return Err(Error::Lost);
        }
        Ok(Extension { valid_until, token: held.token, step, clock })
    }
}
