//! Judges a release that names a step, if nodes have kept values with higher sequence numbers.
//!
//! Only the caller knows whether it has acquired the lock again. So the release never goes on by itself.

use crate::names::OwnerId;
use crate::protocol::heal::copies::{is_later, is_own};
use crate::protocol::quorum::hold_outcome::HoldOutcome;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::step::Sighting;
use crate::protocol::vote::Vote;

/// What an inspection after the release has shown.
#[derive(Clone)]
pub(super) struct Later {
    step: u64,
    seen: Sighting,
    /// The number of nodes that have deleted the lock.
    deleted: usize,
    /// The number of nodes whose later value the next holder has deleted since.
    gone: usize,
    /// Whether each node has answered without the acquisition of the step.
    lacking: Vec<bool>,
}

pub(super) enum Verdict {
    /// Nothing of the acquisition is left.
    Ended(HoldOutcome),
    /// Values of the acquisition are left, and the caller needs this step to release them. `is_held` says whether a
    /// quorum may have them.
    Rest { step: u64, is_held: bool },
}

impl Later {
    /// Whether the inspection needs no further replies. A quorum is not always enough: the other nodes may have
    /// finished jobs, which don't show the later value.
    pub(super) fn is_shown(inspection: &Replies, owner: &OwnerId, step: u64) -> bool {
        let seen = Sighting::of(inspection, owner, step);
        seen.shows_enough() && (seen.highest > step || seen.later > 0)
    }

    /// `None` if too few nodes have answered the inspection.
    pub(super) fn of(
        [deletion, inspection]: [&Replies; 2],
        owner: &OwnerId,
        step: u64,
        deleted: usize,
    ) -> Option<Self> {
        let seen = Some(Sighting::of(inspection, owner, step)).filter(|it| !it.is_unclear())?;
        let lacks = |vote: &Vote| !is_own(vote, owner) && !matches!(vote, Vote::Failed(_));
        let is_gone = |(before, now): &(Option<&Vote>, Option<&Vote>)| {
            matches!(before, Some(Vote::Newer { .. })) && now.is_some_and(lacks)
        };
        let gone = deletion.votes().zip(inspection.votes()).filter(is_gone).count();
        let lacks_step = |vote: &Vote| lacks(vote) || is_later(vote, owner, step);
        let lacking = inspection.votes().map(|vote| vote.is_some_and(lacks_step)).collect();
        Some(Self { step, seen, deleted, gone, lacking })
    }

    /// Whether the verdict depends on nodes that may have lost their data.
    pub(super) fn needs_pings(&self) -> bool {
        self.seen.may_be_held(0) == Some(false)
    }

    pub(super) fn verdict(&self, pings: Option<&Replies>) -> Verdict {
        let Self { step, seen, deleted, gone, .. } = *self;
        let pings = pings.into_iter().flat_map(Replies::votes).zip(&self.lacking);
        let emptied = pings
            .filter(|(ping, lacks)| **lacks && matches!(ping, Some(Vote::Guarded { .. })))
            .count();
        // The response to an earlier release may have been lost, and with it the step of these values.
        let has_rest = seen.highest > step && seen.later == 0;
        if seen.may_be_held(deleted + gone + emptied) == Some(false) && !has_rest {
            if seen.highest > step && seen.is_partly_converted() {
                return Verdict::Rest { step: seen.highest, is_held: true };
            }
            return Verdict::Ended(HoldOutcome::NotHeld);
        }
        if seen.highest > step {
            let is_held = seen.may_be_held(emptied) == Some(true);
            return Verdict::Rest { step: seen.highest, is_held };
        }
        Verdict::Ended(match deleted {
            0 if seen.may_be_hidden(gone + emptied) => HoldOutcome::Unavailable,
            0 => HoldOutcome::NotHeld,
            _ => HoldOutcome::Done,
        })
    }
}
