//! What the replies to one round of an extension show.

use std::time::Duration;

use crate::protocol::heal::copies::Confirmation;
use crate::protocol::op::{Hold, NewLease};
use crate::protocol::quorum::hold_outcome::{
    Counts, HoldOutcome, confirmed_for, unless_not_a_lock,
};
use crate::protocol::quorum::replies::{Confirmed, Replies};
use crate::protocol::step::began_after;
use crate::protocol::validity::Drift;
use crate::protocol::vote::{Vote, majority};
use crate::time::Moment;

/// The outcome, once missing replies can't change it.
pub(super) fn verdict(replies: &Replies) -> Option<HoldOutcome> {
    let outcome = Counts::of(replies.counted()).extend()?;
    // The missing replies may show which permits are stray.
    let is_open = replies.pending() > 0
        && replies.has_other_permits()
        && !(outcome == HoldOutcome::Done && replies.rules_out_other_permits());
    // The missing replies may also show that the lock is still held, although a node has refused to add the time.
    let may_be_held =
        replies.pending() > 0 && too_long(replies).is_some() && !is_held_by_quorum(replies);
    unless_not_a_lock(outcome, replies).filter(|_| !is_open && !may_be_held)
}

/// The longest lease of the nodes that have refused to add the time.
pub(super) fn too_long(replies: &Replies) -> Option<Duration> {
    let remaining = |vote| match vote {
        Some(&Vote::TooLong { remaining }) => Some(remaining),
        _ => None,
    };
    replies.votes().filter_map(remaining).max()
}

/// Whether a quorum has the owner's lock, extended or not.
pub(super) fn is_held_by_quorum(replies: &Replies) -> bool {
    let has_it = |vote: &&Vote| matches!(vote, Vote::Extended { .. } | Vote::TooLong { .. });
    replies.counted().flatten().filter(has_it).count() >= majority(replies.votes().count())
}

/// A round that has ended.
pub(super) struct EndedRound {
    pub(super) number: u64,
    pub(super) outcome: HoldOutcome,
    pub(super) replies: Replies,
}

impl EndedRound {
    /// The remaining lease and the `acquired_at` of each extension that counts. If none counts, it returns those of the
    /// nodes that have extended an entry with other permits.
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

    /// Returns the lease for another round, if this one has succeeded with a lower sequence number than the lock has.
    /// Such a round may have counted a value of an earlier acquisition, whose release is still under way.
    ///
    /// Another round is also needed if a node of the quorum has added the time to a shorter lease than the lock had.
    pub(super) fn if_behind(&self, asked: NewLease, drift: Drift) -> Option<NewLease> {
        let is_cut = || matches!(asked, NewLease::LongerBy(_)) && self.has_lagging_node(drift);
        let is_behind =
            self.outcome == HoldOutcome::Done && (self.highest_number() > self.number || is_cut());
        is_behind.then(|| self.repeated(asked))
    }

    /// Whether a quorum has confirmed less than the longest lease, and the drift of the clocks does not explain that.
    fn has_lagging_node(&self, drift: Drift) -> bool {
        let confirmed = confirmed_for(self.replies.counted(), self.replies.votes().count());
        let confirmed = confirmed.unwrap_or_default();
        self.extensions().any(|(left, _)| left > confirmed + drift.of(left))
    }

    /// The lease for a repetition. Nodes that have added time must not add it again.
    pub(super) fn repeated(&self, asked: NewLease) -> NewLease {
        match (asked, self.extensions().map(|(left, _)| left).max()) {
            (NewLease::LongerBy(_), Some(longest)) => NewLease::AtLeast(longest),
            _ => asked,
        }
    }

    /// The number of nodes on which the round has extended an acquisition that began after this step.
    pub(super) fn began_after(&self, step: u64) -> usize {
        self.extensions().filter(|(_, acquired_at)| began_after(*acquired_at, step)).count()
    }

    /// Describes the lock, so that it can be copied. `None` if no node has it, or if another Redlock library wrote its
    /// key.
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
