//! Decisions about a lock that is held: its steps, its copies and its release.

pub(crate) mod copies;
pub(crate) mod leftover;
pub(crate) mod receipt;
pub(crate) mod refill;
pub(crate) mod release;
pub(crate) mod stale_writer;
pub(crate) mod step;
