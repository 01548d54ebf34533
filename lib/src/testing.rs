//! What the tests, models and benchmarks of this repository need beyond [`internal`](crate::internal).
//!
//! It needs the feature `test-util`. Any release may change it. To test an application, use
//! [`memory_nodes`](crate::RedlockBuilder::memory_nodes), which needs no feature.

pub mod prelude;

pub use crate::cluster::placement::SlotMove;
pub use crate::config::{DEFAULT_GLOBAL_PREFIX, DEFAULT_PATIENCE};
pub use crate::lease::options::MAX_ATTEMPTS;
#[cfg(feature = "metrics")]
pub use crate::metrics::names::NAMES;
pub use crate::names::MAX_RESOURCE_BYTES;
pub use crate::node::memory::MemoryNode;
pub use crate::node::redis::read_answer;
pub use crate::node::{
    Admission, Node, NodeFuture, OnRelease, RecoveryReply, RecoveryRequest, ReplyReceiver,
    ReplySender,
};
pub use crate::protocol::clocks::{
    Agreement, Baseline, ClockRecord, ClockStep, ClockUpdate, NodeClock,
};
pub use crate::protocol::members::admission::admit;
pub use crate::protocol::members::clock_monitor::{ClockMonitor, ClockSample};
pub use crate::protocol::members::marker::{
    DataLoss, HEADROOM, Marker, MarkerCommand, MarkerState,
};
pub use crate::protocol::node_state::ticket_queue::{MAX_QUEUE, TICKET_LIFE};
pub use crate::protocol::node_state::{NodeState, explored};
pub use crate::protocol::op::{ANY_TIME, AcquireMode, Op, Turn};
pub use crate::protocol::quorum::hold_outcome::Counts;
pub use crate::protocol::quorum::vote_count::{Failure, Terms, VoteCount};
pub use crate::protocol::stored::entry::{Entry, RoundId};
pub use crate::protocol::validity::Drift;
pub use crate::protocol::vote::Reply;
pub use crate::protocol::wait::schedule::{Plan, Schedule};
pub use crate::time::median;
