//! Which format the nodes of a group have, as far as this client knows, and what that allows.
//!
//! The maintenance reads it from the markers. A reply may show an upgrade before that. Nodes of format 1 are refused when
//! the client connects (`node/redis/format.rs`).
//!
//! Invariant: an operation for an entry is sent only after a node has shown format 3. Other implementations of `Node`
//! would take it for a command about the whole lock.

use std::sync::atomic::Ordering;

use super::Inner;
use crate::core::op::Op;
use crate::core::vote::Vote;
use crate::error::{ConfigError, Error};

/// The format of a group's nodes, as far as this client knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// No quorum of nodes has named the cluster yet, and no reply has shown format 3.
    Unknown,
    Two,
    /// A reply has shown format 3, but the markers had format 2 when the maintenance last read them.
    Upgrading,
    /// Format 3 or 4. They have the same locks, and differ in whether a holder can reclaim one.
    Three,
}

impl Inner {
    /// What this client knows of the format at present.
    pub(super) fn format(&self) -> Format {
        let had_format_2 = self.maintenance.has_format_2();
        let has_shown_format_3 = self.maintenance.token_lead().is_some()
            || self.has_seen_format_3.load(Ordering::Relaxed);
        match (had_format_2, has_shown_format_3) {
            (false, false) => Format::Unknown,
            (true, false) => Format::Two,
            (true, true) => Format::Upgrading,
            (false, true) => Format::Three,
        }
    }

    /// Whether any node has shown format 3, so that entries may be used.
    pub(super) fn knows_format_3(&self) -> bool {
        matches!(self.format(), Format::Upgrading | Format::Three)
    }

    /// Whether clients of format 2 may be running, which know no minimum holds and no cutoffs.
    pub(super) fn has_format_2(&self) -> bool {
        matches!(self.format(), Format::Two | Format::Upgrading)
    }

    /// Notes that a reply has shown an upgrade.
    pub(super) fn note_format_3(&self) {
        self.has_seen_format_3.store(true, Ordering::Relaxed);
    }

    /// Fails unless the nodes have format 3. They may have been upgraded a moment ago.
    pub(super) async fn require_format_3(&self) -> Result<(), Error> {
        if self.knows_format_3() {
            return Ok(());
        }
        let replies = Box::pin(self.ask_for(&Op::Ping, &Vote::Pong)).await;
        if replies.has_format_3() {
            self.note_format_3();
            return Ok(());
        }
        if !replies.votes().any(|vote| vote == Some(&Vote::Pong)) {
            return Err(Error::unavailable(super::quorum::report(&self.nodes, replies.votes())));
        }
        let bounds = "3 for more than 100 permits, for several at once, and for upgrades and downgrades: \
            run `everlock cluster upgrade`";
        Err(ConfigError::out_of_bounds("the format of the nodes", &2, bounds).into())
    }
}
