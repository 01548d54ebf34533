//! The request and the response of `/lock/acquire`.

mod request;
mod response;

pub use self::request::{AcquireConfig, AcquireRequest};
pub use self::response::AcquireResponse;
