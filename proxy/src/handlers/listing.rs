//! The handlers that list and revoke locks.
//!
//! Invariant: the log records each revocation before it is sent, without key and uuid.

use everlock::Error;
use everlock::internal::prelude::*;
use everlock::operator::{Acquisition, Revocation};
use hyper::StatusCode;
use ring::digest::{SHA256, digest};

use super::failure;
use super::pause::of_failed_list;
use crate::api::{ListRequest, ListResponse, RevokeRequest, RevokeResponse};
use crate::app::App;
use crate::identity::{Caller, Identity, Namespaces};
use crate::insights::TroubleKind;
use crate::problem::{Answer, Code, Handled, Problem};

/// Enough to distinguish the holders of one lock.
const FINGERPRINT_BYTES: usize = 6;

/// Stands for a key or a uuid, where these must not appear.
pub(crate) fn fingerprint(text: &str) -> String {
    data_encoding::HEXLOWER.encode(&digest(&SHA256, text.as_bytes()).as_ref()[..FINGERPRINT_BYTES])
}

/// The identity under which all locks of the client have their waiters, and a second one if they have two names.
pub(super) async fn identities(app: &App, caller: &Caller) -> (Identity, Option<Identity>) {
    match app.authenticator.namespaces(caller).await {
        Namespaces::One => (caller.identity.clone(), None),
        Namespaces::Two { customer, user } => (customer, Some(user)),
    }
}

/// `POST /lock/list`
pub(crate) async fn list(app: &App, caller: &Caller, request: ListRequest) -> Handled {
    let with_leftovers = request.leftovers == Some(true);
    let (prefix, cursor) = request.check()?;
    let (identity, _) = identities(app, caller).await;
    let start = app.resource(&identity, &prefix);
    let page = if with_leftovers {
        app.redlock.list_with_leftovers(start.as_str(), cursor.as_deref()).await
    } else {
        app.redlock.list(start.as_str(), cursor.as_deref()).await
    };
    let page = match page {
        Ok(page) => page,
        Err(error) => {
            let mut problem = failure(app, "list", &error, false);
            if let Some(message) = Box::pin(of_failed_list(&app.redlock, &error)).await {
                problem.message = message.into();
            }
            return Err(problem);
        }
    };
    Ok(Answer::json(StatusCode::OK, &ListResponse::of(page, start.as_str().len() - prefix.len())))
}

/// `POST /lock/revoke`
pub(crate) async fn revoke(app: &App, caller: &Caller, request: RevokeRequest) -> Handled {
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

/// The messages of a revocation that finds nothing to revoke.
pub(crate) const NOT_HELD: &str = "no lock with this key is held, so nothing was revoked: a list shows the held ones, and \
     `everlock release KEY --force` deletes placeholders and leftovers";
pub(crate) const HAS_ENDED: &str = "this acquisition does not hold the lock, so nothing was revoked: a list shows the present holder";
