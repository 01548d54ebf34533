//! An observer that exports metrics through the facade [`metrics`](https://docs.rs/metrics), to any
//! exporter of the application.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//! use everlock::metrics::{HISTOGRAMS, MetricsObserver};
//!
//! // The application installs its exporter first, with the buckets of `HISTOGRAMS`.
//! let redlock = everlock::Redlock::builder()
//!     .memory_nodes(5)
//!     .observer(Arc::new(MetricsObserver::new()))
//!     .connect()
//!     .await?;
//! # let _ = (redlock, HISTOGRAMS);
//! # Ok(())
//! # }
//! ```
//!
//! Invariant: labels are names of nodes, numbers of their groups, or constants of this crate; never names of locks or owners.
//! Metrics are registered in advance, so that an event only updates them.

pub(crate) mod names;
mod nodes;

use std::sync::Arc;

use ::metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder, SharedString};
use strum::VariantArray;

pub(crate) use self::names::{Kind, NAMES};
use self::nodes::MetricsByNode;
use super::observer::{AcquireOutcome, AttemptOutcome, Event, Observer};
use crate::protocol::quorum::hold_outcome::HoldOutcome;
use crate::protocol::vote::Vote;

static METADATA: Metadata<'static> =
    Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

/// From one round trip to the longest wait.
const WAIT_BUCKETS: &[f64] = &[
    0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
    300.0,
];
const ATTEMPT_BUCKETS: &[f64] = &[1.0, 2.0, 3.0, 5.0, 8.0, 13.0, 21.0, 34.0, 55.0, 100.0];
/// A healthy node responds within a few milliseconds. The default timeout is 300 ms.
const REQUEST_BUCKETS: &[f64] =
    &[0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5];

/// The histograms, each with the upper bounds of its buckets.
pub const HISTOGRAMS: &[(&str, &[f64])] = &[
    (names::ACQUIRE_DURATION, WAIT_BUCKETS),
    (names::ATTEMPTS_PER_ACQUIRE, ATTEMPT_BUCKETS),
    (names::HOLD_DURATION, WAIT_BUCKETS),
    (names::NODE_REQUEST_DURATION, REQUEST_BUCKETS),
];

/// Exports the metrics of one client. If there are several clients, each needs an observer with a
/// [label](MetricsObserver::labelled) of its own.
#[derive(derive_more::Debug)]
#[debug("MetricsObserver")]
pub struct MetricsObserver {
    attempts: CountersByLabel<AttemptOutcome>,
    acquires: CountersByLabel<AcquireOutcome>,
    acquire_duration: Histogram,
    attempts_per_acquire: Histogram,
    waiters: Gauge,
    overloaded: Counter,
    hold_duration: Histogram,
    expired: Counter,
    releases: CountersByLabel<HoldOutcome>,
    dropped: Counter,
    extends: CountersByLabel<HoldOutcome>,
    undone: Counter,
    undos_given_up: Counter,
    nodes: MetricsByNode,
}

impl MetricsObserver {
    /// Exports to the recorder that is installed now.
    pub fn new() -> Self {
        Self::labelled([])
    }

    /// Exports to the recorder that is installed now, with these labels on all metrics.
    pub fn labelled(labels: impl IntoIterator<Item = Label>) -> Self {
        Self::of(Registrar { recorder: None, labels: labels.into_iter().collect() })
    }

    /// Exports to this recorder instead of the installed one.
    pub fn with_recorder(recorder: Arc<dyn Recorder + Send + Sync>) -> Self {
        Self::of(Registrar { recorder: Some(recorder), labels: Vec::new() })
    }

    fn of(source: Registrar) -> Self {
        source.describe();
        Self {
            attempts: source.counters(names::ATTEMPTS, "outcome"),
            acquires: source.counters(names::ACQUIRES, "outcome"),
            acquire_duration: source.histogram(names::ACQUIRE_DURATION),
            attempts_per_acquire: source.histogram(names::ATTEMPTS_PER_ACQUIRE),
            waiters: source.gauge(names::WAITERS),
            overloaded: source.counter(names::OVERLOADED),
            hold_duration: source.histogram(names::HOLD_DURATION),
            expired: source.counter(names::EXPIRED),
            releases: source.counters(names::RELEASES, "outcome"),
            dropped: source.label("outcome", "dropped").counter(names::RELEASES),
            extends: source.counters(names::EXTENDS, "outcome"),
            undone: source.label("result", "done").counter(names::UNDOS),
            undos_given_up: source.label("result", "given_up").counter(names::UNDOS),
            nodes: MetricsByNode::new(source),
        }
    }

    /// Whether a quorum of nodes can grant locks, by their last responses. In a Redis Cluster, each group must
    /// have one.
    pub fn quorum_available(&self) -> bool {
        self.nodes.quorum_available()
    }
}

impl Default for MetricsObserver {
    fn default() -> Self {
        Self::new()
    }
}

impl Observer for MetricsObserver {
    fn event(&self, event: &Event<'_>) {
        self.nodes.event(event);
        match *event {
            Event::Attempted { outcome, .. } => self.attempts.increment(outcome),
            Event::Waiting => self.waiters.increment(1),
            Event::Overloaded => self.overloaded.increment(1),
            Event::Acquired { outcome, attempts, waited, took } => {
                self.acquires.increment(outcome);
                self.acquire_duration.record(took);
                if attempts > 0 {
                    self.attempts_per_acquire.record(f64::from(attempts));
                }
                if waited {
                    self.waiters.decrement(1);
                }
            }
            Event::Released { outcome, held, .. } => {
                match outcome {
                    Some(outcome) => self.releases.increment(outcome),
                    None => self.dropped.increment(1),
                }
                if let Some(HoldOutcome::NotHeld | HoldOutcome::HeldByAnother) = outcome {
                    self.expired.increment(1);
                }
                if let Some(held) = held {
                    self.hold_duration.record(held);
                }
            }
            Event::Extended { outcome, .. } => self.extends.increment(outcome),
            Event::Lost { held, .. } => {
                self.expired.increment(1);
                self.hold_duration.record(held);
            }
            Event::CleanedUp { vote, .. } => match vote {
                Vote::Failed(_) => self.undos_given_up.increment(1),
                _ => self.undone.increment(1),
            },
            _ => {}
        }
    }
}

/// A counter for each value of one label.
struct CountersByLabel<V>(Vec<(V, Counter)>);

impl<V: Copy + PartialEq> CountersByLabel<V> {
    fn increment(&self, value: V) {
        if let Some((_, counter)) = self.0.iter().find(|(it, _)| *it == value) {
            counter.increment(1);
        }
    }
}

/// Registers metrics with some labels.
#[derive(Clone)]
struct Registrar {
    /// `None` for the installed recorder.
    recorder: Option<Arc<dyn Recorder + Send + Sync>>,
    labels: Vec<Label>,
}

impl Registrar {
    fn with_recorder<T>(&self, work: impl FnOnce(&dyn Recorder) -> T) -> T {
        match &self.recorder {
            Some(recorder) => work(&**recorder),
            None => ::metrics::with_recorder(work),
        }
    }

    fn describe(&self) {
        self.with_recorder(|recorder| {
            for &(name, kind, help) in NAMES {
                let (name, help) = (name.into(), help.into());
                match kind {
                    Kind::Counter => recorder.describe_counter(name, None, help),
                    Kind::Gauge => recorder.describe_gauge(name, None, help),
                    Kind::Histogram => recorder.describe_histogram(name, None, help),
                }
            }
        });
    }

    /// A copy of this source with one more label.
    fn label(&self, name: &'static str, value: impl Into<SharedString>) -> Self {
        let mut source = self.clone();
        source.labels.push(Label::new(name, value));
        source
    }

    fn key(&self, name: &'static str) -> Key {
        Key::from_parts(name, self.labels.clone())
    }

    fn counter(&self, name: &'static str) -> Counter {
        self.with_recorder(|recorder| recorder.register_counter(&self.key(name), &METADATA))
    }

    /// Registers a counter for each value of this label.
    fn counters<V>(&self, name: &'static str, label: &'static str) -> CountersByLabel<V>
    where
        V: VariantArray + Copy + Into<&'static str>,
    {
        let counter = |value: &V| (*value, self.label(label, (*value).into()).counter(name));
        CountersByLabel(V::VARIANTS.iter().map(counter).collect())
    }

    fn gauge(&self, name: &'static str) -> Gauge {
        self.with_recorder(|recorder| recorder.register_gauge(&self.key(name), &METADATA))
    }

    fn histogram(&self, name: &'static str) -> Histogram {
        self.with_recorder(|recorder| recorder.register_histogram(&self.key(name), &METADATA))
    }
}
