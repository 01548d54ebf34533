//! Checks whether a server can be a node, and reads and changes its marker.

pub(crate) mod check;
pub(crate) mod first;
mod replication_id;
mod sign;
mod texts;
