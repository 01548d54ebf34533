//! The calls that name a lock by its key, and don't wait for it.

use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock::{Error, Resource};
use everlock_http_api::{
    Code, ExtendRequest, ExtendResponse, HAS_ENDED, ListRequest, ListResponse, NOT_HELD,
    ReleaseRequest, ReleaseResponse, RevokeRequest, RevokeResponse, StatusRequest, StatusResponse,
};

use super::client::max_lease;
use super::outcome::{Failure, Outcome, Success, parse, text};
use crate::Connection;

pub(super) fn resource(key: &str) -> Resource {
    Resource::new(key).expect("the API's keys are shorter than the longest name")
}

pub(super) async fn extend(connection: &Arc<Connection>, body: &str) -> Outcome {
    let request: ExtendRequest = parse(body)?;
    // `validFor` counts from the call, so the time to connect must not be added to it.
    let called = SystemClock.now();
    let redlock = connection.redlock(Duration::ZERO).await?.clone();
    let (held, lease) = request.check(max_lease(&redlock), called)?;
    let lock = held.lock(resource, held.step.as_ref());
    let extension = everlock_http_api::extend(&redlock, lock, held.receipt.as_ref(), lease).await?;
    Ok(Success::Timed(Box::new(move || {
        text(&ExtendResponse::of(&redlock, &extension, extension.step()))
    })))
}

pub(super) async fn release(connection: &Arc<Connection>, body: &str) -> Outcome {
    let held = parse::<ReleaseRequest>(body)?.check()?;
    let redlock = connection.redlock(Duration::ZERO).await?;
    let is_lost = held.end_run(redlock, || resource(&held.key)).await?;
    let (mut released, rest) =
        redlock.release_step(held.lock(resource, held.step.as_ref())).await?;
    released.min_hold_lost |= is_lost;
    if let Some(step) = rest {
        // A minority of the nodes has kept the lock with a later step. If this fails, that ends with its lease.
        let _ = redlock.release_step(held.lock(resource, Some(&step))).await;
    }
    Ok(Success::of(&ReleaseResponse::of(released, None)))
}

pub(super) async fn status(connection: &Arc<Connection>, body: &str) -> Outcome {
    let key = parse::<StatusRequest>(body)?.check()?;
    let status = connection.redlock(Duration::ZERO).await?.status(key).await?;
    Ok(Success::of(&StatusResponse::from(status)))
}

pub(super) async fn list(connection: &Arc<Connection>, body: &str) -> Outcome {
    let request: ListRequest = parse(body)?;
    let with_leftovers = request.leftovers == Some(true);
    let (prefix, cursor) = request.check()?;
    let redlock = connection.redlock(Duration::ZERO).await?;
    let page = if with_leftovers {
        redlock.list_with_leftovers(&prefix, cursor.as_deref()).await?
    } else {
        redlock.list(&prefix, cursor.as_deref()).await?
    };
    Ok(Success::of(&ListResponse::of(page, 0)))
}

pub(super) async fn revoke(connection: &Arc<Connection>, body: &str) -> Outcome {
    let (key, acquisition) = parse::<RevokeRequest>(body)?.check()?;
    match connection.redlock(Duration::ZERO).await?.revoke(key, acquisition).await {
        Err(Error::NotHeld { .. }) => Err(Failure::new(Code::NotHeld.name(), NOT_HELD)),
        Err(Error::HeldByAnother { .. }) => {
            Err(Failure::new(Code::HeldByAnother.name(), HAS_ENDED))
        }
        revoked => Ok(Success::of(&RevokeResponse::from(revoked?))),
    }
}
