//! The parts of a request that deal with other requests: its priority, and collisions.

use std::time::Duration;

use super::Request;
use crate::client::spec::Minimum;
use crate::clock::Moment;
use crate::protocol::op::Turn;
use crate::protocol::quorum::vote_count::Failure;
use crate::protocol::vote::Vote;
use crate::protocol::wait::progress::FailedAttempt;
use crate::protocol::wait::schedule::collision_back_off;

/// How often a request without retries tries again after it has collided with other attempts. Readers and permits
/// try more often, since many of them must succeed at once. So do jobs with a minimum hold, or all machines could
/// skip one.
const MAX_COLLISIONS: u32 = 4;
const MAX_SHARED_COLLISIONS: u32 = 16;
/// An upgrade has a priority below this, so it goes before all waiters. They wait for its read lock.
const UPGRADE_PRIORITIES: u64 = 1_000_000;

impl Request {
    /// The request's place among the waiters: lower numbers go first.
    pub(crate) fn priority(&self, turn: Option<Turn>) -> u64 {
        let first = || {
            if self.spec.want.is_conversion() {
                self.goal.id % UPGRADE_PRIORITIES
            } else {
                self.group().number()
            }
        };
        let kept = || match self.state.place.as_ref().filter(|_| !self.spec.fifo) {
            Some(place) => place.priority_or(first(), self.goal.id),
            None => first(),
        };
        turn.map_or_else(|| *self.priority.get_or_init(kept), |turn| turn.ticket.as_u64())
    }

    /// How long to back off before the attempt that has `started` then is repeated. `None` unless it may have failed
    /// only because of other attempts, and the request has no retries.
    pub(crate) fn back_off_after_collision(
        &self,
        earlier: u32,
        started: Moment,
    ) -> Option<Duration> {
        let persists = self.spec.want.access().is_some() || self.spec.minimum != Minimum::None;
        let most = if persists { MAX_SHARED_COLLISIONS } else { MAX_COLLISIONS };
        let FailedAttempt { reason, votes, at, roll, .. } =
            self.progress.lock().last_failure.clone();
        let votes = votes?;
        // A crowd of requests can delay the write that keeps a node's highest time ahead. That is soon made up for.
        let is_behind = |vote| matches!(vote, Some(&Vote::Guarded { remaining: None, .. }));
        let has_collided = match reason {
            Failure::Contended { .. } => votes.is_refused_by_quorum() != Some(true),
            Failure::Unavailable => {
                self.spec.want.access().is_some() && votes.replies().counted().any(is_behind)
            }
            _ => false,
        };
        (has_collided && self.goal.tries_once() && earlier < most)
            .then(|| collision_back_off(earlier, at.saturating_since(started), roll))
    }
}
