//! The responses of handlers, and the errors of the HTTP API with the status of each code.
//!
//! Invariant: no response may be stored by caches. A grant that a cache returned again would create two holders.

use std::borrow::Cow;

use everlock::clock::Moment;
use everlock_http_api::{Code, Invalid};
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::{HeaderMap, Response, StatusCode};
use serde::Serialize;
use serde_json::json;
use utoipa::ToSchema;

/// The message of a request that fails because of a node's certificate. It has no address and no path.
pub(crate) const OF_UNKNOWN_AUTHORITY: &str = "Redis has a certificate of an authority that the proxy does not \
    know: an operator must add that authority to the file of the proxy's --node-ca or ssl_ca_certs, or without these to \
    its SSL_CERT_FILE or the authorities of its system";

/// The HTTP status of a code.
pub(crate) const fn status(code: Code) -> StatusCode {
    match code {
        Code::Contended
        | Code::HeldByAnother
        | Code::Revoked
        | Code::StepOutdated
        | Code::QueueFull
        | Code::NotALock => StatusCode::CONFLICT,
        Code::NotHeld | Code::NotFound | Code::ApiKeyNotFound => StatusCode::NOT_FOUND,
        Code::Unavailable | Code::Draining | Code::AuthUnavailable | Code::LicenceUnavailable => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Code::InvalidRequest => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::LicenceInvalid | Code::Forbidden => StatusCode::FORBIDDEN,
        Code::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
        Code::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
        Code::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Code::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Code::HeadersTooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
        Code::TooManyRequests | Code::AllowanceUsed => StatusCode::TOO_MANY_REQUESTS,
        Code::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// The seconds after which a retry may succeed, if there is such a time.
pub(crate) const fn retry_after(code: Code) -> Option<u64> {
    match code {
        // Nodes that recover are used within a second.
        Code::Unavailable | Code::AuthUnavailable | Code::Draining | Code::TooManyRequests => {
            Some(1)
        }
        Code::LicenceUnavailable => Some(5),
        _ => None,
    }
}

/// Whether the connection can't be used again, since part of the request may be unread, or the proxy is
/// shutting down.
const fn closes_connection(code: Code) -> bool {
    matches!(
        code,
        Code::RequestTimeout | Code::BodyTooLarge | Code::HeadersTooLarge | Code::Draining
    )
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
    /// The maximum lease in milliseconds, if a time in the request is above it.
    #[schema(ignore)]
    pub(crate) max_lease: Option<u64>,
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
            max_lease: None,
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
        if let Some(millis) = self.max_lease {
            body["maxLease"] = millis.into();
        }
        if let Some(step) = &self.step {
            body["step"] = (**step).into();
        }
        self.with_body(&body)
    }

    /// The response with another body.
    pub(crate) fn with_body(&self, body: &impl Serialize) -> Answer {
        let mut answer = Answer::json(status(self.code), body);
        answer.close = closes_connection(self.code);
        if let Some(seconds) = retry_after(self.code) {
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

impl From<Invalid> for Problem {
    fn from(Invalid { message, max_wait, max_lease }: Invalid) -> Self {
        Self { max_wait, max_lease, ..Self::invalid(message) }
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
            let status = status(*code).as_u16();
            format!("| `{}` | {status} | {} |", code.name(), code.about())
        };
        assert_eq!(documented, Code::ALL.iter().map(row).collect::<Vec<_>>());
    }
}
