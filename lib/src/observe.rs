//! What the library reports: events, and the observers that turn them into metrics and traces.

pub(crate) mod lock_events;
#[cfg(feature = "metrics")]
pub mod metrics;
pub mod observer;
#[cfg(feature = "tracing")]
pub mod tracing;
#[cfg(any(feature = "tracing", feature = "internal"))]
pub(crate) mod warning;
