//! What the nodes have answered, as errors and events report it.
//!
//! The [`Report`] of an error has the vote of each node.

pub(crate) mod clocks;
pub(crate) mod confirmation;
pub(crate) mod healing;
pub(crate) mod locks;
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod op;
pub(crate) mod quorum;
pub(crate) mod reading;
pub(crate) mod shared;
pub(crate) mod step;
pub(crate) mod stored;
pub(crate) mod token;
pub(crate) mod validity;
pub(crate) mod vote;
pub(crate) mod waiting;
pub(crate) mod want;

pub use self::members::marker::ClusterInfo;
pub use self::quorum::HoldOutcome;
pub use self::step::Step;
pub use self::vote::{Fault, FaultKind, Report, Vote};
