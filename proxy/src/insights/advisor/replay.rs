//! Estimates the attempts with other delays, by replaying the times until the lock was free.
//!
//! These times depend on the holders, not on the delay, so the advice stays the same after it was followed.
//! The estimates are scaled to match the measurements of the current setting: some requests wait for several
//! holders, and releases wake others early.
//!
//! It predicts no waits. As long as releases wake the waiters, the holders decide how long these take.

use super::advice::Point;
use super::histogram::{Histogram, float};
use super::samples::{Pause, Samples, Setting};
use super::share;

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

pub(super) struct Replay<'a> {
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
    pub(super) fn new(samples: &'a Samples, current: Setting) -> Self {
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
    pub(super) fn best(&self) -> Pause {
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

    pub(super) fn point(&self, pause: Pause) -> Point {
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
    pub(super) fn curve(&self, advised: Pause) -> Vec<Point> {
        let mut all: Vec<_> = self.candidates().chain([self.current]).collect();
        all.sort_unstable();
        all.dedup();
        let point = |pause| Point { advised: pause == advised, ..self.point(pause) };
        all.into_iter().map(point).collect()
    }

    /// The factor by which waits grow with this pause, if no release wakes them.
    pub(super) fn stretch(&self, pause: Pause) -> f64 {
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
pub(super) fn mean_step((delay, jitter): Pause) -> f64 {
    (float(delay) + float(jitter) / 2.0).max(1.0)
}

/// A factor to scale by; 1 if it is unknown.
fn ratio(measured: f64, estimated: f64) -> f64 {
    let ratio = measured / estimated;
    if ratio.is_finite() && ratio > 0.0 { ratio.min(MAX_SCALE) } else { 1.0 }
}
