//! How long a round keeps the nodes that it has got, while a minority of late nodes decides its result.
//!
//! These nodes may hang. Rivals that each wait for them would keep the free nodes from a holder, which needs them for
//! its copies. So a round is undone early, and then only listens. If it would have won, the next round waits.
//!
//! Invariant: an attempt that has been undone too soon keeps its nodes in all further rounds. So slow nodes cost it one
//! round, and not the lock.

use std::time::Duration;

use super::vote_count::VoteCount;
use crate::protocol::vote::Vote;

/// The least time for late nodes that may only be busy.
const SHORTEST: Duration = Duration::from_millis(2);

/// How long a round keeps its nodes after a quorum has replied without a result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keep {
    /// The round before has waited for a node in vain.
    NotAtAll,
    /// As long as the quorum has taken.
    Briefly,
    /// An earlier round of the attempt was undone too soon: it would have won.
    UntilTimeout,
}

impl Keep {
    /// For the first round of an attempt, by the last round of the attempt before.
    pub(crate) fn first(last: Option<&VoteCount>) -> Self {
        let was_in_vain =
            last.is_some_and(|it| it.replies().votes().flatten().any(Vote::is_timeout));
        if was_in_vain { Self::NotAtAll } else { Self::Briefly }
    }

    /// For the next round of the same attempt, unless the last one was undone too soon.
    pub(crate) fn next(self, last: &VoteCount) -> Self {
        if self == Self::UntilTimeout { self } else { Self::first(Some(last)) }
    }

    /// The time, if the quorum `took` this long to reply. `None` until the timeout.
    pub(crate) fn time(self, took: Duration) -> Option<Duration> {
        match self {
            Self::NotAtAll => Some(Duration::ZERO),
            Self::Briefly => Some(took.max(SHORTEST)),
            Self::UntilTimeout => None,
        }
    }
}
