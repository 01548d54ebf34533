//! `POST /lock/release`: releases a lock under its owner's uuid.

use everlock::Error;
use everlock_http_api::{ReleaseRequest, ReleaseResponse};
use hyper::StatusCode;

use super::common::{audit, failure, limited};
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled};

pub(crate) async fn handle(app: &App, caller: &Caller, request: ReleaseRequest) -> Handled {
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
    audit::release(app, &caller.identity, &held, released.as_ref().map(|(it, _)| it.held_for));
    let (released, rest) =
        released.map_err(|error| failure(app, "release", &error, held.soft_fail))?;
    Ok(Answer::json(StatusCode::OK, &ReleaseResponse::of(released, rest)))
}
