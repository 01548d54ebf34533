//! Counts durations in a bounded number of buckets.
//!
//! Invariant: a bucket stands for its upper bound. So a quantile is never too low, and at most 1/32 too high.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// Shorter durations have a bucket for each millisecond. Longer ones have 32 for each doubling.
const EXACT: u64 = 64;
/// Longer than any lease or wait. Longer durations count as this one.
pub(super) const LONGEST: u64 = 7 * 24 * 3_600_000;

/// In JSON, it is a list of pairs in any order: `[[milliseconds, count], …]`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64)>", into = "Vec<(u64, u64)>")]
pub(crate) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    /// Counts a duration this many times.
    pub(crate) fn record(&mut self, millis: u64, count: u64) {
        if count > 0 {
            let bucket = self.0.entry(upper_bound(millis)).or_default();
            *bucket = bucket.saturating_add(count);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.values().copied().fold(0, u64::saturating_add)
    }

    /// The shortest duration that this share of all does not exceed. `None` if the histogram is empty.
    pub(crate) fn quantile(&self, share: f64) -> Option<u64> {
        let wanted = share * float(self.count());
        let mut seen = 0.0;
        let reached = self.buckets().find(|(_, count)| {
            seen += float(*count);
            seen >= wanted
        });
        reached.or_else(|| self.buckets().next_back()).map(|(millis, _)| millis)
    }

    /// The durations and their counts, the shortest first.
    pub(super) fn buckets(&self) -> impl DoubleEndedIterator<Item = (u64, u64)> {
        self.0.iter().map(|(millis, count)| (*millis, *count))
    }

    /// The mean of a function of the durations. 0 if the histogram is empty.
    pub(super) fn mean(&self, of: impl Fn(f64) -> f64) -> f64 {
        let all = float(self.count());
        self.buckets().map(|(millis, count)| of(float(millis)) * (float(count) / all)).sum()
    }
}

impl AddAssign<&Self> for Histogram {
    fn add_assign(&mut self, other: &Self) {
        other.buckets().for_each(|(millis, count)| self.record(millis, count));
    }
}

impl From<Vec<(u64, u64)>> for Histogram {
    fn from(pairs: Vec<(u64, u64)>) -> Self {
        let mut histogram = Self::default();
        for (millis, count) in pairs {
            histogram.record(millis, count);
        }
        histogram
    }
}

impl From<Histogram> for Vec<(u64, u64)> {
    fn from(histogram: Histogram) -> Self {
        histogram.buckets().collect()
    }
}

fn upper_bound(millis: u64) -> u64 {
    let millis = millis.min(LONGEST);
    if millis < EXACT {
        return millis;
    }
    let shift = millis.ilog2() + 1 - EXACT.ilog2();
    (millis | ((1 << shift) - 1)).min(LONGEST)
}

#[allow(clippy::cast_precision_loss, reason = "estimates don't need the last digits")]
pub(super) const fn float(number: u64) -> f64 {
    number as f64
}

#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(super) const fn integer(number: f64) -> u64 {
    number as u64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_quantile_is_never_too_low_and_little_too_high(
            mut all in prop::collection::vec(0..10_000_000_u64, 1..300),
            share in 0.0..=1.0_f64,
        ) {
            let histogram = Histogram::from(all.iter().map(|one| (*one, 1)).collect::<Vec<_>>());
            all.sort_unstable();
            let rank = integer((share * float(histogram.count())).ceil()).max(1);
            let exact = all[usize::try_from(rank).unwrap() - 1];
            let estimate = histogram.quantile(share).unwrap();
            prop_assert!((exact..=exact + exact / 32).contains(&estimate), "{estimate} for {exact}");
        }
    }
}
