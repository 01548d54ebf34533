//! Checks whether a server can be a node.

pub(crate) mod check;
mod commands;
pub(crate) mod first;
mod sign;
mod texts;
