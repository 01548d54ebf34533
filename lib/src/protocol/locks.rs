//! Decisions about one lock: its acquire, its extensions and its release.

// The private modules have the rules of the protocol, as pure code without tokio, Redis, clocks and randomness. The time
// and random numbers are arguments, so production, the simulation and the model checker run the same code. But Redis nodes
// have the rules of `node_state` as Lua scripts.
//
// Invariant: this folder imports only the values of `names.rs` and `time.rs` from the rest of the crate.
//
// Start with `op`, the operations of a node, `node_state`, its rules, and `quorum`, which counts the votes of all nodes.
// `docs/reference/glossary.md` defines the words.
pub(crate) mod acquire;
pub(crate) mod hold;
pub(crate) mod inspect;
pub(crate) mod job;
