//! Advises a lease that is long enough for nearly all holds.
//!
//! Invariant: the lease without renewal is never below the 99.9th percentile of the holds.

use everlock::internal::{MAX_DRIFT_FACTOR, MIN_LEASE};
use everlock_http_api::millis;

use super::advice::{LeaseAdvice, Renewal};
use super::histogram::{LONGEST, float, integer};
use super::samples::Samples;

/// The smallest number of holds for advice.
pub(super) const MIN_HOLDS: u64 = 100;
/// With fewer holds, the 99.9th percentile is a guess.
pub(super) const ENOUGH_HOLDS: u64 = 1_000;
/// The lease is this much longer than the 99.9th percentile.
const HEADROOM: f64 = 1.5;
/// If the 99.9th percentile exceeds the median by this factor, a crash blocks the lock for far longer than a
/// usual hold.
const SKEWED: u64 = 10;
/// The renewals within one lease, so that two may fail.
const RENEWALS: u64 = 3;
/// The bounds of a lease that is renewed. Shorter ones cost too many requests.
const RENEWED_MS: (u64, u64) = (3_000, 30_000);

pub(super) fn advise(samples: &Samples) -> Option<LeaseAdvice> {
    let current_ms = samples.usual().map(|(setting, _)| setting.lease_ms);
    let current = current_ms.unwrap_or(0).min(LONGEST);
    let mut holds = samples.holds.clone();
    // A hold whose lease ended took at least as long as the lease.
    holds.record(current, samples.lapsed);
    let count = holds.count();
    if count < MIN_HOLDS {
        return None;
    }
    let [p50_ms, p99_ms, tail_ms] = [0.5, 0.99, 0.999].map(|at| holds.quantile(at).unwrap_or(0));
    // Then only a lower bound of the 99.9th percentile is known.
    let is_cut_off = samples.lapsed > count / 1_000;
    let least = if is_cut_off { 2 * current } else { 0 }.max(millis(MIN_LEASE));
    let advised_ms = round_up(valid_for(float(tail_ms) * HEADROOM, samples).max(least));
    let renewed = round_up(valid_for(float(p99_ms.clamp(RENEWED_MS.0, RENEWED_MS.1)), samples));
    let is_worth_renewing = tail_ms > SKEWED * p50_ms.max(1) && renewed < advised_ms;
    Some(LeaseAdvice {
        current_ms,
        advised_ms,
        provisional: is_cut_off || count < ENOUGH_HOLDS,
        p50_ms,
        p99_ms,
        p999_ms: tail_ms,
        renewal: is_worth_renewing
            .then_some(Renewal { lease_ms: renewed, every_ms: renewed / RENEWALS }),
    })
}

/// The lease that is valid for this time, after the margin for clock drift and a round trip.
fn valid_for(millis: f64, samples: &Samples) -> u64 {
    let drift = (float(samples.drift_ppm) / 1e6).min(MAX_DRIFT_FACTOR);
    let lost = float(samples.drift_margin_ms) + float(samples.round_trip_p99_ms);
    integer(((millis + lost) / (1.0 - drift)).ceil()).min(4 * LONGEST)
}

/// Rounds up to two significant digits.
const fn round_up(millis: u64) -> u64 {
    let mut unit = 1;
    while millis / unit >= 100 {
        unit *= 10;
    }
    millis.div_ceil(unit) * unit
}
