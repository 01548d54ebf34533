//! The state of an acquire request between its attempts: its retry plan, and the last attempt that failed.

use std::sync::Arc;
use std::time::Duration;

use super::schedule::Schedule;
use crate::protocol::quorum::vote_count::{Failure, VoteCount};
use crate::protocol::vote::Vote;
use crate::time::Moment;

/// The limit of [`Progress::leaves_nodes_until`]. An attempt takes longer only if it waits for a hung node.
const LONGEST_REST: Duration = Duration::from_millis(500);

/// The progress of one request.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) schedule: Schedule,
    pub(crate) last_failure: FailedAttempt,
    /// How long the request goes on without a quorum of nodes.
    pub(crate) patience: Duration,
    /// Whether others may wait for this request, since it has a reservation or holds a lock already. So it must not wait for
    /// them on the [waiting list](super::list).
    pub(crate) blocks_others: bool,
}

/// The last attempt that failed, or the reason why none was made.
#[derive(Clone, Debug)]
pub(crate) struct FailedAttempt {
    pub(crate) reason: Failure,
    /// `None` if the nodes were not asked.
    pub(crate) votes: Option<Arc<VoteCount>>,
    /// The note of the holder that it has found.
    pub(crate) holder: Option<Arc<str>>,
    pub(crate) at: Moment,
    /// The end of the first attempt that found no quorum of nodes, if this one found none either.
    pub(crate) since: Moment,
    /// When the attempt was proposed, as an event index. Zero if no attempt was made yet.
    pub(crate) proposed: u64,
    /// A random number in `0.0..1.0`, which spreads the next attempts of several clients.
    pub(crate) roll: f64,
}

impl FailedAttempt {
    /// No attempt was made, since another request of this process has the lock: for `free_in` at most, if that is known.
    pub(crate) const fn behind_others(free_in: Option<Duration>, now: Moment) -> Self {
        let reason = Failure::Contended { free_in, split: false };
        Self { reason, votes: None, holder: None, at: now, since: now, proposed: 0, roll: 0.0 }
    }

    /// No quorum has answered a request that counts no votes.
    pub(crate) const fn unanswered(now: Moment) -> Self {
        Self {
            reason: Failure::Unavailable,
            votes: None,
            holder: None,
            at: now,
            since: now,
            proposed: 0,
            roll: 0.0,
        }
    }

    /// Whether the failure concerns only this request, and says nothing about others: its lease was too short, or it is
    /// a conversion that has found no lock of its owner.
    fn is_individual(&self) -> bool {
        let votes = self.votes.iter().flat_map(|votes| votes.replies().votes());
        self.reason == Failure::Late
            || !self.is_contended() && votes.flatten().any(|vote| *vote == Vote::Absent)
    }

    pub(super) const fn is_contended(&self) -> bool {
        matches!(self.reason, Failure::Contended { .. })
    }
}

impl Progress {
    /// When to try again after the last attempt, also if another waiter made it. `None` if the retry plan is over, or
    /// no quorum of nodes has responded for too long.
    pub(crate) fn next_attempt(&mut self) -> Option<Moment> {
        let FailedAttempt { reason, at, since, roll, .. } = self.last_failure;
        if reason == Failure::Unavailable && at.saturating_since(since) >= self.patience {
            return None;
        }
        self.schedule.after(reason, at, roll)
    }

    /// Until when the process must leave the nodes alone after this request's own attempt, whatever prompts the next one.
    ///
    /// B holds a permit on N1 and N2, and N2 fails. To renew it, B must copy it to N3. But each round of A takes N3 for a
    /// round trip, and A's attempt ends without a decision. If the next one followed at once, B would never find N3 free.
    pub(super) fn leaves_nodes_until(&self) -> Moment {
        let FailedAttempt { reason, votes, at, .. } = &self.last_failure;
        let mut votes = votes.iter().flat_map(|it| it.replies().votes()).flatten();
        let may_be_in_the_way = matches!(reason, Failure::Contended { split: true, .. })
            && votes.any(|vote| matches!(vote, Vote::Failed(_) | Vote::Guarded { .. }));
        if may_be_in_the_way {
            *at + at.saturating_since(self.schedule.sent()).min(LONGEST_REST)
        } else {
            Moment::default()
        }
    }

    /// Takes over another request's failure as its own, if that is the later one and would have happened to any
    /// request.
    pub(crate) fn learn(&mut self, other: Option<&FailedAttempt>, has_ticket: bool) {
        let own = &mut self.last_failure;
        let Some(other) = other.filter(|it| it.at > own.at && !it.is_individual()) else {
            return;
        };
        // A request with a ticket keeps its own votes, because they show its position in the nodes' queues.
        let has_position = has_ticket && own.is_contended() && other.is_contended();
        let votes = own.votes.take().filter(|_| has_position).or_else(|| other.votes.clone());
        *own = FailedAttempt {
            since: other.since.max(own.since),
            votes,
            holder: other.holder.clone(),
            ..*other
        };
    }
}
