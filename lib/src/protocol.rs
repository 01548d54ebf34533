//! What the nodes have answered, as errors and events report it.
//!
//! The [`Report`] of an error has the vote of each node.

// The private modules are the core of everlock: the rules of the protocol, as pure code without tokio, Redis, clocks
// and randomness. The time and random numbers are arguments, so production, the simulation and the model checker run
// the same code. Only the rules of a node exist twice: `node/memory/state.rs` has them in Rust, and Redis nodes run
// them as the Lua scripts in `node/redis/scripts/`.
//
// Invariant: this folder imports only the values of `names.rs` and `time.rs` from the rest of the crate.
//
// # One plain acquire
//
// A caller asks for a free lock with a lease of 10 s, on three nodes. Paths begin at `lib/src/`.
//
// 1. The request enters in `client/acquire.rs`. `client/attempt.rs` begins an attempt, which is the state machine of
//    `protocol/locks/acquire.rs`.
// 2. The client draws a fencing token from its token clock (`protocol/token.rs`). The machine notes the time, and makes
//    the command of one *round*: an `Op::Acquire` (`protocol/op.rs`).
// 3. `client/group/driver.rs` sends that command to all nodes, and `node/redis/ops.rs` translates it for Redis.
// 4. Each node stores the lock for 10 s, unless it has the lock already (`node/memory/state.rs`). The value names the
//    round and the owner (`protocol/stored.rs`).
// 5. Each answer becomes a vote (`protocol/vote.rs`). It counts only if the node's marker shows that the node can't
//    have forgotten a lock (`protocol/reading.rs`), and if the token is higher than those that the node has seen.
// 6. The driver passes each vote to the machine, which counts them (`protocol/quorum.rs`). Two grants are a quorum, if
//    the clocks of their nodes agree (`protocol/clocks.rs`).
// 7. The lock is valid for 10 s, less the time of the round and a margin for clock drift (`protocol/validity.rs`). If
//    enough is left, the caller gets the lock and its token (`client/grant.rs`).
// 8. Otherwise, or without a quorum, the machine has the client undo the round on each node that may have stored the
//    lock. `protocol/waiting/retry.rs` decides when the request tries again.
//
// Any two quorums share a node, and that node keeps the first lock for its whole lease. So no other owner can win
// within the validity.
//
// # The four subjects
//
// - `locks` acquires, extends, releases and inspects one lock, and schedules jobs.
// - `waiting` decides which waiting request tries next, and when.
// - `healing` copies held locks to nodes that lack them, deletes leftovers, and rebuilds nodes that have lost data.
// - `members` decides which servers are nodes, and from when on their votes count.
//
// # The files that they share
//
// - `op.rs` lists the operations of a node.
// - `stored.rs` says what a node stores for a lock, and for how long.
// - `reading.rs` decides whether a node's answer counts.
// - `vote.rs` has the votes and faults of nodes.
// - `quorum.rs` counts the votes of all nodes.
// - `machine.rs` is the interface of the state machines for an acquire, an extension and a release.
// - `token.rs` has fencing tokens, and the clock that proposes them.
// - `validity.rs` says how long a lock is valid, and when it is renewed.
// - `clocks.rs` detects nodes whose clocks have jumped.
// - `confirmation.rs` decides how long a server counts after a look-up has led to it.
// - `step.rs` names the acquire, conversion or extension that a request follows.
// - `want.rs` has the kinds of locks, and says which can be held together.
// - `shared.rs` has the entries with which readers and permits share a lock.
//
// `docs/reference/glossary.md` defines the words.

pub(crate) mod clocks;
pub(crate) mod confirmation;
pub(crate) mod healing;
pub(crate) mod locks;
pub(crate) mod machine;
pub(crate) mod members;
pub(crate) mod op;
pub(crate) mod quorum;
pub(crate) mod reading;
pub(crate) mod shared;
pub(crate) mod step;
pub(crate) mod stored;
pub(crate) mod token;
pub(crate) mod validity;
pub(crate) mod vote;
pub(crate) mod waiting;
pub(crate) mod want;

pub use self::members::marker::ClusterInfo;
pub use self::quorum::HoldOutcome;
pub use self::step::Step;
pub use self::vote::{Fault, FaultKind, Report, Vote};
