//! The everlock HTTP proxy and command line: quorum locks behind the Evermind HTTP API.
//!
//! **This crate has no public interface for Rust.** Any release may change each of its items.
//!
//! The binary `everlock` only calls [`command::run`]. Tests and benchmarks run the server in their own
//! process: [`http::server::run`] takes an [`App`], a listener, and a future that completes to stop it.
//!
//! A module imports only from the layers below its own:
//!
//! 1. `command`: the subcommands.
//! 2. `client`: the lock client of the commands, on the nodes or through a proxy.
//! 3. `remote`: the commands' requests to a proxy.
//! 4. `terminal`: the output, the errors and the signals of the commands.
//! 5. `admin`: the admin listener and the console.
//! 6. `http`: listeners, connections and middleware.
//! 7. `routes`: the routes of the API, and its OpenAPI document.
//! 8. `app`: the state that all requests share.
//! 9. `telemetry`: logs, traces and metrics.
//! 10. `identity`: API keys, licences, usage and limits.
//! 11. `insights`: samples of the load, and the advice from them.
//! 12. `problem`: the responses and the errors of the API.
//! 13. `http_client`: the HTTP client for Polar and for proxies.
//! 14. `settings`: flags, variables and the file.
//! 15. `audit`: the audit log.
//! 16. `printable`: the escaping of users' text. `timestamp`: points in time.
//!
//! The requests and responses of the lock routes are in the crate `everlock-http-api`.
//!
//! Handlers use only the library's API. `identity` has its own connections to Redis, for data that is
//! not a lock.

pub mod admin;
mod app;
mod audit;
mod client;
pub mod command;
pub mod http;
mod http_client;
mod identity;
mod insights;
mod printable;
mod problem;
mod remote;
mod routes;
pub mod settings;
mod telemetry;
mod terminal;
mod timestamp;

pub use app::{App, Recorders, connect};
pub use identity::Authenticator;
pub use insights::{BusyKey, Highest, Insights, InsightsReport, KeySamples};
#[cfg(feature = "test-util")]
use serde_json::json;
pub use telemetry::metrics::Metrics;

/// Checks the body of a request to `/lock/acquire`, `extend` or `release`, for the fuzz target `requests`.
/// Leases and waits take up to five minutes. Returns the options, or the message of the error.
#[cfg(feature = "test-util")]
pub fn check_body(operation: &str, body: &[u8]) -> Result<serde_json::Value, String> {
    use everlock::clock::{Clock as _, SystemClock};
    use everlock_http_api::{AcquireRequest, ExtendRequest, Held, ReleaseRequest};

    let longest = std::time::Duration::from_mins(5);
    let held = |held: Held| json!({"key": held.key, "uuid": held.owner.as_str()});
    let checked = match operation {
        "acquire" => http::body::parse::<AcquireRequest>(body)
            .and_then(|request| Ok(request.check(longest, longest, longest)?))
            .map(|(config, _)| json!(config)),
        "extend" => http::body::parse::<ExtendRequest>(body)
            .and_then(|request| Ok(request.check(longest, SystemClock.now())?))
            .map(|(lock, _)| held(lock)),
        _ => http::body::parse::<ReleaseRequest>(body)
            .and_then(|request| Ok(request.check()?))
            .map(held),
    };
    checked.map_err(|problem| problem.message.into_owned())
}

/// Serves a request to a lock route without a connection, for the simulation. Returns the status and the body.
/// Dropping the future is a disconnect.
#[cfg(feature = "test-util")]
pub async fn serve_body(app: &App, path: &str, bytes: &[u8]) -> (u16, Vec<u8>) {
    use routes::Operation;

    let operation = routes::find(path).map(|route| route.operation);
    let handling = async {
        let caller = &app.authenticator.authenticate(None).await?;
        match operation {
            Some(Operation::Acquire) => {
                let attempts = everlock::internal::AttemptCounter::default();
                routes::acquire::handle(app, caller, http::body::parse(bytes)?, &attempts).await
            }
            Some(Operation::Extend) => {
                routes::extend::handle(app, caller, http::body::parse(bytes)?).await
            }
            Some(Operation::Release) => {
                routes::release::handle(app, caller, http::body::parse(bytes)?).await
            }
            Some(Operation::Status) => {
                routes::status::handle(app, caller, http::body::parse(bytes)?).await
            }
            Some(Operation::List) => {
                routes::list::handle(app, caller, http::body::parse(bytes)?).await
            }
            Some(Operation::Revoke) => {
                routes::revoke::handle(app, caller, http::body::parse(bytes)?).await
            }
            _ => Err(problem::Problem::no_such_path()),
        }
    };
    let outcome_field = operation.and_then(Operation::outcome_field);
    let answer = handling.await.unwrap_or_else(|problem| problem.answer(outcome_field));
    (answer.status.as_u16(), answer.body.into())
}
