//! The advice for a group of keys, as `/insights` and `everlock tune --json` have it.

use serde::Serialize;

use super::samples::Setting;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Advice {
    pub(crate) acquires: u64,
    pub(crate) holds: u64,
    pub(crate) window_ms: u64,
    /// `None` if no lock was released.
    pub(crate) utilisation: Option<Utilisation>,
    /// The setting that clients use most.
    pub(crate) current: Option<Setting>,
    /// The share of acquires with that setting.
    pub(crate) current_share: f64,
    pub(crate) cost: Cost,
    pub(crate) lease: Option<LeaseAdvice>,
    pub(crate) polling: Option<PollingAdvice>,
    /// The samples that more advice would need.
    pub(crate) needs: Vec<Need>,
    /// The advice in words, the most important first.
    pub(crate) findings: Vec<Finding>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Utilisation {
    /// The share of the time for which the busiest key was held.
    pub(crate) busiest: f64,
    /// The average number of locks that were held.
    pub(crate) locks_held: f64,
    /// Whether the busiest key is held so much that no delay can help.
    pub(crate) saturated: bool,
}

/// The cost of the current settings.
#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Cost {
    pub(crate) attempts_per_acquire: f64,
    /// Attempts that did not get the lock.
    pub(crate) wasted_attempts: u64,
    pub(crate) wasted_share: f64,
    /// The share of acquires that gave up because another owner held the lock.
    pub(crate) failure_share: f64,
    /// Of the acquires that got the lock.
    pub(crate) p99_wait_ms: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LeaseAdvice {
    pub(crate) current_ms: Option<u64>,
    /// A lease that is long enough without renewal.
    pub(crate) advised_ms: u64,
    /// Whether more samples are likely to change it.
    pub(crate) provisional: bool,
    /// The percentiles of the holds.
    pub(crate) p50_ms: u64,
    pub(crate) p99_ms: u64,
    pub(crate) p999_ms: u64,
    /// The alternative if a few holds are far longer than most.
    pub(crate) renewal: Option<Renewal>,
}

/// A short lease that is extended while the lock is held.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Renewal {
    pub(crate) lease_ms: u64,
    pub(crate) every_ms: u64,
}

/// The advice on delay, jitter and retries.
#[derive(Debug, Serialize)]
pub(crate) struct PollingAdvice {
    /// Its lease is the current one.
    pub(crate) advised: Setting,
    /// Whether it differs from the current setting.
    pub(crate) change: bool,
    /// `None` if too many acquires gave up for an estimate.
    pub(crate) expected: Option<Point>,
    /// The estimates for other delays, the shortest first. Empty without `expected`.
    pub(crate) curve: Vec<Point>,
}

/// The estimated cost of one delay.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Point {
    pub(crate) delay_ms: u64,
    pub(crate) jitter_ms: u64,
    /// Per acquire.
    pub(crate) attempts: f64,
    pub(crate) current: bool,
    pub(crate) advised: bool,
}

/// The number of samples that there are for a subject, and that are missing.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Need {
    pub(crate) what: Topic,
    pub(crate) have: u64,
    pub(crate) more: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Topic {
    Utilisation,
    Lease,
    Delay,
    Retries,
    WastedAttempts,
    Timeout,
    Outage,
    Samples,
}

/// The importance of a finding, the highest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Weight {
    Warning,
    Advice,
    Note,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    pub(crate) weight: Weight,
    pub(crate) about: Topic,
    /// For people. It may change.
    pub(crate) text: String,
}
