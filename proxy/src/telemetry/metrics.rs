//! The metrics of the proxy, in Prometheus's text format.
//!
//! Without an admin listener, nothing can read the metrics, and none are recorded.
//!
//! Invariant: the number of series is bounded, since no label contains text from a client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use everlock::metrics::{HISTOGRAMS, MetricsObserver};
use hyper::Method;
use metrics::Label;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use metrics_process::Collector;

/// The version of everlock.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The commit of this build, if the build has set it.
pub(crate) const REVISION: Option<&str> = option_env!("EVERLOCK_REVISION");

/// OpenTelemetry's `http.server.request.duration`.
const DURATION: &str = "http_server_request_duration_seconds";
/// The buckets that OpenTelemetry recommends.
const BUCKETS: &[f64] =
    &[0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];

/// The name of the method for labels, logs and spans. `_OTHER` for methods that the API does not use.
pub(crate) fn method_name(method: &Method) -> &'static str {
    let known = ["GET", "HEAD", "POST", "DELETE", "OPTIONS"];
    let mut known = known.into_iter();
    known.find(|known| *known == method.as_str()).unwrap_or("_OTHER")
}

/// The spans that have ended, by their outcome.
#[derive(Debug, Default)]
pub(crate) struct SpanCounts {
    pub(crate) sent: AtomicU64,
    pub(crate) queue_full: AtomicU64,
    /// The export failed or timed out.
    pub(crate) failed: AtomicU64,
    /// The collector accepted the export, but not these spans.
    pub(crate) rejected: AtomicU64,
}

/// Traces start before the recorder is installed, so they have their own counters.
static SPANS: OnceLock<SpanCounts> = OnceLock::new();

/// The counts of this process. The metric exists from the first call on.
pub(crate) fn span_counts() -> &'static SpanCounts {
    SPANS.get_or_init(SpanCounts::default)
}

impl SpanCounts {
    fn record(&self) {
        const NAME: &str = "everlock_trace_spans_total";
        metrics::describe_counter!(NAME, "Spans that have ended; all but those sent are lost.");
        for (outcome, count) in [
            ("sent", &self.sent),
            ("queue_full", &self.queue_full),
            ("failed", &self.failed),
            ("rejected", &self.rejected),
        ] {
            metrics::counter!(NAME, "outcome" => outcome).absolute(count.load(Ordering::Relaxed));
        }
    }
}

/// Records the metrics of a proxy. Clones share them. By default, it records nothing.
#[derive(Clone, Default)]
pub struct Metrics(Option<Arc<Inner>>);

struct Inner {
    handle: PrometheusHandle,
    locks: Arc<MetricsObserver>,
    process: Collector,
}

impl Metrics {
    /// Records from now on. All proxies of a process share one recorder.
    pub fn on() -> Self {
        static HANDLE: LazyLock<PrometheusHandle> = LazyLock::new(|| {
            let installed = exporter().install_recorder();
            installed.expect("no other recorder is installed")
        });
        let handle = HANDLE.clone();
        let process = Collector::default();
        process.describe();
        metrics::describe_gauge!("everlock_build_info", "The version of everlock; always 1.");
        let mut labels = vec![Label::from_static_parts("version", VERSION)];
        labels.extend(REVISION.map(|revision| Label::from_static_parts("revision", revision)));
        metrics::gauge!("everlock_build_info", labels).set(1);
        metrics::describe_histogram!(
            DURATION,
            "Time from a request's header to its response; status 499 is a client that disconnected."
        );
        Self(Some(Arc::new(Inner { handle, locks: Arc::default(), process })))
    }

    /// Records the events of locks.
    pub(crate) fn locks(&self) -> Option<Arc<MetricsObserver>> {
        self.0.as_ref().map(|inner| Arc::clone(&inner.locks))
    }

    /// Records a request that has ended.
    pub(crate) fn request(
        &self,
        route: &'static str,
        method: &'static str,
        status: u16,
        took: Duration,
    ) {
        if self.0.is_some() {
            let duration = metrics::histogram!(
                DURATION,
                "http_request_method" => method,
                "http_route" => route,
                "http_response_status_code" => status.to_string(),
            );
            duration.record(took);
        }
    }

    /// All metrics in Prometheus's text format. First sets these gauges: names, values and descriptions.
    pub(crate) fn render(&self, gauges: &[(&'static str, usize, &'static str)]) -> String {
        let Some(inner) = &self.0 else {
            return String::new();
        };
        for (name, value, about) in gauges {
            metrics::describe_gauge!(*name, *about);
            metrics::gauge!(*name).set(u32::try_from(*value).unwrap_or(u32::MAX));
        }
        if let Some(spans) = SPANS.get() {
            spans.record();
        }
        inner.process.collect();
        inner.handle.render()
    }

    /// Merges the samples of histograms. Regular calls limit their memory.
    pub(crate) fn upkeep(&self) {
        if let Some(inner) = &self.0 {
            inner.handle.run_upkeep();
        }
    }
}

/// Exports histograms as buckets, not as summaries.
fn exporter() -> PrometheusBuilder {
    let all = HISTOGRAMS.iter().copied().chain([(DURATION, BUCKETS)]);
    all.fold(PrometheusBuilder::new(), |builder, (name, buckets)| {
        builder
            .set_buckets_for_metric(Matcher::Full(name.to_owned()), buckets)
            .expect("there are buckets")
    })
}
