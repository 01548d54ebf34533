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
//! Invariant: labels are names of nodes, numbers of their groups, or constants of this crate; never names of locks or
//! owners. Metrics are registered in advance, so that an event only updates them.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ::metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder, SharedString};
use parking_lot::Mutex;
use strum::VariantArray;

use super::observer::{AcquireOutcome, AttemptOutcome, Event, Observer};
use crate::names::NodeId;
use crate::observer::health::{ClusterMonitor, NodeHealth};
use crate::protocol::quorum::HoldOutcome;
use crate::protocol::vote::{FaultKind, Vote, is_look_up_warning};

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
    (ACQUIRE_DURATION, WAIT_BUCKETS),
    (ATTEMPTS_PER_ACQUIRE, ATTEMPT_BUCKETS),
    (HOLD_DURATION, WAIT_BUCKETS),
    (NODE_REQUEST_DURATION, REQUEST_BUCKETS),
];

/// The kind of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// It only rises.
    Counter,
    /// It rises and falls.
    Gauge,
    /// It counts values in buckets.
    Histogram,
}

/// Defines a constant for each name, and the table of all of them.
macro_rules! metrics {
    ($($constant:ident = $kind:ident $name:literal $help:literal;)*) => {
        $(pub(super) const $constant: &str = $name;)*

        /// All metrics, each with its kind and its description.
        pub const NAMES: &[(&str, Kind, &str)] = &[$(($name, Kind::$kind, $help)),*];
    };
}

// The name, the kind and the description of each metric.
metrics! {
    ATTEMPTS = Counter "everlock_lock_attempts_total" "Rounds of requests to acquire, by outcome.";
    ACQUIRES = Counter "everlock_lock_acquires_total" "Finished acquires, by outcome.";
    ACQUIRE_DURATION = Histogram "everlock_lock_acquire_duration_seconds"
        "Duration of acquires, with waiting.";
    ATTEMPTS_PER_ACQUIRE = Histogram "everlock_lock_attempts_per_acquire"
        "Attempts of each acquire.";
    WAITERS = Gauge "everlock_lock_waiters" "Acquires that wait for a lock.";
    OVERLOADED = Counter "everlock_lock_overloaded_total" "Acquires that were refused for overload.";
    HOLD_DURATION = Histogram "everlock_lock_hold_duration_seconds"
        "Time from acquire to release or loss.";
    EXPIRED = Counter "everlock_lock_expired_before_release_total"
        "Releases of locks that were not held any more, and guards that lost their lock.";
    RELEASES = Counter "everlock_lock_releases_total" "Releases, by outcome.";
    EXTENDS = Counter "everlock_lock_extends_total" "Extensions, by outcome.";
    UNDOS = Counter "everlock_undo_total" "Undos and repeated releases, by result.";
    NODE_UP = Gauge "everlock_node_up" "Whether the node responds and accepts writes.";
    NODE_GUARDED = Gauge "everlock_node_guarded" "Whether the node waits before it votes.";
    NODE_LOOK_UPS_FAIL = Gauge "everlock_node_lookups_failing"
        "Whether look-ups of the node's address fail, although its connection works.";
    NODE_REBUILDS = Counter "everlock_node_rebuilds_total"
        "Rebuilds of the node by this client, by outcome.";
    NODE_REBUILDING = Gauge "everlock_node_rebuilding" "Whether this client rebuilds the node.";
    NODE_REBUILD_LOCKS = Gauge "everlock_node_rebuild_locks"
        "Locks that this client has copied to the node in its present or last rebuild.";
    NODE_CLOCK_OFFSET = Gauge "everlock_node_clock_offset_seconds"
        "Clock of the node relative to the median of all nodes.";
    NODE_REQUEST_DURATION = Histogram "everlock_node_request_duration_seconds"
        "Response time of the node, including the time until the request is sent.";
    NODE_ERRORS = Counter "everlock_node_errors_total" "Failed commands of the node, by kind.";
    CLOCKS_DISAGREE = Gauge "everlock_clocks_disagree"
        "Whether too many clocks jumped, so that no lock can be acquired.";
    QUORUM_AVAILABLE = Gauge "everlock_quorum_available"
        "Whether a quorum of nodes can grant locks.";
}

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
            attempts: source.counters(ATTEMPTS, "outcome"),
            acquires: source.counters(ACQUIRES, "outcome"),
            acquire_duration: source.histogram(ACQUIRE_DURATION),
            attempts_per_acquire: source.histogram(ATTEMPTS_PER_ACQUIRE),
            waiters: source.gauge(WAITERS),
            overloaded: source.counter(OVERLOADED),
            hold_duration: source.histogram(HOLD_DURATION),
            expired: source.counter(EXPIRED),
            releases: source.counters(RELEASES, "outcome"),
            dropped: source.label("outcome", "dropped").counter(RELEASES),
            extends: source.counters(EXTENDS, "outcome"),
            undone: source.label("result", "done").counter(UNDOS),
            undos_given_up: source.label("result", "given_up").counter(UNDOS),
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

/// The metrics of each node, and whether a quorum of them is available.
struct MetricsByNode {
    source: Registrar,
    monitor: ClusterMonitor,
    /// Set by [`Event::Opened`].
    known: OnceLock<Vec<NodeMetrics>>,
    clocks_disagree: Gauge,
    quorum_available: Gauge,
    /// Held while gauges are set, so that they show the last change.
    setting: Mutex<()>,
}

impl MetricsByNode {
    fn new(source: Registrar) -> Self {
        Self {
            monitor: ClusterMonitor::default(),
            known: OnceLock::new(),
            clocks_disagree: source.gauge(CLOCKS_DISAGREE),
            quorum_available: source.gauge(QUORUM_AVAILABLE),
            setting: Mutex::new(()),
            source,
        }
    }

    fn event(&self, event: &Event<'_>) {
        match event {
            Event::Opened { nodes, quorum } => {
                // If there are several groups, each has an odd number of nodes.
                let groups = nodes.chunks((2 * quorum).max(2) - 1);
                let has_several = groups.len() > 1;
                let nodes = groups.zip(1_usize..).flat_map(|(nodes, number)| {
                    let labelled =
                        has_several.then(|| self.source.label("group", number.to_string()));
                    let source = labelled.unwrap_or_else(|| self.source.clone());
                    nodes.iter().map(move |id| NodeMetrics::new(&source, id))
                });
                let _ = self.known.set(nodes.collect());
            }
            Event::ClocksSeen { offsets, .. } => {
                for (id, offset) in *offsets {
                    if let (Some(node), Some(micros)) = (self.node(id), offset) {
                        let size = Duration::from_micros(micros.unsigned_abs()).as_secs_f64();
                        let offset = if *micros < 0 { -size } else { size };
                        node.clock_offset.set(offset);
                    }
                }
            }
            Event::Answered { node, operation, vote, took } => {
                if let Some(node) = self.node(node) {
                    node.answered(operation, vote, *took);
                }
            }
            Event::NodeUp { node, warnings, .. } => {
                if let Some(node) = self.node(node) {
                    set(&node.look_ups_fail, warnings.iter().any(|it| is_look_up_warning(it)));
                }
            }
            Event::NodeDown { node, .. } => {
                if let Some(node) = self.node(node) {
                    set(&node.look_ups_fail, false);
                }
            }
            Event::Rebuilding { node, .. }
            | Event::Rebuilt { node, .. }
            | Event::RebuildFailed { node, .. } => {
                if let Some(node) = self.node(node) {
                    node.rebuild(event);
                }
            }
            _ => {}
        }
        if self.monitor.event(event) {
            self.set_gauges();
        }
    }

    fn node(&self, id: &NodeId) -> Option<&NodeMetrics> {
        self.known.get()?.iter().find(|node| node.id == *id)
    }

    fn quorum_available(&self) -> bool {
        self.monitor.has_quorum() == Some(true)
    }

    fn set_gauges(&self) {
        let setting = self.setting.lock();
        for node in self.known.get().into_iter().flatten() {
            let health = self.monitor.health(&node.id);
            let is_up = matches!(health, NodeHealth::Up | NodeHealth::Guarded);
            set(&node.up, is_up);
            set(&node.guarded, health == NodeHealth::Guarded);
            // A rebuild that another client takes over ends without an event.
            if health == NodeHealth::Up {
                set(&node.rebuilding, false);
            }
        }
        set(&self.clocks_disagree, self.monitor.clocks_disagree());
        set(&self.quorum_available, self.quorum_available());
        drop(setting);
    }
}

struct NodeMetrics {
    id: NodeId,
    /// It has the label of the node.
    source: Registrar,
    up: Gauge,
    guarded: Gauge,
    look_ups_fail: Gauge,
    rebuilding: Gauge,
    rebuild_locks: Gauge,
    rebuilds_done: Counter,
    rebuilds_failed: Counter,
    clock_offset: Gauge,
    errors: CountersByLabel<FaultKind>,
    /// By operation.
    durations: Mutex<HashMap<&'static str, Histogram>>,
}

impl NodeMetrics {
    fn new(source: &Registrar, id: &NodeId) -> Self {
        let source = source.label("node", id.to_string());
        Self {
            id: id.clone(),
            up: source.gauge(NODE_UP),
            guarded: source.gauge(NODE_GUARDED),
            look_ups_fail: source.gauge(NODE_LOOK_UPS_FAIL),
            rebuilding: source.gauge(NODE_REBUILDING),
            rebuild_locks: source.gauge(NODE_REBUILD_LOCKS),
            rebuilds_done: source.label("outcome", "done").counter(NODE_REBUILDS),
            rebuilds_failed: source.label("outcome", "failed").counter(NODE_REBUILDS),
            clock_offset: source.gauge(NODE_CLOCK_OFFSET),
            errors: source.counters(NODE_ERRORS, "kind"),
            durations: Mutex::default(),
            source,
        }
    }

    fn rebuild(&self, event: &Event<'_>) {
        set(&self.rebuilding, matches!(event, Event::Rebuilding { .. }));
        let show = |locks: u64| self.rebuild_locks.set(u32::try_from(locks).unwrap_or(u32::MAX));
        match *event {
            Event::Rebuilding { copied, .. } => show(copied),
            Event::Rebuilt { locks, .. } => {
                show(locks);
                self.rebuilds_done.increment(1);
            }
            _ => self.rebuilds_failed.increment(1),
        }
    }

    fn answered(&self, operation: &'static str, vote: &Vote, took: Duration) {
        let operation = match operation {
            "repair" | "record_run" => "extend",
            "renew_ticket" | "leave_queue" => "queue",
            other => other,
        };
        let mut durations = self.durations.lock();
        let histogram = durations
            .entry(operation)
            .or_insert_with(|| self.source.label("op", operation).histogram(NODE_REQUEST_DURATION));
        histogram.record(took);
        drop(durations);
        if let Vote::Failed(fault) = vote {
            self.errors.increment(fault.kind);
        }
    }
}

fn set(gauge: &Gauge, value: bool) {
    gauge.set(f64::from(u8::from(value)));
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
