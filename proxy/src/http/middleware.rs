//! Processes each request before and after its handler.
//!
//! Before the handler: request id, access log, checks of the headers, route, limit on connections, CORS,
//! authentication, limits of the identity, body, limit on acquires. After the handler: the rest of an
//! unread body, warnings, the log line, common response headers.
//!
//! These steps are functions, not tower layers. Most of them depend on the route, and functions need no
//! boxed futures.
//!
//! Each connection keeps memory for the largest future of a request. An `async fn` stores its arguments twice, so
//! functions with large ones return their future instead, and all handlers but that of acquires are boxed.

mod cors;
mod overload;
mod unknown_fields;

use std::panic::{AssertUnwindSafe, PanicHookInfo};
use std::sync::Once;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::internal::{AttemptCounter, Entropy as _, SystemEntropy};
use everlock_http_api::{Code, millis};
use futures_util::FutureExt as _;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response, StatusCode, Version};
use tracing::{Instrument as _, Span};

pub(crate) use self::cors::FETCH_SITE;
use self::overload::in_turn;
use super::body;
use super::connections::{ConnectionPermit, Service};
use crate::app::App;
use crate::problem::{Handled, Problem};
use crate::routes::{self, Operation, Route, openapi};
use crate::settings::Limits;
use crate::telemetry;
use crate::telemetry::metrics::{Metrics, method_name};

const TIMING: HeaderName = HeaderName::from_static("server-timing");

impl Service for App {
    type Body = Full<Bytes>;

    fn serve(
        &self,
        request: Request<Incoming>,
        tls: bool,
        permit: &ConnectionPermit,
    ) -> impl Future<Output = Response<Full<Bytes>>> {
        let (mut parts, mut body) = request.into_parts();
        let route = routes::find(parts.uri.path());
        // Health checks would fill the collector, so they are traced only as part of a client's trace.
        let is_probe = route.is_some_and(|route| route.operation.is_probe());
        let span = if is_probe && !parts.headers.contains_key("traceparent") {
            Span::none()
        } else {
            let method = method_name(&parts.method);
            telemetry::request_span(&parts, method, route.map(|route| route.path), tls)
        };
        let responding = async move {
            let _in_progress = self.requests.token();
            let mut log = AccessLog {
                method: method_name(&parts.method),
                route,
                id: request_id(&parts.headers),
                metrics: self.metrics.clone(),
                started: SystemClock.now(),
                attempts: AttemptCounter::default(),
                status: None,
            };
            let origin = cors::allowed(&self.limits.allow_origin, &parts.headers);
            let mut warnings = Vec::new();
            let responding = respond(self, &mut parts, &mut body, permit, &log, &mut warnings);
            let mut answer = match catch_panics(&log.id, responding).await {
                Ok(answer) => answer,
                Err(problem) => {
                    let is_own = |it: &Route| {
                        it.operation == Operation::Acquire && it.method == parts.method
                    };
                    if route.is_some_and(is_own) {
                        self.insights.refused(problem.code);
                    }
                    body::discard(&mut body, &parts.headers).await;
                    let outcome_field = route.and_then(|route| route.operation.outcome_field());
                    problem.answer(outcome_field)
                }
            };
            unknown_fields::attach(&warnings, &mut answer);
            log.status = Some(answer.status);
            // With this time, clients can compute the end of the validity without knowing the latency of
            // the network. It is rounded down.
            let valid_from = answer.valid_from;
            let timing = valid_from.map(|from| millis(from.saturating_since(log.started)));
            // The next request of a holder must not meet the end of a connection that is beyond the limit.
            let is_extra = (permit.is_in_crowd
                || route.is_some_and(|it| it.operation.is_of_holder()))
                && !permit.is_within_limit();
            let close = answer.close || is_extra || self.leaving.is_cancelled();
            let mut response = answer.into_response();
            let added = response.headers_mut();
            added.insert(REQUEST_ID_HEADER, log.id.clone());
            if let Some(millis) = timing {
                let timing = HeaderValue::try_from(format!("everlock;dur={millis}"));
                added.insert(TIMING, timing.expect("digits are visible ASCII"));
            }
            cors::expose(origin, added);
            if close && parts.version < Version::HTTP_2 {
                added.insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            response
        };
        responding.instrument(span)
    }
}

async fn respond(
    app: &App,
    parts: &mut Parts,
    body: &mut Incoming,
    permit: &ConnectionPermit,
    log: &AccessLog,
    warnings: &mut Vec<String>,
) -> Handled {
    check_headers(parts, &app.limits)?;
    let route = log
        .route
        .filter(|route| !route.operation.needs_licences() || app.authenticator.has_licences());
    let route = route.ok_or_else(Problem::no_such_path)?;
    let is_of_holder = route.operation.is_of_holder();
    overload::check_connection(app, route.operation, permit)?;
    let origins = &app.limits.allow_origin;
    if let Some(answer) = cors::preflight(origins, parts, route) {
        return Ok(answer);
    }
    let route = route.of_method(&parts.method)?;
    cors::check_origin(origins, app.authenticator.has_keys(), parts)?;
    let (headers, limits) = (&parts.headers, &app.limits);
    // Authenticates before the body is read.
    let caller = async || {
        let caller = app.authenticator.authenticate(bearer(headers)).await?;
        // Their handlers count these, since a lock that is held passes each limit.
        if !is_of_holder {
            app.identity_limits.request(&caller, false)?;
        }
        Ok::<_, Problem>(caller)
    };
    let mut lock_body = async || {
        let bytes = body::bytes(headers, body, limits).await?;
        *warnings = unknown_fields::warnings(route.operation, &bytes);
        Ok::<_, Problem>(bytes)
    };
    match route.operation {
        Operation::Acquire => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            // The header keeps the buffer into which it was read, and hyper allocates another one meanwhile.
            (parts.headers, parts.uri) = Default::default();
            let of_identity = app.identity_limits.acquire(&caller);
            let is_impatient = overload::is_impatient(app, permit);
            let answer = match of_identity.and_then(|own| Ok((own, app.begin_acquire()?))) {
                Ok(_permits) => {
                    match routes::acquire::handle(app, &caller, request, &log.attempts).await {
                        Ok(answer) if answer.is_overload => answer,
                        handled => return handled,
                    }
                }
                Err(problem) => overload::over_limit(app, &problem),
            };
            Ok(Box::pin(overload::refuse(app, permit, is_impatient, answer)).await)
        }
        Operation::Extend => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            let _open = permit.keep_open();
            Box::pin(routes::extend::handle(app, &caller, request)).await
        }
        Operation::Release => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            let _open = permit.keep_open();
            Box::pin(routes::release::handle(app, &caller, request)).await
        }
        Operation::Status => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            Box::pin(in_turn(&app.turns.reads, routes::status::handle(app, &caller, request))).await
        }
        Operation::List => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            Box::pin(in_turn(&app.turns.lists, routes::list::handle(app, &caller, request))).await
        }
        Operation::Revoke => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            Box::pin(in_turn(&app.turns.endings, routes::revoke::handle(app, &caller, request)))
                .await
        }
        Operation::ForceRelease => {
            let caller = caller().await?;
            let request = body::parse(&lock_body().await?)?;
            Box::pin(in_turn(
                &app.turns.endings,
                routes::force_release::handle(app, &caller, request),
            ))
            .await
        }
        Operation::CreateApiKey => {
            Box::pin(routes::api_key::create(app, body::json(headers, body, limits).await?)).await
        }
        Operation::DeleteApiKey => {
            Box::pin(routes::api_key::delete(app, body::json(headers, body, limits).await?)).await
        }
        Operation::Usage => {
            Box::pin(in_turn(&app.turns.reads, routes::usage::handle(app, &caller().await?))).await
        }
        Operation::Healthz => Ok(routes::health::alive()),
        Operation::Readyz => {
            Ok(Box::pin(routes::health::ready(app, false, parts.uri.query())).await)
        }
        Operation::Openapi => Ok(openapi::answer()),
        Operation::Docs => Ok(openapi::page::answer()),
    }
}

/// The status for a client that has disconnected, as in nginx.
const CLIENT_GONE: u16 = 499;
/// The route of requests with an unknown path. The path is not logged.
const OTHER_ROUTE: &str = "other";

/// Writes the log line of a request, records its metrics, and ends its span when it is dropped, also if the
/// client disconnects. Log lines contain no keys and no uuids: a key may contain the name of a customer, and
/// the uuid is enough to release the lock.
struct AccessLog {
    method: &'static str,
    route: Option<&'static Route>,
    id: HeaderValue,
    metrics: Metrics,
    /// The time at which the headers had arrived.
    started: Moment,
    /// Attempts of an acquire so far.
    attempts: AttemptCounter,
    /// The status of the response; `None` if the client has disconnected.
    status: Option<StatusCode>,
}

impl Drop for AccessLog {
    fn drop(&mut self) {
        let trace_id = telemetry::end_request(self.status);
        let status = self.status.map_or(CLIENT_GONE, |status| status.as_u16());
        let took = SystemClock.now().saturating_since(self.started);
        // Unknown paths and methods are not logged, since clients can send any text.
        let route = self.route.map_or(OTHER_ROUTE, |route| route.path);
        self.metrics.request(route, self.method, status, took);
        if status < 500 && !tracing::event_enabled!(tracing::Level::DEBUG) {
            return;
        }
        tracing::info!(
            method = self.method,
            route,
            status,
            micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX),
            attempts = Some(self.attempts.made()).filter(|attempts| *attempts > 0),
            request_id = self.id.to_str().unwrap_or_default(),
            trace_id,
            "request"
        );
    }
}

tokio::task_local! {
    /// The id of the request that this task serves.
    static REQUEST_ID: HeaderValue;
}

/// Runs the handler of the request with this id. If it panics, the panic is logged once with the id, and the
/// response has status 500.
pub(crate) fn catch_panics<T>(
    request_id: &HeaderValue,
    handler: impl Future<Output = Result<T, Problem>>,
) -> impl Future<Output = Result<T, Problem>> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if REQUEST_ID.try_with(|id| log_panic(panic, id)).is_err() {
                before(panic);
            }
        }));
    });
    let handler = REQUEST_ID.scope(request_id.clone(), handler);
    // The handler is dropped after a panic, so its state is not used again.
    AssertUnwindSafe(handler).catch_unwind().map(|caught| {
        let message = "the proxy failed: its log has the reason";
        caught.unwrap_or_else(|_| Err(Problem::new(Code::Internal, message)))
    })
}

fn log_panic(panic: &PanicHookInfo<'_>, request_id: &HeaderValue) {
    tracing::error!(
        request_id = request_id.to_str().unwrap_or_default(),
        location = panic.location().map(tracing::field::display),
        "a request handler panicked: {}",
        panic.payload_as_str().unwrap_or_default()
    );
}

// These functions read and check the headers of a request, also of those from web pages (CORS).
//
// hyper checks the length of the body. It refuses requests with contradictory lengths, and closes the
// connection after a chunked body that also has a `Content-Length`.

pub(crate) const REQUEST_ID_HEADER: HeaderName = HeaderName::from_static("x-request-id");
const MAX_REQUEST_ID: usize = 128;

/// Returns an error if the headers are too large, or if there is not exactly one host.
fn check_headers(parts: &Parts, limits: &Limits) -> Result<(), Problem> {
    let lines = parts.headers.iter();
    // Each line also has a colon, a space and two characters at its end.
    let sizes = lines.map(|(name, value)| name.as_str().len() + value.len() + 4);
    let path = parts.uri.path_and_query();
    let path = path.map_or(0, |path| path.as_str().len());
    let (most, most_lines) = (limits.max_header, limits.max_header_lines());
    if parts.headers.len() > most_lines || path + sizes.sum::<usize>() > most {
        let message = format!(
            "the request's header is too large: it takes up to {most_lines} lines and {most} bytes"
        );
        return Err(Problem::new(Code::HeadersTooLarge, message));
    }
    let hosts = parts.headers.get_all(header::HOST).iter().count();
    // HTTP/2 has a pseudo-header instead, and HTTP/1.0 does not require it.
    let least = usize::from(parts.version == Version::HTTP_11);
    if hosts < least || hosts > 1 {
        return Err(Problem::invalid("a request has one Host header"));
    }
    Ok(())
}

/// The id of a request, for the response and the log: the client's, or else a new one. The client's must be
/// visible ASCII, so that it can't forge a line of the log.
pub(crate) fn request_id(headers: &HeaderMap) -> HeaderValue {
    let is_valid = |id: &&HeaderValue| {
        (1..=MAX_REQUEST_ID).contains(&id.len()) && id.as_bytes().iter().all(u8::is_ascii_graphic)
    };
    let given = headers.get(REQUEST_ID_HEADER).filter(is_valid);
    let new = || {
        let (high, low) = (SystemEntropy.bits(), SystemEntropy.bits());
        let id = format!("{high:016x}{low:016x}");
        HeaderValue::try_from(id).expect("hexadecimal digits are visible ASCII")
    };
    given.map_or_else(new, copy)
}

/// Copies a value. A clone would keep the whole buffer into which the request was read.
fn copy(value: &HeaderValue) -> HeaderValue {
    HeaderValue::from_bytes(value.as_bytes()).unwrap_or_else(|_| value.clone())
}

/// The token in `Authorization: Bearer`, if there is exactly one such header.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let mut given = headers.get_all(header::AUTHORIZATION).iter();
    let (only, None) = (given.next()?, given.next()) else {
        return None;
    };
    let (scheme, key) = only.to_str().ok()?.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| key.trim_start_matches(' '))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_text(text: &[u8]) -> HeaderValue {
        let mut headers = HeaderMap::new();
        headers.insert(REQUEST_ID_HEADER, HeaderValue::from_bytes(text).unwrap());
        request_id(&headers)
    }

    #[test]
    fn a_valid_id_is_kept_and_any_other_replaced() {
        assert_eq!(of_text(b"abc-123"), "abc-123");
        let long = [b'x'; MAX_REQUEST_ID + 1];
        for invalid in [&b""[..], b"with space", b"t\tab", "\u{e4}".as_bytes(), &long] {
            let id = of_text(invalid);
            assert!(id.len() == 32 && id != invalid, "{invalid:?}");
        }
    }
}
