//! The votes of several nodes, with faults of a minority or a majority.

pub(crate) mod attacks;
pub(crate) mod deferred;
pub(crate) mod fencing;
pub(crate) mod hanging_node;
pub(crate) mod late_messages;
#[cfg(feature = "metrics")]
mod metrics;
pub(crate) mod minority_down;
pub(crate) mod nodes_failing;
pub(crate) mod nodes_refusing;
pub(crate) mod observed;
pub(crate) mod quorum_exhaustive;
#[cfg(feature = "tracing")]
pub(crate) mod traced;
