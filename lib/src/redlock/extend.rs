//! Extends a lease. A quorum of the configured nodes must confirm it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::try_join_all;

use super::copies::{Gap, HeldLock};
use super::quorum::Driver;
use super::{Inner, LockRef, Redlock};
use crate::clock::{Clock, Moment};
use crate::config::MIN_LEASE;
use crate::core::command::{Command, NewLease};
use crate::core::hold_outcome::{Counts, HoldOutcome, confirmed_for, unless_not_a_lock};
use crate::core::refill::{Refill, to_fill};
use crate::core::replies::{Confirmed, Replies};
use crate::core::share::{Part, Slots};
use crate::core::token::FencingToken;
use crate::core::vote::Vote;
use crate::error::{ConfigError, Error};
use crate::observer::{Event, Trace};

/// A lease that was extended.
#[derive(Clone, Debug)]
pub struct Extension {
    valid_until: Moment,
    token: Option<FencingToken>,
    clock: Arc<dyn Clock>,
}

impl Extension {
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
        let stated_end = held.stated_end;
        let found = LockRef { stated_end, ..self.find(held, false).await? };
        let extended = self.extend_found(&found, lease).await;
        if let (Err(error), Some(named)) = (&extended, named)
            && let Some(other) = Box::pin(self.find_elsewhere((named, &found), error, false)).await
        {
            let other = LockRef { stated_end, ..other };
            return match Box::pin(self.extend_found(&other, lease)).await {
                Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => extended,
                other => other,
            };
        }
        extended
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
        self.inner.extended(held, ends.min().unwrap_or_default())
    }
}

impl Inner {
    async fn extend_key(
        self: &Arc<Self>,
        held: &LockRef,
        lease: NewLease,
    ) -> Result<Extension, Error> {
        let (started, trace) = (self.clock.now(), self.follow());
        let mut round = self.ask_to_extend(held, lease, None, trace.as_ref()).await;
        if round.was_cut_off() {
            self.pass_cutoffs(&round.replies, started);
        }
        if let Some(lease) = self.restore(held, &round) {
            let refill =
                Refill::after(&round.replies, self.clock.now(), self.settings.node_timeout);
            round = Box::pin(self.ask_again(held, lease, refill, trace.as_ref())).await;
        } else if let Some(lease) = round.after_cutoff(lease) {
            round = self.ask_to_extend(held, lease, None, trace.as_ref()).await;
        }
        let ExtendRound { outcome, replies, copier, .. } = &round;
        let (outcome, took) = (*outcome, self.clock.now().saturating_since(started));
        self.event(&Event::Extended { outcome, took });
        if round.ended_early {
            // The validity has ended before the next try.
            return Err(Error::Lost);
        }
        if outcome != HoldOutcome::Done {
            return Err(self.hold_error("extend", outcome, replies));
        }
        let mut confirmed = confirmed_for(replies.counted(), self.nodes.len()).unwrap_or_default();
        if let (NewLease::AtLeast(lease), false) = (lease, held.owner.minimum().is_zero()) {
            // The key lasts for the minimum. An outage must end the validity as soon as without one.
            confirmed = confirmed.min(lease);
        }
        let valid_until = self.settings.drift.valid_until(round.started, confirmed);
        let extension = self.extended(held, valid_until)?;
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

    /// Asks again after the free nodes were sent copies. If rivals' attempts have kept these away, it repeats both.
    async fn ask_again(
        self: &Arc<Self>,
        held: &LockRef,
        mut lease: NewLease,
        mut refill: Refill,
        trace: Option<&Arc<dyn Trace>>,
    ) -> ExtendRound {
        loop {
            let round = self.ask_to_extend(held, lease, Some(&mut refill), trace).await;
            if !round.ended_early || held.has_expired(self.clock.now()) {
                return round;
            }
            lease = self.restore(held, &round).unwrap_or(lease);
        }
    }

    async fn ask_to_extend(
        self: &Arc<Self>,
        held: &LockRef,
        lease: NewLease,
        refill: Option<&mut Refill>,
        trace: Option<&Arc<dyn Trace>>,
    ) -> ExtendRound {
        let (started, number) = (self.clock.now(), self.number());
        held.record_extension(number);
        let copier = Arc::new(Copier { inner: Arc::clone(self), number, lock: OnceLock::new() });
        let late = Arc::clone(&copier);
        let not_after = started + self.settings.node_timeout;
        let driver = Driver::with_late_details(not_after, move |node, vote, details| {
            if let Some((_, confirmed)) = late.lock.get() {
                late.replied(node, confirmed.judge(vote, details), details.slots.as_deref());
            }
        });
        let mut driver = driver.traced(trace);
        let (resource, owner) = (held.resource.clone(), held.owner.clone());
        driver.send(&self.nodes, &Command::Extend { resource, owner, number, lease });
        let granted =
            held.resource.part().and_then(Part::slots).filter(|_| held.validity.is_some());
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
        let is_by_name = held.validity.is_none() && held.resource.part().is_some();
        if is_by_name && !replies.rules_out_other_slots() {
            return None;
        }
        let lock = round.lock(held, end)?;
        for node in lacking {
            self.send_copy(&lock, node, round.copier.number);
        }
        let longest = round.extensions().map(|(remaining, _)| remaining).max()?;
        Some(NewLease::AtLeast(longest))
    }

    /// Extends the validity, unless the lock was lost, released or passed on meanwhile.
    fn extended(&self, held: &LockRef, valid_until: Moment) -> Result<Extension, Error> {
        let clock = Arc::clone(&self.clock);
        let now = clock.now();
        if let Some(validity) = &held.validity {
            validity.extend(valid_until, now);
        }
        if valid_until <= now || held.has_expired(now) {
            return Err(Error::Lost);
        }
        Ok(Extension { valid_until, token: held.token, clock })
    }
}

/// One round of requests to extend a lock.
struct ExtendRound {
    started: Moment,
    outcome: HoldOutcome,
    /// Whether it has not waited for silent nodes, so that the free ones are filled again.
    ended_early: bool,
    replies: Replies,
    copier: Arc<Copier>,
    /// Keeps further replies until the copier knows the lock.
    _driver: Driver,
}

impl ExtendRound {
    /// The remaining lease and the `since` of the extensions that count. If none does, those with other slots.
    fn extensions(&self) -> impl Iterator<Item = (Duration, Option<u64>)> {
        let has_none = Counts::of(self.replies.counted()).done == 0;
        let votes = self.replies.votes().zip(self.replies.counted());
        votes.filter_map(move |(vote, counted)| match (vote?, counted?) {
            (Vote::Extended { remaining, since }, Vote::Extended { .. }) => {
                Some((*remaining, *since))
            }
            (Vote::Extended { remaining, since }, Vote::Unfenced { .. }) if has_none => {
                Some((*remaining, *since))
            }
            _ => None,
        })
    }

    /// Whether it has failed, and a node has had a [cutoff](crate::core::stale) for it.
    fn was_cut_off(&self) -> bool {
        let cut_off = Vote::Guarded { remaining: Some(Duration::ZERO), taken: false };
        self.outcome == HoldOutcome::Unavailable
            && self.replies.votes().any(|vote| vote == Some(&cut_off))
    }

    /// The lease for another round, if this one was cut off.
    fn after_cutoff(&self, asked: NewLease) -> Option<NewLease> {
        let longest = self.was_cut_off().then(|| self.extensions().map(|(left, _)| left).max())?;
        Some(longest.map_or(asked, NewLease::AtLeast))
    }

    /// The lock, for copies. `None` if no node has it, or if another Redlock library wrote its key.
    fn lock(&self, held: &LockRef, valid_until: Moment) -> Option<HeldLock> {
        let agreed = self.replies.agreed_slots();
        let entry = agreed.map(|slots| held.resource.with_part(Part::Entry((**slots).clone())));
        Some(HeldLock {
            key: entry.unwrap_or_else(|| held.resource.clone()),
            owner: held.owner.clone(),
            since: self.extensions().filter_map(|(_, since)| since).min()?,
            number: self.copier.number,
            valid_until,
            validity: held.validity.clone(),
            has_all_slots: self.replies.rules_out_other_slots(),
            token: None,
        })
    }
}

/// Copies the lock to the nodes that lack it, once a quorum has confirmed an extension.
struct Copier {
    inner: Arc<Inner>,
    /// The extension's number.
    number: u64,
    /// Set when the extension is confirmed.
    lock: OnceLock<(HeldLock, Confirmed)>,
}

impl Copier {
    /// Handles a node's response to the extension, which may arrive after the outcome is known.
    fn replied(&self, node: usize, vote: &Vote, slots: Option<&Slots>) {
        let Some((lock, confirmed)) = self.lock.get() else { return };
        match vote {
            Vote::Extended { .. } if !confirmed.has_strays(slots) => return,
            Vote::Guarded { remaining: None, .. } => self.inner.maintenance_due.notify_one(),
            _ => {}
        }
        self.inner.copy_later(lock.clone(), Gap::after(node, vote));
        if matches!(
            vote,
            Vote::Absent | Vote::Held { .. } | Vote::Extended { .. } | Vote::Unfenced { .. }
        ) {
            self.inner.send_copy(lock, node, self.number);
        }
    }
}
