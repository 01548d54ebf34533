//! Counts durations in a bounded number of buckets.
//!
//! Invariant: a bucket stands for its upper bound. So a quantile is never too low, and at most 1 % too high.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

/// Longer than any lease or wait. Longer durations count as this one.
pub(super) const LONGEST: u64 = 7 * 24 * 3_600_000;

/// In JSON, it is a list of pairs in any order: `[[milliseconds, count], …]`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "Vec<(u64, u64)>", into = "Vec<(u64, u64)>")]
pub(crate) struct Histogram(hdrhistogram::Histogram<u32>);

impl Default for Histogram {
    fn default() -> Self {
        Self(hdrhistogram::Histogram::new(2).expect("two digits are a valid precision"))
    }
}

impl Histogram {
    /// Counts a duration this many times, or until its bucket is full.
    pub(crate) fn record(&mut self, millis: u64, count: u64) {
        let millis = millis.min(LONGEST);
        let room = u32::MAX - self.0.count_at(millis);
        let count = u32::try_from(count).unwrap_or(room).min(room);
        if count > 0 {
            self.0.record_n(millis, count).expect("the histogram grows to each duration");
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.len()
    }

    /// The shortest duration that this share of all does not exceed. `None` if the histogram is empty.
    pub(crate) fn quantile(&self, share: f64) -> Option<u64> {
        // For the share 0, the crate gives the lower bound of a bucket.
        let share = share.max(f64::MIN_POSITIVE);
        (!self.0.is_empty()).then(|| self.0.value_at_quantile(share).min(LONGEST))
    }

    /// The durations and their counts, the shortest first.
    pub(super) fn buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let all = self.0.iter_recorded();
        all.map(|it| (it.value_iterated_to().min(LONGEST), it.count_at_value().into()))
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

    #[test]
    fn the_largest_numbers_of_a_file_fill_one_bucket() {
        let histogram = Histogram::from(vec![(u64::MAX, u64::MAX), (LONGEST, 7)]);
        assert_eq!(Vec::from(histogram), [(LONGEST, u32::MAX.into())]);
    }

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
            prop_assert!((exact..=exact + exact / 100).contains(&estimate), "{estimate} for {exact}");
        }
    }
}
