//! Accepts connections, limits their number, and shuts down gracefully.
//!
//! A shutdown goes through these states: `Serving => Leaving => Draining => Closing => Done`.
//! - Leaving lasts for `--drain-delay`. All requests are served, but `/readyz` returns 503, so that
//!   load balancers stop sending requests. HTTP/2 connections get a GOAWAY frame, and HTTP/1.1 responses
//!   have `Connection: close`.
//! - Draining lasts until no request is in progress. Waiting acquires end at once. New connections are
//!   still accepted, so that holders can extend and release their locks.
//! - Closing ends the connections, and waits until pending releases have reached the nodes.
//!
//! Draining and closing share the deadline of `--drain-timeout`. Each step reserves time for the next ones.
//!
//! `Server` serves the connections, and `ActiveRequests` finds the idle ones. `Starting` answers until the proxy
//! can use its nodes.

mod certificates;
mod header_timeout;
mod listeners;

use std::convert::Infallible;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock_http_api::Code;
use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use parking_lot::Mutex;
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::header_timeout::HeaderTimeout;
pub use self::listeners::Listeners;
use self::listeners::{Accepted, Listener};
use super::connections::{ConnectionLimit, ConnectionPermit, Service};
use crate::app::App;
use crate::http::body;
use crate::problem::Problem;
use crate::routes::{self, health};
use crate::settings::Limits;

/// Header lines that hyper reads beyond the proxy's own limit.
const EXTRA_HEADER_LINES: usize = 64;
/// Concurrent requests on one HTTP/2 connection, so that it can't use up all permits for acquires.
const MAX_STREAMS: u32 = 100;
/// How often an HTTP/2 client that sends nothing is pinged.
const PING_EVERY: Duration = Duration::from_secs(20);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for a client to read the last response and to close its side of the connection.
const CLOSE_TIME: Duration = Duration::from_secs(1);
/// The part of the drain timeout that is reserved for closing, or half of the timeout if that is less. One
/// half of it is for the connections, the other for pending releases.
const LAST_STEPS: Duration = Duration::from_secs(2);
/// Connections that are accepted before other tasks run. With fewer, a busy proxy would let new ones wait for seconds.
const ACCEPT_AT_ONCE: usize = 32;
/// The pause after an accept that failed, for example because there are no more file descriptors.
const ACCEPT_BACK_OFF: Duration = Duration::from_millis(100);

/// Serves until `shutdown` completes, then shuts down gracefully. Returns whether all connections were
/// closed and all pending releases were sent in time. Dropping the future closes the listeners, but
/// not open connections.
pub async fn run(
    listeners: impl Into<Listeners>,
    app: Arc<App>,
    shutdown: impl Future<Output = ()>,
) -> bool {
    let listeners = listeners.into();
    let limits = &app.limits;
    let mut server = Server::new(Arc::clone(&app), limits, limits.max_connections);
    server.connections = app.connections.clone();
    server.header_timeout = listeners.header_timeout;
    server.leaving = app.leaving.clone();
    let server = Arc::new(server);
    tokio::select! {
        () = server.accept(&listeners) => {}
        () = shutdown => {}
    }
    // Serving => Leaving
    app.leaving.cancel();
    if !limits.drain_delay.is_zero() {
        let delay = limits.drain_delay;
        tracing::info!(?delay, "not ready any more: draining begins after the delay");
        let _ = timeout(delay, server.accept(&listeners)).await;
    }
    // Leaving => Draining
    tracing::info!("draining");
    let deadline = SystemClock.now() + limits.drain_timeout;
    let left = || deadline.saturating_since(SystemClock.now());
    let reserved = LAST_STEPS.min(limits.drain_timeout / 2);
    app.draining.cancel();
    app.requests.close();
    tokio::select! {
        () = server.accept(&listeners) => {}
        _ = timeout(left().saturating_sub(reserved), app.requests.wait()) => {}
    }
    // Draining => Closing
    drop(listeners);
    let closed = server.close(left().saturating_sub(reserved / 2)).await;
    // Requests that were aborted may have to release locks.
    let _ = timeout(left(), app.connections.wait()).await;
    // Closing => Done. The library sends pending releases in the background.
    let flushing = timeout(left(), app.authenticator.flush());
    let (undone, flushed) = tokio::join!(app.redlock.drained(left()), flushing);
    if flushed.is_err() {
        tracing::warn!("some usage was not written to the nodes");
    }
    if !closed {
        tracing::warn!("connections were still open when the drain timeout ended");
    }
    if !undone {
        tracing::warn!(
            "some releases did not reach the nodes: those locks stay until their leases end"
        );
    }
    closed && undone
}

/// Serves connections over HTTP/1.1 and HTTP/2.
pub(crate) struct Server<S> {
    service: Arc<S>,
    builder: Builder<TokioExecutor>,
    limit: ConnectionLimit,
    /// Connections without a request in progress are closed after this time.
    idle_timeout: Duration,
    header_timeout: Option<Duration>,
    /// Open connections.
    connections: TaskTracker,
    /// Cancelled when clients should use other proxies.
    leaving: CancellationToken,
    /// Cancelled when connections must close after the responses to their requests.
    closing: CancellationToken,
    /// Cancelled when connections must close at once.
    over: CancellationToken,
}

impl<S: Service> Server<S> {
    pub(crate) fn new(service: Arc<S>, limits: &Limits, max_connections: usize) -> Self {
        // Beyond these limits, hyper responds with status 431 and no body. The proxy's own limits are lower,
        // and their response has a body.
        let buffer = 2 * limits.max_header;
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(None)
            .max_headers(limits.max_header_lines() + EXTRA_HEADER_LINES)
            .max_buf_size(buffer);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(MAX_STREAMS)
            .max_header_list_size(u32::try_from(buffer).unwrap_or(u32::MAX))
            .keep_alive_interval(PING_EVERY)
            .keep_alive_timeout(PING_TIMEOUT);
        Self {
            service,
            builder,
            limit: ConnectionLimit::new(max_connections),
            idle_timeout: limits.idle_timeout,
            header_timeout: None,
            connections: TaskTracker::new(),
            leaving: CancellationToken::new(),
            closing: CancellationToken::new(),
            over: CancellationToken::new(),
        }
    }

    /// Accepts connections on all listeners. Never completes.
    pub(crate) async fn accept(self: &Arc<Self>, listeners: &Listeners) {
        join_all(listeners.all.iter().map(|listener| self.accept_on(listener))).await;
    }

    async fn accept_on(self: &Arc<Self>, listener: &Listener) {
        for in_a_row in (1..=ACCEPT_AT_ONCE).cycle() {
            match listener.accept().await {
                Ok(accepted) => {
                    let permit = self.limit.permit();
                    let open = Arc::downgrade(&permit);
                    let server = Arc::clone(self);
                    let task = self.connections.spawn(async move {
                        tokio::select! {
                            biased;
                            () = server.serve(accepted, permit) => {}
                            () = when_woken(server.over.cancelled()) => {}
                        }
                    });
                    self.limit.served_by(open, task).await;
                    // A busy listener must not delay the others.
                    if in_a_row == ACCEPT_AT_ONCE {
                        tokio::task::yield_now().await;
                    }
                }
                // The client has already disconnected.
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "connections can't be accepted");
                    tokio::time::sleep(ACCEPT_BACK_OFF).await;
                }
            }
        }
    }

    /// Serves one connection until it closes.
    async fn serve(&self, accepted: Accepted, permit: Arc<ConnectionPermit>) {
        let tls = accepted.1.is_some();
        let stream = tokio::select! {
            opened = listeners::open(accepted) => match opened {
                Some(stream) => stream,
                None => return,
            },
            () = self.closing.cancelled() => return,
        };
        let active = ActiveRequests::new();
        let stream = TokioIo::new(HeaderTimeout::new(stream, self.header_timeout, &active));
        let (requests, service) = (active.clone(), Arc::clone(&self.service));
        let service = service_fn(move |request: Request<Incoming>| {
            let (service, permit) = (Arc::clone(&service), Arc::clone(&permit));
            let guard = requests.begin(request.version());
            async move {
                let _guard = guard;
                Ok::<_, Infallible>(service.serve(request, tls, &permit).await)
            }
        });
        // On the heap, so that connections that have sent nothing yet use less memory.
        let mut connection = Box::pin(self.builder.serve_connection(stream, service));
        let mut has_left = false;
        // The connection is polled first, so that a request that has arrived is read before the
        // connection counts as idle. Errors are ignored, since they affect only this client.
        loop {
            let mut must_close = true;
            let change = async {
                tokio::select! {
                    biased;
                    () = self.closing.cancelled() => {}
                    () = self.leaving.cancelled(), if !has_left => must_close = false,
                    () = active.idle_for(self.idle_timeout) => {}
                }
            };
            tokio::select! {
                biased;
                _ = connection.as_mut() => return,
                () = when_woken(change) => {}
            }
            if must_close {
                break;
            }
            has_left = true;
            if active.is_http2() {
                connection.as_mut().graceful_shutdown();
            }
        }
        connection.as_mut().graceful_shutdown();
        let time_up = async {
            tokio::time::sleep(CLOSE_TIME).await;
            active.idle_for(CLOSE_TIME).await;
        };
        tokio::select! {
            biased;
            _ = connection => {}
            () = time_up => {}
        }
    }

    /// Closes all connections after the responses to their requests, or at once after this time. Returns
    /// whether all were closed in time.
    pub(crate) async fn close(&self, time: Duration) -> bool {
        self.closing.cancel();
        self.connections.close();
        let closed = timeout(time, self.connections.wait()).await;
        self.over.cancel();
        closed.is_ok()
    }
}

/// Polls a future only after its own wake-ups, and not with each request of the connection.
async fn when_woken(future: impl Future<Output = ()>) {
    FuturesUnordered::from_iter([future]).next().await;
}

/// The pause before the second check whether a connection is idle.
const SECOND_CHECK: Duration = Duration::from_millis(10);

/// Counts the requests in progress on a connection, to close it when it is idle. Clones share the count.
///
/// The idle time begins with the connection and after each request. So it also limits TLS handshakes without
/// a request, and headers that never end.
#[derive(Clone, Debug)]
struct ActiveRequests(Arc<Mutex<RequestCounts>>);

impl ActiveRequests {
    fn new() -> Self {
        Self(Arc::new(Mutex::new(RequestCounts {
            requests: 0,
            total: 0,
            idle_since: SystemClock.now(),
            is_http2: false,
        })))
    }

    /// Counts a request until the guard is dropped.
    fn begin(&self, version: Version) -> RequestGuard {
        let mut state = self.0.lock();
        state.requests += 1;
        state.total += 1;
        state.is_http2 = version == Version::HTTP_2;
        drop(state);
        RequestGuard(self.clone())
    }

    /// Whether there was a request over HTTP/2.
    fn is_http2(&self) -> bool {
        self.0.lock().is_http2
    }

    /// Waits until the connection has been idle for this time.
    ///
    /// After the process was suspended, a timer may fire before a request that has arrived is read. So the
    /// connection must be idle at two checks in a row.
    async fn idle_for(&self, time: Duration) {
        loop {
            sleep(self.idle_in(time)).await;
            if self.idle_in(time).is_zero() {
                sleep(SECOND_CHECK).await;
                if self.idle_in(time).is_zero() {
                    return;
                }
            }
        }
    }

    /// The shortest time after which the connection can have been idle for `time`.
    fn idle_in(&self, time: Duration) -> Duration {
        let state = self.0.lock();
        if state.requests > 0 {
            return time;
        }
        time.saturating_sub(SystemClock.now().saturating_since(state.idle_since))
    }
}

#[derive(Debug)]
struct RequestCounts {
    requests: usize,
    /// The number of requests so far, including those in progress.
    total: u64,
    idle_since: Moment,
    is_http2: bool,
}

/// Counts one request until it is dropped.
#[derive(Debug)]
struct RequestGuard(ActiveRequests);

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.requests -= 1;
        state.idle_since = SystemClock.now();
    }
}

const MESSAGE: &str = "the Redis Cluster has not answered yet, or \
                       `everlock cluster move` is not finished";

/// Answers requests before the proxy knows its nodes, which an unreachable Redis Cluster can't name, and
/// while they await a move.
///
/// The answers are those of a proxy without a quorum, so that liveness checks pass and clients try again.
struct Starting;

impl Service for Starting {
    type Body = Full<Bytes>;

    async fn serve(
        &self,
        request: Request<Incoming>,
        _tls: bool,
        _permit: &ConnectionPermit,
    ) -> Response<Self::Body> {
        let (parts, mut body) = request.into_parts();
        body::discard(&mut body, &parts.headers).await;
        let problem = Problem::new(Code::Unavailable, MESSAGE);
        let answer = match parts.uri.path() {
            "/healthz" => health::alive(),
            "/readyz" => problem.with_body(&json!({
                "ready": false,
                "quorum": 0,
                "code": problem.code,
                "message": MESSAGE,
            })),
            path => problem.answer(routes::find(path).and_then(|it| it.operation.outcome_field())),
        };
        answer.into_response()
    }
}

/// Answers on all listeners until the work is done, and then closes its connections.
pub(crate) async fn answer_during<T>(
    listeners: &[&Listeners],
    limits: &Limits,
    work: impl Future<Output = T>,
) -> T {
    let mut server = Server::new(Arc::new(Starting), limits, limits.max_connections);
    server.header_timeout = listeners.iter().find_map(|listeners| listeners.header_timeout);
    let server = Arc::new(server);
    let accepting = async {
        futures_util::future::join_all(listeners.iter().map(|them| server.accept(them))).await;
        std::future::pending().await
    };
    let done = tokio::select! {
        done = work => done,
        never = accepting => never,
    };
    tokio::spawn(async move { server.close(CLOSE_TIME).await });
    done
}
