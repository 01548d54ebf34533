//! The codes of errors, and which of them an error of the library has.
//!
//! Invariant: the name of a code never changes, since clients depend on it. Messages are for people, and may change.

use everlock::{ConfigError, Error};
use serde::{Deserialize, Serialize};

use crate::millis::millis_up;

/// Defines [`Code`] from a list of its variants, each with a comment of one line and its name in JSON.
macro_rules! codes {
    ($(#[doc = $about:literal] $variant:ident = $name:literal,)*) => {
        /// The reason of an error. The comments are also in the documentation.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
        pub enum Code {
            $(#[doc = $about] #[serde(rename = $name)] $variant,)*
        }

        impl Code {
            /// All codes, in the order of the documentation.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in JSON.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// The meaning, for the documentation.
            pub const fn about(self) -> &'static str {
                match self {
                    $(Self::$variant => $about.trim_ascii_start(),)*
                }
            }
        }
    };
}

codes! {
    /// Another owner held the lock until the wait ended.
    Contended = "contended",
    /// The lock is held under another uuid.
    HeldByAnother = "held_by_another",
    /// The lock does not exist: it was never acquired, has expired, or was released.
    NotHeld = "not_held",
    /// An operator has revoked the lock. It is valid as before: end the work, and then release it.
    Revoked = "revoked",
    /// The uuid has the lock with a later `step`, which the response has. Repeat the request with it, unless you have acquired the lock again.
    StepOutdated = "step_outdated",
    /// Too many requests with `fifo` wait for the lock.
    QueueFull = "queue_full",
    /// The key on the nodes holds something other than a lock. Retries don't help.
    NotALock = "not_a_lock",
    /// No quorum of nodes can grant locks.
    Unavailable = "unavailable",
    /// The request is malformed, or a field is out of bounds. The message names the field and its bounds.
    InvalidRequest = "invalid_request",
    /// The API key is missing, malformed, unknown or deleted.
    Unauthenticated = "unauthenticated",
    /// The licence is unknown, revoked or expired.
    LicenceInvalid = "licence_invalid",
    /// The deployment does not allow this request.
    Forbidden = "forbidden",
    /// There is no such path.
    NotFound = "not_found",
    /// The licence has no such API key.
    ApiKeyNotFound = "api_key_not_found",
    /// The path does not take this method. The header `Allow` lists those that it takes.
    MethodNotAllowed = "method_not_allowed",
    /// The body did not arrive in time.
    RequestTimeout = "request_timeout",
    /// The body is too large.
    BodyTooLarge = "body_too_large",
    /// The content type is not `application/json`.
    UnsupportedMediaType = "unsupported_media_type",
    /// The request's headers are too large.
    HeadersTooLarge = "headers_too_large",
    /// A limit on requests, on waiting requests or on connections is reached.
    TooManyRequests = "too_many_requests",
    /// The licence's allowance of lock acquisition attempts is used up.
    AllowanceUsed = "allowance_used",
    /// The proxy is shutting down. Another proxy can answer.
    Draining = "draining",
    /// API keys can't be checked or deleted at present.
    AuthUnavailable = "auth_unavailable",
    /// The licence can't be checked at present.
    LicenceUnavailable = "licence_unavailable",
    /// The proxy failed. Its log has the reason, under the request's id.
    Internal = "internal",
}

impl Code {
    /// The code for the error of a lock operation.
    pub const fn of(error: &Error) -> Self {
        match error {
            Error::Contended { .. } => Self::Contended,
            Error::QueueFull { .. } => Self::QueueFull,
            Error::HeldByAnother { .. } => Self::HeldByAnother,
            Error::NotHeld { .. } | Error::Lost => Self::NotHeld,
            Error::Revoked { .. } => Self::Revoked,
            Error::StepOutdated { .. } => Self::StepOutdated,
            Error::NotALock { .. } => Self::NotALock,
            Error::Unavailable { .. } => Self::Unavailable,
            // For example, the maximum lease was not known before the first node responded.
            Error::Config(
                ConfigError::OutOfBounds { .. }
                | ConfigError::ExtensionTooLong { .. }
                | ConfigError::BadCursor { .. }
                | ConfigError::ForeignLock,
            ) => Self::InvalidRequest,
            _ => Self::Internal,
        }
    }
}

/// The `retryAfter` of an error: milliseconds until the lease of the lock's holder ends, if that is known.
pub fn free_in(error: &Error) -> Option<u64> {
    match error {
        Error::Contended { retry_after, .. } | Error::HeldByAnother { retry_after, .. } => {
            retry_after.map(millis_up)
        }
        _ => None,
    }
}

/// The schema of the codes in the OpenAPI document.
#[cfg(feature = "openapi")]
mod schema {
    use std::borrow::Cow;

    use serde_json::json;
    use utoipa::openapi::RefOr;
    use utoipa::openapi::extensions::Extensions;
    use utoipa::openapi::schema::{ObjectBuilder, Schema, Type};
    use utoipa::{PartialSchema, ToSchema};

    use super::Code;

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
            let schema = ObjectBuilder::new()
                .schema_type(Type::String)
                .description(Some(about))
                .extensions(Some(Extensions::from_iter([("x-extensible-enum", json!(Self::ALL))])));
            RefOr::T(schema.into())
        }
    }
}
