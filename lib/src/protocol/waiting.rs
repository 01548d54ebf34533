//! Decisions about requests that wait: who tries next, and when.

pub(crate) mod fairness;
pub(crate) mod list;
pub(crate) mod queue;
pub(crate) mod retry;
pub(crate) mod window;
