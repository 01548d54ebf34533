//! What the nodes have answered, as errors and events report it.
//!
//! The [`Report`] of an error has the vote of each node.

// The private modules have the rules of the protocol, as pure code without tokio, Redis, clocks and randomness. The time
// and random numbers are arguments, so production, the simulation and the model checker run the same code. But Redis nodes
// have the rules of `node_state` as Lua scripts.
//
// Invariant: this folder imports only the values of `names.rs` and `time.rs` from the rest of the crate.
//
// Start with `op`, the operations of a node, `node_state`, its rules, and `quorum`, which counts the votes of all nodes.
// `docs/reference/glossary.md` defines the words.
pub(crate) mod acquire;
pub(crate) mod clocks;
pub(crate) mod confirmation;
pub(crate) mod heal;
pub(crate) mod hold;
pub(crate) mod inspect;
pub(crate) mod job;
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod node_state;
pub(crate) mod op;
pub(crate) mod quorum;
pub(crate) mod rebuild;
pub(crate) mod run;
pub(crate) mod shared;
pub(crate) mod step;
pub(crate) mod stored;
pub(crate) mod token;
pub(crate) mod validity;
pub(crate) mod vote;
pub(crate) mod wait;
pub(crate) mod want;

pub use self::members::marker::ClusterInfo;
pub use self::quorum::hold_outcome::HoldOutcome;
pub use self::step::Step;
pub use self::vote::{Fault, FaultKind, Report, Vote};
