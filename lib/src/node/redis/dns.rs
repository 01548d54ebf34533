//! Finds the IP addresses of host names, and keeps a slow name server from delaying locks.
//!
//! Each new connection needs this, so it lies below both `connect/` and `look_up/`.

pub(crate) mod delay;
pub(crate) mod previous_answer;
pub(crate) mod resolver;
