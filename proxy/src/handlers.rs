//! The handlers of the routes. They call the library and the authenticator, and create the response.

pub(crate) mod force;
pub(crate) mod health;
mod limited;
mod linked;
pub(crate) mod listing;
mod locks;
mod names;
mod outage;
pub(crate) mod pause;

use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{AttemptCounter, QueuePlace};
use everlock::{AcquireOptions, ConfigError, Error};
use hyper::StatusCode;

use crate::api::{
    AcquireRequest, AcquireResponse, ApiKeyResponse, Config, CreateKeyRequest, DeleteKeyRequest,
    ExtendRequest, ExtendResponse, ReleaseRequest, ReleaseResponse, StatusRequest, StatusResponse,
    UsageResponse,
};
use crate::app::App;
use crate::identity::Caller;
use crate::insights::{Outcome, TroubleKind};
use crate::millis::{millis, millis_up};
use crate::problem::{Answer, Code, Handled, Problem};
use crate::telemetry;

/// `POST /lock/extend`
pub(crate) async fn extend(app: &App, caller: &Caller, request: ExtendRequest) -> Handled {
    let arrived = app.redlock.now();
    let (held, lease) = request.check(caller.max_lease(app.max_lease()), arrived)?;
    let refusal = app.identity_limits.request(caller, true).err();
    let _turn = limited::if_held(app, caller, &held, refusal).await?;
    let namespaces = app.authenticator.namespaces_to_extend(caller).await?;
    let extended = locks::extend(app, caller, namespaces, &held, lease).await;
    let (identity, owner) = (caller.identity.as_str(), held.owner.as_str());
    match &extended {
        Ok((extension, _)) => {
            app.insights.extended(identity, &held.key);
            limited::extended(app, caller, &held, extension.remaining());
        }
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. } | Error::Lost) => {
            app.insights.late_extension(identity, &held.key, owner);
        }
        Err(_) => {}
    }
    let (extension, step) = extended.map_err(|error| match error {
        // The client may have renewed the lock by another request meanwhile.
        Error::Lost if !held.has_expired(arrived) => outage::late_extension(held.soft_fail),
        error => failure(app, "extend", &error, held.soft_fail),
    })?;
    let valid_from = SystemClock.now();
    let validity = extension.remaining();
    let body = ExtendResponse {
        extended: true,
        validity: Some(millis(validity)),
        renew_within: app.redlock.renew_within(validity).map(millis),
        step: Some(step.to_string()),
        ..ExtendResponse::default()
    };
    let mut answer = Answer::json(StatusCode::OK, &body);
    answer.valid_from = Some(valid_from);
    Ok(answer)
}

/// `POST /lock/release`
pub(crate) async fn release(app: &App, caller: &Caller, request: ReleaseRequest) -> Handled {
    let held = request.check()?;
    let released = limited::release(app, caller, &held).await?;
    let (identity, owner) = (caller.identity.as_str(), held.owner.as_str());
    match &released {
        Ok((released, _)) => app.insights.released(identity, &held.key, owner, released.held_for),
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. }) => {
            app.insights.late_release(identity, &held.key, owner);
        }
        Err(_) => {}
    }
    let (released, rest) =
        released.map_err(|error| failure(app, "release", &error, held.soft_fail))?;
    let step = rest.map(|step| step.to_string());
    let min_hold_lost = released.min_hold_lost.then_some(true);
    let body =
        ReleaseResponse { released: true, min_hold_lost, step, ..ReleaseResponse::default() };
    Ok(Answer::json(StatusCode::OK, &body))
}

/// `POST /lock/status`
pub(crate) async fn status(app: &App, caller: &Caller, request: StatusRequest) -> Handled {
    let status = locks::status(app, caller, &request.check()?).await;
    let status = status.map_err(|error| failure(app, "status", &error, false))?;
    Ok(Answer::json(StatusCode::OK, &StatusResponse::from(status)))
}

/// `POST /api-key`. The licence key in the body authenticates the request.
pub(crate) async fn create_api_key(app: &App, request: CreateKeyRequest) -> Handled {
    let api_key = app.authenticator.create_key(request.check()?).await?;
    Ok(Answer::json(StatusCode::OK, &ApiKeyResponse { api_key }))
}

/// `DELETE /api-key`. Deleting a key again succeeds, so clients can retry if the response was lost.
pub(crate) async fn delete_api_key(app: &App, request: DeleteKeyRequest) -> Handled {
    let (licence, api_key) = request.check()?;
    app.authenticator.delete_key(licence, api_key).await?;
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// `GET /usage`. It includes the attempts of all proxies, since the counts are read from the nodes.
pub(crate) async fn usage(app: &App, caller: &Caller) -> Handled {
    let attempts = app.authenticator.usage(caller).await?;
    let licence = caller.licence.as_ref();
    let allowance = licence.and_then(|licence| licence.allowance);
    let left = |allowance: u64| allowance.saturating_sub(attempts.unwrap_or(0));
    let body = UsageResponse {
        identity: caller.identity.as_str(),
        period: licence.map(|licence| licence.period_name()),
        remaining: allowance.map(left),
        attempts,
        allowance,
    };
    Ok(Answer::json(StatusCode::OK, &body))
}

/// Converts the error of a lock operation. `softFail` applies to errors of the lock, not to errors of the
/// request or the proxy. Messages of the nodes are only logged, since they contain addresses.
pub(crate) fn failure(
    app: &App,
    operation: &'static str,
    error: &Error,
    soft_fail: bool,
) -> Problem {
    let (code, message) = match error {
        Error::Contended { .. } => (Code::Contended, "the lock is held by others"),
        Error::QueueFull { .. } => (Code::QueueFull, "too many requests wait for the lock"),
        Error::HeldByAnother { .. } => (Code::HeldByAnother, "the lock is held under another uuid"),
        Error::NotHeld { .. } | Error::Lost => (
            Code::NotHeld,
            "the lock does not exist: it was never acquired, has expired, or was released",
        ),
        Error::Revoked { .. } => {
            (Code::Revoked, "the lock was revoked: end the work, and then release it")
        }
        Error::StepOutdated { step } => {
            let message = "the lock was extended or acquired again after this step: repeat the request with \
                           the step of this response, unless the uuid was used for another acquisition";
            let step = Some(step.to_string().into());
            return Problem { step, soft_fail, ..Problem::new(Code::StepOutdated, message) };
        }
        Error::NotALock { .. } => {
            (Code::NotALock, "the key on the nodes holds something other than a lock")
        }
        Error::Unavailable { report, .. } => {
            telemetry::log_outage(operation, report);
            app.insights.trouble(TroubleKind::Unavailable, "nodes", "a request found no quorum");
            let problem = match operation {
                "extend" | "release" => outage::problem_of_holder(report),
                _ => outage::problem(report),
            };
            return Problem { soft_fail, ..problem };
        }
        // For example, the maximum lease was not known before the first node responded.
        Error::Config(
            ConfigError::OutOfBounds { .. }
            | ConfigError::BadCursor { .. }
            | ConfigError::ForeignLock,
        ) => {
            return Problem::invalid(error.to_string());
        }
        other => {
            tracing::error!(operation, error = %other, "a lock operation failed unexpectedly");
            return Problem::new(Code::Internal, "the proxy failed");
        }
    };
    let free_in = match error {
        Error::Contended { retry_after, .. } | Error::HeldByAnother { retry_after, .. } => {
            retry_after.map(millis_up)
        }
        _ => None,
    };
    Problem { free_in, soft_fail, ..Problem::new(code, message) }
}

/// `POST /lock/acquire`
///
/// If the client disconnects, this future is dropped. The library then releases the lock if it was acquired.
/// When the proxy shuts down, the wait ends in the same way, and the client gets a response.
pub(crate) async fn acquire(
    app: &App,
    caller: &Caller,
    request: Box<AcquireRequest>,
    attempts: &AttemptCounter,
) -> Handled {
    let (mut config, options) = check_acquire(app, caller, request)?;
    if config.is_reader {
        config.permits = Some(app.redlock.max_permits());
    }
    // Each further key counts like another request.
    let more = config.also.len();
    let _keys = (app.identity_limits.more_keys(caller, more)?, app.more_keys(more)?);
    let message = "this proxy is shutting down: send the request again";
    let soft_fail = config.soft_fail;
    let draining = || Problem { soft_fail, ..Problem::new(Code::Draining, message) };
    if app.draining.is_cancelled() {
        return Err(draining());
    }
    limited::reserve(app, caller, &config)?;
    // The attempts are counted until this is dropped, also if the client disconnects.
    let _metered = app.authenticator.meter(caller, attempts).await?;
    let namespaces = app.authenticator.namespaces_to_acquire(caller).await?;
    let options = options.count_attempts(attempts.clone());
    let (who, key) = (caller.identity.as_str(), &config.key);
    let mut pending =
        app.insights.begin_acquire(who, key, &config.uuid, config.setting(), attempts);
    let acquiring = locks::acquire(app, caller, &namespaces, &config, options);
    let acquired = tokio::select! {
        biased;
        acquired = acquiring => acquired,
        () = app.draining.cancelled() => return Ok(failed(config, attempts.made(), &draining(), None)),
    };
    limited::acquired(app, caller, &config, acquired.is_ok());
    if let Some(pending) = &mut pending {
        pending.outcome = match &acquired {
            Ok(_) => Outcome::Acquired,
            Err(Error::Contended { .. } | Error::QueueFull { .. } | Error::Revoked { .. }) => {
                Outcome::Contended
            }
            Err(Error::Unavailable { .. }) => Outcome::Unavailable,
            Err(_) => Outcome::Cancelled,
        };
    }
    match acquired {
        Ok((grant, step, receipt)) => {
            let valid_from = SystemClock.now();
            let prefix = || grant.resource().as_str().len() - key.len();
            let prefix = (!config.also.is_empty()).then(prefix);
            let mut body = AcquireResponse::granted(&app.redlock, &grant, prefix);
            // A proxy that has started in an outage may have learnt the default during this request.
            body.renewal_lease = config.is_renewed.then(|| millis(renewal_lease(app, caller)));
            (body.config, body.step, body.receipt) =
                (Some(config), Some(step.to_string()), receipt);
            let mut answer = Answer::json(StatusCode::OK, &body);
            answer.valid_from = Some(valid_from);
            Ok(answer)
        }
        Err(error) => refused(app, config, &error),
    }
}

/// Takes the request in a box, so that its memory is free during the wait.
#[allow(clippy::boxed_local, reason = "the box is freed here")]
fn check_acquire(
    app: &App,
    caller: &Caller,
    request: Box<AcquireRequest>,
) -> Result<(Config, AcquireOptions), Problem> {
    let max_wait = caller.max_wait(app.limits.max_wait);
    request.check(max_wait, caller.max_lease(app.max_lease()), renewal_lease(app, caller))
}

/// The default lease of a lock that this caller renews.
fn renewal_lease(app: &App, caller: &Caller) -> Duration {
    app.redlock.default_lease().min(caller.max_lease(app.max_lease()))
}

fn refused(app: &App, config: Config, error: &Error) -> Handled {
    // A downgrade may have changed the lock before, which status 429 would deny.
    if error.is_overloaded() && !config.is_downgrade {
        let message = "overloaded: this proxy has more acquires than it can send to the nodes within their wait";
        telemetry::log_overload(message);
        let problem =
            Problem { soft_fail: config.soft_fail, ..Problem::new(Code::TooManyRequests, message) };
        return Ok(Answer {
            is_overload: true,
            ..failed(config, error.attempts(), &problem, None)
        });
    }
    let problem = failure(app, "acquire", error, config.soft_fail);
    if matches!(problem.code, Code::InvalidRequest | Code::Internal) {
        return Err(problem);
    }
    let position = match error {
        // Without a position, only the holder is before this request.
        Error::Contended { report, .. } if config.fifo => Some(report.position().unwrap_or(0)),
        _ => None,
    };
    Ok(failed(config, error.attempts(), &problem, position))
}

fn failed(config: Config, attempts: u32, problem: &Problem, position: Option<u32>) -> Answer {
    let body = AcquireResponse {
        // The first attempt may have been dropped before it was counted.
        lock_acquisition_attempts: Some(attempts.max(1)),
        place: config.place.as_ref().filter(|_| config.fifo).and_then(QueuePlace::text),
        precedence: config.place.as_ref().filter(|_| !config.fifo).and_then(QueuePlace::text),
        config: Some(config),
        code: Some(problem.code),
        message: Some(problem.message.clone()),
        retry_after: problem.free_in,
        step: problem.step.as_deref().map(str::to_owned),
        position,
        ..AcquireResponse::default()
    };
    problem.with_body(&body)
}
