//! Estimates the number of retries with which only a given share of acquires gives up.
//!
//! If an acquire gave up, only a lower bound of its wait is known. So the waits above the median are modelled
//! as exponential, with the maximum likelihood estimate of the rate.

use everlock::internal::MAX_RETRIES;

use super::histogram::{Histogram, float, integer};
use super::samples::Samples;
use super::share;

/// Future waits may be longer than the recorded ones.
const HEADROOM: f64 = 1.2;
/// Added to the number of waits that ended, so that the rate is never 0.
const PRIOR: f64 = 0.5;
/// A quantile with fewer samples above it is a guess.
const MIN_ABOVE: f64 = 10.0;

/// The retries for a wait, with this mean time between attempts.
pub(super) fn covering(wait: f64, step: f64) -> u64 {
    integer((wait * HEADROOM / step).ceil()).clamp(1, MAX_RETRIES.into())
}

/// The wait in milliseconds that only this share of all acquires exceeds.
pub(super) fn longest_wait(samples: &Samples, failure: f64) -> f64 {
    let count = samples.found_held();
    let held = share(count, samples.decided()).max(f64::MIN_POSITIVE);
    // Only acquires that find the lock held can give up.
    let failure = (failure / held).clamp(f64::MIN_POSITIVE, 1.0);
    let median = float(samples.all_waits().quantile(0.5).unwrap_or(0));
    let (ended, ended_time) = above(&samples.waits, median);
    let (cut_off, cut_off_time) = above(&samples.gave_up, median);
    let longer = (ended + cut_off) / float(count.max(1));
    let rate = (ended + PRIOR) / (ended_time + cut_off_time);
    let tail = (longer / failure).ln() / rate;
    let modelled = median + if tail.is_finite() { tail.max(0.0) } else { 0.0 };
    let is_measured = samples.gave_up.count() == 0 && float(count) * failure >= MIN_ABOVE;
    let measured = samples.waits.quantile(1.0 - failure).filter(|_| is_measured);
    modelled.max(float(measured.unwrap_or(0)))
}

/// The number of waits above a bound, and their total time above it.
fn above(waits: &Histogram, bound: f64) -> (f64, f64) {
    let waits = waits.buckets().map(|(wait, count)| (float(wait) - bound, float(count)));
    let longer = waits.filter(|(excess, _)| *excess > 0.0);
    longer.fold((0.0, 0.0), |(all, time), (excess, count)| (all + count, time + excess * count))
}
