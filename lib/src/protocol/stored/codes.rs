//! The special owners in a lock's value, which stand for something other than a client's lock.
//! [`Blocker`](crate::protocol::vote::blocker::Blocker) has the small `acquired_at` numbers that serve the same
//! purpose.
//!
//! Nodes store and return these bytes, so they can't change. Only this file knows them. The scripts get them from
//! here, through `node/redis/scripts.rs`.
//!
//! Invariant: each such owner is too long for an owner id, so no client can extend or release its key.

use crate::names::OwnerId;

const SHARES: &str = "everlock shared: readers or permits hold this lock, and this key lasts \
    as long as any of them does; the keys beside it have their entries";
/// The prefix has no `#`, so the note in the owner id is still that of the job.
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
    /// A placeholder. The text names its [next owner](super::heir), or is empty.
    #[display("{PLACEHOLDER}{_0}")]
    Placeholder(&'a str),
    /// An owner that is never stored. A release in its name records a sequence number, and deletes nothing.
    #[display("{NOBODY}")]
    Nobody,
}

impl<'a> StoredOwner<'a> {
    /// The text of a placeholder without a next owner.
    pub(crate) const PLACEHOLDER: &'static str = PLACEHOLDER;

    pub(crate) fn of(text: &'a str) -> Self {
        if text == SHARES {
            Self::Shares
        } else if let Some(job) = text.strip_prefix(FINISHED) {
            Self::Finished(job)
        } else if let Some(next_owner) = text.strip_prefix(PLACEHOLDER) {
            Self::Placeholder(next_owner)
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
    use crate::names::{MAX_OWNER_BYTES, note};
    use crate::protocol::vote::blocker::Blocker;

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
