//! `everlock serve`: reads the settings, connects to the nodes, listens, and serves until a signal arrives.
//!
//! The proxy listens only after it has checked the settings and the nodes. It also starts if traces or
//! the admin listener fail.

use std::process::ExitCode;
use std::sync::Arc;

use clap::ArgMatches;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sd_notify::NotifyState;
use tokio::signal::unix::{Signal, SignalKind, signal};

use super::output::{Failure, Result};
use crate::admin::{self, AdminState};
use crate::config::{AuthMode, Listen, Settings, Sources};
use crate::connections::MAX_EXTRA;
use crate::server::{self, Listeners};
use crate::telemetry::Telemetry;
use crate::{App, Authenticator, Insights, Metrics, Recorders, connect};

/// The exit code for a signal is this plus the signal's number, as in shells.
const SIGNAL_EXIT: i32 = 128;
/// File descriptors for connections to nodes, the log and the runtime, and for connections beyond the
/// limits of both listeners.
const RESERVED: usize = 64 + 2 * MAX_EXTRA;

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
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
    // Metrics and insights are recorded only if there is an admin listener to read them.
    let has_admin = settings.admin_listen.is_some();
    let recorders = if has_admin {
        Recorders { metrics: Metrics::on(), insights: Insights::on() }
    } else {
        Recorders::default()
    };
    let redlock = connect(&settings, &recorders).await;
    let redlock = redlock.map_err(Failure::internal)?;
    let authenticator = Authenticator::new(&settings, &redlock).map_err(Failure::internal)?;
    for warning in redlock.warnings() {
        tracing::warn!("{warning}");
    }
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
    let prefix = &settings.global_prefix;
    let (count, limits) = (redlock.node_count(), settings.limits.clone());
    let app = App::new(redlock, prefix, limits, authenticator, recorders);
    let admin = start_admin(&settings, &app).unwrap_or_else(|problem| {
        tracing::error!("{problem}. Locks are served without the admin listener");
        None
    });
    if settings.dev && settings.auth.mode == AuthMode::None {
        print_banner(&listeners.addresses(), tls);
    }
    for listen in listeners.addresses() {
        let tls = tls && matches!(listen, Listen::Tcp(_));
        tracing::info!(%listen, tls, nodes = count, "listening");
    }
    notify(NotifyState::Ready);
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
    if server::run(listeners, app, stopped).await {
        tracing::info!("shutdown complete");
    }
    // The admin listener stops last, so that operators can observe the shutdown.
    let closing = async {
        if let Some(admin) = admin {
            admin.stop().await;
        }
    };
    tokio::join!(closing, telemetry.flush());
    Ok(ExitCode::SUCCESS)
}

/// Starts the admin listener, if the settings have one.
fn start_admin(settings: &Settings, app: &Arc<App>) -> Result<Option<admin::Running>, String> {
    let (Some(listen), Some(state)) = (settings.admin_listen, AdminState::new(app, settings))
    else {
        return Ok(None);
    };
    let cant = |error| format!("can't listen on {listen} (--admin-listen): {error}");
    let listener = std::net::TcpListener::bind(listen).map_err(cant)?;
    let bound = listener.local_addr().unwrap_or(listen);
    if settings.admin_token.is_none() && !listen.ip().to_canonical().is_loopback() {
        tracing::warn!(
            "the admin listener requires no token: any client that can connect to it can read the \
             settings, and the names of locks and identities"
        );
    }
    tracing::info!(admin = %bound, "the admin listener is open");
    admin::start(listener, state).map(Some).map_err(cant)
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

/// Raises the soft limit of file descriptors as far as necessary and possible. Returns the number of API connections that it
/// allows, besides `admin_connections`. With more, connections to nodes could fail.
fn allow_connections(connections: usize, admin_connections: usize) -> usize {
    let count = |connections| u64::try_from(connections).unwrap_or(u64::MAX);
    let reserved = count(admin_connections + RESERVED);
    let wanted = count(connections).saturating_add(reserved);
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
    let room = room.clamp(1, connections);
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
