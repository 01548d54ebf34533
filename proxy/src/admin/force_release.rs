//! `POST /console/force-release`: releases a lock under its holder's own uuid, or frees its name.
//!
//! The holder does not notice until its next extension fails. Until then, only storage that checks fencing
//! tokens is safe from it.
//!
//! Invariant: only the holder that the operator has inspected is released. The log records each attempt before
//! it is sent, without key and uuid.

use everlock::internal::prelude::*;
use everlock::{Error, FencingToken, LockRef, OwnerId};
use everlock_http_api::{Code, check_acquisition, millis};
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::inspect::{Inspection, NamedLock, TOKEN_STEP};
use crate::app::App;
use crate::audit::{Entry, Event};
use crate::identity::Identity;
use crate::insights::TroubleKind;
use crate::problem::{Answer, Handled, Problem};
use crate::routes::common::fingerprint;
use crate::routes::force_release;

#[derive(Deserialize)]
pub(super) struct ConsoleReleaseRequest {
    #[serde(flatten)]
    subject: NamedLock,
    /// The key again.
    confirm: Option<String>,
    /// These two are from the response of `/console/inspect`.
    holder: Option<String>,
    token: Option<u64>,
    /// From the response of `/console/locks`, instead of these two.
    latest: Option<String>,
}

pub(super) async fn release(app: &App, request: ConsoleReleaseRequest) -> Handled {
    let (identity, resource) = request.subject.check(app)?;
    let key = &request.subject.key;
    if request.confirm.as_ref() != Some(key) {
        return Err(Problem::invalid("confirm must be the same as key: nothing was released"));
    }
    if let Some(latest) = &request.latest {
        return free(app, &identity, key, latest).await;
    }
    let inspection = Inspection::of(app, &resource).await?;
    let holder = inspection.holder().ok_or_else(changed)?;
    let (shown, token) = (fingerprint(holder.owner), holder.token);
    if (request.holder.as_ref(), request.token) != (Some(&shown), token) {
        return Err(changed());
    }
    let Ok(owner) = OwnerId::new(holder.owner) else {
        // No client has the owner of a placeholder or of a finished job.
        let latest = token.ok_or_else(changed)? + TOKEN_STEP - 1;
        return free(app, &identity, key, &format!("{latest:016}")).await;
    };
    let identity = identity.as_str();
    let lock = match token {
        Some(token) => LockRef::under(&resource, &owner, FencingToken::new(token)),
        None => LockRef::from((&resource, &owner)),
    };
    // The key may contain the name of a customer.
    let key_sha256 = fingerprint(key);
    let log = |what: &str| {
        tracing::warn!(
            identity,
            key_sha256,
            holder_sha256 = shown,
            token,
            "a lock {what}, from the console"
        );
    };
    // The release continues if the client disconnects, but this function does not.
    log("is being ended by force");
    let released = app.redlock.release(lock).await;
    log(if released.is_ok() { "was ended by force" } else { "could not be ended by force" });
    let released = released.map_err(|error| match error {
        Error::Unavailable { .. } => {
            let message = "no quorum of nodes responded: the lock may be held until its lease ends";
            Problem::new(Code::Unavailable, message)
        }
        _ => changed(),
    })?;
    if let Some(audit) = app.audit.get() {
        audit.write(&Entry {
            event: Event::ForceReleased,
            identity: Some(identity),
            key,
            // Other clients may use `#` in secrets.
            note: token.and(owner.note()),
            held_for: released.held_for.map(millis),
            ..Entry::default()
        });
    }
    let what = format!("was released by force from holder {shown}");
    app.insights.trouble(TroubleKind::Forced, &format!("{identity} {key}"), &what);
    app.insights.released(identity, key, holder.owner, None);
    Ok(released_answer())
}

/// Releases all that is on a name, unless an owner has acquired it after the `latest` acquisition.
async fn free(app: &App, identity: &Identity, key: &str, latest: &str) -> Handled {
    let latest = Some(check_acquisition(latest)?);
    let released = force_release::release_key(app, identity, key, latest, "the console").await;
    released.map_err(|error| force_release::refusal(app, &error))?;
    Ok(released_answer())
}

fn released_answer() -> Answer {
    let message = "The lock is released. Its holder may work on until its next extension fails.";
    Answer::json(StatusCode::OK, &json!({"released": true, "message": message}))
}

fn changed() -> Problem {
    let message = "no quorum of nodes has this holder and token, so nothing was released: \
                   inspect the lock again";
    Problem::new(Code::HeldByAnother, message)
}
