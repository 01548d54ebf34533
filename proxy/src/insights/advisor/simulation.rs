//! Simulates clients that compete for one lock, to test whether advice helps them.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::samples::{float, integer};
use super::{Samples, Setting, Used};

const CLIENTS: usize = 10;
const WINDOW_MS: u64 = 2 * 3_600_000;

/// Returns numbers from 0 to 1, the same in each run.
fn random(state: &mut u64) -> f64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    float(*state >> 11) / float(1 << 53)
}

#[derive(Clone, Copy, Default)]
struct SimulatedAcquire {
    began: u64,
    attempts: u64,
    /// The end of the first hold that the request met.
    freed: Option<u64>,
}

/// Ten clients hold the lock for 100 to 900 ms, and pause for this mean time before their next acquire.
pub(super) fn simulate(setting: Setting, pause_ms: f64) -> Samples {
    let state = &mut 7;
    let mut samples = Samples { window_ms: WINDOW_MS, most_waiters: 10, ..Samples::default() };
    let mut requests = [SimulatedAcquire::default(); CLIENTS];
    let starts = (0..CLIENTS).map(|client| Reverse((integer(random(state) * pause_ms), client)));
    let mut events: BinaryHeap<_> = starts.collect();
    let mut free_at = 0;
    while let Some(Reverse((now @ ..WINDOW_MS, client))) = events.pop() {
        let request = &mut requests[client];
        if request.attempts == 0 {
            request.began = now;
        }
        request.attempts += 1;
        samples.attempts += 1;
        if now < free_at && request.attempts <= setting.retries {
            request.freed.get_or_insert(free_at);
            let delay = setting.delay_ms + integer(random(state) * float(setting.jitter_ms));
            events.push(Reverse((now + delay, client)));
            continue;
        }
        let SimulatedAcquire { began, attempts, freed } = std::mem::take(request);
        if let Some(freed) = freed.filter(|freed| *freed <= now) {
            samples.time_to_free.record(freed - began, 1);
        }
        let mut hold = 0;
        if now < free_at {
            samples.contended += 1;
            samples.gave_up.record(now - began, 1);
        } else {
            hold = 100 + integer(random(state) * 800.0);
            free_at = now + hold;
            samples.acquired += 1;
            samples.holds.record(hold, 1);
            samples.busiest_held_ms += hold;
            samples.waits.record(now - began, (attempts > 1).into());
        }
        let pause = integer(-pause_ms * (1.0 - random(state)).ln());
        events.push(Reverse((now + hold + pause, client)));
    }
    samples.settings = vec![Used { setting, count: samples.acquires() }];
    samples
}
