//! Scheduled jobs: the times that follow from a period, the outcomes of a run, and when a machine may repeat one.
//!
//! A job is a plain lock. Without retries, it has a minimum hold of half its period. With retries, it gets that minimum only
//! after a success, and each run also takes a *try*: one of `1 + retries` further locks, which nobody releases. They all end
//! half a period after the first run began.
//!
//! Invariant: only locks decide whether a run begins. The [record](super::run) of the last run never does.

use std::time::Duration;

use super::stored::minimum::MAX_MIN_HOLD;
use crate::names::{InvalidName, Resource};

/// The bounds of a period. Half of the longest one is the longest minimum hold.
pub const MIN_PERIOD: Duration = Duration::from_secs(1);
/// See [`MIN_PERIOD`].
pub const MAX_PERIOD: Duration = MAX_MIN_HOLD.saturating_mul(2);
/// The most retries of a job in one period.
pub const MAX_JOB_RETRIES: u32 = 10;

/// It covers the longest pause of any set-up with the default maximum lease.
const LONGEST_PATIENCE: Duration = Duration::from_mins(10);
const SHORTEST_RECORD_LIFE: Duration = Duration::from_hours(7 * 24);
/// The longest time between two requests of a machine that stands by.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// How often a job is started, and how often a run may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(feature = "internal"),
    allow(unnameable_types, reason = "no public signature has it")
)]
pub struct Schedule {
    pub(crate) period: Duration,
    pub(crate) retries: u32,
}

/// What a machine does after a refusal, if the run that is in its way may still need a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskAgain {
    /// The time until its next request.
    pub after: Duration,
    /// Whether that request may only repeat a run. Then it can't begin another period, however late it arrives.
    pub is_standby: bool,
}

/// The lock of a job, as a machine that was refused finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occupancy {
    Free,
    /// An owner has had it for this time.
    Running(Duration),
    /// A run has succeeded, or the lock has no single owner.
    Closed,
}

impl Schedule {
    /// For a scheduler that tells no period, and has a minimum hold of its own. Its runs are only recorded.
    pub const UNKNOWN: Self = Self { period: Duration::ZERO, retries: 0 };

    /// The time between two starts on one machine.
    pub const fn period(self) -> Duration {
        self.period
    }

    /// The most runs of a period after the first one.
    pub const fn retries(self) -> u32 {
        self.retries
    }

    /// The minimum hold with which a run begins. With retries, it has none.
    pub fn min_hold(self) -> Duration {
        if self.retries == 0 { self.half() } else { Duration::ZERO }
    }

    /// The minimum hold of the release after this outcome.
    pub fn min_hold_after(self, outcome: RunOutcome) -> Duration {
        if outcome == RunOutcome::Succeeded { self.half() } else { self.min_hold() }
    }

    /// Whether the lock gets its minimum hold only now.
    pub const fn keeps_lock_after(self, outcome: RunOutcome) -> bool {
        self.retries > 0 && matches!(outcome, RunOutcome::Succeeded)
    }

    /// For how long the start of a run keeps trying during an outage. Even if the machines' starts differ by a third of
    /// the period, a delayed start still falls within the minimum hold.
    pub fn patience(self) -> Duration {
        (self.period / 8).min(LONGEST_PATIENCE)
    }

    /// For how long the nodes keep the record of a run after its start, and again after its end.
    pub fn record_life(self) -> Duration {
        (2 * self.period).max(SHORTEST_RECORD_LIFE)
    }

    pub(crate) fn half(self) -> Duration {
        self.period / 2
    }

    /// Whether a machine that stands by may still run, if this `rest` is left of the first try. It may not near the
    /// end: the lock of a run that has succeeded ends at about the same time as that try, and would then look like the
    /// lock of a run that has failed.
    pub(crate) fn admits_standby(self, rest: Duration) -> bool {
        rest > self.margin()
    }

    fn margin(self) -> Duration {
        self.period / 10
    }

    /// Decides whether a machine asks again after a refusal. `first_try` is the time that is left of the first try, if
    /// that is taken. `None` means that the machine skips the job.
    pub(crate) fn after_refusal(
        self,
        is_standby: bool,
        lock: Occupancy,
        first_try: Option<Duration>,
        has_tries_left: bool,
    ) -> Option<AskAgain> {
        let asks_again = match (lock, first_try) {
            (Occupancy::Closed, _) => false,
            (_, Some(rest)) => has_tries_left && self.admits_standby(rest),
            // A rival's attempt has failed, or it has not taken its try yet.
            (Occupancy::Free, None) => !is_standby,
            (Occupancy::Running(age), None) => !is_standby && age < self.margin(),
        };
        let after = (self.period / 50).min(ASK_EVERY);
        asks_again.then_some(AskAgain { after, is_standby: first_try.is_some() })
    }
}

/// The key of a job's try. The first run takes number 0.
pub(crate) fn try_key(lock: &Resource, retry: u32) -> Result<Resource, InvalidName> {
    Resource::new(lock.companion(&format!("~try{retry}")))
}

/// How a run of a [job](crate::Job) has ended, or that it has not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum RunOutcome {
    /// Its holder renews the lock.
    Running,
    /// The work has succeeded, and the lock was valid until then.
    Succeeded,
    /// The work has failed.
    Failed {
        /// The exit code, if the work was a command.
        exit_code: Option<u8>,
    },
    /// everlock has ended the work, or has told it to end.
    Stopped(StopReason),
    /// The work has ended, and its holder did not say how.
    Ended,
    /// Its holder has stopped renewing the lock without a word, for example because its machine has died.
    Abandoned,
}

/// Why a run was [stopped](RunOutcome::Stopped).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, strum::IntoStaticStr, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
#[non_exhaustive]
pub enum StopReason {
    /// Its lock could not be renewed, or was released by force.
    Lost,
    /// An operator has revoked its lock.
    Revoked,
    /// It has reached its maximum hold.
    HeldTooLong,
    /// Its caller has given it up, for example by dropping its future.
    #[default]
    Cancelled,
}

impl RunOutcome {
    /// The name in the HTTP API, such as `succeeded`.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The exit code of a command that has failed.
    pub const fn exit_code(self) -> Option<u8> {
        if let Self::Failed { exit_code } = self { exit_code } else { None }
    }

    /// Why the run was stopped, if it was.
    pub const fn reason(self) -> Option<StopReason> {
        if let Self::Stopped(reason) = self { Some(reason) } else { None }
    }

    /// The outcome of a run whose guard is dropped.
    pub(crate) const fn of_drop(is_panic: bool) -> Self {
        if is_panic {
            Self::Failed { exit_code: None }
        } else {
            Self::Stopped(StopReason::Cancelled)
        }
    }

    /// Whether a holder can report it. Only others see that a run is going, or was abandoned.
    pub const fn is_reported(self) -> bool {
        !matches!(self, Self::Running | Self::Abandoned)
    }
}

impl StopReason {
    /// The name in the HTTP API, such as `held_too_long`.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_hours(1);

    #[test]
    fn a_late_and_patient_start_is_within_the_minimum_hold() {
        for period in [MIN_PERIOD, HOUR / 12, HOUR, 24 * HOUR, MAX_PERIOD] {
            let job = Schedule { period, retries: 0 };
            assert!(period / 3 + job.patience() < job.min_hold(), "{period:?}");
            assert!(job.min_hold() <= MAX_MIN_HOLD && job.record_life() >= 2 * period);
        }
    }

    #[test]
    fn a_machine_asks_again_only_while_it_may_get_a_try() {
        use Occupancy::{Closed, Free, Running};
        let (job, young, old) =
            (Schedule { period: 20 * HOUR, retries: 1 }, Running(HOUR), Running(3 * HOUR));
        for (is_standby, lock, first_try, has_tries_left, expected) in [
            (false, old, Some(7 * HOUR), true, Some(true)),
            (true, Free, Some(7 * HOUR), true, Some(true)),
            (true, Closed, Some(7 * HOUR), true, None),
            (false, old, Some(7 * HOUR), false, None),
            (true, old, Some(2 * HOUR), true, None),
            (false, young, None, true, Some(false)),
            (false, Free, None, true, Some(false)),
            (false, old, None, true, None),
            (true, young, None, true, None),
            (true, Free, None, true, None),
        ] {
            let next = job.after_refusal(is_standby, lock, first_try, has_tries_left);
            assert_eq!(next.map(|it| it.is_standby), expected, "{lock:?}, {first_try:?}");
        }
    }
}
