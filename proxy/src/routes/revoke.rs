//! `POST /lock/revoke`: keeps the holder of a lock from extending it.
//!
//! Invariant: the log records each revocation before it is sent, without key and uuid.

use everlock::Error;
use everlock::internal::prelude::*;
use everlock::operator::{Acquisition, Revocation};
use everlock_http_api::{Code, HAS_ENDED, NOT_HELD, RevokeRequest, RevokeResponse};
use hyper::StatusCode;

use super::common::locks::identities;
use super::common::{audit, failure, fingerprint};
use crate::app::App;
use crate::audit::Event;
use crate::identity::{Caller, Identity};
use crate::insights::TroubleKind;
use crate::problem::{Answer, Handled, Problem};

pub(crate) async fn handle(app: &App, caller: &Caller, request: RevokeRequest) -> Handled {
    if !app.authenticator.allows_revoke {
        let message = "this proxy has --forbid-revoke: an operator can revoke the lock with \
                       `everlock revoke --node`, or in the console";
        return Err(Problem::new(Code::Forbidden, message));
    }
    let (key, acquisition) = request.check()?;
    let (identity, second) = identities(app, caller).await;
    revoke_key(app, (&identity, second.as_ref()), &key, acquisition, "the API").await
}

/// Revokes a lock, also under a second identity. `origin` is for the log.
pub(crate) async fn revoke_key(
    app: &App,
    (identity, second): (&Identity, Option<&Identity>),
    key: &str,
    acquisition: Option<Acquisition>,
    origin: &str,
) -> Handled {
    // The key may contain the name of a customer.
    let key_sha256 = fingerprint(key);
    let log = |what: &str, acquisition: Option<Acquisition>| {
        let (identity, acquisition) = (identity.as_str(), acquisition.map(tracing::field::display));
        tracing::warn!(identity, key_sha256, acquisition, "a lock {what}, through {origin}");
    };
    // The revocation may take effect if the client disconnects, but this function does not continue.
    log("is being revoked", acquisition);
    let (name, second) = (app.resource(identity, key), second.map(|it| app.resource(it, key)));
    let mut revoked = app.redlock.revoke_linked(&name, second.as_ref(), acquisition).await;
    if let (Err(Error::NotHeld { .. }), Some(second)) = (&revoked, &second) {
        // An earlier release may have granted the lock under this name only.
        revoked = app.redlock.revoke(second, acquisition).await;
    }
    let revocation: Revocation = revoked.map_err(|error| {
        let is_unknown = matches!(error, Error::Unavailable { .. });
        log(if is_unknown { "may have been revoked" } else { "was not revoked" }, acquisition);
        refusal(app, &error)
    })?;
    for holder in &revocation.holders {
        log("was revoked", holder.acquisition);
    }
    audit::ending(app, Event::Revoked, (identity, key), &revocation.holders);
    let about = format!("{} {key}", identity.as_str());
    app.insights.trouble(TroubleKind::Revoked, &about, &format!("was revoked through {origin}"));
    Ok(Answer::json(StatusCode::OK, &RevokeResponse::from(revocation)))
}

fn refusal(app: &App, error: &Error) -> Problem {
    match error {
        Error::NotHeld { .. } => Problem::new(Code::NotHeld, NOT_HELD),
        Error::HeldByAnother { .. } => Problem::new(Code::HeldByAnother, HAS_ENDED),
        error => failure(app, "revoke", error, false),
    }
}
