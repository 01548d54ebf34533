//! The samples of a group of keys: the only input of the advisor.

use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

use super::histogram::Histogram;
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

/// A delay and its jitter, in milliseconds.
pub(super) type Pause = (u64, u64);

impl Setting {
    pub(super) const fn pause(&self) -> Pause {
        (self.delay_ms, self.jitter_ms)
    }

    /// The longest time that all retries take.
    pub(super) const fn longest_wait_ms(&self) -> u64 {
        self.retries.saturating_mul(self.delay_ms.saturating_add(self.jitter_ms))
    }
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
