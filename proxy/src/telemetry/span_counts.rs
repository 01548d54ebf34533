//! Counts the spans that the collector has received, and those that were lost.
//!
//! OpenTelemetry's library only logs losses. So this module wraps its queue, its exporter and its HTTP client.
//!
//! Invariant: each span that ended is counted once. Traces are complete as long as only `sent` rises.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use async_trait::async_trait;
use opentelemetry::Context;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor,
};
use prost::Message as _;

use super::metrics::{SpanCounts, span_counts};

/// The state that the three wrappers share.
#[derive(Debug, Default)]
pub(super) struct SpanCounter {
    /// Spans in the queue.
    queued: AtomicUsize,
    /// The spans of the current batch that the collector rejected.
    rejected: AtomicU64,
}

impl SpanCounter {
    /// Wraps the HTTP client of the exporter.
    pub(super) fn client<C>(self: &Arc<Self>, inner: C) -> Counted<C> {
        Counted { inner, counter: Arc::clone(self) }
    }

    /// A queue of this size that sends its spans to the exporter in batches.
    pub(super) fn queue(self: Arc<Self>, inner: impl SpanExporter + 'static, size: usize) -> Queue {
        let exporter = Counted { inner, counter: Arc::clone(&self) };
        let config = BatchConfigBuilder::default().with_max_queue_size(size).build();
        let batches = BatchSpanProcessor::builder(exporter).with_batch_config(config).build();
        Queue { batches, size, counter: self, counts: span_counts() }
    }
}

/// Drops spans before OpenTelemetry's queue would drop them without a count.
#[derive(Debug)]
pub(super) struct Queue {
    batches: BatchSpanProcessor,
    size: usize,
    counter: Arc<SpanCounter>,
    counts: &'static SpanCounts,
}

impl SpanProcessor for Queue {
    fn on_start(&self, span: &mut Span, context: &Context) {
        self.batches.on_start(span, context);
    }

    fn on_end(&self, span: SpanData) {
        static WARNING: Once = Once::new();
        let one_more = |queued| (queued < self.size).then_some(queued + 1);
        if self.counter.queued.try_update(Ordering::AcqRel, Ordering::Acquire, one_more).is_ok() {
            return self.batches.on_end(span);
        }
        self.counts.queue_full.fetch_add(1, Ordering::Relaxed);
        WARNING.call_once(|| {
            tracing::warn!("spans are lost: their queue is full (OTEL_BSP_MAX_QUEUE_SIZE)");
        });
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.batches.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.batches.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.batches.set_resource(resource);
    }
}

/// An exporter or its HTTP client.
#[derive(Debug)]
pub(super) struct Counted<T> {
    inner: T,
    counter: Arc<SpanCounter>,
}

impl<E: SpanExporter> SpanExporter for Counted<E> {
    /// The queue exports one batch at a time.
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        self.counter.queued.fetch_sub(batch.len(), Ordering::AcqRel);
        let (spans, counts) = (batch.len() as u64, span_counts());
        let result = self.inner.export(batch).await;
        let rejected = self.counter.rejected.swap(0, Ordering::AcqRel).min(spans);
        if result.is_ok() {
            counts.rejected.fetch_add(rejected, Ordering::Relaxed);
            counts.sent.fetch_add(spans - rejected, Ordering::Relaxed);
        } else {
            counts.failed.fetch_add(spans, Ordering::Relaxed);
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.inner.shutdown_with_timeout(timeout)
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.inner.force_flush()
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.inner.set_resource(resource);
    }
}

#[async_trait]
impl<C: HttpClient> HttpClient for Counted<C> {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let response = self.inner.send_bytes(request).await?;
        let decoded = ExportTraceServiceResponse::decode(response.body().clone()).ok();
        let partial = decoded.and_then(|decoded| decoded.partial_success);
        let rejected = partial.and_then(|partial| u64::try_from(partial.rejected_spans).ok());
        self.counter.rejected.store(rejected.unwrap_or(0), Ordering::Release);
        Ok(response)
    }
}
