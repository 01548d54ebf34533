//! What the replies to one round of an extension show.

use std::time::Duration;

use crate::protocol::heal::copies::Confirmation;
use crate::protocol::op::{Hold, NewLease};
use crate::protocol::quorum::hold_outcome::{Counts, HoldOutcome, unless_not_a_lock};
use crate::protocol::quorum::replies::{Confirmed, Replies};
use crate::protocol::step::began_after;
use crate::protocol::vote::Vote;
use crate::time::Moment;

/// The outcome, once missing replies can't change it.
pub(super) fn verdict(replies: &Replies) -> Option<HoldOutcome> {
    let outcome = Counts::of(replies.counted()).extend()?;
    // The missing replies may show which permits are stray.
    let is_open = replies.pending() > 0
        && replies.has_other_permits()
        && !(outcome == HoldOutcome::Done && replies.rules_out_other_permits());
    unless_not_a_lock(outcome, replies).filter(|_| !is_open)
}

/// A round that has ended.
pub(super) struct EndedRound {
    pub(super) number: u64,
    pub(super) outcome: HoldOutcome,
    pub(super) replies: Replies,
}

impl EndedRound {
    /// The remaining lease and the `acquired_at` of the extensions that count. If none does, those with other permits.
    pub(super) fn extensions(&self) -> impl Iterator<Item = (Duration, Option<u64>)> {
        let has_none = Counts::of(self.replies.counted()).done == 0;
        let votes = self.replies.votes().zip(self.replies.counted());
        votes.filter_map(move |(vote, counted)| match (vote?, counted?) {
            (Vote::Extended { remaining, since: acquired_at }, Vote::Extended { .. }) => {
                Some((*remaining, *acquired_at))
            }
            (Vote::Extended { remaining, since: acquired_at }, Vote::Unfenced { .. })
                if has_none =>
            {
                Some((*remaining, *acquired_at))
            }
            _ => None,
        })
    }

    /// Whether it has failed, and a node has had a [cutoff](crate::protocol::stored::stale) for it.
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

    /// The highest sequence number of the round and of the values that it has extended.
    pub(super) fn highest_number(&self) -> u64 {
        let votes = self.replies.votes().enumerate();
        let extended = votes.filter(|(_, vote)| matches!(vote, Some(Vote::Extended { .. })));
        extended.filter_map(|(node, _)| self.replies.number_of(node)).fold(self.number, u64::max)
    }

    /// The lease for another round, if this one has succeeded with a lower sequence number than the lock has. It may
    /// have counted a value of an earlier acquisition, whose release is still under way.
    pub(super) fn if_behind(&self, asked: NewLease) -> Option<NewLease> {
        let is_behind = self.outcome == HoldOutcome::Done && self.highest_number() > self.number;
        is_behind.then(|| self.repeated(asked))
    }

    /// The lease for a repetition. Nodes that have added time must not add it again.
    pub(super) fn repeated(&self, asked: NewLease) -> NewLease {
        match (asked, self.extensions().map(|(left, _)| left).max()) {
            (NewLease::LongerBy(_), Some(longest)) => NewLease::AtLeast(longest),
            _ => asked,
        }
    }

    /// On how many nodes it has extended an acquisition after this step.
    pub(super) fn began_after(&self, step: u64) -> usize {
        self.extensions().filter(|(_, acquired_at)| began_after(*acquired_at, step)).count()
    }

    /// The lock, for copies. `None` if no node has it, or if another Redlock library wrote its key.
    pub(super) fn lock(
        &self,
        hold: Hold<'_>,
        valid_until: Moment,
    ) -> Option<(Confirmation, Confirmed)> {
        let confirmed = Confirmed::by(&self.replies);
        let lock = Confirmation {
            share: self.replies.agreed_permits().or(hold.share).cloned(),
            acquired_at: self.extensions().filter_map(|(_, acquired_at)| acquired_at).min()?,
            number: self.number,
            valid_until,
            nodes: confirmed.nodes,
            has_all_permits: confirmed.has_all_permits,
            token: None,
        };
        Some((lock, confirmed))
    }
}
