//! `everlock serve`: reads the settings, connects to the nodes, listens, and serves until a signal arrives.
//!
//! The proxy listens only after it has checked the settings and the nodes. It also starts if traces or
//! the admin listener fail, or if the nodes don't answer.

use std::fmt::Display;
use std::net::{SocketAddr, TcpListener};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::ArgMatches;
use everlock::internal::prelude::*;
use everlock::{ConfigError, Redlock};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::admin::{self, AdminState};
use crate::audit::AuditLog;
use crate::http::connections::{FEWEST_EXTRA, most_extra};
use crate::http::server::{self, Listeners, answer_during};
use crate::settings::{AuthMode, Listen, Settings, Sources};
use crate::telemetry::Telemetry;
use crate::terminal::output::{Failure, Result};
use crate::{App, Authenticator, Insights, Metrics, Recorders, connect};

/// The pause between two attempts to reach a Redis Cluster.
const RETRY_EVERY: Duration = Duration::from_millis(500);
/// The exit code for a signal is this plus the signal's number, as in shells.
const SIGNAL_EXIT: i32 = 128;
/// File descriptors for connections to nodes, the log and the runtime, and for connections beyond the
/// limit of the admin listener.
const RESERVED: usize = 64 + FEWEST_EXTRA;

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    // Most of the buffers of a connection are never written. In huge pages, they would take memory all the same.
    #[cfg(target_os = "linux")]
    let _ = nix::sys::prctl::set_thp_disable(true);
    match Settings::read(Sources::from_matches(matches)) {
        Ok(settings) => super::finish(settings.threads, serve(settings)),
        Err(problems) => Failure::from(problems.0.join("\n")).report(),
    }
}

/// Serves until a signal arrives.
async fn serve(mut settings: Settings) -> Result<ExitCode> {
    let telemetry = Telemetry::start(settings.log_format, settings.log_level);
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
    let open_audit = |path| AuditLog::open(path, |problem| tracing::error!("{problem}"));
    let audit = settings.audit_log.as_deref().map(open_audit).transpose()?;
    // Metrics and insights are recorded only if there is an admin listener to read them.
    let has_admin = settings.admin_listen.is_some();
    let recorders = if has_admin {
        Recorders { metrics: Metrics::on(), insights: Insights::on() }
    } else {
        Recorders::default()
    };
    let started = match open(&settings, &recorders).await {
        Err(Unopened::Unreachable(problem)) => {
            tracing::warn!("{problem}");
            None
        }
        Err(Unopened::Refused(problem) | Unopened::Misconfigured(problem)) => {
            return Err(Failure::internal(problem));
        }
        Ok(started) => Some(started),
    };
    let admin_connections = if has_admin { admin::MAX_CONNECTIONS } else { 0 };
    settings.limits.max_connections =
        allow_connections(settings.limits.max_connections, admin_connections);
    let tls = settings.tls.is_some();
    let listeners = Listeners::bind(&settings.listen, settings.socket_mode, settings.tls.take());
    let mut listeners = listeners.await.map_err(Failure::internal)?;
    listeners.header_timeout = settings.header_timeout;
    let on = |kind| signal(kind).map_err(Failure::internal);
    let mut term = on(SignalKind::terminate())?;
    let mut interrupt = on(SignalKind::interrupt())?;
    if !tls {
        tokio::spawn(ignore_hangup(on(SignalKind::hangup())?));
    }
    let admin = settings.admin_listen.and_then(|listen| optional(bind_admin(&settings, listen)));
    if settings.dev && settings.auth.mode == AuthMode::None {
        print_banner(&listeners.addresses(), tls);
    }
    if settings.dev && !settings.listen.iter().all(Listen::is_local) {
        tracing::warn!(
            "--dev is for tests only: a restart or a second proxy grants held locks again"
        );
    }
    let count = started.as_ref().map(|(redlock, _)| redlock.node_count());
    for listen in listeners.addresses() {
        let tls = tls && matches!(listen, Listen::Tcp(_));
        tracing::info!(%listen, tls, nodes = count, "listening");
    }
    notify(NotifyState::Ready);
    let (redlock, authenticator) = if let Some(started) = started {
        started
    } else {
        let early_admin = admin.as_ref().and_then(|admin| optional(shared(admin)));
        let all: Vec<_> = std::iter::once(&listeners).chain(&early_admin).collect();
        let opening = answer_during(&all, &settings.limits, open_later(&settings, &recorders));
        tokio::select! {
            opened = opening => opened.map_err(Failure::internal)?,
            _ = stop_signal(&mut term, &mut interrupt) => return Ok(ExitCode::SUCCESS),
        }
    };
    let (prefix, limits) = (&settings.global_prefix, settings.limits.clone());
    let app = App::new(redlock, prefix, limits, authenticator, recorders);
    let audit = audit.map(|log| app.audit.get_or_init(|| log));
    app.redlock.sweep_leftovers(&app.start_of_keys());
    let admin = admin.zip(AdminState::new(&app, &settings));
    let admin = admin.and_then(|(listener, state)| optional(admin::start(listener, state)));
    let stopped = async move {
        let number = stop_signal(&mut term, &mut interrupt).await;
        tracing::info!(signal = number, "received a signal to stop");
        notify(NotifyState::Stopping);
        tokio::spawn(async move {
            let number = stop_signal(&mut term, &mut interrupt).await;
            tracing::warn!(signal = number, "received a second signal: stopping at once");
            std::process::exit(SIGNAL_EXIT + number);
        });
    };
    if server::run(listeners, Arc::clone(&app), stopped).await {
        tracing::info!("shutdown complete");
    }
    audit.inspect(|log| log.flush());
    // The admin listener stops last, so that operators can observe the shutdown.
    let closing = async {
        if let Some(admin) = admin {
            admin.stop().await;
        }
    };
    tokio::join!(closing, telemetry.flush());
    Ok(ExitCode::SUCCESS)
}

/// Why the proxy can't serve locks yet.
enum Unopened {
    /// A Redis Cluster does not answer, so its nodes are not known. Or the nodes await a move.
    Unreachable(String),
    /// The nodes are unsuitable, or not initialised.
    Refused(String),
    Misconfigured(String),
}

/// Connects to the nodes, and starts to read the API keys on them.
async fn open(
    settings: &Settings,
    recorders: &Recorders,
) -> Result<(Redlock, Authenticator), Unopened> {
    let redlock = match connect(settings, recorders).await {
        Ok(redlock) => redlock,
        Err(error @ (ConfigError::Unreachable { .. } | ConfigError::AwaitsMove)) => {
            return Err(Unopened::Unreachable(error.to_string()));
        }
        Err(error) => return Err(Unopened::Refused(settings.nodes.explain(&error).await)),
    };
    let authenticator = Authenticator::new(settings, &redlock).map_err(Unopened::Misconfigured)?;
    for warning in redlock.warnings() {
        tracing::warn!("{warning}");
    }
    Ok((redlock, authenticator))
}

/// Repeats [`open`] until the nodes can be used, as a running proxy waits for its nodes. Logs each new reason.
async fn open_later(
    settings: &Settings,
    recorders: &Recorders,
) -> Result<(Redlock, Authenticator), String> {
    let mut last = String::new();
    loop {
        tokio::time::sleep(RETRY_EVERY).await;
        match open(settings, recorders).await {
            Ok(started) => return Ok(started),
            Err(Unopened::Misconfigured(problem)) => return Err(problem),
            Err(Unopened::Unreachable(problem) | Unopened::Refused(problem)) => {
                if problem != last {
                    tracing::warn!("no locks are served yet: {problem}");
                }
                last = problem;
            }
        }
    }
}

/// Logs a failure of the admin listener, which is no reason to stop.
fn optional<T>(result: Result<T, impl Display>) -> Option<T> {
    let log = |problem| tracing::error!("{problem}. Locks are served without the admin listener");
    result.map_err(log).ok()
}

/// A second handle of the admin listener, for this runtime.
fn shared(listener: &TcpListener) -> std::io::Result<Listeners> {
    listener.set_nonblocking(true)?;
    Ok(tokio::net::TcpListener::from_std(listener.try_clone()?)?.into())
}

fn bind_admin(settings: &Settings, listen: SocketAddr) -> Result<TcpListener, String> {
    let cant = |error| format!("can't listen on {listen} (--admin-listen): {error}");
    let listener = TcpListener::bind(listen).map_err(cant)?;
    let bound = listener.local_addr().unwrap_or(listen);
    if settings.admin_token.is_none() && !listen.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "the admin listener requires no token: any client that can connect to it can read the \
             settings, and the names of locks and identities"
        );
    }
    tracing::info!(admin = %bound, "the admin listener is open");
    Ok(listener)
}

/// Ignores SIGHUP, which would otherwise end a proxy without a certificate.
async fn ignore_hangup(mut hangup: Signal) {
    while hangup.recv().await.is_some() {
        tracing::info!("SIGHUP: there is no certificate to reload; settings need a restart");
    }
}

/// Waits for a signal to stop, and returns its number.
async fn stop_signal(term: &mut Signal, interrupt: &mut Signal) -> i32 {
    tokio::select! {
        _ = term.recv() => SignalKind::terminate().as_raw_value(),
        _ = interrupt.recv() => SignalKind::interrupt().as_raw_value(),
    }
}

/// Notifies the service manager (systemd), if there is one.
fn notify(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "the service manager could not be notified");
    }
}

/// Raises the soft limit of file descriptors as far as necessary and possible. Returns the number of API connections
/// that it allows, besides `admin_connections`. With more, connections to nodes could fail.
fn allow_connections(connections: usize, admin_connections: usize) -> usize {
    let count = |connections| u64::try_from(connections).unwrap_or(u64::MAX);
    let reserved = count(admin_connections + RESERVED);
    let wanted = count(connections + most_extra(connections)).saturating_add(reserved);
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current.is_some_and(|current| current < wanted) {
        let current = Some(maximum.map_or(wanted, |maximum| maximum.min(wanted)));
        // Errors are ignored, since the limit is read again.
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(wanted);
    if limit >= wanted {
        return connections;
    }
    let room = usize::try_from(limit.saturating_sub(reserved)).unwrap_or(usize::MAX);
    let room = room.saturating_sub(most_extra(room)).clamp(1, connections);
    tracing::warn!(
        limit,
        wanted,
        room,
        "fewer file descriptors than --max-connections needs: fewer connections are served"
    );
    room
}

/// Prints commands to try in development mode.
fn print_banner(listen: &[Listen], tls: bool) {
    println!(
        "\neverlock in development mode: all locks are in the memory of this process, and end \
         with it."
    );
    let Some(first) = listen.first() else { return };
    let at = match first {
        Listen::Tcp(address) if tls => format!("--insecure https://{address}"),
        Listen::Tcp(address) => format!("http://{address}"),
        Listen::Unix(path) => format!("--unix-socket {} http://localhost", path.display()),
    };
    println!(
        r#"
  curl {at}/lock/acquire --json '{{"key":"demo","lease":60000,"uuid":"my-uuid"}}'
  curl {at}/lock/extend  --json '{{"key":"demo","extendBy":30000,"uuid":"my-uuid"}}'
  curl {at}/lock/release --json '{{"key":"demo","uuid":"my-uuid"}}'
"#
    );
}
