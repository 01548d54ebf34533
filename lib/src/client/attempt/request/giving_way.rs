//! Lets a new request wait behind other processes without a first attempt, which could take the lock from them.

use std::sync::atomic::Ordering;

use super::Request;
use crate::client::group::gate::Pass;
use crate::entropy::roll;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::vote::Vote;
use crate::protocol::wait::progress::FailedAttempt;

impl Request {
    /// Whether it needs no first attempt. That takes the ticket for `fifo`, and finds the reservation of an earlier request.
    pub(crate) fn may_give_way(&self) -> bool {
        let spec = &self.spec;
        spec.wait.most_retries() > 0
            && self.attempts() == 0
            && !spec.fifo
            && !spec.want.is_plain_reader()
            && !self.progress.lock().blocks_others
            && self.state.place.as_ref().is_none_or(|place| place.turn().is_none())
    }

    /// Whether a quorum shows that the given owner does not hold the lock. A holder that repeats its request must not wait.
    pub(crate) async fn holds_nothing(&self, pass: &mut Pass) -> bool {
        let (group, hold) = (self.group(), self.goal.hold());
        let (sent, mut broadcast) =
            (group.clock.now(), group.broadcast().traced(self.trace.as_ref()));
        broadcast.send(&group.nodes, &hold.inspect());
        let is_own = |vote: &Vote| matches!(vote, Vote::Holder { owner, .. } if **owner == *self.goal.owner.as_str());
        let is_answer =
            |vote: &&Vote| matches!(vote, Vote::Holder { .. } | Vote::Held { .. } | Vote::Absent);
        let verdict = |replies: &Replies| {
            let mut answers = replies.votes().flatten().filter(is_answer);
            let has_quorum = answers.clone().count() >= group.quorum();
            (has_quorum || replies.pending() == 0).then(|| has_quorum && !answers.any(is_own))
        };
        let mut replies = Replies::new(group.nodes.len(), sent);
        if broadcast.outcome(&*group.clock, &mut replies, verdict).await != Some(true) {
            return false;
        }
        let remaining = |vote: &Vote| match vote {
            Vote::Holder { remaining, .. } | Vote::Held { remaining, .. } => *remaining,
            _ => None,
        };
        let (free_in, now) =
            (replies.votes().flatten().filter_map(remaining).max(), group.clock.now());
        pass.took = Some(now.saturating_since(sent));
        self.progress.lock().last_failure = FailedAttempt {
            roll: roll(&*group.entropy),
            ..FailedAttempt::behind_others(free_in, now)
        };
        self.has_looked.store(true, Ordering::Relaxed);
        if let Some(counter) = &self.state.counter {
            counter.raise(1);
        }
        true
    }
}
