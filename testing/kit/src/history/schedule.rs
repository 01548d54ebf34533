//! Decides which findings fail a run. That depends on the schedule of its faults, and on no pattern in its history.

use std::fmt;
use std::time::Duration;

use super::Rule;

/// How the faults of a run follow each other. Load is no fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Schedule {
    /// There is none.
    NoFault,
    /// The next fault begins when all nodes vote again, and [`Schedule::REST`] has passed.
    OneAtATime,
    /// There is one event, which may hit a majority of the nodes, or all look-ups.
    OneEvent,
    /// A fault may begin at any time.
    Overlapping,
}

impl Schedule {
    /// The time without faults between two that come one at a time.
    pub const REST: Duration = Duration::from_secs(5);

    /// Whether a breach of this rule is counted against a [`Ceiling`]. Any other breach fails the run.
    pub const fn only_counts(self, rule: Rule) -> bool {
        matches!(self, Self::Overlapping) && (rule.is_loss() || rule.is_leftover())
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoFault => "no fault",
            Self::OneAtATime => "one fault at a time",
            Self::OneEvent => "one event in the zones",
            Self::Overlapping => "overlapping faults",
        })
    }
}

/// The highest rate at which overlapping faults may lose or leave locks.
#[derive(Clone, Copy, Debug)]
pub struct Ceiling {
    one_in: u64,
    /// The rate of a smaller run varies more, and may be twice as high.
    applies_from: u64,
}

impl Ceiling {
    /// For the seeds of a simulation.
    pub const SEEDS: Self = Self { one_in: 100, applies_from: 2_000 };
    /// For all holds on real servers.
    const HOLDS: Self = Self { one_in: 1_000, applies_from: 20_000 };
    /// The rate alone would allow no finding among the few holds that renew in most runs.
    const FEW: u64 = 5;

    /// How many locks a run on real servers may lose or leave, if so many of `all` its holds have tried a renewal.
    pub fn of_holds(renewing: u64, all: u64) -> u64 {
        (renewing / Self::HOLDS.one_in).max(Self::FEW).min(Self::HOLDS.allowed(all))
    }

    /// How many of this `total` may have a finding.
    pub const fn allowed(self, total: u64) -> u64 {
        if total < self.applies_from { 2 * total / self.one_in } else { total / self.one_in }
    }
}
