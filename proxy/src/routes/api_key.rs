//! `POST /api-key` and `DELETE /api-key`: the holder of a licence creates and deletes API keys.

use everlock_http_api::check_length;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::app::App;
use crate::identity::{MAX_API_KEY_CHARS, MAX_LICENCE_KEY_BYTES};
use crate::problem::{Answer, Handled, Problem};

/// A request to create an API key.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({ "licenceKey": "your-licence-key" }))]
pub(crate) struct CreateKeyRequest {
    /// The licence's key. Either it or licenseKey is required. If both are given, they must be equal.
    #[schema(min_length = 1, max_length = 512)]
    licence_key: Option<String>,
    /// The other spelling of licenceKey.
    #[schema(min_length = 1, max_length = 512)]
    license_key: Option<String>,
}

impl CreateKeyRequest {
    /// The licence to create the key for.
    pub(crate) fn check(&self) -> Result<&str, Problem> {
        licence(self.licence_key.as_deref(), self.license_key.as_deref())
    }
}

/// A request to delete an API key.
#[derive(Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(example = json!({ "licenceKey": "your-licence-key", "apiKey": "everlock_…" }))]
#[allow(clippy::struct_field_names, reason = "these are the names in JSON")]
pub(crate) struct DeleteKeyRequest {
    /// The licence's key. Either it or licenseKey is required. If both are given, they must be equal.
    #[schema(min_length = 1, max_length = 512)]
    licence_key: Option<String>,
    /// The other spelling of licenceKey.
    #[schema(min_length = 1, max_length = 512)]
    license_key: Option<String>,
    /// The API key to delete.
    #[schema(min_length = 1, max_length = 512)]
    api_key: String,
}

impl DeleteKeyRequest {
    /// The licence, and the API key to delete.
    pub(crate) fn check(&self) -> Result<(&str, &str), Problem> {
        let licence = licence(self.licence_key.as_deref(), self.license_key.as_deref())?;
        check_length("apiKey", &self.api_key, MAX_API_KEY_CHARS)?;
        Ok((licence, &self.api_key))
    }
}

/// The licence key, under either spelling. Returns an error if both are given and differ.
fn licence<'a>(british: Option<&'a str>, american: Option<&'a str>) -> Result<&'a str, Problem> {
    if british.zip(american).is_some_and(|(one, other)| one != other) {
        let message = "licenceKey and licenseKey differ: give one of them";
        return Err(Problem::invalid(message));
    }
    let key = british.or(american).ok_or_else(|| {
        Problem::invalid("licenceKey is missing: it takes a string of 1 to 512 bytes")
    })?;
    check_length("licenceKey", key, MAX_LICENCE_KEY_BYTES)?;
    Ok(key.trim())
}

/// `POST /api-key`. The licence key in the body authenticates the request.
pub(crate) async fn create(app: &App, request: CreateKeyRequest) -> Handled {
    let api_key = app.authenticator.create_key(request.check()?).await?;
    Ok(Answer::json(StatusCode::OK, &ApiKeyResponse { api_key }))
}

/// `DELETE /api-key`. Deleting a key again succeeds, so clients can retry if the response was lost.
pub(crate) async fn delete(app: &App, request: DeleteKeyRequest) -> Handled {
    let (licence, api_key) = request.check()?;
    app.authenticator.delete_key(licence, api_key).await?;
    Ok(Answer::empty(StatusCode::NO_CONTENT))
}

/// A new API key.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ApiKeyResponse {
    /// The API key. It can't be shown again.
    pub(crate) api_key: String,
}
