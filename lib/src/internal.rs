//! What the proxy, the command line and the packages for other languages need beyond the public interface.
//!
//! It needs the feature `internal`. Any release may change it, so applications must not use it.

pub mod prelude;

pub use crate::client::acquire::Tentative;
pub use crate::client::guard::LossCause;
pub use crate::client::inspect::pause::Pause;
pub use crate::client::inspect::status::Presence;
pub use crate::client::spec::{AcquireState, Locks, Minimum, Spec, Wait, schedule};
pub use crate::cluster::overview::{NodeStatus, is_ready};
pub use crate::cluster::slot_groups::{Placement, Primary};
pub use crate::cluster::upgrade::{FORMAT, NEWEST_FORMAT};
pub use crate::config::{
    AttemptCounter, Caller, DEFAULT_IDENTITY, DEFAULT_LEASE, DEFAULT_NODE_TIMEOUT, KindOptions,
    MAX_DELAY, MAX_MIN_HOLD, MAX_NODE_TIMEOUT, MAX_PERMITS, MAX_RETRIES, MAX_TOGETHER, MIN_LEASE,
    MIN_NODE_TIMEOUT, QueuePlace, duration, mistakes, scope, text,
};
pub use crate::entropy::{Entropy, SystemEntropy};
pub use crate::error::MAY_HAVE_LOST;
pub use crate::names::MAX_OWNER_BYTES;
pub use crate::node::redis::server::Connected;
pub use crate::node::redis::{DataNode, Target, not_initialised};
pub use crate::observe::warning::{Reported, Warning};
pub use crate::observer::health::{ClusterMonitor, NodeHealth};
pub use crate::protocol::locks::job::{
    AskAgain, MAX_JOB_RETRIES, MAX_PERIOD, MIN_PERIOD, Schedule,
};
pub use crate::protocol::members::admission::{IS_REPLICA, ServerFacts};
pub use crate::protocol::members::marker::{
    DEFAULT_MAX_LEASE, MAX_MAX_LEASE, MIN_MAX_LEASE, NotVoting,
};
pub use crate::protocol::members::moving::AWAITS_MOVE;
pub use crate::protocol::members::settings::LONGEST_MAX_LEASE;
pub use crate::protocol::op::NewLease;
pub use crate::protocol::validity::{DEFAULT_DRIFT_FACTOR, DEFAULT_DRIFT_MARGIN, MAX_DRIFT_FACTOR};
pub use crate::protocol::vote::majority;
pub use crate::protocol::waiting::retry::SHORTEST_DELAY;
pub use crate::protocol::want::Want;
pub use crate::runtime::renewal::{Renewal, Renewed};
