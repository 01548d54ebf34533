//! Whether a node's answer counts.
//!
//! Invariant: an answer counts only if the marker, read after the command, lets the node vote at the time
//! that was read before the command. So a loss of data in between is noticed.

use std::time::Duration;

use crate::protocol::clocks::NodeClock;
use crate::protocol::members::marker::evictions::EVICTED;
use crate::protocol::members::marker::{NotVoting, Phase, ServerRun, StoredMarker};
use crate::protocol::op::{NewLease, Op};
use crate::protocol::stored::lost_up_to;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Blocker, Fault, FaultKind, Vote};
use crate::time::WallTime;

/// A node's clock before a command, and its marker after it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reading<'a> {
    pub(crate) time: WallTime,
    pub(crate) marker: Option<&'a StoredMarker>,
    /// The run of the server that answered.
    pub(crate) run: &'a ServerRun,
    /// The marker's highest time, as the client knew it before the command.
    pub(crate) highest_time: WallTime,
}

impl Reading<'_> {
    /// The node's clock, with the baseline in the marker.
    pub(crate) fn clock(&self) -> NodeClock {
        NodeClock {
            time: self.time,
            baseline: self.marker.and_then(|stored| stored.marker.clock.baseline),
        }
    }

    fn not_voting(&self) -> Option<NotVoting> {
        self.marker
            .map_or(Some(NotVoting::Unmarked), |stored| stored.not_voting(self.run, self.time))
    }

    /// Like [`Self::not_voting`], but a node that evicts keys during its wait just waits. That wait will begin again,
    /// so it protects a reclaimed lock whose key is evicted.
    fn state_for_holders(&self) -> Option<NotVoting> {
        let reason = self.not_voting()?;
        let evicted = self.marker.filter(|stored| stored.has_only_evicted(self.run, self.time));
        let left = evicted.and_then(|stored| Some(stored.recovery.as_ref()?.wait_left(self.time)));
        Some(left.filter(|left| !left.is_zero()).map_or(reason, NotVoting::Guarded))
    }

    /// Whether a client must guard the node or raise its highest time before answers can count again.
    pub(crate) fn needs_check(&self) -> bool {
        self.time > self.highest_time || self.not_voting().is_some_and(NotVoting::needs_guard)
    }

    /// Whether the node has evicted keys, and would vote otherwise.
    pub(crate) fn shows_new_loss(&self) -> bool {
        self.marker.is_some_and(|stored| {
            stored.has_evicted(self.run)
                && stored.recovery.as_ref().is_some_and(|it| it.wait_left(self.time).is_zero())
        })
    }

    /// The vote in place of an answer that does not count; `None` if it counts. The command may have
    /// `taken` the lock.
    pub(crate) fn guarded(&self, taken: bool) -> Option<Vote> {
        let remaining = match self.state_for_holders() {
            None if self.time <= self.highest_time => return None,
            Some(NotVoting::Guarded(left)) => Some(left),
            _ => None,
        };
        Some(Vote::Guarded { remaining, taken })
    }

    /// The vote on a reclaim, as it counts. `answer` is `None` if the node has not executed it.
    pub(crate) fn of_reclaim(&self, answer: Option<Vote>) -> Vote {
        let guarded = |remaining| Vote::Guarded { remaining, taken: false };
        // The client then asks again with an ordinary extension.
        let too_late = guarded(Some(Duration::ZERO));
        let from = self.marker.and_then(|stored| stored.recovery.as_ref()?.reclaims_from);
        match (self.state_for_holders(), from) {
            (None, _) => too_late,
            (Some(NotVoting::Guarded(_)), Some(from)) if self.time < from => {
                guarded(Some(from.saturating_since(self.time)))
            }
            (Some(NotVoting::Guarded(_)), Some(_)) => answer.unwrap_or(too_late),
            _ => guarded(None),
        }
    }

    /// The vote of a node that has taken the lock for the round. `is_highest` says whether the token is
    /// higher than all before it. If not, `floor` is the highest one, if it is known.
    pub(crate) fn taken(
        &self,
        token: FencingToken,
        is_highest: bool,
        floor: Option<FencingToken>,
    ) -> Vote {
        if let Some(guarded) = self.guarded(true) {
            return guarded;
        }
        if is_highest && self.covers_token(token) {
            return Vote::Granted;
        }
        let marker = self.marker.map(|stored| &stored.marker);
        let least = marker.map(|marker| marker.floor_base.max(marker.oldest_token()));
        let floor = floor.max(least).filter(|floor| *floor >= token);
        Vote::Unfenced { floor }
    }

    /// The vote as it counts. The maximum lease may have been lowered since the client read it, and a
    /// placeholder may stand for the owner of an extension. After an eviction, only a fault can give the reason.
    pub(crate) fn limit(&self, op: &Op, vote: Vote) -> Vote {
        let Some(settings) = self.marker.and_then(StoredMarker::settings) else { return vote };
        match (op, vote) {
            (Op::Acquire { lease, .. } | Op::AcquireShare { lease, .. }, Vote::Granted)
                if *lease > settings.max_lease =>
            {
                Vote::Guarded { remaining: None, taken: true }
            }
            (
                Op::Acquire { .. } | Op::AcquireShare { .. } | Op::Ping,
                Vote::Guarded { remaining, taken },
            ) if self.not_voting().is_some()
                && self.marker.is_some_and(|stored| stored.evicted_keys(self.run) > Some(0)) =>
            {
                let guarded = Vote::Guarded { remaining, taken };
                let fault = Fault::unsent(FaultKind::OutOfMemory, format!("{guarded}: {EVICTED}"));
                Vote::Failed(Fault { maybe_done: taken, ..fault })
            }
            (
                Op::Acquire { round_id, token, .. } | Op::AcquireShare { round_id, token, .. },
                Vote::Granted,
            ) if self.may_be_cut_off(round_id.number()) => Vote::Unfenced { floor: Some(*token) },
            (_, Vote::Extended { .. })
                if op.confirms().is_some_and(|it| self.may_be_cut_off(it)) =>
            {
                Vote::Guarded { remaining: Some(Duration::ZERO), taken: false }
            }
            (
                Op::Extend { lease: NewLease::LongerBy(by), .. }
                | Op::ExtendShare { lease: NewLease::LongerBy(by), .. },
                Vote::Extended { remaining, .. },
            ) if remaining.as_millis() > settings.max_lease.as_millis() => {
                Vote::TooLong { remaining: remaining.saturating_sub(*by) }
            }
            (_, Vote::Extended { remaining, since: acquired_at }) => {
                Vote::Extended { remaining: remaining.min(settings.max_lease), since: acquired_at }
            }
            (_, vote @ Vote::Held { remaining, .. })
                if op.confirms().is_some() && vote.blocker() == Some(Blocker::Placeholder) =>
            {
                Vote::Guarded { remaining, taken: false }
            }
            (_, vote) => vote,
        }
    }

    /// Whether the node may have lost a [cutoff](crate::protocol::stored) for a round with this sequence number.
    fn may_be_cut_off(&self, number: u64) -> bool {
        let Some(StoredMarker { marker, recovery: Some(recovery) }) = self.marker else {
            return false;
        };
        let Phase::VotesFrom { time, .. } = recovery.phase else { return false };
        let votes_from = NodeClock { time, ..self.clock() }.common_time();
        // With fewer nodes, no value is deleted: a quorum is all of them.
        marker.cluster.nodes >= 3
            && (1..=lost_up_to(marker.floor_base, votes_from)).contains(&number)
    }

    /// Whether the node has accepted a ticket.
    pub(crate) fn accepts(&self, ticket: FencingToken, is_highest: bool) -> bool {
        is_highest && self.guarded(false).is_none() && self.covers_token(ticket)
    }

    fn covers_token(&self, token: FencingToken) -> bool {
        self.marker.is_some_and(|marker| marker.covers_token(self.time, token))
    }
}
