//! `POST /lock/force-release`: frees a key at once, whatever is on it.
//!
//! Invariant: the log records each release by force before it is sent, without key and uuid.

use everlock::Error;
use everlock::operator::{Acquisition, Occupants};
use everlock_http_api::{Code, Leftover, ListedHolder, MAX_KEY_BYTES, check_length};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::common::locks::identities;
use super::common::{audit, failure, fingerprint};
use crate::app::App;
use crate::audit::Event;
use crate::identity::{Caller, Identity};
use crate::insights::TroubleKind;
use crate::problem::{Answer, Handled, Problem};

/// The messages of a release by force that changes nothing.
pub(crate) const IS_FREE: &str = "no node that answers has this key, so nothing was released";
pub(crate) const HAS_CHANGED: &str =
    "another owner has acquired the lock meanwhile, so nothing was released: look at it again";

/// A request to release a lock by force.
#[derive(Deserialize, ToSchema)]
// A misspelt `dryRun` must not release the lock.
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(example = json!({ "key": "orders:42", "dryRun": true }))]
pub(crate) struct ForceReleaseRequest {
    /// The resource that the lock is for: any text of 1 to 512 bytes of UTF-8.
    #[schema(min_length = 1, max_length = 512)]
    pub(crate) key: String,
    /// Only show what would be released.
    #[schema(default = false)]
    pub(crate) dry_run: Option<bool>,
    /// `latest` in the response to a dry run. If an owner has acquired the lock since, nothing is released.
    #[schema(pattern = "^[0-9]{16}$")]
    latest: Option<String>,
    /// The admin token, if the proxy has one.
    pub(crate) admin_token: Option<String>,
}

impl ForceReleaseRequest {
    /// Checks the request against the bounds of its fields. Returns the latest acquisition.
    pub(crate) fn check(&self) -> Result<Option<Acquisition>, Problem> {
        check_length("key", &self.key, MAX_KEY_BYTES)?;
        let invalid = |_| Problem::invalid("latest is not valid: it takes the latest of a dry run");
        self.latest.as_deref().map(|text| text.parse().map_err(invalid)).transpose()
    }
}

pub(crate) async fn handle(app: &App, caller: &Caller, request: ForceReleaseRequest) -> Handled {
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
            audit::ending(app, Event::ForceReleased, (identity, key), &occupants.holders);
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

/// What a release by force has ended, or would end.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ForceReleaseResponse {
    /// False after a dry run.
    pub(crate) released: bool,
    /// How it was held, as in a list. It is `leftover` without holders.
    pub(crate) kind: String,
    /// The owners that may hold the lock. One that is alive works on until its next extension fails.
    pub(crate) holders: Vec<ListedHolder>,
    pub(crate) leftovers: Vec<Leftover>,
    /// The latest of their acquisitions.
    pub(crate) latest: String,
    /// The number of nodes that did not answer. They may keep the lock: repeat the request when they are back.
    pub(crate) silent_nodes: usize,
}

impl ForceReleaseResponse {
    pub(crate) fn of(occupants: Occupants, released: bool) -> Self {
        Self {
            released,
            kind: occupants.kind.to_string(),
            holders: occupants.holders.into_iter().map(Into::into).collect(),
            leftovers: occupants.leftovers.into_iter().map(Into::into).collect(),
            latest: occupants.latest.to_string(),
            silent_nodes: occupants.silent.len(),
        }
    }
}
