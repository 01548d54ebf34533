//! What the tests, models and benchmarks of this repository need beyond [`internal`](crate::internal).
//!
//! It needs the feature `test-util`. Any release may change it. To test an application, use
//! [`memory_nodes`](crate::RedlockBuilder::memory_nodes), which needs no feature.

pub mod prelude;

pub use crate::cluster::slot_groups::SlotMove;
pub use crate::config::{DEFAULT_GLOBAL_PREFIX, DEFAULT_PATIENCE};
pub use crate::lease::options::MAX_ATTEMPTS;
pub use crate::names::MAX_RESOURCE_BYTES;
pub use crate::node::memory::MemoryNode;
pub use crate::node::memory::state::{NodeState, explored};
pub use crate::node::redis::read_answer;
pub use crate::node::{
    Admission, Node, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest, ReplyReceiver,
    ReplySender,
};
#[cfg(feature = "metrics")]
pub use crate::observe::metrics::NAMES;
pub use crate::protocol::clocks::{
    Agreement, Baseline, ClockRecord, ClockStep, ClockUpdate, NodeClock,
};
pub use crate::protocol::members::admission::admit;
pub use crate::protocol::members::clock_monitor::{ClockMonitor, ClockSample};
pub use crate::protocol::members::marker::{
    DataLoss, HEADROOM, Marker, MarkerCommand, MarkerState,
};
pub use crate::protocol::op::{ANY_TIME, AcquireMode, MAX_QUEUE, Op, TICKET_LIFE, Turn};
pub use crate::protocol::quorum::{Counts, Failure, Terms, VoteCount};
pub use crate::protocol::stored::{Entry, RoundId};
pub use crate::protocol::validity::Drift;
pub use crate::protocol::vote::Reply;
pub use crate::protocol::waiting::retry::{Plan, Schedule};
pub use crate::time::median;
