//! Checks whether a server can be a node, and reads and changes its marker.

pub(crate) mod check;
mod evictions;
pub(crate) mod extension;
mod facts;
pub(crate) mod first;
pub(crate) mod marker;
mod moving;
mod replication_id;
mod sign;
mod texts;
