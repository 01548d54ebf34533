#![doc = include_str!("../README.md")]

mod background;
pub mod clock;
pub mod cluster;
pub mod config;
mod core;
pub mod entropy;
mod environment;
mod error;
pub mod lease;
#[cfg(feature = "metrics")]
pub mod metrics;
pub mod node;
pub mod observer;
mod parsing;
mod redlock;
pub mod renewing;
mod subscription;
pub mod sync;
#[cfg(feature = "tracing")]
pub mod tracing;

// This module comes last, so that the documentation of the builder begins with the nodes.
pub mod blocking;

/// The version of deadpool-redis whose configurations and pools the [builder](RedlockBuilder) takes.
pub use deadpool_redis;
/// The version of the redis crate that this crate's interface has.
pub use redis;

pub use crate::config::{AcquireOptions, AttemptCounter, Credentials, NodeTls};
pub use crate::core::holding::receipt::Receipt;
#[doc(hidden)]
pub use crate::core::holding::step::Step;
pub use crate::core::names::{
    InvalidName, MAX_OWNER_BYTES, MAX_RESOURCE_BYTES, NodeId, OwnerId, Resource,
};
#[cfg(feature = "test-util")]
#[doc(hidden)]
pub use crate::core::node_state::explored;
pub use crate::core::token::FencingToken;
pub use crate::core::validity::LossReason;
pub use crate::error::{ConfigError, Error};
pub use crate::redlock::{
    Extension, Grant, Guard, Held, LockRef, Outcome, Redlock, RedlockBuilder, Released,
    UpgradeError,
};
#[doc(hidden)]
pub use crate::redlock::{Pause, Presence, Tentative};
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

/// The commands, the votes and the rules of the protocol.
///
/// They are for other implementations of [`Node`](node::Node), simulations and models. Applications meet only the
/// [`Report`] in an error, which has the vote of each node.
pub mod protocol {
    pub use crate::core::clocks::{
        Agreement, Baseline, ClockRecord, ClockStep, ClockUpdate, NodeClock, SHIFT_ALLOWANCE, Span,
    };
    pub use crate::core::members::admission::{ServerFacts, admit};
    pub use crate::core::members::clock_monitor::{ClockMonitor, ClockSample};
    pub use crate::core::members::marker::{
        ClusterInfo, DEFAULT_MAX_LEASE, DataLoss, HEADROOM, MAX_MAX_LEASE, MIN_MAX_LEASE, Marker,
        MarkerCommand, MarkerState, NotVoting,
    };
    pub use crate::core::node_state::NodeState;
    pub use crate::core::node_state::ticket_queue::{MAX_QUEUE, TICKET_LIFE};
    pub use crate::core::op::{ANY_TIME, AcquireMode, NewLease, Op, Turn};
    pub use crate::core::operator::lock_state::LockState;
    pub use crate::core::quorum::hold_outcome::{Counts, HoldOutcome};
    pub use crate::core::quorum::replies::Replies;
    pub use crate::core::quorum::vote_count::{Failure, Terms, VoteCount, Won};
    pub use crate::core::shared::{PermitNumbers, Take};
    pub use crate::core::stored::entry::{Call, Entry};
    pub use crate::core::time::{median, millis_ceil};
    pub use crate::core::token::TokenClock;
    pub use crate::core::validity::{
        DEFAULT_DRIFT_FACTOR, DEFAULT_DRIFT_MARGIN, Drift, MAX_DRIFT_FACTOR,
    };
    pub use crate::core::vote::{Fault, FaultKind, Reply, Report, Vote, majority};
    pub use crate::core::waiting::schedule::{Plan, SHORTEST_DELAY, Schedule};
}

/// Compiles the example of the repository's README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct Readme;
