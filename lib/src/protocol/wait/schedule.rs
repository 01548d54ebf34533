//! The retry plan of one acquire request: when to try again, and when to give up.
//!
//! Retries follow each other after the delay. In between, there are *prompted* attempts: when the holder's lease
//! ends, after a split vote, or while no quorum of nodes responds. So a waiter tries as soon as the lock can be free.
//! Only repeated split votes lengthen the delay: if it is short beside the time of an attempt, waiters always collide.
//!
//! Invariant: the plan ends with an attempt, after the time of all retries or at the deadline. That does not depend on
//! the attempts in between, which may also be those of other waiters. A waiter behind others does not make the last
//! attempt itself, but gets the result of theirs.

use std::time::Duration;

use crate::protocol::quorum::vote_count::Failure;
use crate::time::Moment;

/// The options of a retry plan.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Retries after the first attempt.
    pub retries: u32,
    /// The time between two attempts, at least [`SHORTEST_DELAY`].
    pub delay: Duration,
    /// A random part of this is added to each delay.
    pub jitter: Duration,
    /// The last attempt is made at this moment, even if retries are left.
    pub deadline: Option<Moment>,
}

/// The shortest delay. Without one, a waiter would keep the nodes busy.
pub const SHORTEST_DELAY: Duration = Duration::from_millis(1);
/// The shortest time between prompted attempts. It matters for very short leases.
const SHORTEST_PROMPT: Duration = Duration::from_millis(5);
/// Added to the end of a lease: the key may last a moment longer, and waiters should not all try at once.
const EXPIRY_SPREAD: Duration = Duration::from_millis(10);
/// After a split vote, the next attempt is made within twice this time. It doubles with each further split.
const SPLIT_SPREAD: Duration = Duration::from_millis(10);
/// A request without retries pauses at most this long after a collision.
const LONGEST_COLLISION_SPREAD: Duration = Duration::from_millis(320);
/// Split votes lengthen the pause up to this time. They go on for as long as a dead node is a part of the holder's
/// quorum. But the pause must stay limited, because the keys of dead clients cause split votes, too, and expire without
/// a release.
const LONGEST_BACK_OFF: Duration = Duration::from_secs(2);
/// The time between attempts while a quorum is missing.
const OUTAGE_PROMPT: Duration = Duration::from_millis(100);

/// The pause of a request without retries, whose attempt `took` this long and has collided with others for the nth
/// time. The pause grows with each collision, so that the requests soon try one after the other.
pub(crate) fn collision_back_off(nth: u32, took: Duration, roll: f64) -> Duration {
    let longest = took.max(SHORTEST_DELAY).saturating_mul(2 << nth.min(4));
    longest.min(LONGEST_COLLISION_SPREAD).mul_f64(roll)
}

const fn is_split(reason: Failure) -> bool {
    matches!(reason, Failure::Contended { split: true, .. })
}

/// An acquire request's progress in its plan.
#[derive(Clone, Debug)]
pub struct Schedule {
    plan: Plan,
    /// When all retries are over.
    end: Moment,
    /// When the present attempt was due, until its result is known.
    began: Option<Moment>,
    /// When the next attempt is due, without the jitter.
    next: Option<Moment>,
    /// All attempts made.
    made: u32,
    /// The number of split votes since the last other result.
    splits: u32,
    /// When the last attempt was sent.
    sent: Moment,
    /// After a split vote, the pause is at least a random part of this.
    backoff: Duration,
}

impl Schedule {
    /// A plan whose first attempt is due now.
    pub fn new(plan: Plan, now: Moment) -> Self {
        let delay = plan.delay.max(SHORTEST_DELAY);
        let end = now + delay.saturating_mul(plan.retries);
        let (plan, next) = (Plan { delay, ..plan }, Some(now));
        Self {
            plan,
            end,
            began: None,
            next,
            made: 0,
            splits: 0,
            sent: now,
            backoff: Duration::ZERO,
        }
    }

    /// An attempt begins. It may be late, or a release may have caused it before it was due.
    pub fn begin(&mut self, now: Moment) {
        self.made = self.made.saturating_add(1);
        self.began = Some(self.next.take().unwrap_or(now));
        self.sent = now;
    }

    /// The number of attempts to report: never more than 1 + retries.
    pub fn attempts(&self) -> u32 {
        self.made.min(self.plan.retries.saturating_add(1))
    }

    /// When the last attempt is due.
    pub fn end(&self) -> Moment {
        self.plan.deadline.map_or(self.end, |deadline| deadline.min(self.end))
    }

    /// How long all waiters of the process leave the lock to others after this failure.
    pub(super) fn backoff(&self, reason: Failure, roll: f64) -> Duration {
        if is_split(reason) { self.backoff.mul_f64(roll) } else { Duration::ZERO }
    }

    /// When the last attempt was sent.
    pub(super) const fn sent(&self) -> Moment {
        self.sent
    }

    /// Records that other waiters have made the attempts until now, so that the next attempt of this plan does not
    /// count as late.
    pub(crate) fn begin_turn(&mut self) {
        self.next = None;
    }

    /// When to try again after an attempt that failed `at` this moment. It may be one of another waiter. `None` if the
    /// plan is over. `roll` is a random number in `0.0..1.0`. Further calls with the same arguments return the same.
    pub fn after(&mut self, reason: Failure, at: Moment, roll: f64) -> Option<Moment> {
        if let Some(began) = self.began.take() {
            self.record(reason, began, at);
        }
        if reason == Failure::NotALock || at >= self.end() {
            return None;
        }
        let delay = self.plan.delay + self.plan.jitter.mul_f64(roll);
        let prompted = self.prompt(reason, roll).map(|wait| wait.max(SHORTEST_PROMPT));
        let wait = prompted.map_or(delay, |wait| wait.min(delay));
        let backoff = self.backoff(reason, roll);
        let due = self.end.min(at + wait.min(self.plan.delay).max(backoff));
        self.next = Some(due);
        let next = due + wait.saturating_sub(self.plan.delay);
        Some(self.plan.deadline.map_or(next, |deadline| deadline.min(next)))
    }

    /// Records the result of an attempt of this plan, which was `due` earlier.
    fn record(&mut self, reason: Failure, due: Moment, at: Moment) {
        // The delay is the time from the end of an attempt to the next one. The jitter does not use up the plan.
        self.end = self.end + at.saturating_since(due);
        self.splits = if is_split(reason) { self.splits.saturating_add(1) } else { 0 };
        // A single split vote does not show that many clients compete, so it causes no back-off. From the second one
        // on, this factor is 2, 6, 14 and 30.
        let attempts = (1 << self.splits.clamp(1, 5)) - 2;
        self.backoff =
            at.saturating_since(self.sent).saturating_mul(attempts).min(LONGEST_BACK_OFF);
    }

    /// How soon to try before the delay is over, if there is a reason to.
    fn prompt(&self, reason: Failure, roll: f64) -> Option<Duration> {
        match reason {
            Failure::Contended { split: true, .. } => {
                let doubled = SPLIT_SPREAD * (1 << self.splits.min(8));
                Some(SHORTEST_PROMPT + doubled.min(LONGEST_BACK_OFF).mul_f64(roll))
            }
            Failure::Contended { free_in, split: false } => {
                free_in.map(|left| left + Duration::from_millis(1) + EXPIRY_SPREAD.mul_f64(roll))
            }
            Failure::Unavailable => Some(OUTAGE_PROMPT),
            Failure::Late | Failure::AskAgain { .. } | Failure::NotALock => None,
        }
    }
}
