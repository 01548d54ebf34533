//! The small `acquired_at` numbers in votes and stored values, which stand for something else than a client's lock.
//!
//! Nodes store and return these numbers, so they can't change. Only this file knows them. The scripts get them from
//! here, through `node/redis/scripts.rs`.
//!
//! Invariant: no round has such a sequence number.

use std::time::Duration;

use super::Vote;

/// What has a lock, or is in the way of a request, by the `acquired_at` of a value or a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blocker {
    /// A rebuild has found several owners, and any of them may be the holder.
    Placeholder,
    /// Readers or permits.
    Shares,
    /// The reservation of an earlier waiter.
    EarlierWaiter,
    /// A holder whose permit is beyond the request's total.
    HigherPermit,
    /// The request's own owner is revoked.
    Revocation,
    /// An owner that took the lock with this sequence number. For entries, it is a digest of all of them.
    Holder(u64),
}

impl Blocker {
    pub(crate) const fn of(acquired_at: u64) -> Self {
        match acquired_at {
            0 => Self::Placeholder,
            1 => Self::Shares,
            11 => Self::EarlierWaiter,
            12 => Self::HigherPermit,
            1_000_000_000 => Self::Revocation,
            acquired_at => Self::Holder(acquired_at),
        }
    }

    /// Entries with this hash, which changes when the holders do.
    pub(crate) const fn digest(hash: u64) -> Self {
        Self::Holder(Self::HigherPermit.acquired_at() + 1 + (hash >> 24))
    }

    pub(crate) const fn acquired_at(self) -> u64 {
        match self {
            Self::Placeholder => 0,
            Self::Shares => 1,
            Self::EarlierWaiter => 11,
            Self::HigherPermit => 12,
            Self::Revocation => 1_000_000_000,
            Self::Holder(acquired_at) => acquired_at,
        }
    }
}

impl Vote {
    /// A refusal for this reason.
    pub(crate) const fn blocked_by(blocker: Blocker, remaining: Duration) -> Self {
        Self::Held { remaining: Some(remaining), since: Some(blocker.acquired_at()) }
    }

    /// Why the node has refused a request. `None` for other votes, and for the key of another Redlock client.
    pub(crate) const fn blocker(&self) -> Option<Blocker> {
        if let Self::Held { since: Some(acquired_at), .. } = self {
            Some(Blocker::of(*acquired_at))
        } else {
            None
        }
    }

    /// What an inspection has found on the node. `None` for other votes, and for the key of another Redlock client.
    pub(crate) const fn found(&self) -> Option<Blocker> {
        if let Self::Holder { since: Some(acquired_at), .. } = self {
            Some(Blocker::of(*acquired_at))
        } else {
            None
        }
    }
}
