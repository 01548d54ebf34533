//! The values that stand for something else than a client's lock: small `acquired_at` numbers, and long owners.
//!
//! Nodes store and return these bytes, so they can't change. Only this file knows them. The scripts get them from
//! here, through `node/redis/scripts.rs`.
//!
//! Invariant: no round has such a sequence number. Each such owner is too long for an owner id, so no client can extend or
//! release its key.

use std::time::Duration;

use crate::protocol::names::OwnerId;
use crate::protocol::vote::Vote;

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

    /// The same for what an inspection has found.
    pub(crate) const fn found(&self) -> Option<Blocker> {
        if let Self::Holder { since: Some(acquired_at), .. } = self {
            Some(Blocker::of(*acquired_at))
        } else {
            None
        }
    }
}

const SHARES: &str = "everlock shared: readers or permits hold this lock, and this key lasts \
    as long as any of them does; the keys beside it have their entries";
/// It has no `#`, so the note stays that of the job.
const FINISHED: &str = "everlock finished job: its owner has released this lock, which stays until its \
    minimum hold is over; no client can extend it; the owner was ";
const PLACEHOLDER: &str = "everlock placeholder: other nodes had different owners of this lock while \
    this node was rebuilt, so it is blocked until the longest of their leases ends";
const NOBODY: &str = "everlock: no client has this owner id, since it is too long for one; its release \
    records a number as the highest one of the lock, and deletes nothing";

/// The owner in the value of a lock's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub(crate) enum StoredOwner<'a> {
    #[display("{_0}")]
    Client(&'a str),
    /// This owner has released the lock within its [minimum hold](super::minimum).
    #[display("{FINISHED}{_0}")]
    Finished(&'a str),
    /// Readers or permits, whose entries are in other keys.
    #[display("{SHARES}")]
    Shares,
    /// A placeholder. The text names its [heir](super::heir), or is empty.
    #[display("{PLACEHOLDER}{_0}")]
    Placeholder(&'a str),
    /// It is never stored, so its release deletes nothing.
    #[display("{NOBODY}")]
    Nobody,
}

impl<'a> StoredOwner<'a> {
    /// The text of a placeholder without an heir.
    pub(crate) const PLACEHOLDER: &'static str = PLACEHOLDER;

    pub(crate) fn of(text: &'a str) -> Self {
        if text == SHARES {
            Self::Shares
        } else if let Some(job) = text.strip_prefix(FINISHED) {
            Self::Finished(job)
        } else if let Some(heir) = text.strip_prefix(PLACEHOLDER) {
            Self::Placeholder(heir)
        } else {
            Self::Client(text)
        }
    }

    pub(crate) fn id(self) -> OwnerId {
        OwnerId::unchecked(&self.to_string())
    }

    /// Whether this is the owner of a shared lock's key.
    pub(crate) fn is_shares(text: &str) -> bool {
        text == SHARES
    }

    /// Whether this is the owner of a finished job's key.
    pub(crate) fn is_finished(text: &str) -> bool {
        text.starts_with(FINISHED)
    }

    /// The owner of a job, whether it runs or has finished. Other clients' values need not be text.
    pub(crate) fn job(owner: &[u8]) -> &[u8] {
        owner.strip_prefix(FINISHED.as_bytes()).unwrap_or(owner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::names::{MAX_OWNER_BYTES, note};

    #[test]
    fn codes_are_read_as_they_are_written() {
        use StoredOwner::{Client, Finished, Placeholder, Shares};
        for acquired_at in (0..20).chain([1_000_000_000, u64::MAX]) {
            assert_eq!(Blocker::of(acquired_at).acquired_at(), acquired_at);
        }
        for owner in [Client("me"), Finished("me"), Shares, Placeholder(""), Placeholder("; x")] {
            assert_eq!(StoredOwner::of(&owner.to_string()), owner);
        }
    }

    #[test]
    fn no_client_can_have_such_an_owner_and_the_secret_of_a_job_stays_secret() {
        for text in [SHARES, FINISHED, PLACEHOLDER, NOBODY] {
            assert!(text.len() > MAX_OWNER_BYTES, "{text}");
        }
        assert_eq!(note(&StoredOwner::Finished("secret#note").to_string()), Some("note"));
        assert_eq!(note(&StoredOwner::Finished("secret").to_string()), None);
    }
}
