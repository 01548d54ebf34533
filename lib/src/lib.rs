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

mod api;
mod client;
pub mod clock;
pub mod cluster;
mod config;
mod entropy;
mod environment;
mod error;
#[cfg(feature = "internal")]
#[doc(hidden)]
pub mod internal;
pub mod lease;
mod names;
mod node;
mod observe;
mod parsing;
pub mod protocol;
mod runtime;
mod subscription;
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub mod testing;
mod time;

/// The version of deadpool-redis whose configurations and pools the [builder](RedlockBuilder) takes.
pub use deadpool_redis;
/// The version of the redis crate that this crate's interface has.
pub use redis;

#[doc(inline)]
pub use crate::api::sync::{Job, Mutex, RwLock, Semaphore};
pub use crate::api::{Redlock, RedlockBuilder, blocking, sync};
pub use crate::client::grant::{Grant, LockRef};
pub use crate::client::guard::{Guard, Held, Outcome, UpgradeError};
pub use crate::client::hold::{Extension, Released};
pub use crate::config::{AcquireOptions, Credentials, NodeTls};
pub use crate::error::{ConfigError, Error};
pub use crate::names::{InvalidName, NodeId, OwnerId, Resource};
pub use crate::observe::lock_events::{LockEvent, LockEventKind};
#[cfg(feature = "metrics")]
pub use crate::observe::metrics;
pub use crate::observe::observer;
#[cfg(feature = "tracing")]
pub use crate::observe::tracing;
pub use crate::protocol::locks::hold::receipt::Receipt;
pub use crate::protocol::locks::job::{RunOutcome, StopReason};
pub use crate::protocol::token::FencingToken;
pub use crate::protocol::validity::LossReason;

/// What operators and dashboards learn about locks and nodes.
///
/// These are the results of methods such as [`Redlock::status`], [`Redlock::list`], [`Redlock::revoke`] and
/// [`Redlock::readiness`]. The module [`cluster`] has the commands that change the nodes.
pub mod operator {
    pub use crate::client::group::Readiness;
    pub use crate::client::inspect::force::Occupants;
    pub use crate::client::inspect::list::{ListedLock, LockPage};
    pub use crate::client::inspect::revoke::Revocation;
    pub use crate::client::inspect::status::{Holder, LockStatus};
    pub use crate::client::inspect::status::{Leftover, ListedHolder};
    pub use crate::protocol::locks::inspect::{Acquisition, ListedKind};
    pub use crate::protocol::locks::job::LastRun;
    pub use crate::protocol::members::marker::Cause;
}

/// Compiles the example of the repository's README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
