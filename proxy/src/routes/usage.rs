//! `GET /usage`: the attempts to acquire of a licence, and its allowance.

use hyper::StatusCode;
use serde::Serialize;
use utoipa::ToSchema;

use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled};

/// The response includes the attempts of all proxies, since the counts are read from the nodes.
pub(crate) async fn handle(app: &App, caller: &Caller) -> Handled {
    let attempts = app.authenticator.usage(caller).await?;
    let licence = caller.licence.as_ref();
    let allowance = licence.and_then(|licence| licence.allowance);
    let left = |allowance: u64| allowance.saturating_sub(attempts.unwrap_or(0));
    let body = UsageResponse {
        identity: caller.identity.as_str(),
        period: licence.map(|licence| licence.period_name()),
        remaining: allowance.map(left),
        attempts,
        allowance,
    };
    Ok(Answer::json(StatusCode::OK, &body))
}

/// The usage of the API key's licence.
#[derive(Serialize, ToSchema)]
pub(crate) struct UsageResponse<'a> {
    pub(crate) identity: &'a str,
    /// The period of the allowance: a month in UTC, such as `2026-11`, or `total`. Null if usage is not counted.
    #[schema(required)]
    pub(crate) period: Option<String>,
    /// Lock acquisition attempts; null if usage is not counted.
    #[schema(required)]
    pub(crate) attempts: Option<u64>,
    /// The allowance; null if there is none.
    #[schema(required)]
    pub(crate) allowance: Option<u64>,
    #[schema(required)]
    pub(crate) remaining: Option<u64>,
}
