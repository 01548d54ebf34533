//! Creates spans: one for each request, and one for each command that the request sends to a node.
//!
//! Invariant: a span contains no key, uuid, fencing token or header of the client. Requests that are
//! not sampled have no spans, and neither have their commands.
//!
//! While a request is processed, its span is the current one, also when its future is dropped. The library
//! passes the span's context to its other tasks ([`Observer::follow`]).
//!
//! [`Observer::follow`]: everlock::observer::Observer::follow

use std::sync::Arc;

use everlock::NodeId;
use everlock::observer::{CommandTrace, Event, Trace};
use everlock::protocol::Vote;
use hyper::http::request::Parts;
use hyper::{StatusCode, Uri};
use opentelemetry::Context;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{Status, TraceContextExt as _};
use opentelemetry_http::HeaderExtractor;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use tracing::{Span, info_span};
use tracing_opentelemetry::OpenTelemetrySpanExt as _;

/// The target of all spans.
pub(super) const TARGET: &str = module_path!();

/// Starts the span of a request, as part of the client's trace if its `traceparent` names one. The
/// span is disabled if the request is not traced.
pub(crate) fn request_span(
    parts: &Parts,
    method: &'static str,
    route: Option<&'static str>,
    tls: bool,
) -> Span {
    let span = info_span!(
        "request",
        otel.name = request_name(method, route),
        otel.kind = "server",
        http.request.method = method,
        http.route = route,
        url.path = route,
        url.scheme = if tls { "https" } else { "http" },
    );
    if span.is_disabled() {
        return span;
    }
    let headers = HeaderExtractor(&parts.headers);
    let parent = TraceContextPropagator::new().extract_with_context(&Context::new(), &headers);
    let has_parent = span.set_parent(parent);
    if has_parent.is_ok() && is_sampled(&span.context()) { span } else { Span::none() }
}

/// The name of a span, by OpenTelemetry's conventions.
fn request_name(method: &'static str, route: Option<&'static str>) -> String {
    let method = if method == "_OTHER" { "HTTP" } else { method };
    match route {
        Some(route) => format!("{method} {route}"),
        None => method.to_owned(),
    }
}

fn is_sampled(context: &Context) -> bool {
    context.span().span_context().is_sampled()
}

/// Adds the response to the span of the current request; `None` if the client has disconnected.
/// Returns the id of the trace if the request is traced.
pub(crate) fn end_request(status: Option<StatusCode>) -> Option<String> {
    let span = Span::current();
    if span.is_disabled() {
        return None;
    }
    match status {
        Some(status) => {
            span.set_attribute("http.response.status_code", i64::from(status.as_u16()));
            if status.is_server_error() {
                span.set_attribute("error.type", status.as_str().to_owned());
                span.set_status(Status::error(""));
            }
        }
        None => span.set_attribute("error.type", "client_gone"),
    }
    Some(span.context().span().span_context().trace_id().to_string())
}

/// Adds an event of the library to the span of the current request.
pub(super) fn event(event: &Event<'_>) {
    let outcome = match event {
        Event::Waiting => return Span::current().add_event("waiting", Vec::new()),
        Event::Queued { .. } => return Span::current().add_event("queued", Vec::new()),
        Event::Acquired { outcome, attempts, waited, .. } => {
            let span = Span::current();
            span.set_attribute("everlock.attempts", i64::from(*attempts));
            span.set_attribute("everlock.waited", *waited);
            (*outcome).into()
        }
        Event::Extended { outcome, .. } => (*outcome).into(),
        Event::Released { outcome, .. } => outcome.map_or("dropped", Into::into),
        _ => return,
    };
    let outcome: &'static str = outcome;
    Span::current().set_attribute("everlock.outcome", outcome);
}

/// Traces the commands of an operation that the current request has started.
pub(super) fn follow() -> Option<Arc<dyn Trace>> {
    let context = Span::current().context();
    let sampled = is_sampled(&context);
    sampled.then(|| Arc::new(OperationTrace(context)) as _)
}

/// The context of the request. It does not keep the request's span open.
#[derive(Debug)]
struct OperationTrace(Context);

/// The span of one command, from when it is passed to the node until the response. Commands of other
/// requests may be sent together with it.
struct CommandSpan(Span);

impl Trace for OperationTrace {
    fn command(&self, node: &NodeId, operation: &'static str) -> Option<Box<dyn CommandTrace>> {
        // The node's id is `host:port`, `host:port/database` or the path of a socket.
        let address = format!("redis://{node}").parse::<Uri>().ok();
        let host = address.as_ref().and_then(Uri::host);
        let span = info_span!(
            parent: None,
            "command",
            otel.name = operation,
            otel.kind = "client",
            everlock.command = operation,
            server.address = host.unwrap_or(node.as_str()),
            server.port = address.as_ref().and_then(Uri::port_u16).map(i64::from),
        );
        span.set_parent(self.0.clone()).ok()?;
        Some(Box::new(CommandSpan(span)))
    }
}

impl CommandTrace for CommandSpan {
    fn sent(&mut self, together: usize) {
        // Nodes in memory don't send commands, so this is a Redis server.
        self.0.set_attribute("db.system.name", "redis");
        self.0.add_event("sent", Vec::new());
        if together > 1 {
            let together = i64::try_from(together).unwrap_or(i64::MAX);
            self.0.set_attribute("db.operation.batch.size", together);
        }
    }

    fn answered(self: Box<Self>, vote: &Vote) {
        if let Vote::Failed(fault) = vote {
            let kind: &str = fault.kind.into();
            self.0.set_attribute("error.type", kind);
            self.0.set_status(Status::error(""));
        } else {
            // The name of the response, without its owner and token.
            let name: &str = vote.into();
            self.0.set_attribute("everlock.answer", name);
        }
    }
}
