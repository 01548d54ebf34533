//! Decisions about a lock that is held: its steps, its copies, its extension and its release.

pub(crate) mod copies;
pub(crate) mod copy_retry;
pub(crate) mod default_lease;
pub(crate) mod extend;
pub(crate) mod leftover;
pub(crate) mod machine;
pub(crate) mod missed;
pub(crate) mod receipt;
pub(crate) mod release;
pub(crate) mod schedule;
pub(crate) mod stale_writer;
pub(crate) mod step;
pub(crate) mod time_limit;

#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;
#[cfg(test)]
mod stories;
