//! Detects nodes whose clocks have jumped.
//!
//! A node whose clock jumped forward lets leases expire early, so its votes must not count until all
//! leases from before the jump are over. Each node's marker has a *baseline*: how far the node's clock is
//! ahead of the other nodes' clocks. Each reply has the node's time and its baseline. The client knows when
//! it sent the command and when it received the reply, so it can compute how far the clock has shifted from
//! its baseline. The error is at most the round trip. An error of the client's own clock shifts all nodes
//! alike.
//!
//! Invariant: votes count together only if their shifts can be equal. While only a minority of clocks has
//! jumped, each quorum has a node that has not, and no jumped node agrees with that one. A node without a
//! baseline agrees with no other node.

use std::cmp::Reverse;
use std::time::Duration;

use crate::time::{Moment, WallTime, micros};

/// A smaller step of a clock can't be told from noise. It can't harm a lease of two seconds or more, which reserves
/// more than this for clock drift.
pub(crate) const SHIFT_ALLOWANCE: Duration = Duration::from_millis(20);
/// Drift up to this many percent is no jump. Validity allows for the same.
const DRIFT_PERCENT: u64 = 1;
/// The largest error of a shift that can show a jump.
const ACCURATE: Duration = Duration::from_secs(3);

/// How far one clock is ahead of another in microseconds, as an interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    lowest: i64,
    highest: i64,
}

impl Span {
    /// Agrees with every other span but [`Span::UNKNOWN`].
    pub(crate) const ANY: Self = Self { lowest: i64::MIN, highest: i64::MAX };

    /// The empty span. It agrees with no span.
    pub(crate) const UNKNOWN: Self = Self { lowest: i64::MAX, highest: i64::MIN };

    /// How far a clock is ahead of the local one, if it showed `time` between these two moments.
    pub(crate) fn measured(time: WallTime, sent: Moment, received: Moment) -> Self {
        let time = signed(time.as_micros());
        let ahead = |of: Moment| time.saturating_sub(signed(micros(of.since_origin())));
        let highest = ahead(sent);
        Self { lowest: ahead(received).min(highest), highest }
    }

    /// The middle of the interval.
    pub(crate) const fn middle(self) -> i64 {
        i64::midpoint(self.lowest, self.highest)
    }

    /// Half of the interval's width, rounded up.
    pub(crate) const fn half_width(self) -> u64 {
        self.highest.abs_diff(self.lowest).div_ceil(2)
    }

    pub(crate) const fn is_unknown(self) -> bool {
        self.lowest > self.highest
    }

    /// Whether the interval is so short that it can show a jump. It is not if the baseline is older than about
    /// five minutes, or the answer was slow.
    pub(super) fn is_accurate(self) -> bool {
        self.half_width() <= micros(ACCURATE)
    }

    const fn has(self, point: i64) -> bool {
        self.lowest <= point && point <= self.highest
    }

    pub(super) fn intersection(self, other: Self) -> Self {
        Self { lowest: self.lowest.max(other.lowest), highest: self.highest.min(other.highest) }
    }
}

/// How far a node's clock was ahead of the other nodes' clocks at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Baseline {
    /// In microseconds, from an origin that all baselines of a cluster share.
    pub offset: i64,
    /// The offset may be wrong by this many microseconds.
    pub width: u64,
    /// When it was measured, by the node's own clock.
    pub at: WallTime,
}

impl Baseline {
    /// By how many microseconds the offset may be wrong at `time` without a jump.
    pub(crate) fn uncertainty(&self, time: WallTime) -> u64 {
        let age = time.as_micros().abs_diff(self.at.as_micros());
        self.width.saturating_add(age / 100 * DRIFT_PERCENT)
    }

    /// How far the clock has shifted, if it showed `time` and was measured to be `offset` ahead.
    pub fn shift(&self, offset: Span, time: WallTime) -> Span {
        let uncertainty = self.uncertainty(time);
        let slack = signed(uncertainty.saturating_add(micros(SHIFT_ALLOWANCE)));
        let shifted = |end: i64| end.saturating_sub(self.offset);
        Span {
            lowest: shifted(offset.lowest).saturating_sub(slack),
            highest: shifted(offset.highest).saturating_add(slack),
        }
    }
}

/// The part of a marker about its node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ClockRecord {
    /// The first baseline since the clock last jumped.
    pub first: Option<Baseline>,
    /// The present baseline.
    pub baseline: Option<Baseline>,
}

impl ClockRecord {
    /// By how many millionths the clock is faster than the others. `None` until it was measured for a
    /// minute.
    pub fn drift_ppm(&self) -> Option<i64> {
        let (first, last) = (self.first?, self.baseline?);
        let measured = last.at.saturating_since(first.at);
        let gained = last.offset.saturating_sub(first.offset).saturating_mul(1_000_000);
        (measured >= Duration::from_mins(1)).then(|| gained / signed(micros(measured)))
    }
}

/// Why a clock gets a new baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockStep {
    /// It had none. Unless the node is new, it has lost data or its clock stepped back. The clock may also have
    /// jumped since then, so the node does not vote until the maximum lease has passed.
    First,
    /// Its baseline has become inaccurate.
    Refresh,
    /// The clock jumped, so leases may have ended early. The node does not vote until the maximum lease has
    /// passed.
    Jumped {
        /// By how many microseconds; forward if positive.
        by: i64,
    },
}

/// A node's clock when it answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeClock {
    /// The time that it showed.
    pub time: WallTime,
    /// The baseline in the node's marker.
    pub baseline: Option<Baseline>,
}

impl NodeClock {
    /// How far the clock has shifted from its baseline, by an answer that the client asked for and received
    /// at these moments. [`Span::UNKNOWN`] without a baseline.
    pub fn shift(&self, sent: Moment, received: Moment) -> Span {
        let offset = Span::measured(self.time, sent, received);
        self.baseline.map_or(Span::UNKNOWN, |baseline| baseline.shift(offset, self.time))
    }

    /// The time on the other nodes' clocks.
    pub(crate) fn common_time(&self) -> WallTime {
        let ahead = self.baseline.map_or(0, |baseline| baseline.offset);
        WallTime::from_micros(self.time.as_micros().saturating_add_signed(ahead.saturating_neg()))
    }
}

/// The largest group of nodes whose clocks can have shifted alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Agreement {
    /// How many nodes it has.
    pub count: usize,
    point: i64,
    needs_accuracy: bool,
}

impl Agreement {
    /// The largest group of votes that count together. Inaccurate shifts agree with nearly all others, so they
    /// count only if there are no accurate ones.
    pub fn of_votes(shifts: impl Iterator<Item = Span> + Clone) -> Self {
        // Nearly always all are accurate and agree, which one pass shows.
        let add = |(count, common): (usize, Span), shift: Span| {
            shift.is_accurate().then(|| (count + 1, common.intersection(shift)))
        };
        if let Some((count @ 1.., common)) = shifts.clone().try_fold((0, Span::ANY), add)
            && !common.is_unknown()
        {
            return Self { count, point: common.lowest, needs_accuracy: true };
        }
        let needs_accuracy = shifts.clone().any(Span::is_accurate);
        let counted = shifts.filter(|shift| !needs_accuracy || shift.is_accurate());
        Self { needs_accuracy, ..Self::among(counted) }
    }

    /// The largest group of spans with a point in common; of equally large groups, the one with the lowest
    /// point.
    #[allow(
        clippy::needless_pass_by_value,
        reason = "callers pass temporary iterators, which are cloned for each walk"
    )]
    pub(crate) fn among(shifts: impl Iterator<Item = Span> + Clone) -> Self {
        // Spans that share a point share the lower end of one of them.
        let points = shifts.clone().map(|span| span.lowest);
        let count = |point: i64| shifts.clone().filter(|span| span.has(point)).count();
        let group = |point: i64| (count(point), Reverse(point));
        // Nearly always all agree, and then they do so where the last one begins.
        let last = group(points.clone().max().unwrap_or(i64::MIN));
        let all_agree = last.0 == shifts.clone().count();
        let best = if all_agree { None } else { points.map(group).max() };
        let (count, Reverse(point)) = best.unwrap_or(last);
        Self { count, point, needs_accuracy: false }
    }

    /// Whether a node with this shift belongs to the group.
    pub(crate) fn includes(&self, shift: Span) -> bool {
        shift.has(self.point) && (!self.needs_accuracy || shift.is_accurate())
    }
}

fn signed(micros: u64) -> i64 {
    i64::try_from(micros).unwrap_or(i64::MAX)
}

/// An update of a marker's clock record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockUpdate {
    /// The baseline of the sample. The marker ignores the update if it has another one now.
    pub from: Option<Baseline>,
    /// The new baseline.
    pub baseline: Baseline,
    /// The reason for it.
    pub step: ClockStep,
}
