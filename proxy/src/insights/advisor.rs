//! Advises leases, delays and retries for a group of keys, from the samples of its requests.
//!
//! [`advise`] combines the advice on the lease, on the retries and, by a [`Replay`], on the delay. The result is an
//! [`Advice`].
//!
//! Invariant: [`advise`] is a pure function that changes no settings. It never panics, and all its numbers are
//! finite, whatever the samples are.

mod findings;
mod samples;
#[cfg(test)]
mod simulation;

use everlock::internal::{MAX_DRIFT_FACTOR, MAX_RETRIES, MIN_LEASE};
use everlock_http_api::millis;
use serde::{Deserialize, Serialize};

pub(crate) use self::findings::shown;
pub(crate) use self::samples::{Histogram, Samples, Setting, Used};
use self::samples::{LONGEST, Pause, float, integer};

/// If a lock is held for this share of the time, requests queue up whatever their delay is.
const SATURATED: f64 = 0.8;
/// The smallest number of waits for advice on the delay.
const MIN_WAITS: u64 = 50;
/// If more acquires gave up, nothing is predicted. With enough retries they hold the lock, too, and the samples don't
/// show how much longer all others then wait.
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
        lease: advise_lease(samples),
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
    let wait = longest_wait(samples, failure.clamp(MIN_FAILURE, 1.0));
    let mut retries = retries_covering(wait * replay.stretch(best), mean_step(best));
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
        (Topic::Lease, holds, ENOUGH_HOLDS),
        (Topic::Delay, samples.time_to_free.count(), waits),
    ];
    let missing = all.into_iter().filter(|(_, have, enough)| have < enough);
    missing.map(|(what, have, enough)| Need { what, have, more: enough - have }).collect()
}

// These functions advise a lease that is long enough for nearly all holds.
//
// Invariant: the lease without renewal is never below the 99.9th percentile of the holds.

/// The smallest number of holds for advice.
const MIN_HOLDS: u64 = 100;
/// With fewer holds, the 99.9th percentile is a guess.
const ENOUGH_HOLDS: u64 = 1_000;
/// The lease is this much longer than the 99.9th percentile.
const LEASE_HEADROOM: f64 = 1.5;
/// If the 99.9th percentile exceeds the median by this factor, a crash blocks the lock for far longer than a
/// usual hold.
const SKEWED: u64 = 10;
/// The renewals within one lease, so that two may fail.
const RENEWALS: u64 = 3;
/// The bounds of a lease that is renewed. Shorter ones cost too many requests.
const RENEWED_MS: (u64, u64) = (3_000, 30_000);

fn advise_lease(samples: &Samples) -> Option<LeaseAdvice> {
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
    let advised_ms = round_up(valid_for(float(tail_ms) * LEASE_HEADROOM, samples).max(least));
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

// These functions estimate the number of retries with which only a given share of acquires gives up.
//
// If an acquire gave up, only a lower bound of its wait is known. So the waits above the median are modelled
// as exponential, with the maximum likelihood estimate of the rate.

/// Future waits may be longer than the recorded ones.
const RETRIES_HEADROOM: f64 = 1.2;
/// Added to the number of waits that ended, so that the rate is never 0.
const PRIOR: f64 = 0.5;
/// A quantile with fewer samples above it is a guess.
const MIN_ABOVE: f64 = 10.0;

/// The retries for a wait, with this mean time between attempts.
fn retries_covering(wait: f64, step: f64) -> u64 {
    integer((wait * RETRIES_HEADROOM / step).ceil()).clamp(1, MAX_RETRIES.into())
}

/// The wait in milliseconds that only this share of all acquires exceeds.
fn longest_wait(samples: &Samples, failure: f64) -> f64 {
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

/// The delays that are compared, in milliseconds.
const DELAYS: [u64; 25] = [
    5, 10, 15, 20, 30, 50, 70, 100, 150, 200, 300, 400, 500, 700, 1_000, 1_500, 2_000, 3_000,
    5_000, 7_000, 10_000, 15_000, 20_000, 30_000, 60_000,
];
/// 2 % fewer attempts are worth 3 % more waiting, since attempts are billed and load every node.
const ATTEMPTS_WEIGHT: f64 = 1.5;
/// Another delay is advised only if its cost is at most this share of the current one.
const WORTH_A_CHANGE: f64 = 0.9;
/// If this share of the waits ends with the lock before the first retry is due, releases wake the waiters.
const WOKEN: f64 = 0.1;
/// Bounds the estimates for implausible samples.
const MAX_ESTIMATE: f64 = 1e9;
const MAX_SCALE: f64 = 1e6;

/// Estimates the attempts with other delays, by replaying the times until the lock was free.
///
/// These times depend on the holders, not on the delay, so the advice stays the same after it was followed.
/// The estimates are scaled to match the measurements of the current setting: some requests wait for several
/// holders, and releases wake others early.
///
/// It predicts no waits. As long as releases wake the waiters, the holders decide how long these take.
struct Replay<'a> {
    time_to_free: &'a Histogram,
    /// The share of acquires that found the lock held.
    held: f64,
    retries_scale: f64,
    is_woken: bool,
    /// Whether several requests waited at the same time.
    needs_jitter: bool,
    current: Pause,
}

impl<'a> Replay<'a> {
    fn new(samples: &'a Samples, current: Setting) -> Self {
        let found_held = samples.found_held();
        let mut replay = Self {
            time_to_free: &samples.time_to_free,
            held: share(found_held, samples.decided()),
            retries_scale: 1.0,
            is_woken: samples.waits.quantile(WOKEN).is_some_and(|wait| wait < current.delay_ms),
            needs_jitter: samples.most_waiters >= 2,
            current: current.pause(),
        };
        let retries = float(samples.attempts.saturating_sub(samples.acquires()));
        let retries = retries / float(found_held.max(1));
        replay.retries_scale = ratio(retries, replay.retries(replay.current));
        replay
    }

    /// The pause with the lowest product of weighted retries and wait, or the current one if it is nearly as good.
    fn best(&self) -> Pause {
        let cost = |pause| self.retries(pause).powf(ATTEMPTS_WEIGHT) * self.wait(pause);
        let best = self.candidates().min_by(|one, other| cost(*one).total_cmp(&cost(*other)));
        let best = best.unwrap_or(self.current);
        let (delay, jitter) = self.current;
        let is_sound = delay > 0 && (jitter >= delay / 2 || !self.needs_jitter);
        // For waiters that are woken, a shorter delay only adds attempts.
        let is_useless = self.is_woken && best.0 <= delay;
        if is_useless || is_sound && cost(best) > cost(self.current) * WORTH_A_CHANGE {
            self.current
        } else {
            best
        }
    }

    fn point(&self, pause: Pause) -> Point {
        let retries = self.retries(pause) * self.retries_scale;
        Point {
            delay_ms: pause.0,
            jitter_ms: pause.1,
            attempts: (1.0 + self.held * retries).min(MAX_ESTIMATE),
            current: pause == self.current,
            advised: false,
        }
    }

    /// The estimates for all candidates and the current pause.
    fn curve(&self, advised: Pause) -> Vec<Point> {
        let mut all: Vec<_> = self.candidates().chain([self.current]).collect();
        all.sort_unstable();
        all.dedup();
        let point = |pause| Point { advised: pause == advised, ..self.point(pause) };
        all.into_iter().map(point).collect()
    }

    /// The factor by which waits grow with this pause, if no release wakes them.
    fn stretch(&self, pause: Pause) -> f64 {
        ratio(self.wait(pause), self.wait(self.current))
    }

    fn candidates(&self) -> impl Iterator<Item = Pause> {
        DELAYS.into_iter().map(|delay| (delay, if self.needs_jitter { delay } else { 0 }))
    }

    /// The mean number of retries until the lock is free.
    fn retries(&self, pause: Pause) -> f64 {
        let step = mean_step(pause);
        self.time_to_free.mean(|time| polls(time, step))
    }

    fn wait(&self, pause: Pause) -> f64 {
        self.retries(pause) * mean_step(pause)
    }
}

/// The retries for a lock that is free after this time.
fn polls(time: f64, step: f64) -> f64 {
    (time / step).ceil().max(1.0)
}

/// The mean time between two attempts.
fn mean_step((delay, jitter): Pause) -> f64 {
    (float(delay) + float(jitter) / 2.0).max(1.0)
}

/// A factor to scale by; 1 if it is unknown.
fn ratio(measured: f64, estimated: f64) -> f64 {
    let ratio = measured / estimated;
    if ratio.is_finite() && ratio > 0.0 { ratio.min(MAX_SCALE) } else { 1.0 }
}

/// The advice for a group of keys, as `/insights` and `everlock tune --json` have it.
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

#[cfg(test)]
mod tests;
