//! Decides how long a round keeps the lock on the nodes that have granted it, while its result depends on a minority of
//! late nodes.
//!
//! The late nodes may hang. If each rival waited for them, the rivals would block the free nodes, which a holder needs
//! for its copies. So a round is undone early, and then only listens to the late replies. If these show that it would
//! have won, the next round waits for them.
//!
//! Invariant: an attempt that has been undone too soon keeps its nodes in all further rounds. So slow nodes cost it one
//! round, and not the lock.

use std::time::Duration;

use super::vote_count::VoteCount;
use crate::protocol::vote::Vote;

/// A round waits at least this long for late nodes, which may only be busy.
const SHORTEST: Duration = Duration::from_millis(2);

/// How long a round keeps its nodes after a quorum has replied without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// Not at all, because the round before has waited for a node in vain.
    NotAtAll,
    /// For as long again as the quorum has taken to reply.
    Briefly,
    /// Until the node timeout, because an earlier round of the attempt would have won if it had not been undone.
    UntilTimeout,
}

impl Keep {
    /// The choice for the first round of an attempt, given the last round of the attempt before.
    pub(crate) fn first(last: Option<&VoteCount>) -> Self {
        let was_in_vain =
            last.is_some_and(|it| it.replies().votes().flatten().any(Vote::is_timeout));
        if was_in_vain { Self::NotAtAll } else { Self::Briefly }
    }

    /// The choice for the next round of the same attempt, unless the last round was undone too soon.
    pub(crate) fn next(self, last: &VoteCount) -> Self {
        if self == Self::UntilTimeout { self } else { Self::first(Some(last)) }
    }

    /// How long to wait, if the quorum `took` this long to reply. `None` means until the node timeout.
    pub(crate) fn time(self, took: Duration) -> Option<Duration> {
        match self {
            Self::NotAtAll => Some(Duration::ZERO),
            Self::Briefly => Some(took.max(SHORTEST)),
            Self::UntilTimeout => None,
        }
    }
}
