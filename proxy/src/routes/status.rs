//! `POST /lock/status`: the state of one lock.

use everlock_http_api::{StatusRequest, StatusResponse};
use hyper::StatusCode;

use super::common::{failure, locks};
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled};

pub(crate) async fn handle(app: &App, caller: &Caller, request: StatusRequest) -> Handled {
    let status = locks::status(app, caller, &request.check()?).await;
    let status = status.map_err(|error| failure(app, "status", &error, false))?;
    Ok(Answer::json(StatusCode::OK, &StatusResponse::from(status)))
}
