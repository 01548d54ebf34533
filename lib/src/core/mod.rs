//! The rules of the protocol, as pure code without tokio, Redis, clocks and randomness.
//!
//! The time and random numbers are arguments, so that each rule can be tested exhaustively. Production and
//! simulation run the same code. But Redis nodes have the rules of [`node_state`] as Lua scripts.
//!
//! Architecture invariant: `core` imports nothing from the rest of the crate.
//!
//! Start with [`op`], the operations of a node, [`node_state`], its rules, and [`quorum`], which counts the votes of
//! all nodes. `docs/internals/glossary.md` defines the words.

pub(crate) mod clocks;
pub(crate) mod confirmation;
pub(crate) mod holding;
pub(crate) mod members;
pub(crate) mod names;
pub(crate) mod node_state;
pub(crate) mod op;
pub(crate) mod operator;
pub(crate) mod quorum;
pub(crate) mod rebuild;
pub(crate) mod shared;
pub(crate) mod stored;
pub(crate) mod time;
pub(crate) mod token;
pub(crate) mod validity;
pub(crate) mod vote;
pub(crate) mod waiting;
pub(crate) mod want;
