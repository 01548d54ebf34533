//! When an acquire request tries again, and when it gives up: by its retry plan, and during an outage.
//!
//! Retries follow each other after the delay. In between, there are *prompted* attempts: when the holder's lease
//! ends, after a split vote, or while no quorum of nodes responds. So a waiter tries as soon as the lock can be free.
//! Only repeated split votes lengthen the delay: if it is short beside the time of an attempt, waiters always collide.
//!
//! A [`Schedule`] follows a [`Plan`], and [`Progress`] keeps it between attempts. [`OutageRetry`] goes on if the plan
//! has brought no decision. [`Rests`], [`Freezes`] and [`Backlog`] notice when a failure may be due to the client
//! itself.
//!
//! Invariant: the plan ends with an attempt, after the time of all retries or at the deadline. That does not depend on
//! the attempts in between, which may also be those of other waiters. A waiter behind others does not make the last
//! attempt itself, but gets the result of theirs.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::quorum::{Failure, VoteCount};
use crate::protocol::vote::{FaultKind, Report, Vote};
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

const fn is_split(reason: Failure) -> bool {
    matches!(reason, Failure::Contended { split: true, .. })
}

/// The limit of [`Progress::leaves_nodes_until`]. An attempt takes longer only if it waits for a hung node.
const LONGEST_REST: Duration = Duration::from_millis(500);

/// The progress of one request.
///
/// This is its state between attempts: its retry plan, and the last attempt that failed.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) schedule: Schedule,
    pub(crate) last_failure: FailedAttempt,
    /// How long the request goes on without a quorum of nodes.
    pub(crate) patience: Duration,
    /// Whether others may wait for this request, since it has a reservation or holds a lock already. So it must not
    /// wait for them on the [waiting list](super::list).
    pub(crate) blocks_others: bool,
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

    /// Until when the process must leave the nodes alone after this request's own attempt, whatever prompts the next
    /// one.
    ///
    /// B holds a permit on N1 and N2, and N2 fails. To renew it, B must copy it to N3. But each round of A takes N3 for
    /// a round trip, and A's attempt ends without a decision. If the next one followed at once, B would never find N3
    /// free.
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
    /// No attempt was made, since another request of this process has the lock: for `free_in` at most, if that is
    /// known.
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

/// A client that has had no request for this long has *rested*. It may have been frozen, and so may not have noticed
/// that servers have closed its connections.
const REST: Duration = Duration::from_secs(2);

/// The time of a client's last request, and that of the last request which ended a rest.
#[derive(Debug)]
pub(crate) struct Rests {
    last_request: Moment,
    woken_at: Option<Moment>,
}

impl Rests {
    pub(crate) const fn new(now: Moment) -> Self {
        Self { last_request: now, woken_at: None }
    }

    pub(crate) fn note_request(&mut self, now: Moment) {
        if std::mem::replace(&mut self.last_request, now) + REST <= now {
            self.woken_at = Some(now);
        }
    }

    /// Whether a request that began then was among the first after a rest.
    pub(crate) fn precede(&self, began: Moment) -> bool {
        self.woken_at.is_some_and(|at| began <= at + RECONNECT_WITHIN)
    }
}

/// If a task's timer is shorter than this and the task has not run for this long, the process was frozen. No connection
/// times out after a shorter freeze.
const FREEZE: Duration = Duration::from_secs(1);

/// When the client's tasks have last continued after a freeze, such as that of a serverless function.
///
/// A heartbeat is sent at 0 s, and the process is frozen before it reads the reply. When it continues at 8 s, the
/// heartbeat times out. The healthy node then counts as down until a new connection is open.
#[derive(Debug, Default)]
pub(crate) struct Freezes {
    ended_at: Option<Moment>,
}

impl Freezes {
    /// Notes that a task runs, whose timer has last woken it at `ticked_at`.
    pub(crate) fn note_running(&mut self, ticked_at: Moment, now: Moment) {
        if ticked_at + FREEZE <= now {
            self.ended_at = Some(now);
        }
    }

    /// Treats an outage as a broken connection right after a freeze, because only a new connection shows whether the
    /// outage is real.
    pub(crate) fn correct(&self, obstacle: Obstacle, now: Moment) -> Obstacle {
        let is_recent = self.ended_at.is_some_and(|at| now < at + RECONNECT_WITHIN);
        if is_recent && obstacle == Obstacle::Outage { Obstacle::Disconnected } else { obstacle }
    }
}

/// What a request waits for besides a busy lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outlasts {
    /// The request waits for nothing else, because its caller repeats it.
    Nothing,
    Outages,
    /// The request outlasts outages, a full queue, and a connection that breaks while it is in use.
    Everything,
}

/// Why a request has got no decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The nodes answer, and the last of them votes after this time.
    Pause(Duration),
    /// A connection has ended, and no new one has failed yet.
    Disconnected,
    Outage,
    FullQueue,
}

impl Obstacle {
    /// The obstacle of an attempt without a quorum.
    pub(crate) fn of(report: &Report) -> Self {
        let mut votes = report.nodes.iter().filter_map(|(_, vote)| vote.as_ref());
        if let Some(shortest) = report.votes_in() {
            let pauses = votes.filter_map(|vote| match vote {
                Vote::Guarded { remaining, .. } => *remaining,
                _ => None,
            });
            Self::Pause(pauses.fold(shortest, Ord::max))
        } else if votes
            .any(|it| matches!(it, Vote::Failed(it) if it.kind == FaultKind::Disconnected))
        {
            Self::Disconnected
        } else {
            Self::Outage
        }
    }
}

/// The time between attempts, to which a random part of it is added. An operator may end a pause at any time.
const RETRY_EVERY: Duration = Duration::from_millis(250);

/// The time between attempts while a connection is opened again, and how long that may take.
const RECONNECT_EVERY: Duration = Duration::from_millis(25);

const RECONNECT_WITHIN: Duration = Duration::from_secs(1);

/// Nodes vote within this time after their pause.
const AFTER_PAUSE: Duration = Duration::from_secs(2);

/// Whether and how long one request goes on without a decision.
///
/// It applies after the retry plan has failed without a decision about the lock.
///
/// `docs/concepts/guarantees.md` has the contract. The request keeps its id, so what an earlier attempt
/// has left does not make the lock look busy.
#[derive(Debug)]
pub(crate) enum OutageRetry {
    SingleTry {
        /// The end of the patience that the user has set.
        patient_until: Moment,
        reconnects_until: Moment,
    },
    Wait {
        /// `false` if the user has set a patience, which then also limits the wait for a pause.
        outlasts_pause: bool,
        outlasts_full_queue: bool,
        /// The end of the first pause of the latest outage. For a request that outlasts any outage, it is the end of
        /// the wait.
        paused_until: Moment,
    },
}

impl OutageRetry {
    /// For a single try. It waits for a new connection from `reconnects_from` on, if that is given.
    pub(crate) fn of_single_try(patient_until: Moment, reconnects_from: Option<Moment>) -> Self {
        let reconnects_until = reconnects_from.map_or_default(|at| at + RECONNECT_WITHIN);
        Self::SingleTry { patient_until, reconnects_until }
    }

    /// When to try again, if at all. The outage began at `since`, the wait lasts until `end`, and `roll` is a random
    /// number in `0.0..1.0`.
    pub(crate) fn next(
        &mut self,
        obstacle: Obstacle,
        (since, end): (Moment, Moment),
        now: Moment,
        roll: f64,
    ) -> Option<Moment> {
        let (last, every) = match (self, obstacle) {
            (Self::Wait { outlasts_full_queue: true, .. }, Obstacle::FullQueue) => {
                (end, RETRY_EVERY * 4)
            }
            (_, Obstacle::FullQueue) | (Self::Wait { outlasts_pause: false, .. }, _) => {
                return None;
            }
            (Self::SingleTry { reconnects_until, .. }, Obstacle::Disconnected)
                if now < *reconnects_until =>
            {
                (*reconnects_until, RECONNECT_EVERY)
            }
            (Self::SingleTry { patient_until, .. }, _) => (*patient_until, RETRY_EVERY),
            (Self::Wait { paused_until, .. }, _) => {
                if let (Obstacle::Pause(left), true) = (obstacle, *paused_until <= since) {
                    *paused_until = now + left + AFTER_PAUSE;
                }
                (end.min(*paused_until), RETRY_EVERY)
            }
        };
        (now < last).then(|| last.min(now + every.mul_f64(1.0 + roll)))
    }
}

/// A timer counts as late after this time. A command and its reply wait for the thread about five times, so with such
/// delays the default node timeout is almost used up.
const LATE: Duration = Duration::from_millis(50);

/// How punctual the regular timers of a client's connections are.
///
/// It shows when the client's own tasks are delayed because their thread is busy. A timeout then says nothing about the
/// nodes.
///
/// All clients of a process share one thread. If 200 of them begin to wait for a lock at once, that thread has
/// thousands of commands to send and to read. A release that is among them may use up its timeout before its replies
/// are read.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    /// When a timer has last been late.
    late_at: Option<Moment>,
    /// The next timer is due by then.
    next_due: Option<Moment>,
}

impl Backlog {
    /// Records that a task runs `now`, whose timer was `due` at that time and repeats after this `interval`.
    pub(crate) fn note_tick(&mut self, due: Moment, interval: Duration, now: Moment) {
        if due + LATE <= now {
            self.late_at = Some(now);
        }
        self.next_due = Some(now + interval);
    }

    /// Whether a timer has been late at any time after `since`, or is overdue now.
    pub(crate) fn has_delayed_tasks(&self, since: Moment, now: Moment) -> bool {
        self.late_at >= Some(since) || self.next_due.is_some_and(|due| due + LATE <= now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSE: Obstacle = Obstacle::Pause(Duration::from_secs(20));

    fn at(seconds: u64) -> Moment {
        Moment::default() + Duration::from_secs(seconds)
    }

    /// When a request with a wait of 100 s gives up, if an obstacle stays from this second on.
    fn gives_up(request: &mut OutageRetry, obstacle: Obstacle, since: u64) -> Moment {
        let next = |now: &Moment| request.next(obstacle, (at(since), at(100)), *now, 0.5);
        std::iter::successors(Some(at(since)), next).last().unwrap()
    }

    #[test]
    fn a_wait_outlasts_one_pause_of_each_outage() {
        let wait = &mut OutageRetry::Wait {
            outlasts_pause: true,
            outlasts_full_queue: false,
            paused_until: at(0),
        };
        assert_eq!(gives_up(wait, Obstacle::Outage, 1), at(1));
        assert_eq!(gives_up(wait, PAUSE, 1), at(23));
        assert_eq!(gives_up(wait, PAUSE, 90), at(100));
    }

    #[test]
    fn an_outage_counts_as_a_closed_connection_only_right_after_a_freeze() {
        let mut freezes = Freezes::default();
        freezes.note_running(at(1) - FREEZE / 2, at(1));
        assert_eq!(freezes.correct(Obstacle::Outage, at(1)), Obstacle::Outage);
        freezes.note_running(at(1), at(9));
        assert_eq!(freezes.correct(Obstacle::Outage, at(9)), Obstacle::Disconnected);
        assert_eq!(freezes.correct(PAUSE, at(9)), PAUSE);
        assert_eq!(freezes.correct(Obstacle::Outage, at(10)), Obstacle::Outage);
    }

    #[test]
    fn a_single_try_goes_on_only_with_patience_or_for_a_new_connection() {
        for (patience, obstacle, end) in [
            (0, PAUSE, 0),
            (0, Obstacle::Disconnected, 1),
            (7, Obstacle::Disconnected, 7),
            (7, Obstacle::FullQueue, 0),
        ] {
            let single = &mut OutageRetry::of_single_try(at(patience), Some(at(0)));
            assert_eq!(gives_up(single, obstacle, 0), at(end), "{obstacle:?}");
        }
    }

    #[test]
    fn only_late_and_overdue_timers_show_a_backlog() {
        let at = |millis| Moment::from_origin(Duration::from_millis(millis));
        let (mut backlog, interval) = (Backlog::default(), Duration::from_millis(250));
        assert!(!backlog.has_delayed_tasks(at(0), at(900)));
        backlog.note_tick(at(1_000), interval, at(1_010));
        assert!(!backlog.has_delayed_tasks(at(900), at(1_300)));
        assert!(backlog.has_delayed_tasks(at(900), at(1_310)));
        backlog.note_tick(at(1_260), interval, at(1_400));
        assert!(backlog.has_delayed_tasks(at(1_200), at(1_500)));
        assert!(!backlog.has_delayed_tasks(at(1_410), at(1_500)));
    }
}
