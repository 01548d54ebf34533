//! The admin listener: health, metrics, settings and the console. It changes nothing, unless
//! `--allow-force-release` is set.
//!
//! Invariant: it never delays the API, and responds while the API is overloaded or draining. It has its
//! own thread, runtime and limit on connections.

mod access;
mod advice;
mod events;
mod force_release;
mod inspect;
mod locks;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use everlock::internal::prelude::*;
use everlock_http_api::Code;
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, Request, Response, StatusCode};
use serde_json::json;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::access::Access;
use self::events::{EventSource, Stream};
use self::inspect::{Inspection, NamedLock};
use self::locks::Locks;
use crate::app::App;
use crate::http::body;
use crate::http::connections::{ConnectionPermit, Service};
use crate::http::middleware::{self, catch_panics};
use crate::http::server::Server;
use crate::problem::{Answer, Handled, Problem};
use crate::routes::health;
use crate::settings::{Settings, ShownSetting};
use crate::telemetry::metrics;

/// Open connections. Further ones get responses to health checks only.
pub(crate) const MAX_CONNECTIONS: usize = 64;
/// Time for the last responses during a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the samples of metrics are merged, which limits their memory.
const UPKEEP: Duration = Duration::from_secs(5);

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const TEXT: &str = "text/plain; charset=utf-8";
const EVENTS: &str = "text/event-stream";
const SVG: &str = "image/svg+xml";
/// The content type of Prometheus' text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The console runs its own script only, and no other site can show it in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types";

/// The paths that take POST, and only from the console's own site.
const POSTED: [&str; 5] = [
    "/console/activity",
    "/console/locks",
    "/console/inspect",
    "/console/revoke",
    "/console/force-release",
];

/// Headers of all responses.
const HEADERS: [(HeaderName, &str); 4] = [
    (header::CONTENT_SECURITY_POLICY, POLICY),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// The state that all requests to the admin listener share.
pub struct AdminState {
    app: Arc<App>,
    access: Access,
    allow_force_release: bool,
    events: Arc<EventSource>,
    locks: Locks,
    settings: Vec<ShownSetting>,
    drift_factor: f64,
}

impl AdminState {
    /// Creates the state for this proxy. `None` if the settings have no admin listener.
    pub fn new(app: &Arc<App>, settings: &Settings) -> Option<Self> {
        Some(Self {
            app: Arc::clone(app),
            access: Access {
                listen: settings.admin_listen?,
                token: settings.admin_token.clone(),
                hosts: settings.admin_host.clone(),
            },
            allow_force_release: settings.allow_force_release,
            events: EventSource::new(app, settings.allow_force_release),
            locks: Locks::default(),
            settings: settings.shown.clone(),
            drift_factor: settings.client.drift_factor,
        })
    }

    /// If the response is a stream of events, its body is put into `stream`.
    async fn respond(
        &self,
        parts: &Parts,
        body: &mut Incoming,
        permit: &ConnectionPermit,
        stream: &mut Option<Stream>,
    ) -> Handled {
        self.access.check_host(&parts.headers)?;
        let path = parts.uri.path();
        let is_health = matches!(path, "/healthz" | "/readyz");
        if !is_health && !permit.is_within_limit() {
            let message = "too many connections to the admin listener are open";
            return Err(Problem::new(Code::TooManyRequests, message));
        }
        let token = self.access.check_token(&parts.headers);
        let is_operator = token.is_ok();
        if POSTED.contains(&path) {
            token?;
            return Box::pin(self.posted(parts, body)).await;
        }
        // The files of the console contain no data.
        if !is_health && path != "/" && !path.starts_with("/console/") {
            token?;
        }
        let app = &self.app;
        let file = |kind, text: &'static str| Answer::typed(StatusCode::OK, kind, text);
        let answer = match path {
            "/" => file(HTML, include_str!("admin/console/page/index.html")),
            "/console/style.css" => file(CSS, include_str!("admin/console/page/style.css")),
            "/console/console.js" => file(SCRIPT, include_str!("admin/console/page/console.js")),
            "/console/dom.js" => file(SCRIPT, include_str!("admin/console/page/dom.js")),
            "/console/locks.js" => file(SCRIPT, include_str!("admin/console/page/locks.js")),
            "/console/dialogs.js" => file(SCRIPT, include_str!("admin/console/page/dialogs.js")),
            "/console/charts.js" => file(SCRIPT, include_str!("admin/console/page/charts.js")),
            "/console/uplot.js" => {
                file(SCRIPT, include_str!("admin/console/uplot/uPlot.iife.min.js"))
            }
            "/console/uplot.css" => file(CSS, include_str!("admin/console/uplot/uPlot.min.css")),
            "/console/uplot.txt" => file(TEXT, include_str!("admin/console/uplot/LICENSE")),
            "/console/icon.svg" => file(SVG, include_str!("admin/console/page/icon.svg")),
            "/healthz" => health::alive(),
            "/readyz" => health::ready(app, is_operator, parts.uri.query()).await,
            "/metrics" => {
                // The probe updates the metrics of the nodes.
                let has_quorum = health::decisive(&health::check_nodes(app).await).is_ready();
                Answer::typed(StatusCode::OK, EXPOSITION, app.metrics(has_quorum))
            }
            "/version" => {
                let mut about = json!({"name": "everlock", "version": metrics::VERSION});
                if let Some(revision) = metrics::REVISION {
                    about["revision"] = revision.into();
                }
                Answer::json(StatusCode::OK, &about)
            }
            "/config" => Answer::json(StatusCode::OK, &self.settings),
            "/insights" => {
                Answer::json(StatusCode::OK, &advice::with_holders(app, self.drift_factor).await)
            }
            "/events" => file(EVENTS, ""),
            _ => return Err(Problem::no_such_path()),
        };
        if ![Method::GET, Method::HEAD].contains(&parts.method) {
            return Err(Problem::method_not_allowed(path, "GET, HEAD"));
        }
        if path == "/events" && parts.method == Method::GET {
            *stream = Some(self.events.stream()?);
        }
        Ok(answer)
    }

    /// Serves one of the paths that take POST.
    async fn posted(&self, parts: &Parts, body: &mut Incoming) -> Handled {
        let (app, path) = (&self.app, parts.uri.path());
        if parts.method != Method::POST {
            return Err(Problem::method_not_allowed(path, "POST"));
        }
        self.access.check_same_origin(&parts.headers)?;
        let changes = matches!(path, "/console/revoke" | "/console/force-release");
        if changes && !self.allow_force_release {
            let message = "this proxy does not revoke locks or release them by force: see --allow-force-release";
            return Err(Problem::new(Code::Forbidden, message));
        }
        let body = body::bytes(&parts.headers, body, &app.limits).await?;
        match path {
            "/console/activity" => {
                let (rebuilds, pause) =
                    tokio::join!(app.redlock.rebuilds(), health::current_pause(app));
                let rebuilds: Vec<_> = rebuilds
                    .iter()
                    .map(|(node, copied)| json!({"node": node.as_str(), "copiedLocks": copied}))
                    .collect();
                let activity =
                    json!({"rebuilds": rebuilds, "pause": pause, "seen": app.insights.recent()});
                Ok(Answer::json(StatusCode::OK, &activity))
            }
            "/console/locks" => {
                self.locks.list(app, body::parse(&body)?, self.allow_force_release).await
            }
            "/console/inspect" => {
                let subject: NamedLock = body::parse(&body)?;
                let inspection = Inspection::of(app, &subject.check(app)?.1).await?;
                Ok(Answer::json(StatusCode::OK, &inspection.response()))
            }
            "/console/revoke" => locks::revoke(app, body::parse(&body)?).await,
            "/console/force-release" => force_release::release(app, body::parse(&body)?).await,
            _ => Err(Problem::no_such_path()),
        }
    }
}

impl Service for AdminState {
    type Body = Either<Full<Bytes>, Stream>;

    async fn serve(
        &self,
        request: Request<Incoming>,
        _tls: bool,
        permit: &ConnectionPermit,
    ) -> Response<Self::Body> {
        let (parts, mut body) = request.into_parts();
        let id = middleware::request_id(&parts.headers);
        let mut stream = None;
        let responding = self.respond(&parts, &mut body, permit, &mut stream);
        let answer = catch_panics(&id, responding).await;
        let answer = answer.unwrap_or_else(|problem| problem.answer(None));
        let mut response = answer.into_response();
        let added = response.headers_mut();
        added.insert(middleware::REQUEST_ID_HEADER, id);
        for (name, value) in HEADERS {
            added.insert(name, HeaderValue::from_static(value));
        }
        let status = response.status().as_u16();
        tracing::debug!(path = parts.uri.path(), status, "admin request");
        response.map(|whole| stream.map_or(Either::Left(whole), Either::Right))
    }
}

/// A running admin listener. Dropping this stops it without waiting for its last responses.
pub struct Running {
    stop: DropGuard,
    stopped: CancellationToken,
}

/// Starts the admin listener on its own thread.
pub fn start(listener: std::net::TcpListener, state: AdminState) -> io::Result<Running> {
    listener.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listener = {
        let _inside = runtime.enter();
        TcpListener::from_std(listener)?
    };
    let (stop, stopped) = (CancellationToken::new(), CancellationToken::new());
    let running = Running { stop: stop.clone().drop_guard(), stopped: stopped.clone() };
    let thread = std::thread::Builder::new().name("everlock-admin".to_owned());
    thread.spawn(move || {
        let _stopped = stopped.drop_guard();
        runtime.block_on(listen(listener, Arc::new(state), stop));
        runtime.shutdown_background();
    })?;
    Ok(running)
}

impl Running {
    /// Stops the listener, and waits up to a second for its last responses.
    pub async fn stop(self) {
        drop(self.stop);
        let _ = tokio::time::timeout(2 * STOP_TIMEOUT, self.stopped.cancelled()).await;
    }
}

async fn listen(listener: TcpListener, state: Arc<AdminState>, stop: CancellationToken) {
    let upkeep = async {
        loop {
            tokio::time::sleep(UPKEEP).await;
            state.app.metrics.upkeep();
        }
    };
    let listeners = listener.into();
    let server = Server::new(Arc::clone(&state), &state.app.limits, MAX_CONNECTIONS);
    let server = Arc::new(server);
    tokio::select! {
        () = server.accept(&listeners) => {}
        () = upkeep => {}
        () = stop.cancelled() => {}
    }
    server.close(STOP_TIMEOUT).await;
}
