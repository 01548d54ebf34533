//! The everlock HTTP proxy and command line: quorum locks behind the Evermind HTTP API.
//!
//! **This crate has no public interface for Rust.** Any release may change each of its items.
//!
//! The binary `everlock` only calls [`command::run`]. Tests and benchmarks run the server in their own
//! process: [`http::server::run`] takes an [`App`], a listener, and a future that completes to stop it.
//!
//! A module imports only from the layers below its own:
//!
//! 1. `cli`
//! 2. `admin`
//! 3. `server`
//! 4. `middleware`
//! 5. `openapi`
//! 6. `routes`
//! 7. `handlers`
//! 8. `api`, `body`
//! 9. `app`
//! 10. `telemetry`
//! 11. `metrics`, `identity`
//! 12. `insights`
//! 13. `advisor`, `problem`
//! 14. `connections`, `http_client`
//! 15. `config`, `millis`
//! 16. `printable`
//!
//! Handlers use only the library's API. `identity` has its own connections to Redis, for data that is
//! not a lock.

pub mod admin;
mod app;
mod client;
pub mod command;
pub mod http;
mod http_client;
mod identity;
mod insights;
mod millis;
mod printable;
mod problem;
mod remote;
mod routes;
pub mod settings;
mod telemetry;
mod terminal;

pub use app::{App, Recorders, connect};
pub use identity::Authenticator;
pub use insights::{BusyKey, Highest, Insights, InsightsReport, KeySamples, Suggestion};
#[cfg(feature = "test-util")]
use serde_json::json;
pub use telemetry::metrics::Metrics;

/// Checks the body of a request to `/lock/acquire`, `extend` or `release`, for the fuzz target `requests`.
/// Leases and waits take up to five minutes. Returns the options, or the message of the error.
#[cfg(feature = "test-util")]
pub fn check_body(operation: &str, body: &[u8]) -> Result<serde_json::Value, String> {
    use everlock::clock::{Clock as _, SystemClock};

    let longest = std::time::Duration::from_mins(5);
    let held =
        |held: routes::common::held::Held| json!({"key": held.key, "uuid": held.owner.as_str()});
    let checked = match operation {
        "acquire" => http::body::parse::<routes::acquire::AcquireRequest>(body)
            .and_then(|request| request.check(longest, longest, longest))
            .map(|(config, _)| json!(config)),
        "extend" => http::body::parse::<routes::extend::ExtendRequest>(body)
            .and_then(|request| request.check(longest, SystemClock.now()))
            .map(|(lock, _)| held(lock)),
        _ => http::body::parse(body).and_then(routes::release::ReleaseRequest::check).map(held),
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
