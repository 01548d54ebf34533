#![doc = include_str!("../README.md")]
#![cfg_attr(
    not(feature = "test-util"),
    allow(
        dead_code,
        unreachable_pub,
        unused_imports,
        reason = "only `internal` and `testing` export some items; the build with both finds those without a use"
    )
)]
// A signature for users has only types that they can name.
#![cfg_attr(not(feature = "internal"), warn(unnameable_types))]

mod background;
pub mod clock;
pub mod cluster;
mod config;
mod core;
mod entropy;
mod environment;
mod error;
#[cfg(feature = "internal")]
#[doc(hidden)]
pub mod internal;
pub mod lease;
#[cfg(feature = "metrics")]
pub mod metrics;
mod node;
pub mod observer;
mod parsing;
mod redlock;
mod renewing;
mod subscription;
pub mod sync;
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub mod testing;
#[cfg(feature = "tracing")]
pub mod tracing;

// This module comes last, so that the documentation of the builder begins with the nodes.
pub mod blocking;

/// The version of deadpool-redis whose configurations and pools the [builder](RedlockBuilder) takes.
pub use deadpool_redis;
/// The version of the redis crate that this crate's interface has.
pub use redis;

pub use crate::config::{AcquireOptions, Credentials, NodeTls};
pub use crate::core::holding::receipt::Receipt;
pub use crate::core::names::{InvalidName, NodeId, OwnerId, Resource};
pub use crate::core::token::FencingToken;
pub use crate::core::validity::LossReason;
pub use crate::error::{ConfigError, Error};
pub use crate::redlock::{
    Extension, Grant, Guard, Held, LockRef, Outcome, Redlock, RedlockBuilder, Released,
    UpgradeError,
};
#[doc(inline)]
pub use crate::sync::{Mutex, RwLock, Semaphore};

/// What operators and dashboards learn about locks and nodes.
///
/// These are the results of methods such as [`Redlock::status`], [`Redlock::list`], [`Redlock::revoke`] and
/// [`Redlock::readiness`]. The module [`cluster`] has the commands that change the nodes.
pub mod operator {
    pub use crate::core::members::marker::Cause;
    pub use crate::core::operator::survey::{Acquisition, ListedKind};
    pub use crate::redlock::{
        Holder, Leftover, ListedHolder, ListedLock, LockPage, LockStatus, Occupants, Readiness,
        Revocation,
    };
}

/// What the nodes have answered, as errors and events report it.
///
/// The [`Report`](protocol::Report) of an error has the vote of each node.
pub mod protocol {
    pub use crate::core::holding::step::Step;
    pub use crate::core::members::marker::ClusterInfo;
    pub use crate::core::quorum::hold_outcome::HoldOutcome;
    pub use crate::core::vote::{Fault, FaultKind, Report, Vote};
}

/// Compiles the example of the repository's README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
