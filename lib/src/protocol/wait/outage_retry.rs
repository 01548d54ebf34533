//! Decides whether a request goes on after its retry plan has failed without a decision about the lock.
//!
//! `docs/concepts/guarantees.md` has the contract. The request keeps its id, so what an earlier attempt
//! has left does not make the lock look busy.

use std::time::Duration;

use crate::protocol::vote::{FaultKind, Report, Vote};
use crate::time::Moment;

/// The time between attempts, to which a random part of it is added. An operator may end a pause at any time.
const RETRY_EVERY: Duration = Duration::from_millis(250);
/// The time between attempts while a connection is opened again, and how long that may take.
const RECONNECT_EVERY: Duration = Duration::from_millis(25);
const RECONNECT_WITHIN: Duration = Duration::from_secs(1);
/// Nodes vote within this time after their pause.
const AFTER_PAUSE: Duration = Duration::from_secs(2);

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

/// Whether and how long one request goes on without a decision.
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
        /// The end of the first pause of the latest outage. For a request that outlasts any outage, it is the end of the wait.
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
}
