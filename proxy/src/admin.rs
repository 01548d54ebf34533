//! The admin listener: health, metrics, settings and the console. It changes nothing.
//!
//! Invariant: it never delays the API, and responds while the API is overloaded or draining. It has its
//! own thread, runtime and limit on connections.
//!
//! With a token, every request except health checks and files must contain it. Without a token, the
//! listener is on loopback or in a trusted network. Pages of other sites in the operator's browser could
//! then send requests to it, under a host name that resolves to this address (DNS rebinding). So on
//! loopback the host must be `localhost` or an IP address.

mod advice;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use serde_json::json;
use subtle::ConstantTimeEq as _;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::app::App;
use crate::config::{Settings, ShownSetting};
use crate::connections::{ConnectionPermit, Service};
use crate::handlers::health;
use crate::metrics;
use crate::middleware::catch_panics;
use crate::middleware::headers::{self, bearer};
use crate::problem::{Answer, Code, Handled, Problem};
use crate::server::Server;

/// Open connections. Further ones get responses to health checks only.
pub(crate) const MAX_CONNECTIONS: usize = 64;
/// Time for the last responses during a shutdown.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
/// How often the samples of metrics are merged, which limits their memory.
const UPKEEP: Duration = Duration::from_secs(5);

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";
const SVG: &str = "image/svg+xml";
/// The content type of Prometheus' text format.
const EXPOSITION: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The console runs its own script only, and no other site can show it in a frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                      connect-src 'self'; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types";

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
    listen: SocketAddr,
    token: Option<String>,
    settings: Vec<ShownSetting>,
    drift_factor: f64,
}

impl AdminState {
    /// Creates the state for this proxy. `None` if the settings have no admin listener.
    pub fn new(app: &Arc<App>, settings: &Settings) -> Option<Self> {
        Some(Self {
            app: Arc::clone(app),
            listen: settings.admin_listen?,
            token: settings.admin_token.clone(),
            settings: settings.shown.clone(),
            drift_factor: settings.client.drift_factor,
        })
    }

    async fn respond(&self, parts: &Parts, permit: &ConnectionPermit) -> Handled {
        self.check_host(&parts.headers)?;
        let path = parts.uri.path();
        let is_health = matches!(path, "/healthz" | "/readyz");
        if !is_health && !permit.is_within_limit() {
            let message = "too many connections to the admin listener are open";
            return Err(Problem::new(Code::TooManyRequests, message));
        }
        let token = self.check_token(&parts.headers);
        let is_operator = token.is_ok();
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
            "/console/icon.svg" => file(SVG, include_str!("admin/console/page/icon.svg")),
            "/healthz" => health::alive(),
            "/readyz" => health::ready(app, is_operator).await,
            "/metrics" => {
                // The probe updates the metrics of the nodes.
                health::check_nodes(app).await;
                Answer::typed(StatusCode::OK, EXPOSITION, app.metrics())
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
                Answer::json(StatusCode::OK, &advice::response(&app.insights, self.drift_factor))
            }
            _ => return Err(Problem::no_such_path()),
        };
        if ![Method::GET, Method::HEAD].contains(&parts.method) {
            return Err(Problem::method_not_allowed(path, "GET, HEAD"));
        }
        Ok(answer)
    }

    fn check_token(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let Some(token) = &self.token else {
            return Ok(());
        };
        let given = bearer(headers).unwrap_or_default();
        if bool::from(given.as_bytes().ct_eq(token.as_bytes())) {
            return Ok(());
        }
        let message = "the admin token is needed: Authorization: Bearer <token>";
        Err(Problem::new(Code::Unauthenticated, message))
    }

    fn check_host(&self, headers: &HeaderMap) -> Result<(), Problem> {
        let mut hosts = headers.get_all(header::HOST).iter();
        let (host, more) = (hosts.next(), hosts.next());
        let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        if more.is_some() {
            return Err(Problem::invalid("a request has one Host header"));
        }
        let local = self.listen.ip().to_canonical().is_loopback();
        if self.token.is_some() || !local || is_local_or_address(host) {
            return Ok(());
        }
        let message = "without a token the admin listener answers for localhost and addresses only";
        Err(Problem::invalid(message))
    }
}

impl Service for AdminState {
    async fn serve(
        &self,
        request: Request<Incoming>,
        _tls: bool,
        permit: &ConnectionPermit,
    ) -> Response<Full<Bytes>> {
        let (parts, _) = request.into_parts();
        let id = headers::request_id(&parts.headers);
        let responding = self.respond(&parts, permit);
        let answer = catch_panics(&id, responding).await;
        let answer = answer.unwrap_or_else(|problem| problem.answer(None));
        let mut response = answer.into_response();
        let added = response.headers_mut();
        added.insert(headers::REQUEST_ID, id);
        for (name, value) in HEADERS {
            added.insert(name, HeaderValue::from_static(value));
        }
        let status = response.status().as_u16();
        tracing::debug!(path = parts.uri.path(), status, "admin request");
        response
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

/// Whether the host of a request is an address, `localhost` or empty.
fn is_local_or_address(host: &str) -> bool {
    let Ok(authority) = host.parse::<Authority>() else {
        return host.is_empty();
    };
    let name = authority.host().trim_matches(['[', ']']);
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_of_other_sites_are_recognised() {
        for ours in
            ["", "localhost", "LocalHost:9090", "127.0.0.1:1", "10.0.0.1", "[::1]:9", "[::1]"]
        {
            assert!(is_local_or_address(ours), "{ours}");
        }
        for other in [
            "evil.example",
            "evil.example:9090",
            "localhost.evil.example",
            "127.0.0.1.evil.example:1",
            "[evil]",
            "127.0.0.1:80:x",
        ] {
            assert!(!is_local_or_address(other), "{other}");
        }
    }
}
