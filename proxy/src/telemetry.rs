//! Logs and traces of the proxy.
//!
//! Invariant: neither delays a request. Log lines and spans have bounded queues, and other threads write
//! them. If a queue is full, new entries are dropped, and the log reports it. No log line and no span
//! contains a key, a uuid or a secret.

mod exporter;
pub(crate) mod metrics;
mod span_counts;
mod spans;

pub(crate) use self::spans::{end_request, request_span};

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use everlock::NodeId;
use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::{ClusterMonitor, NodeHealth};
use everlock::metrics::MetricsObserver;
use everlock::observer::{Event, Observer, Trace};
use everlock::operator::Cause;
use everlock::protocol::{FaultKind, Report, Vote};
use everlock_http_api::millis;
use opentelemetry::trace::TracerProvider as _;
use opentelemetry_sdk::trace::SdkTracerProvider;
use parking_lot::Mutex;
use tracing::Level;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_opentelemetry::OpenTelemetryLayer;
use tracing_subscriber::filter::{FilterExt as _, Targets, filter_fn};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, Registry, fmt};

use crate::printable;
use crate::settings::LogFormat;

/// The shortest time between two log lines about events that may occur with every request.
const REPEATED_EVERY: Duration = Duration::from_secs(1);
/// Log lines that may wait to be written.
const LOG_QUEUE: usize = 10_000;
/// How often lost log lines are reported.
const REPORT_LOST_EVERY: Duration = Duration::from_secs(1);
/// Time to send the last spans during a shutdown. Together with a full drain, this ends before container
/// engines kill the process.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1_500);

type BoxedLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// Logging to standard error, and traces. Dropping this writes the queued log lines and stops logging.
pub(crate) struct Telemetry {
    traces: Option<SdkTracerProvider>,
    _log: WorkerGuard,
}

impl Telemetry {
    /// Starts logging, and tracing if the environment names a collector. Needs a runtime.
    pub(crate) fn start(format: LogFormat, level: Level) -> Self {
        let (writer, guard) =
            NonBlockingBuilder::default().buffered_lines_limit(LOG_QUEUE).finish(LogLines);
        tokio::spawn(report_lost_lines(writer.error_counter()));

        // The exporter logs ignored settings before the global subscriber exists.
        let early = tracing_subscriber::registry().with(log_layer(format, level, writer.clone()));
        let provider = tracing::subscriber::with_default(early, exporter::provider);

        let mut layers = vec![log_layer(format, level, writer)];
        if let Ok(Some(provider)) = &provider {
            layers.push(trace_layer(provider));
        }
        // This fails if the process already has a subscriber, which then stays in use.
        let _ = tracing_subscriber::registry().with(layers).try_init();
        if let Err(problem) = &provider {
            tracing::warn!("{problem}. No traces are sent");
        }
        Self { traces: provider.ok().flatten(), _log: guard }
    }

    /// Sends the spans that are still in the queue, for a limited time.
    pub(crate) async fn flush(&self) {
        if let Some(traces) = self.traces.clone() {
            // This blocks its thread. OpenTelemetry logs errors.
            let flush = move || traces.shutdown_with_timeout(FLUSH_TIMEOUT);
            let _ = tokio::task::spawn_blocking(flush).await;
        }
    }
}

/// Standard error. Each write is one event, and stays one line whatever text of servers it contains.
struct LogLines;

impl io::Write for LogLines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event);
        let line = format!("{}\n", printable::line(text.trim_end_matches('\n')));
        io::stderr().write_all(line.as_bytes()).map(|()| event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

/// Writes events as log lines.
fn log_layer(format: LogFormat, level: Level, writer: NonBlocking) -> BoxedLayer {
    let levels = Targets::new().with_default(Level::WARN).with_target("everlock", level);
    let filter = levels.and(filter_fn(|metadata| !metadata.is_span()));
    let lines = fmt::layer().with_ansi(false).with_writer(writer);
    match format {
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true);
            lines.with_filter(filter).boxed()
        }
        LogFormat::Plain => lines.with_filter(filter).boxed(),
    }
}

/// Sends the spans of `spans.rs`.
fn trace_layer(provider: &SdkTracerProvider) -> BoxedLayer {
    let filter = filter_fn(|metadata| metadata.is_span() && metadata.target() == spans::TARGET);
    OpenTelemetryLayer::new(provider.tracer("everlock"))
        .with_location(false)
        .with_threads(false)
        .with_target(false)
        .with_tracked_inactivity(false)
        .with_context_activation(false)
        .with_filter(filter)
        .boxed()
}

/// Logs how many lines were lost because standard error was not read.
async fn report_lost_lines(counter: ErrorCounter) {
    let mut reported = 0;
    loop {
        tokio::time::sleep(REPORT_LOST_EVERY).await;
        let lost = counter.dropped_lines();
        if lost > reported {
            tracing::warn!(lost, "log lines were lost: standard error is not read");
            reported = lost;
        }
    }
}

/// Logs that an operation failed without a quorum, with the response of each node.
pub(crate) fn log_outage(operation: &'static str, report: &Report) {
    static LAST: Mutex<Option<Moment>> = Mutex::new(None);
    if is_due(&LAST) {
        tracing::warn!(operation, nodes = %report, "no quorum of nodes can grant locks");
    }
}

/// Logs that acquires are refused, unless that was logged shortly before.
pub(crate) fn log_overload(reason: &str) {
    static LAST: Mutex<Option<Moment>> = Mutex::new(None);
    if is_due(&LAST) {
        tracing::warn!(reason, "acquires are refused");
    }
}

/// Whether an event of this kind may be logged again.
fn is_due(last: &Mutex<Option<Moment>>) -> bool {
    let now = SystemClock.now();
    let mut last = last.lock();
    let due = last.is_none_or(|last| now.saturating_since(last) >= REPEATED_EVERY);
    if due {
        *last = Some(now);
    }
    due
}

/// The last state of a node that was logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Logged {
    Up,
    Guarded(Option<Cause>),
    Rebuilt,
    RebuildFailed(FaultKind),
    Down,
}

/// Passes the events of the library on to metrics and traces. Logs changes of the nodes' states, and of the
/// quorum. A node that stays down causes one line, not one for each attempt to connect.
#[derive(Default)]
pub(crate) struct EventObserver {
    metrics: Option<Arc<MetricsObserver>>,
    nodes: Mutex<HashMap<NodeId, Logged>>,
    /// The warnings that were logged, each with its node unless that is a slot.
    warned: Mutex<HashSet<String>>,
    cluster: ClusterMonitor,
    /// Whether the loss of the quorum was logged last.
    is_lost: Mutex<bool>,
    /// The time of the last log line about a key that is not a lock.
    not_a_lock: Mutex<Option<Moment>>,
    /// The time of the last log line about the progress of a rebuild.
    progress: Mutex<Option<Moment>>,
}

impl EventObserver {
    pub(crate) fn new(metrics: Option<Arc<MetricsObserver>>) -> Self {
        Self { metrics, ..Self::default() }
    }

    /// Stores the state of the node. Returns whether it differs from the last one that was logged.
    fn is_new(&self, node: &NodeId, state: Logged) -> bool {
        let mut nodes = self.nodes.lock();
        nodes.insert(node.clone(), state) != Some(state)
    }

    /// Logs that the quorum is lost or available again, once for each change.
    fn log_quorum(&self) {
        let mut is_lost = self.is_lost.lock();
        if self.cluster.has_quorum() != Some(*is_lost) {
            return;
        }
        *is_lost = !*is_lost;
        if *is_lost {
            tracing::warn!(
                down = self.cluster.count(NodeHealth::Down),
                guarded = self.cluster.count(NodeHealth::Guarded),
                "no quorum of nodes votes: the locks on them can't be acquired"
            );
        } else {
            tracing::info!("a quorum of nodes votes again");
        }
    }
}

impl Observer for EventObserver {
    fn event(&self, event: &Event<'_>) {
        if let Some(metrics) = &self.metrics {
            metrics.event(event);
        }
        spans::event(event);
        match event {
            Event::NodeUp { node, version, warnings } => {
                let is_back = self.is_new(node, Logged::Up);
                if is_back {
                    tracing::info!(%node, version, "node is up");
                }
                // The slots of a Redis Cluster share their servers, and so their warnings.
                let is_slot = node.as_str().starts_with("slot ");
                let subject = if is_slot { "" } else { node.as_str() };
                let is_new = |warning: &&String| {
                    self.warned.lock().insert(format!("{subject} {warning}")) || is_back && !is_slot
                };
                for warning in warnings.iter().filter(is_new) {
                    tracing::warn!(%node, "{warning}");
                }
            }
            Event::MinHoldLost => {
                tracing::warn!("a minimum hold is lost, so its job can run again");
            }
            Event::Initialised { node, notice, .. }
            | Event::UnsafeSetting { node, notice, .. }
            | Event::PauseShortened { node, notice, .. }
            | Event::ClockJumped { node, notice, .. } => {
                tracing::warn!(%node, "{notice}");
            }
            Event::CertificateProblem { notice, .. } => tracing::warn!("{notice}"),
            // The other nodes may still grant the lock.
            Event::Answered { node, vote: Vote::NotALock, .. } if is_due(&self.not_a_lock) => {
                tracing::warn!(%node, "the key of a lock contains something else");
            }
            Event::NodeDown { node, fault } if self.is_new(node, Logged::Down) => {
                tracing::warn!(%node, %fault, "node is down");
            }
            Event::NodeGuarded { node, remaining, cause }
                if self.is_new(node, Logged::Guarded(*cause)) =>
            {
                tracing::warn!(
                    %node,
                    votes_in_seconds = remaining.map(|remaining| remaining.as_secs()),
                    why = cause.map(tracing::field::display),
                    "node may have lost locks, or released them early: it waits before it votes"
                );
            }
            Event::Rebuilding { node, copied, .. } if *copied > 0 && is_due(&self.progress) => {
                tracing::info!(%node, copied, "node is being rebuilt");
            }
            Event::Rebuilt { node, locks, took, .. } => {
                // The next loss of data is logged again.
                self.is_new(node, Logged::Rebuilt);
                tracing::info!(%node, locks, took_ms = millis(*took), "node is rebuilt, and votes");
            }
            Event::RebuildFailed { node, fault, .. }
                if self.is_new(node, Logged::RebuildFailed(fault.kind)) =>
            {
                tracing::warn!(%node, %fault, "the rebuild of a node failed: it is tried again");
            }
            _ => {}
        }
        if self.cluster.event(event) {
            self.log_quorum();
        }
    }

    fn follow(&self) -> Option<Arc<dyn Trace>> {
        spans::follow()
    }
}
