//! Listeners, connections and the life of the process.

mod cors;
mod header_timeout;
mod http2;
mod log_stalled;
mod notify;
mod panics;
mod serving_tls;
mod shutdown;
mod unix_socket;
