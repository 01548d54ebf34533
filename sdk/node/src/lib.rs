//! The addon of `@everlock/node`: gives the TypeScript in `js/` the numbered calls of [`everlock_binding::calls`].
//!
//! That module does the work, and explains the calls. This crate wakes the event loop, and sees to what is special in
//! Node.js: its exit, its garbage collection and its reloads.

// The tests are in TypeScript. A test program of cargo would have no Node.js to register with.
#![cfg(not(test))]

mod client;
mod exit;
mod port;
