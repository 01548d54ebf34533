//! The samples of a group of keys: the only input of the advisor.
//!
//! [`Samples`] counts the requests, and keeps their durations in [`Histogram`]s.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::share;

/// The number of different settings that are counted. The clients of a group usually share one.
const MAX_SETTINGS: usize = 8;

/// The requests for a group of keys that one proxy has served. In JSON, all fields are optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Samples {
    /// The length of the recording.
    pub(crate) window_ms: u64,
    /// The number of different keys, at least.
    pub(crate) keys: u64,
    /// How long all locks were held together.
    pub(crate) held_ms: u64,
    pub(crate) busiest_held_ms: u64,
    /// The times from acquire to release.
    pub(crate) holds: Histogram,
    /// Locks whose lease had ended before their release or extension.
    pub(crate) lapsed: u64,
    pub(crate) extensions: u64,
    pub(crate) acquired: u64,
    pub(crate) contended: u64,
    pub(crate) unavailable: u64,
    pub(crate) cancelled: u64,
    pub(crate) attempts: u64,
    /// The durations of acquires that found the lock held, and got it.
    pub(crate) waits: Histogram,
    /// The durations of acquires that found the lock held, and gave up.
    pub(crate) gave_up: Histogram,
    /// The times from finding the lock held to its next release.
    pub(crate) time_to_free: Histogram,
    /// The highest number of acquires in progress for one key.
    pub(crate) most_waiters: u64,
    pub(crate) settings: Vec<Used>,
    /// The 99th percentile of the durations of acquires that found the lock free.
    pub(crate) round_trip_p99_ms: u64,
    /// The share of a lease that is reserved for clock drift, in millionths.
    pub(crate) drift_ppm: u64,
    /// The time that is reserved in addition.
    pub(crate) drift_margin_ms: u64,
}

impl Samples {
    /// Counts acquires with a setting. A new setting may replace the rarest one, and continues its count.
    pub(crate) fn count_setting(&mut self, Used { setting, count }: Used) {
        let settings = &mut self.settings;
        if let Some(used) = settings.iter_mut().find(|used| used.setting == setting) {
            used.count += count;
        } else if settings.len() < MAX_SETTINGS {
            settings.push(Used { setting, count });
        } else if let Some(rarest) = settings.iter_mut().min_by_key(|used| used.count) {
            *rarest = Used { setting, count: rarest.count + count };
        }
    }

    pub(super) const fn acquires(&self) -> u64 {
        self.decided().saturating_add(self.unavailable).saturating_add(self.cancelled)
    }

    /// The acquires that got the lock or gave up.
    pub(super) const fn decided(&self) -> u64 {
        self.acquired.saturating_add(self.contended)
    }

    /// The number of acquires that found the lock held.
    pub(super) fn found_held(&self) -> u64 {
        self.waits.count().saturating_add(self.gave_up.count())
    }

    /// The durations of the acquires that found the lock held.
    pub(super) fn all_waits(&self) -> Histogram {
        let mut all = self.waits.clone();
        all += &self.gave_up;
        all
    }

    /// The setting that is used most, and its share of the acquires.
    pub(super) fn usual(&self) -> Option<(Setting, f64)> {
        let all = self.settings.iter().map(|used| used.count).fold(0, u64::saturating_add);
        let most = self.settings.iter().max_by_key(|used| used.count)?;
        Some((most.setting, share(most.count, all)))
    }
}

/// Adds the counts of another period.
impl AddAssign<&Self> for Samples {
    fn add_assign(&mut self, other: &Self) {
        self.holds += &other.holds;
        self.waits += &other.waits;
        self.gave_up += &other.gave_up;
        self.time_to_free += &other.time_to_free;
        self.lapsed += other.lapsed;
        self.extensions += other.extensions;
        self.acquired += other.acquired;
        self.contended += other.contended;
        self.unavailable += other.unavailable;
        self.cancelled += other.cancelled;
        self.attempts += other.attempts;
        self.most_waiters = self.most_waiters.max(other.most_waiters);
        other.settings.iter().for_each(|used| self.count_setting(*used));
    }
}

/// A setting, and the number of acquires with it.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Used {
    #[serde(flatten)]
    pub(crate) setting: Setting,
    pub(crate) count: u64,
}

/// The options of an acquire.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Setting {
    pub(crate) lease_ms: u64,
    pub(crate) delay_ms: u64,
    pub(crate) jitter_ms: u64,
    pub(crate) retries: u64,
    pub(crate) fifo: bool,
}

impl Setting {
    pub(super) const fn pause(&self) -> Pause {
        (self.delay_ms, self.jitter_ms)
    }

    /// The longest time that all retries take.
    pub(super) const fn longest_wait_ms(&self) -> u64 {
        self.retries.saturating_mul(self.delay_ms.saturating_add(self.jitter_ms))
    }
}

/// A delay and its jitter, in milliseconds.
pub(super) type Pause = (u64, u64);

/// Longer than any lease or wait. Longer durations count as this one.
pub(super) const LONGEST: u64 = 7 * 24 * 3_600_000;

/// Counts durations in a bounded number of buckets.
///
/// In JSON, it is a list of pairs in any order: `[[milliseconds, count], …]`.
///
/// Invariant: a bucket stands for its upper bound. So a quantile is never too low, and at most 1 % too high.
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
