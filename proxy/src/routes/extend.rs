//! `POST /lock/extend`: lets a held lock last longer.

use everlock::Error;
use everlock::clock::{Clock as _, SystemClock};
use everlock::internal::prelude::*;
use everlock_http_api::{ExtendRequest, ExtendResponse};
use hyper::StatusCode;

use super::common::{audit, failure, limited, locks, outage};
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled};

pub(crate) async fn handle(app: &App, caller: &Caller, request: ExtendRequest) -> Handled {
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
            audit::renewed(app, &caller.identity, &held);
            limited::extended(app, caller, &held, extension.remaining());
        }
        Err(Error::NotHeld { .. } | Error::HeldByAnother { .. } | Error::Lost) => {
            app.insights.late_extension(identity, &held.key, owner);
        }
        Err(_) => {}
    }
    let extended =
        extended.inspect_err(|it| audit::refused_renewal(app, &caller.identity, &held, it));
    let (extension, step) = extended.map_err(|error| match error {
        // The client may have renewed the lock by another request meanwhile.
        Error::Lost if !held.has_expired(arrived) => outage::late_extension(held.soft_fail),
        error => failure(app, "extend", &error, held.soft_fail),
    })?;
    let valid_from = SystemClock.now();
    let body = ExtendResponse::of(&app.redlock, &extension, &step);
    let mut answer = Answer::json(StatusCode::OK, &body);
    answer.valid_from = Some(valid_from);
    Ok(answer)
}
