//! The result of one round of an extension, and the copies that follow it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crate::clock::Moment;
use crate::core::holding::step::began_after;
use crate::core::op::NewLease;
use crate::core::quorum::hold_outcome::{Counts, HoldOutcome};
use crate::core::quorum::replies::{Confirmed, Replies};
use crate::core::shared::Slots;
use crate::core::vote::Vote;
use crate::redlock::background::copies::{Gap, HeldLock};
use crate::redlock::quorum::Driver;
use crate::redlock::{Inner, LockRef};

/// One round of requests to extend a lock.
pub(super) struct ExtendRound {
    pub(super) started: Moment,
    pub(super) outcome: HoldOutcome,
    /// Whether it has not waited for silent nodes, so that the free ones are filled again.
    pub(super) ended_early: bool,
    pub(super) replies: Replies,
    pub(super) copier: Arc<Copier>,
    /// Keeps further replies until the copier knows the lock.
    pub(super) _driver: Driver,
}

impl ExtendRound {
    /// The remaining lease and the `since` of the extensions that count. If none does, those with other slots.
    pub(super) fn extensions(&self) -> impl Iterator<Item = (Duration, Option<u64>)> {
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

    /// Whether it has failed, and a node has had a [cutoff](crate::core::stored::stale) for it.
    pub(super) fn was_cut_off(&self) -> bool {
        let cut_off = Vote::Guarded { remaining: Some(Duration::ZERO), taken: false };
        self.outcome == HoldOutcome::Unavailable
            && self.replies.votes().any(|vote| vote == Some(&cut_off))
    }

    /// The lease for another round, if this one was cut off.
    pub(super) fn after_cutoff(&self, asked: NewLease) -> Option<NewLease> {
        let longest = self.was_cut_off().then(|| self.extensions().map(|(left, _)| left).max())?;
        Some(longest.map_or(asked, NewLease::AtLeast))
    }

    /// The highest number of the round and of the values that it has extended.
    pub(super) fn highest_number(&self) -> u64 {
        let votes = self.replies.votes().enumerate();
        let extended = votes.filter(|(_, vote)| matches!(vote, Some(Vote::Extended { .. })));
        extended
            .filter_map(|(node, _)| self.replies.number_of(node))
            .fold(self.copier.number, u64::max)
    }

    /// The lease for another round, if this one has succeeded with a lower number than the lock has. It may have counted
    /// a value of an earlier acquisition, whose release is still under way.
    pub(super) fn if_behind(&self, asked: NewLease) -> Option<NewLease> {
        let is_behind =
            self.outcome == HoldOutcome::Done && self.highest_number() > self.copier.number;
        let longest = self.extensions().map(|(left, _)| left).max().filter(|_| is_behind)?;
        Some(if let NewLease::LongerBy(_) = asked { NewLease::AtLeast(longest) } else { asked })
    }

    /// On how many nodes it has extended an acquisition after this step.
    pub(super) fn began_after(&self, step: u64) -> usize {
        self.extensions().filter(|(_, since)| began_after(*since, step)).count()
    }

    /// The lock, for copies. `None` if no node has it, or if another Redlock library wrote its key.
    pub(super) fn lock(&self, held: &LockRef, valid_until: Moment) -> Option<HeldLock> {
        Some(HeldLock {
            key: held.resource.clone(),
            share: self.replies.agreed_slots().or(held.share.as_ref()).cloned(),
            min_hold: held.min_hold,
            owner: held.owner.clone(),
            since: self.extensions().filter_map(|(_, since)| since).min()?,
            number: self.copier.number,
            valid_until,
            validity: held.validity.clone(),
            confirmed: Confirmed::by(&self.replies).nodes,
            has_all_slots: self.replies.rules_out_other_slots(),
            token: None,
        })
    }
}

/// Copies the lock to the nodes that lack it, once a quorum has confirmed an extension.
pub(super) struct Copier {
    pub(super) inner: Arc<Inner>,
    /// The extension's number.
    pub(super) number: u64,
    /// When the round began.
    pub(super) started: Moment,
    /// Set when the extension is confirmed.
    pub(super) lock: OnceLock<(HeldLock, Confirmed)>,
}

impl Copier {
    /// Handles a node's response to the extension, which may arrive after the outcome is known.
    pub(super) fn replied(&self, node: usize, vote: &Vote, slots: Option<&Slots>) {
        let Some((lock, confirmed)) = self.lock.get() else { return };
        self.inner.maintenance.note(vote);
        match vote {
            Vote::Extended { .. } if !confirmed.has_strays(slots) => return,
            Vote::Guarded { remaining: None, .. } => self.inner.maintenance_due.notify_one(),
            _ => {}
        }
        self.inner.copy_later(lock.clone(), Gap::after(node, vote));
        // After a late reply, the lock may be released. The next try inspects it first.
        let is_in_time =
            self.inner.clock.now() <= self.started + self.inner.settings.node_timeout / 2;
        if is_in_time
            && matches!(
                vote,
                Vote::Absent | Vote::Held { .. } | Vote::Extended { .. } | Vote::Unfenced { .. }
            )
        {
            self.inner.send_copy(lock, node, self.number);
        }
    }
}
