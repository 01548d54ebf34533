//! The manual's recipe that turns the events of the Rust library into spans, on the real SDK of OpenTelemetry.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use everlock::{LockEvent, LockEventKind, Redlock};
use everlock_testkit::RedisServer;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span as _, Status, TraceContextExt as _, Tracer, TracerProvider as _};
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

use crate::support::SOON;

#[allow(clippy::disallowed_methods, reason = "a span needs the time of the standard library")]
fn record(tracer: &impl Tracer, event: &LockEvent<'_>) {
    let is_wait = matches!(event.kind, LockEventKind::Acquired | LockEventKind::Refused);
    let attributes = [
        ("lock.name", Some(event.name.to_owned())),
        ("lock.outcome", Some(event.kind.to_string())),
        ("lock.reason", event.reason.map(str::to_owned)),
        ("lock.holder", event.holder.map(str::to_owned)),
        ("lock.token", event.token.map(|token| token.to_string())),
    ];
    let attributes = attributes.into_iter().filter_map(|(key, it)| Some(KeyValue::new(key, it?)));
    let span = tracer.span_builder(if is_wait { "lock wait" } else { "lock hold" });
    let span = span.with_start_time(SystemTime::now() - event.duration);
    let mut span = span.with_attributes(attributes).start(tracer);
    if event.kind == LockEventKind::Lost || event.reason.is_some_and(|it| it != "contended") {
        span.set_status(Status::error(event.reason.unwrap_or("lost")));
    }
}

#[derive(Clone, Debug, Default)]
struct Exported(Arc<Mutex<Vec<SpanData>>>);

impl SpanExporter for Exported {
    fn export(&self, batch: Vec<SpanData>) -> impl Future<Output = OTelSdkResult> + Send {
        self.0.lock().unwrap().extend(batch);
        std::future::ready(Ok(()))
    }
}

#[tokio::test]
async fn waits_and_holds_become_children_of_the_span_of_the_caller() {
    let page = include_str!("../../../../docs/reference/metrics.md");
    let recipe = page.split_once("```rust\n").unwrap().1.split_once("```").unwrap().0;
    assert!(include_str!("recipe.rs").contains(recipe));

    let (server, exported) = (RedisServer::start(), Exported::default());
    let provider = SdkTracerProvider::builder().with_simple_exporter(exported.clone()).build();
    let tracer = provider.tracer("shop");
    let builder = Redlock::builder().node_urls([server.url() + "?init=test&prefix=test:"]);
    let builder = builder.node_timeout(SOON).on_event(move |event| record(&tracer, event));
    let mutex = builder.connect().await.unwrap().mutex("order").note("web-1");
    let request =
        opentelemetry::Context::current_with_span(provider.tracer("shop").start("request"));
    let (parent, _current) = (request.span().span_context().span_id(), request.clone().attach());
    let guard = mutex.lock().await.unwrap();
    let token = guard.token();
    assert!(mutex.try_lock().await.unwrap().is_none());
    tokio::time::sleep(Duration::from_millis(50)).await;
    guard.release().await.unwrap();
    let guard = mutex.lock().await.unwrap();
    server.command(&["DEL", "test:Evermind:anonymous:order"]);
    assert!(guard.release().await.is_err());

    let spans = exported.0.lock().unwrap();
    let text = |span: &SpanData| {
        let values = span.attributes.iter().map(|it| it.value.to_string());
        format!("{}: {}", span.name, values.collect::<Vec<_>>().join(" "))
    };
    let expected = [
        format!("lock wait: order acquired {token}"),
        "lock wait: order refused contended web-1".to_owned(),
        format!("lock hold: order released {token}"),
    ];
    assert_eq!(spans[..3].iter().map(text).collect::<Vec<_>>(), expected);
    assert!(spans[2].end_time >= spans[2].start_time + Duration::from_millis(50));
    assert!(spans.iter().all(|span| span.parent_span_id == parent));
    let errors: Vec<_> = spans.iter().map(|span| span.status != Status::Unset).collect();
    assert_eq!(errors, [false, false, false, false, true]);
}
