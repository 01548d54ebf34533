//! Decisions about values that nodes lack or should not have: copies of held locks, and values of owners that are gone.

pub(crate) mod copies;
pub(crate) mod leftover;
pub(crate) mod missed;
pub(crate) mod stale_writer;
