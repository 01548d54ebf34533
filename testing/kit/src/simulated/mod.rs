//! A simulated Redis server, which executes the library's Lua scripts, and its connections.
//!
//! The server has no timers and uses no network, so it runs under paused time. `tests/simulated_redis.rs` compares it
//! with a real one. `proxy/tests/deployment/` builds a whole deployment of such servers.

#![allow(clippy::unwrap_used, reason = "a request that the server can't read must fail the test")]

mod data;
mod resp;
mod scripts;
mod server;
mod socket;

pub use data::Data;
pub use resp::{Answer, Request};
pub use server::{Flaw, Server, Setup};
pub use socket::{Arrival, Route, connect};
