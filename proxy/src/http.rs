//! The HTTP server: listeners, connections, and the steps before and after the handler of a route.

pub(crate) mod body;
pub(crate) mod connections;
pub(crate) mod middleware;
pub mod server;
