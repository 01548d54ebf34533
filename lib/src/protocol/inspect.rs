//! Decides what operators see of a lock, from the answers of the nodes.

pub(crate) mod force;
pub(crate) mod lock_state;
pub(crate) mod share_state;
pub(crate) mod survey;
