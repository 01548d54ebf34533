//! Lets a new request wait behind other processes without a first attempt, which could take the lock from them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Request;
use crate::entropy::roll;
use crate::protocol::op::Hold;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::shared::PermitNumbers;
use crate::protocol::vote::Vote;
use crate::protocol::wait::progress::FailedAttempt;
use crate::redlock::gate::Pass;

impl Request {
    /// Whether it needs no first attempt. That takes the ticket for `fifo`, and finds the reservation of an earlier request.
    pub(in crate::redlock) fn may_give_way(&self) -> bool {
        let spec = &self.spec;
        spec.wait.most_retries() > 0
            && self.attempts() == 0
            && !spec.fifo
            && !spec.want.is_plain_reader()
            && !self.progress.lock().blocks_others
            && spec.place.as_ref().is_none_or(|place| place.turn().is_none())
    }

    /// Whether a quorum shows that the given owner does not hold the lock. A holder that repeats its request must not wait.
    pub(in crate::redlock) async fn holds_nothing(&self, pass: &mut Pass) -> bool {
        let (inner, share) =
            (&self.inner, self.spec.want.access().map(PermitNumbers::any).map(Arc::new));
        let hold = Hold {
            lock: &self.key,
            owner: &self.owner,
            share: share.as_ref(),
            min_hold: Duration::ZERO,
        };
        let (sent, mut driver) = (inner.clock.now(), inner.driver().traced(self.trace.as_ref()));
        driver.send(&inner.nodes, &hold.inspect());
        let is_own = |vote: &Vote| matches!(vote, Vote::Holder { owner, .. } if **owner == *self.owner.as_str());
        let is_answer =
            |vote: &&Vote| matches!(vote, Vote::Holder { .. } | Vote::Held { .. } | Vote::Absent);
        let verdict = |replies: &Replies| {
            let mut answers = replies.votes().flatten().filter(is_answer);
            let has_quorum = answers.clone().count() >= inner.quorum();
            (has_quorum || replies.pending() == 0).then(|| has_quorum && !answers.any(is_own))
        };
        let mut replies = Replies::new(inner.nodes.len(), sent);
        if driver.outcome(&*inner.clock, &mut replies, verdict).await != Some(true) {
            return false;
        }
        let remaining = |vote: &Vote| match vote {
            Vote::Holder { remaining, .. } | Vote::Held { remaining, .. } => *remaining,
            _ => None,
        };
        let (free_in, now) =
            (replies.votes().flatten().filter_map(remaining).max(), inner.clock.now());
        pass.took = Some(now.saturating_since(sent));
        self.progress.lock().last_failure = FailedAttempt {
            roll: roll(&*inner.entropy),
            ..FailedAttempt::behind_others(free_in, now)
        };
        self.has_looked.store(true, Ordering::Relaxed);
        if let Some(counter) = &self.spec.counter {
            counter.raise(1);
        }
        true
    }
}
