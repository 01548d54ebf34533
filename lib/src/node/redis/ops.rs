//! Translates operations into Redis commands, and the replies into answers.

pub(crate) mod commands;
pub(crate) mod listing;
pub(crate) mod rebuilding;
pub(crate) mod replies;
pub(crate) mod shares;
