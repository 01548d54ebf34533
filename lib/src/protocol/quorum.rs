//! Counts the answers of all nodes to one operation.

pub(crate) mod adoption;
pub(crate) mod hold_outcome;
pub(crate) mod replies;
pub(crate) mod stragglers;
pub(crate) mod vote_count;
