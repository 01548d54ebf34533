//! The responses of handlers, and the errors of the HTTP API with their codes.
//!
//! Invariants:
//! - The name of a code never changes, since clients depend on it. Messages are for people, and may change.
//! - No response may be stored by caches. A grant that a cache returned again would create two holders.

use std::borrow::Cow;

use everlock::clock::Moment;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use strum::{EnumMessage, IntoStaticStr, VariantArray};
use utoipa::openapi::RefOr;
use utoipa::openapi::extensions::Extensions;
use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
use utoipa::{PartialSchema, ToSchema};

/// The message of a request that fails because of a node's certificate. It has no address and no path.
pub(crate) const OF_UNKNOWN_AUTHORITY: &str = "Redis has a certificate of an authority that the proxy does not \
    know: an operator must add that authority to the file of the proxy's --node-ca or ssl_ca_certs, or without these to \
    its SSL_CERT_FILE or the authorities of its system";

/// The reason of an error. The comments are also in the documentation.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Deserialize,
    Serialize,
    EnumMessage,
    IntoStaticStr,
    VariantArray,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub(crate) enum Code {
    /// Another owner held the lock until the wait ended.
    Contended,
    /// The lock is held under another uuid.
    HeldByAnother,
    /// The lock does not exist: it was never acquired, has expired, or was released.
    NotHeld,
    /// An operator has revoked the lock. It is valid as before: end the work, and then release it.
    Revoked,
    /// The uuid has the lock with a later `step`, which the response has. Repeat the request with it, unless you have acquired the lock again.
    StepOutdated,
    /// Too many requests with `fifo` wait for the lock.
    QueueFull,
    /// The key on the nodes holds something other than a lock. Retries don't help.
    NotALock,
    /// No quorum of nodes can grant locks.
    Unavailable,
    /// The request is malformed, or a field is out of bounds. The message names the field and its bounds.
    InvalidRequest,
    /// The API key is missing, malformed, unknown or deleted.
    Unauthenticated,
    /// The licence is unknown, revoked or expired.
    LicenceInvalid,
    /// The deployment does not allow this request.
    Forbidden,
    /// There is no such path.
    NotFound,
    /// The licence has no such API key.
    ApiKeyNotFound,
    /// The path does not take this method. The header `Allow` lists those that it takes.
    MethodNotAllowed,
    /// The body did not arrive in time.
    RequestTimeout,
    /// The body is too large.
    BodyTooLarge,
    /// The content type is not `application/json`.
    UnsupportedMediaType,
    /// The request's headers are too large.
    HeadersTooLarge,
    /// A limit on requests, on waiting requests or on connections is reached.
    TooManyRequests,
    /// The licence's allowance of lock acquisition attempts is used up.
    AllowanceUsed,
    /// The proxy is shutting down. Another proxy can answer.
    Draining,
    /// API keys can't be checked or deleted at present.
    AuthUnavailable,
    /// The licence can't be checked at present.
    LicenceUnavailable,
    /// The proxy failed. Its log has the reason, under the request's id.
    Internal,
}

impl Code {
    /// The name in JSON.
    pub(crate) fn name(self) -> &'static str {
        self.into()
    }

    /// The meaning, for the documentation.
    pub(crate) fn about(self) -> &'static str {
        self.get_documentation().unwrap_or_default()
    }

    /// The HTTP status.
    pub(crate) const fn status(self) -> StatusCode {
        match self {
            Self::Contended
            | Self::HeldByAnother
            | Self::Revoked
            | Self::StepOutdated
            | Self::QueueFull
            | Self::NotALock => StatusCode::CONFLICT,
            Self::NotHeld | Self::NotFound | Self::ApiKeyNotFound => StatusCode::NOT_FOUND,
            Self::Unavailable
            | Self::Draining
            | Self::AuthUnavailable
            | Self::LicenceUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Self::InvalidRequest => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::LicenceInvalid | Self::Forbidden => StatusCode::FORBIDDEN,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::HeadersTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
            Self::TooManyRequests | Self::AllowanceUsed => StatusCode::TOO_MANY_REQUESTS,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        }
    }

    /// The seconds after which a retry may succeed, if there is such a time.
    pub(crate) const fn retry_after(self) -> Option<u64> {
        match self {
            // Nodes that recover are used within a second.
            Self::Unavailable | Self::AuthUnavailable | Self::Draining | Self::TooManyRequests => {
                Some(1)
            }
            Self::LicenceUnavailable => Some(5),
            _ => None,
        }
    }

    /// Whether the connection can't be used again, since part of the request may be unread, or the proxy is
    /// shutting down.
    const fn closes_connection(self) -> bool {
        matches!(
            self,
            Self::RequestTimeout | Self::BodyTooLarge | Self::HeadersTooLarge | Self::Draining
        )
    }
}

impl ToSchema for Code {
    fn name() -> Cow<'static, str> {
        "ErrorCode".into()
    }
}

impl PartialSchema for Code {
    /// A plain string, so that generated clients accept codes that are added later.
    fn schema() -> RefOr<Schema> {
        let about = "The reason, for programs. More codes may be added: treat one that you \
                     don't know by its HTTP status.";
        let schema =
            ObjectBuilder::new().schema_type(Type::String).description(Some(about)).extensions(
                Some(Extensions::from_iter([("x-extensible-enum", json!(Self::VARIANTS))])),
            );
        RefOr::T(schema.into())
    }
}

/// A request that was not served.
#[derive(Clone, Debug, ToSchema)]
pub(crate) struct Problem {
    pub(crate) code: Code,
    /// The reason, for people. The text may change.
    #[schema(value_type = String)]
    pub(crate) message: Cow<'static, str>,
    /// Milliseconds until the lease of the lock's holder ends, if that is known.
    #[schema(ignore)]
    pub(crate) free_in: Option<u64>,
    /// The longest wait in milliseconds, if the request has asked for more.
    #[schema(ignore)]
    pub(crate) max_wait: Option<u64>,
    /// The present step of the lock, if the request has named an earlier one.
    #[schema(ignore)]
    pub(crate) step: Option<Box<str>>,
    /// An additional header, or another value of `Retry-After` than that of the code.
    #[schema(ignore)]
    pub(crate) header: Option<Box<(HeaderName, HeaderValue)>>,
    /// Whether the response has status 200, as requested with `softFail`.
    #[schema(ignore)]
    pub(crate) soft_fail: bool,
}

impl Problem {
    pub(crate) fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            code,
            message: message.into(),
            free_in: None,
            max_wait: None,
            step: None,
            header: None,
            soft_fail: false,
        }
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidRequest, message)
    }

    pub(crate) fn no_such_path() -> Self {
        Self::new(Code::NotFound, "there is no such path")
    }

    /// The error for a method that is not in `allow`.
    pub(crate) fn method_not_allowed(path: &str, allow: &str) -> Self {
        let value = HeaderValue::from_str(allow).expect("methods are visible ASCII");
        Self {
            header: Some(Box::new((header::ALLOW, value))),
            ..Self::new(Code::MethodNotAllowed, format!("{path} takes {allow}"))
        }
    }

    /// The response. For a lock operation, the body also has the field `acquired`, `extended` or `released`,
    /// which is `false`.
    pub(crate) fn answer(&self, outcome_field: Option<&str>) -> Answer {
        let mut body = json!({ "code": self.code, "message": self.message });
        if let Some(field) = outcome_field {
            body[field] = false.into();
        }
        if let Some(millis) = self.free_in {
            body["retryAfter"] = millis.into();
        }
        if let Some(millis) = self.max_wait {
            body["maxWait"] = millis.into();
        }
        if let Some(step) = &self.step {
            body["step"] = (**step).into();
        }
        self.with_body(&body)
    }

    /// The response with another body.
    pub(crate) fn with_body(&self, body: &impl Serialize) -> Answer {
        let mut answer = Answer::json(self.code.status(), body);
        answer.close = self.code.closes_connection();
        if let Some(seconds) = self.code.retry_after() {
            answer.headers.insert(header::RETRY_AFTER, seconds.into());
        }
        if self.code == Code::Unauthenticated {
            let bearer = HeaderValue::from_static("Bearer");
            answer.headers.insert(header::WWW_AUTHENTICATE, bearer);
        }
        if let Some((name, value)) = self.header.as_deref().cloned() {
            answer.headers.insert(name, value);
        }
        if self.soft_fail {
            answer.status = StatusCode::OK;
        }
        answer
    }
}

/// The result of a handler.
pub(crate) type Handled = Result<Answer, Problem>;

/// The response of a handler.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
    /// Whether to close the connection after the response.
    pub(crate) close: bool,
    /// Whether it refuses an acquire since too many are in progress.
    pub(crate) is_overload: bool,
    /// The moment from which the validity in the body counts, or an earlier one.
    pub(crate) valid_from: Option<Moment>,
}

impl Answer {
    /// A response with this body.
    pub(crate) fn json(status: StatusCode, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).expect("these types can be written as JSON");
        Self::typed(status, "application/json", body)
    }

    /// A response with a body of this content type.
    pub(crate) fn typed(status: StatusCode, kind: &'static str, body: impl Into<Bytes>) -> Self {
        let mut answer = Self::empty(status);
        answer.body = body.into();
        let kind = HeaderValue::from_static(kind);
        answer.headers.insert(header::CONTENT_TYPE, kind);
        answer
    }

    /// A response without a body.
    pub(crate) fn empty(status: StatusCode) -> Self {
        Self {
            status,
            headers: HeaderMap::new(),
            body: Bytes::new(),
            close: false,
            is_overload: false,
            valid_from: None,
        }
    }

    /// The HTTP response, with `Cache-Control: no-store`.
    pub(crate) fn into_response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(self.body));
        *response.status_mut() = self.status;
        *response.headers_mut() = self.headers;
        let no_store = HeaderValue::from_static("no-store");
        response.headers_mut().insert(header::CACHE_CONTROL, no_store);
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_has_every_code_in_the_order_of_the_table() {
        let documented = include_str!("../../docs/reference/http-api.md").lines();
        let documented: Vec<_> = documented
            .skip_while(|line| *line != "| code | status | meaning |")
            .skip(2)
            .take_while(|line| line.starts_with('|'))
            .collect();
        let row = |code: &Code| {
            let status = code.status().as_u16();
            format!("| `{}` | {status} | {} |", code.name(), code.about())
        };
        assert_eq!(documented, Code::VARIANTS.iter().map(row).collect::<Vec<_>>());
    }
}
