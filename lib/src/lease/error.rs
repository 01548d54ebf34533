//! Errors of leases. They distinguish an unknown outcome from a refused request.

use std::fmt;
use std::sync::Arc;

use crate::error::ConfigError;

type BackendError = Arc<dyn std::error::Error + Send + Sync>;

/// Why an operation on a lease failed. If another owner holds the lease, that is a result and not an
/// error.
///
/// Its `Debug` output is the message.
#[derive(Clone, derive_more::Display)]
#[non_exhaustive]
pub enum LeaseError {
    /// The backend did not respond. The request may have taken effect.
    #[display("the lease's backend is unavailable: {cause}")]
    Unavailable {
        /// The failure.
        cause: BackendError,
    },
    /// The backend refuses the request, for example because a permission is missing. Do not repeat
    /// it.
    #[display("the lease's backend refuses the request: {cause}")]
    Refused {
        /// The backend's response.
        cause: BackendError,
    },
    /// The lease was released while it was being acquired.
    #[display("the lease was released while it was being acquired")]
    Superseded,
    /// The backend has no tokens: [`supports_tokens`](super::Lease::supports_tokens) is false.
    #[display("the lease's backend has no fencing tokens")]
    NoTokens,
    /// An option is out of its bounds, or the backend does not support it.
    #[display("{_0}")]
    Config(ConfigError),
}

impl std::error::Error for LeaseError {}

impl From<ConfigError> for LeaseError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl fmt::Debug for LeaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl LeaseError {
    /// The backend did not respond.
    pub fn unavailable(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = cause.into().into();
        Self::Unavailable { cause }
    }

    /// The backend refuses the request.
    pub fn refused(cause: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let cause = cause.into().into();
        Self::Refused { cause }
    }
}
