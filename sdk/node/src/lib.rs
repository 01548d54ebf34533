//! The addon of `@everlock/node`: runs the library on a thread of its own, for the TypeScript in `js/`.
//!
//! JavaScript begins a call with a number and a request of the HTTP API. The library's thread puts the outcome into a
//! queue, and JavaScript collects all that is there in one text.
//!
//! Invariants:
//! - That thread never waits for JavaScript, so renewals go on while the event loop is blocked.
//! - A grant that JavaScript does not collect is released.
//! - Only `release` releases a lock that JavaScript has collected. Neither an exit nor garbage collection does.

// The tests are in TypeScript. A test program of cargo would have no Node.js to register with.
#![cfg(not(test))]

mod acquire;
mod calls;
mod client;
mod exit;
mod lock;
mod outcome;
mod port;
mod queue;
mod replaced;
mod session;
mod steps;
mod tasks;
