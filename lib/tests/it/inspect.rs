//! What operators see and do.

pub(crate) mod commands;
pub(crate) mod forcing;
mod growth;
pub(crate) mod listing;
pub(crate) mod revoking;
pub(crate) mod status;
mod upgrading;
