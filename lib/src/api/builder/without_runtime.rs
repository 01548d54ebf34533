//! Builds a client for a program that has no async runtime.

use super::RedlockBuilder;
use crate::api::blocking;
use crate::error::ConfigError;
use crate::runtime::executor::block_on;

/// # Connecting without an async runtime
impl RedlockBuilder {
    /// Like [`connect`](Self::connect), for programs without an async runtime: see [`blocking`](crate::blocking).
    pub fn connect_blocking(self) -> Result<blocking::Redlock, ConfigError> {
        block_on(self.on_library_thread(None).connect())?.map(blocking::Redlock)
    }
}
