//! The rules of the protocol, as pure code without tokio, Redis, clocks and randomness.
//!
//! The time and random numbers are arguments, so that each rule can be tested exhaustively. Production and
//! simulation run the same code. But Redis nodes have the rules of [`node_state`] as Lua scripts.
//!
//! Architecture invariant: `core` imports nothing from the rest of the crate.
//!
//! Start with [`op`], the operations of a node, [`node_state`], its rules, and [`quorum`], which counts the votes of
//! all nodes.
//! These terms are used throughout:
//!
//! - **Call**: one round of requests of an acquire. The value of a lock's key names it, see [`stored::entry`].
//! - **Token clock**: numbers rounds, extensions and releases, so that nodes can order them. Tokens are made
//!   from these numbers, see [`token`].
//! - **Step**: an acquire, a conversion or an extension that has succeeded. Later requests name it, see [`holding::step`].
//! - **Fenced**: a node has fenced a token if it recorded it as the highest one of the lock. From then on it
//!   accepts only higher tokens.
//! - **Floor**: a node refuses this token and all lower ones.
//! - **Cutoff**: a node counts no round of the lock with a number up to it, see [`stored::stale`].
//! - **Tombstone**: an owner has released its values of a lock up to a number, see [`rebuild::tombstone`].
//! - **Marker**: a key on each node. It decides whether the node's votes count, see [`members::marker`].
//! - **Guarded**: the node does not vote for a while, since it may have lost locks or let them expire early.
//! - **Generation**: tells a node's present server from earlier ones, see [`members::generation`].
//! - **Rebuild**: a client copies the held locks to a guarded node, which ends its wait, see [`members::recovery`].
//! - **Baseline**: how far a node's clock is ahead of the others. A jump shows as a difference, see
//!   [`clocks`].

pub(crate) mod attachment;
pub(crate) mod clocks;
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
