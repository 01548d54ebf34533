//! The handler that releases a lock by force.
//!
//! Invariant: the log records each release by force before it is sent, without key and uuid.

use everlock::Error;
use everlock::operator::{Acquisition, Occupants};
use hyper::StatusCode;

use super::failure;
use super::listing::{fingerprint, identities};
use crate::api::{ForceReleaseRequest, ForceReleaseResponse};
use crate::app::App;
use crate::identity::{Caller, Identity};
use crate::insights::TroubleKind;
use crate::problem::{Answer, Code, Handled, Problem};

/// The messages of a release by force that changes nothing.
pub(crate) const IS_FREE: &str = "no node that answers has this key, so nothing was released";
pub(crate) const HAS_CHANGED: &str =
    "another owner has acquired the lock meanwhile, so nothing was released: look at it again";

/// `POST /lock/force-release`
pub(crate) async fn release(app: &App, caller: &Caller, request: ForceReleaseRequest) -> Handled {
    app.authenticator.forcing.check(request.admin_token.as_deref())?;
    let (latest, is_real) = (request.check()?, request.dry_run != Some(true));
    let (identity, second) = identities(app, caller).await;
    let mut found: Option<Occupants> = None;
    // Waiters take the first name before the second one. So none gets the lock until both are free.
    for identity in second.iter().chain([&identity]) {
        let occupants = if is_real {
            release_key(app, identity, &request.key, latest, "the API").await
        } else {
            app.redlock.occupants(app.resource(identity, &request.key)).await
        };
        found = match (occupants, found) {
            (Ok(mut occupants), Some(other)) => {
                occupants.latest =
                    std::cmp::max_by_key(occupants.latest, other.latest, ToString::to_string);
                Some(occupants)
            }
            (Ok(occupants), None) => Some(occupants),
            (Err(Error::NotHeld { .. }), found) => found,
            (Err(error), _) => return Err(refusal(app, &error)),
        };
    }
    let occupants = found.ok_or_else(|| Problem::new(Code::NotHeld, IS_FREE))?;
    Ok(Answer::json(StatusCode::OK, &ForceReleaseResponse::of(occupants, is_real)))
}

/// Releases a lock by force, and logs that. `origin` is for the log.
pub(crate) async fn release_key(
    app: &App,
    identity: &Identity,
    key: &str,
    latest: Option<Acquisition>,
    origin: &str,
) -> Result<Occupants, Error> {
    // The key may contain the name of a customer.
    let key_sha256 = fingerprint(key);
    let log = |what: &str, acquisition: Option<Acquisition>| {
        let (identity, acquisition) = (identity.as_str(), acquisition.map(tracing::field::display));
        tracing::warn!(identity, key_sha256, acquisition, "a lock {what}, through {origin}");
    };
    // The release may take effect if the client disconnects, but this function does not continue.
    log("is being ended by force", latest);
    let released = app.redlock.force_release(app.resource(identity, key), latest).await;
    match &released {
        Ok(occupants) => {
            log("was ended by force", occupants.holders.first().and_then(|it| it.acquisition));
            let what = format!("was released by force through {origin}");
            app.insights.trouble(
                TroubleKind::Forced,
                &format!("{} {key}", identity.as_str()),
                &what,
            );
        }
        Err(Error::Unavailable { .. }) => log("may have been ended by force", latest),
        Err(_) => log("was not ended by force", latest),
    }
    released
}

pub(crate) fn refusal(app: &App, error: &Error) -> Problem {
    match error {
        Error::NotHeld { .. } => Problem::new(Code::NotHeld, IS_FREE),
        Error::HeldByAnother { .. } => Problem::new(Code::HeldByAnother, HAS_CHANGED),
        error => failure(app, "force-release", error, false),
    }
}
