//! Counts the acquires of the last minute by second, and those of the busiest identities, for `/events`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock_http_api::millis;
use serde::Serialize;

use super::advisor::Histogram;
use super::busiest::Busiest;
use super::troubles::Trouble;
use super::{EndedAcquire, Insights, MAX_GROUPS, Outcome, REPORTED_KEYS};

const SECONDS: u64 = 60;

/// Acquires by their outcome, and their attempts.
#[derive(Clone, Copy, Debug, Default, derive_more::AddAssign, Serialize)]
pub(super) struct AcquireCounts {
    acquired: u64,
    contended: u64,
    unavailable: u64,
    cancelled: u64,
    overloaded: u64,
    rejected: u64,
    attempts: u64,
}

impl AcquireCounts {
    pub(super) fn count(&mut self, end: &EndedAcquire) {
        self.attempts += u64::from(end.attempts);
        self.count_outcome(end.outcome);
    }

    const fn count_outcome(&mut self, outcome: Outcome) {
        *match outcome {
            Outcome::Acquired => &mut self.acquired,
            Outcome::Contended => &mut self.contended,
            Outcome::Unavailable => &mut self.unavailable,
            Outcome::Cancelled => &mut self.cancelled,
            Outcome::Overloaded => &mut self.overloaded,
            Outcome::Rejected => &mut self.rejected,
        } += 1;
    }
}

#[derive(Debug)]
pub(super) struct Activity {
    /// The seconds in which an acquire ended, the oldest first.
    seconds: VecDeque<Second>,
    pub(super) identities: Busiest<Arc<str>, AcquireCounts>,
}

#[derive(Debug, Default)]
struct Second {
    number: u64,
    acquires: u64,
    counts: AcquireCounts,
    /// The durations of the acquires that got their lock, in microseconds.
    took: Histogram,
}

/// The last 60 whole seconds.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Minute {
    counts: AcquireCounts,
    /// For each second, the oldest first.
    acquires: Vec<u64>,
    /// The details of each second, the oldest first, for the charts of the console.
    seconds: Vec<ChartPoint>,
    p50_micros: Option<u64>,
    p99_micros: Option<u64>,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct ChartPoint {
    #[serde(flatten)]
    counts: AcquireCounts,
    p50_micros: Option<u64>,
    p99_micros: Option<u64>,
}

impl Activity {
    pub(super) fn new() -> Self {
        Self { seconds: VecDeque::new(), identities: Busiest::new(MAX_GROUPS) }
    }

    pub(super) fn acquire_ended(&mut self, identity: &Arc<str>, end: &EndedAcquire, now: Moment) {
        self.identities.count(identity, 1, AcquireCounts::default).count(end);
        let second = self.count_in_second(now);
        second.counts.count(end);
        let micros = u64::try_from(end.took.as_micros()).unwrap_or(u64::MAX);
        second.took.record(micros, (end.outcome == Outcome::Acquired).into());
    }

    pub(super) fn refused(&mut self, outcome: Outcome, now: Moment) {
        self.count_in_second(now).counts.count_outcome(outcome);
    }

    /// Counts an acquire in the present second, and returns that.
    fn count_in_second(&mut self, now: Moment) -> &mut Second {
        let number = second_of(now);
        if self.seconds.back().is_none_or(|last| last.number < number) {
            self.seconds.retain(|second| second.number + SECONDS >= number);
            self.seconds.push_back(Second { number, ..Second::default() });
        }
        let second = self.seconds.back_mut().expect("the present second was added");
        second.acquires += 1;
        second
    }

    fn minute(&self, now: Moment) -> Minute {
        let (mut minute, mut took) = (Minute::default(), Histogram::default());
        for ago in (1..=SECONDS).rev() {
            let second = self.seconds.iter().find(|second| second.number + ago == second_of(now));
            minute.acquires.push(second.map_or(0, |second| second.acquires));
            minute.seconds.push(second.map_or_else(ChartPoint::default, |second| ChartPoint {
                counts: second.counts,
                p50_micros: second.took.quantile(0.5),
                p99_micros: second.took.quantile(0.99),
            }));
            if let Some(second) = second {
                minute.counts += second.counts;
                took += &second.took;
            }
        }
        Minute { p50_micros: took.quantile(0.5), p99_micros: took.quantile(0.99), ..minute }
    }
}

fn second_of(moment: Moment) -> u64 {
    moment.saturating_since(Moment::default()).as_secs()
}

/// The recent requests of this proxy.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Recent {
    minute: Minute,
    /// Acquires that have not ended.
    waiters: usize,
    oldest_waiter_ms: Option<u64>,
    hot_keys: Vec<HotKey>,
    /// How often a key had to make room for another one.
    keys_replaced: u64,
    usage: Vec<Usage>,
    /// The newest first.
    troubles: Vec<Trouble>,
}

#[derive(Debug, Serialize)]
struct HotKey {
    identity: String,
    key: String,
    /// Its requests. Older ones count less.
    weight: u64,
    waiting: usize,
    #[serde(flatten)]
    counts: AcquireCounts,
}

#[derive(Debug, Serialize)]
struct Usage {
    identity: String,
    #[serde(flatten)]
    counts: AcquireCounts,
}

impl Insights {
    /// The recent requests; `None` if nothing is recorded.
    pub(crate) fn recent(&self) -> Option<Recent> {
        let state = &mut *self.0.as_ref()?.lock();
        let now = SystemClock.now();
        state.end_long_waits(now);
        let keys = state.keys.highest(REPORTED_KEYS, |weight, _| weight).into_iter();
        let keys = keys.map(|(name, weight, key)| HotKey {
            identity: name.0.to_string(),
            key: name.1.to_string(),
            weight,
            waiting: state.waiters.get(name).map_or(0, BTreeMap::len),
            counts: key.counts,
        });
        let identities = state.activity.identities.sorted().into_iter().take(REPORTED_KEYS);
        let usage = identities
            .map(|(name, _, counts)| Usage { identity: name.to_string(), counts: *counts });
        let oldest = state.waiting.values().next();
        Some(Recent {
            hot_keys: keys.collect(),
            usage: usage.collect(),
            minute: state.activity.minute(now),
            waiters: state.waiting.len(),
            oldest_waiter_ms: oldest.map(|since| millis(now.saturating_since(*since))),
            keys_replaced: state.keys.replaced,
            troubles: state.troubles.newest(),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use everlock_http_api::Code;

    use super::*;
    use crate::insights::advisor::Setting;

    #[test]
    fn the_minute_has_the_last_sixty_whole_seconds() {
        let end = EndedAcquire {
            outcome: Outcome::Acquired,
            setting: Setting::default(),
            attempts: 2,
            took: Duration::from_micros(40),
            free_after: None,
            waiters: 1,
            grant_id: 0,
        };
        let at = |second| Moment::default() + Duration::from_secs(second);
        let mut activity = Activity::new();
        for second in [39, 40, 99, 99, 100] {
            activity.acquire_ended(&"a".into(), &end, at(second));
        }
        let Minute { counts, acquires, seconds, p99_micros, .. } = activity.minute(at(100));
        assert_eq!((seconds[58].p50_micros, seconds[59].p50_micros), (None, Some(40)));
        assert_eq!((acquires.len(), acquires[0], acquires[59]), (60, 1, 2));
        assert_eq!((counts.acquired, counts.attempts, p99_micros), (3, 6, Some(40)));
        assert_eq!(activity.seconds.len(), 3);
    }

    #[test]
    fn refusals_count_as_acquires_without_attempts() {
        let insights = Insights::on();
        for code in [Code::TooManyRequests, Code::AllowanceUsed, Code::Draining] {
            insights.refused(code);
        }
        let report = insights.report().unwrap();
        assert_eq!((report.load.acquires, report.load.refused, report.keys.len()), (3, 3, 0));
        let later = SystemClock.now() + Duration::from_secs(1);
        let Minute { counts, .. } = insights.0.as_ref().unwrap().lock().activity.minute(later);
        assert_eq!((counts.overloaded, counts.rejected, counts.attempts), (2, 1, 0));
    }
}
