//! The parts of a request that deal with other requests: its priority, its permits, and collisions.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::Request;
use crate::client::spec::Minimum;
use crate::clock::Moment;
use crate::protocol::op::Turn;
use crate::protocol::quorum::replies::Replies;
use crate::protocol::quorum::vote_count::Failure;
use crate::protocol::shared::{Access, Take};
use crate::protocol::step::UNKNOWN;
use crate::protocol::token::{FencingToken, TokenClock};
use crate::protocol::vote::Vote;
use crate::protocol::vote::blocker::Blocker;
use crate::protocol::wait::progress::FailedAttempt;
use crate::protocol::wait::schedule::collision_back_off;
use crate::protocol::want::Want;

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
                self.id % UPGRADE_PRIORITIES
            } else {
                self.group().number()
            }
        };
        let kept = || match self.state.place.as_ref().filter(|_| !self.spec.fifo) {
            Some(place) => place.priority_or(first(), self.id),
            None => first(),
        };
        turn.map_or_else(|| *self.priority.get_or_init(kept), |turn| turn.ticket.as_u64())
    }

    /// The entry that the next round asks for; `None` if the request is for the whole lock.
    pub(crate) fn take(
        &self,
        turn: Option<Turn>,
        (taken, is_above_floors): (Option<Vec<u16>>, bool),
        adopts: bool,
    ) -> Option<Take> {
        let (access, is_downgrade) = (self.spec.want.access()?, self.is_downgrade());
        // Requests of the same owner should get the same permits. After a collision, others are better.
        let random = if is_downgrade || self.attempts() == 0 {
            BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.owner)
        } else {
            self.group().entropy.bits()
        };
        let freed = (self.attempts() == 0 && !is_downgrade)
            .then(|| self.proposer.freed_permits.take(&self.key));
        let start = freed.flatten().filter(|permit| access.range().contains(permit));
        let (start, priority) =
            (start.unwrap_or_else(|| access.permit(random)), self.priority(turn));
        let follows = match self.spec.want {
            Want::Downgrade { follows } => follows,
            // An upgrade ends nothing, so it needs no step.
            Want::Upgrade { follows, .. } => follows.filter(|step| *step != UNKNOWN),
            _ => None,
        };
        Some(Take {
            access,
            start,
            taken,
            is_above_floors,
            priority,
            is_downgrade,
            adopts,
            follows,
        })
    }

    /// The sequence number and the token of a round that begins `now`. The token is higher than `above`.
    ///
    /// The sequence number is never below the token. So the quorum that orders the tokens of a lock orders its numbers, too.
    pub(crate) fn propose(
        &self,
        take: Option<&Take>,
        above: Option<FencingToken>,
        now: Moment,
    ) -> (u64, FencingToken) {
        let is_conversion = self.spec.want.is_conversion();
        // The next plain request of this client then needs no second round, and a guard can release what its
        // conversion has left.
        let moves_clock = take.is_none() && self.attempts() == 0 || is_conversion;
        let mut clock = self.group().tokens.lock();
        let present = clock.number(now);
        // No two rounds of a request have the same sequence number.
        let last = Some(self.last_number.load(Ordering::Relaxed)).filter(|last| *last >= present);
        let above = above.max(last.map(FencingToken::new));
        let token_above = |floor| {
            take.map_or_else(|| TokenClock::token(present, floor), |it| it.token(present, floor))
        };
        let mut token = token_above(above);
        let mut number = present.max(token.as_u64());
        if number == present + 1 || moves_clock {
            clock.pass(now, number);
        }
        let is_raised = token <= clock.floor() && !is_conversion;
        if is_raised {
            token = token_above(Some(clock.floor()));
            number = present.max(token.as_u64());
            if take.is_some() {
                // Readers and permits of one name ask at the same time, and need different tokens.
                clock.propose_above(token);
            }
        }
        if (above.is_some() || is_raised) && number > present {
            self.last_number.store(number, Ordering::Relaxed);
        }
        (number, token)
    }

    /// Notes a round that is sent. That of a downgrade counts as executed until all nodes have refused it.
    pub(crate) fn begin_round(&self) {
        if self.is_downgrade() {
            self.conversions.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Notes what a round that failed has shown of readers and permits.
    pub(crate) fn learn(&self, replies: &Replies, reason: Failure) {
        if self.is_downgrade() && !replies.votes().any(|it| it.is_none_or(Vote::may_be_taken)) {
            self.conversions.fetch_sub(1, Ordering::Relaxed);
        }
        if !matches!(reason, Failure::Contended { .. }) {
            return;
        }
        for vote in replies.votes().flatten() {
            let Vote::Held { since: Some(acquired_at), .. } = vote else { continue };
            let blocker = Blocker::of(*acquired_at);
            let of_writer = (blocker == Blocker::Shares).then_some(0);
            let of_entry = |it: Access| it.limit_for_others(blocker == Blocker::HigherPermit);
            if let Some(limit) = self.spec.want.access().map_or(of_writer, of_entry) {
                let _ = self.limit_for_others.set(limit);
            }
        }
    }

    pub(crate) const fn is_downgrade(&self) -> bool {
        matches!(self.spec.want, Want::Downgrade { .. })
    }

    /// Whether the request must resolve collisions itself, since it has no retries.
    pub(crate) const fn tries_once(&self) -> bool {
        self.spec.wait.most_retries() == 0 && !self.spec.fifo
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
        (has_collided && self.tries_once() && earlier < most)
            .then(|| collision_back_off(earlier, at.saturating_since(started), roll))
    }
}
