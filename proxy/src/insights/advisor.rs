//! Advises leases, delays and retries for a group of keys, from the samples of its requests.
//!
//! Invariant: [`advise`] is a pure function that changes no settings. It never panics, and all its numbers are
//! finite, whatever the samples are.

mod advice;
mod findings;
mod histogram;
mod lease;
mod replay;
mod retries;
mod samples;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;

pub(crate) use self::advice::{Advice, Weight};
pub(crate) use self::findings::shown;
pub(crate) use self::histogram::Histogram;
pub(crate) use self::samples::{Samples, Setting, Used};

use serde::{Deserialize, Serialize};

use self::advice::{Cost, Need, Point, PollingAdvice, Topic, Utilisation};
use self::histogram::float;
use self::replay::{Replay, mean_step};

/// If a lock is held for this share of the time, requests queue up whatever their delay is.
const SATURATED: f64 = 0.8;
/// The smallest number of waits for advice on the delay.
const MIN_WAITS: u64 = 50;
/// If more acquires gave up, nothing is predicted. With enough retries they hold the lock, too, and the samples don't show
/// how much longer all others then wait.
const MOST_GIVEN_UP: f64 = 0.05;
/// One acquire in a thousand may give up.
pub(crate) const DEFAULT_FAILURE: f64 = 0.001;
/// The nodes fail more often than this, so retries can't reach a lower share.
const MIN_FAILURE: f64 = 1e-9;

/// The goals that the advised settings must meet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Goals {
    /// The share of acquires that may give up because another owner holds the lock.
    pub(crate) failure: f64,
    /// The timeout of the clients' function or load balancer.
    pub(crate) timeout_ms: Option<u64>,
}

impl Default for Goals {
    fn default() -> Self {
        Self { failure: DEFAULT_FAILURE, timeout_ms: None }
    }
}

/// The keys of one identity that differ only in numbers and ids.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Group {
    pub(crate) identity: String,
    #[serde(rename = "group")]
    pub(crate) name: String,
    pub(crate) samples: Samples,
    /// It is never read, since it follows from the samples.
    #[serde(skip_deserializing)]
    pub(crate) advice: Advice,
}

/// Describes the samples, and advises better settings.
pub(crate) fn advise(samples: &Samples, goals: &Goals) -> Advice {
    let usual = samples.usual();
    let current = usual.map(|(setting, _)| setting);
    let utilisation = utilisation(samples);
    let can_replay = samples.time_to_free.count() >= MIN_WAITS
        && !utilisation.is_some_and(|known| known.saturated);
    let polled = current.filter(|current| can_replay && !current.fifo);
    let mut advice = Advice {
        acquires: samples.acquires(),
        holds: samples.holds.count().saturating_add(samples.lapsed),
        window_ms: samples.window_ms,
        utilisation,
        current,
        current_share: usual.map_or(0.0, |(_, share)| share),
        cost: cost(samples),
        lease: lease::advise(samples),
        polling: polled.map(|current| polling(samples, current, goals)),
        needs: Vec::new(),
        findings: Vec::new(),
    };
    advice.needs = needs(samples, advice.holds);
    advice.findings = findings::all(samples, &advice, goals);
    advice
}

/// A part of a whole, from 0 to 1.
fn share(part: u64, whole: u64) -> f64 {
    (float(part) / float(whole.max(1))).min(1.0)
}

fn utilisation(samples: &Samples) -> Option<Utilisation> {
    let busiest = share(samples.busiest_held_ms, samples.window_ms);
    let was_held = samples.holds.count() > 0 || samples.busiest_held_ms > 0;
    (samples.window_ms > 0 && was_held).then(|| Utilisation {
        busiest,
        locks_held: float(samples.held_ms.max(samples.busiest_held_ms)) / float(samples.window_ms),
        saturated: busiest >= SATURATED,
    })
}

fn cost(samples: &Samples) -> Cost {
    let wasted = samples.attempts.saturating_sub(samples.acquired);
    let waiting = share(samples.waits.count(), samples.acquired);
    Cost {
        attempts_per_acquire: float(samples.attempts) / float(samples.acquires().max(1)),
        wasted_attempts: wasted,
        wasted_share: share(wasted, samples.attempts),
        failure_share: share(samples.contended, samples.decided()),
        p99_wait_ms: p99(&samples.waits, waiting).unwrap_or(0),
    }
}

/// The 99th percentile of all acquires, if only this share of them waited. `None` if that is no wait.
fn p99(waits: &Histogram, waiting: f64) -> Option<u64> {
    (waiting > 0.01).then(|| waits.quantile(1.0 - 0.01 / waiting))?
}

fn polling(samples: &Samples, current: Setting, goals: &Goals) -> PollingAdvice {
    let replay = Replay::new(samples, current);
    let best = replay.best();
    let failure = if goals.failure.is_finite() { goals.failure } else { DEFAULT_FAILURE };
    let wait = retries::longest_wait(samples, failure.clamp(MIN_FAILURE, 1.0));
    let mut retries = retries::covering(wait * replay.stretch(best), mean_step(best));
    if best == current.pause() {
        // Spare retries cost nothing, since a request that gets the lock makes no more of them.
        retries = retries.max(current.retries);
    }
    let advised = Setting { delay_ms: best.0, jitter_ms: best.1, retries, ..current };
    let is_predictable = share(samples.contended, samples.decided()) <= MOST_GIVEN_UP;
    PollingAdvice {
        advised,
        change: advised != current,
        expected: is_predictable.then(|| Point { advised: true, ..replay.point(best) }),
        curve: if is_predictable { replay.curve(best) } else { Vec::new() },
    }
}

fn needs(samples: &Samples, holds: u64) -> Vec<Need> {
    // Without contention, the delay has no effect.
    let waits = if samples.found_held() > 0 { MIN_WAITS } else { 0 };
    let all = [
        (Topic::Utilisation, samples.holds.count(), 1),
        (Topic::Lease, holds, lease::ENOUGH_HOLDS),
        (Topic::Delay, samples.time_to_free.count(), waits),
    ];
    let missing = all.into_iter().filter(|(_, have, enough)| have < enough);
    missing.map(|(what, have, enough)| Need { what, have, more: enough - have }).collect()
}
