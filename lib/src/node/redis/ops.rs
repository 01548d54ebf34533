//! Translates operations into Redis commands, and the replies into answers.

pub(crate) mod commands;
pub(crate) mod listing;
pub(crate) mod rebuilding;
pub(crate) mod replies;
pub(crate) mod shares;

use std::time::Duration;

/// What the client knows of a node from its marker.
#[derive(Clone, Copy, Default)]
pub(crate) struct KnownState {
    pub(crate) max_lease: Duration,
    /// Whether it may be a single node that waits. Only then do releases read the marker (`paused.lua`).
    pub(crate) may_be_paused: bool,
}
