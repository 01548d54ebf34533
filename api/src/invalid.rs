//! The error of all checks of a request.

use std::borrow::Cow;

/// A request is malformed, or a field is out of bounds. Its code is [`InvalidRequest`](crate::Code::InvalidRequest).
#[derive(Clone, Debug)]
pub struct Invalid {
    /// Names the field and its bounds.
    pub message: Cow<'static, str>,
    /// The longest wait in milliseconds, if the request has asked for more.
    pub max_wait: Option<u64>,
    /// The maximum lease in milliseconds, if a time in the request is above it.
    pub max_lease: Option<u64>,
}

impl Invalid {
    /// An error that names no limit of the deployment.
    pub fn new(message: impl Into<Cow<'static, str>>) -> Self {
        Self { message: message.into(), max_wait: None, max_lease: None }
    }
}
