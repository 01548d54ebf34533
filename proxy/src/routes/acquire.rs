//! `POST /lock/acquire`: waits for a lock, and acquires it.

mod storage;

use std::time::Duration;

use everlock::Error;
use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock::internal::{AcquireState, AskAgain, AttemptCounter, Spec, Tentative};
use everlock_http_api::{AcquireConfig, AcquireRequest, AcquireResponse, Code, millis, receipt};
use futures_util::future::{Either, FutureExt as _, TryFutureExt as _};
use hyper::StatusCode;

use super::common::names::{NamedGrant, Names};
use super::common::{audit, failure, linked};
use crate::app::App;
use crate::identity::{Caller, Namespaces};
use crate::insights::Outcome;
use crate::insights::advisor::Setting;
use crate::problem::{Answer, Handled, Problem};
use crate::telemetry;

/// If the client disconnects, this future is dropped. The library then releases the lock if it was acquired.
/// When the proxy shuts down, the wait ends in the same way, and the client gets a response.
///
/// It returns an error only for a request that the insights have not recorded.
pub(crate) async fn handle(
    app: &App,
    caller: &Caller,
    request: Box<AcquireRequest>,
    attempts: &AttemptCounter,
) -> Handled {
    let (config, spec) = check_acquire(app, caller, request)?;
    // Each further key counts like another request.
    let more = config.also.len();
    let _keys = (app.identity_limits.more_keys(caller, more)?, app.more_keys(more)?);
    let message = "this proxy is shutting down: send the request again";
    let soft_fail = config.soft_fail;
    let draining = || Problem { soft_fail, ..Problem::new(Code::Draining, message) };
    if app.draining.is_cancelled() {
        return Err(draining());
    }
    storage::reserve(app, caller, &config)?;
    // The attempts are counted until this is dropped, also if the client disconnects.
    let _metered = app.authenticator.meter(caller, attempts).await?;
    let namespaces = app.authenticator.namespaces_to_acquire(caller).await?;
    let state = AcquireState::new(attempts.clone(), config.place.clone());
    let (who, key) = (caller.identity.as_str(), &config.key);
    let mut pending =
        app.insights.begin_acquire(who, key, &config.uuid, setting(&config), attempts);
    let acquiring = acquire_names(app, caller, &namespaces, &config, spec, state);
    let acquired = tokio::select! {
        biased;
        acquired = acquiring => acquired,
        () = app.draining.cancelled() => return Ok(failed(config, attempts.made(), &draining())),
    };
    audit::acquire(app, &caller.identity, &config, acquired.as_ref().map(|(grant, ..)| grant));
    storage::acquired(app, caller, &config, acquired.is_ok());
    if let Some(pending) = &mut pending {
        pending.outcome = match &acquired {
            Ok(_) => Outcome::Acquired,
            Err(Error::Contended { .. } | Error::QueueFull { .. } | Error::Revoked { .. }) => {
                Outcome::Contended
            }
            Err(error) if is_overload(&config, error) => Outcome::Overloaded,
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
        Err(mut error) if config.job.is_some() => {
            let identity = match &namespaces {
                Namespaces::One => &caller.identity,
                Namespaces::Two { customer, .. } => customer,
            };
            let name = app.resource(identity, key);
            let next = Box::pin(config.ask_again(&app.redlock, &name, &mut error)).await;
            Ok(refused(app, config, &error, next))
        }
        Err(error) => Ok(refused(app, config, &error, None)),
    }
}

/// Takes the request in a box, so that its memory is free during the wait.
#[allow(clippy::boxed_local, reason = "the box is freed here")]
fn check_acquire(
    app: &App,
    caller: &Caller,
    request: Box<AcquireRequest>,
) -> Result<(AcquireConfig, Spec), Problem> {
    let max_wait = caller.max_wait(app.limits.max_wait);
    Ok(request.check(max_wait, caller.max_lease(app.max_lease()), renewal_lease(app, caller))?)
}

/// The options for the advisor.
fn setting(config: &AcquireConfig) -> Setting {
    Setting {
        lease_ms: config.lease,
        delay_ms: config.retry_delay,
        jitter_ms: config.retry_jitter,
        retries: config.most_retries(),
        fifo: config.fifo,
    }
}

/// The default lease of a lock that this caller renews.
fn renewal_lease(app: &App, caller: &Caller) -> Duration {
    app.redlock.default_lease().min(caller.max_lease(app.max_lease()))
}

/// Acquires a lock. If it has two names, the grant is that of the customer's name, and the rest that of both.
fn acquire_names<'a>(
    app: &'a App,
    caller: &'a Caller,
    namespaces: &'a Namespaces,
    config: &'a AcquireConfig,
    spec: Spec,
    state: AcquireState,
) -> impl Future<Output = Result<NamedGrant, Error>> {
    let own = Names { app, identity: &caller.identity, key: &config.key, also: &config.also };
    // The boxes keep the future of other clients small.
    let take = |locks: Tentative| {
        let grant = locks.take();
        let (step, receipt) = (grant.step(), receipt(&app.redlock, || grant.receipt()));
        (grant, step, receipt)
    };
    match namespaces {
        Namespaces::One if config.job.is_none() => {
            Either::Left(own.acquire(spec, state, config.step.as_ref()).map_ok(take))
        }
        Namespaces::One => Either::Right(
            async move {
                let lock = own.acquire(spec, state, None).await?;
                config.begin_run(&app.redlock, &lock).await.map(|()| take(lock))
            }
            .boxed(),
        ),
        Namespaces::Two { customer, user } => Either::Right(
            linked::acquire(own.under(customer), own.under(user), spec, state, config).boxed(),
        ),
    }
}

/// A downgrade may have changed the lock before, which status 429 would deny.
fn is_overload(config: &AcquireConfig, error: &Error) -> bool {
    error.is_overloaded() && !config.is_downgrade
}

fn refused(app: &App, config: AcquireConfig, error: &Error, next: Option<AskAgain>) -> Answer {
    if is_overload(&config, error) {
        let message = "overloaded: this proxy has more acquires than it can send to the nodes within their wait";
        telemetry::log_overload(message);
        let problem =
            Problem { soft_fail: config.soft_fail, ..Problem::new(Code::TooManyRequests, message) };
        return Answer { is_overload: true, ..failed(config, error.attempts(), &problem) };
    }
    let problem = failure(app, "acquire", error, config.soft_fail);
    if matches!(problem.code, Code::InvalidRequest | Code::Internal) {
        return problem.answer(Some("acquired"));
    }
    let (attempts, message) = (error.attempts(), problem.message.clone());
    let body = AcquireResponse::refused(config, attempts, problem.code, message, Some(error));
    problem.with_body(&body.with_next(next))
}

fn failed(config: AcquireConfig, attempts: u32, problem: &Problem) -> Answer {
    let message = problem.message.clone();
    problem.with_body(&AcquireResponse::refused(config, attempts, problem.code, message, None))
}
