//! Decisions about a lock that is held: its extension and its release, and when they are due.

pub(crate) mod copy_retry;
pub(crate) mod default_lease;
pub(crate) mod extend;
pub(crate) mod receipt;
pub(crate) mod release;
pub(crate) mod schedule;
pub(crate) mod time_limit;
pub(crate) mod view;

#[cfg(any(test, feature = "test-util"))]
pub(crate) mod scripted;
#[cfg(test)]
mod stories;
