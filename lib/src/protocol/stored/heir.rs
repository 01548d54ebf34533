//! The *next owner* of a placeholder is the candidate with the longest lease. It gets the lock when the leases of the
//! other candidates have ended.
//!
//! Without this rule, a stale key on one peer would block the rebuilt node for as long as the holder's own lease, and
//! each further rebuild would spread that. `entry.lua` reads the same text.
//!
//! Invariant: a next owner has the lock only after the leases of all other candidates.

use std::time::Duration;

use super::codes::StoredOwner;
use super::entry::Entry;

const BEFORE_TIME: &str = "; the last ";
const BEFORE_OWNER: &str = " ms are for ";

/// A Lua pattern that finds the time and the value of the next owner in the owner of a placeholder.
pub(crate) fn lua_pattern() -> String {
    format!("{BEFORE_TIME}(%d+){BEFORE_OWNER}(.*)")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NextOwner<'a> {
    pub(crate) entry: Entry,
    pub(crate) owner: &'a str,
    /// By how much its lease is longer than all others. Only whole milliseconds are stored.
    pub(crate) time: Duration,
}

impl<'a> NextOwner<'a> {
    /// Reads the owner of a key. `None` unless it is a placeholder with a next owner.
    pub(crate) fn of(placeholder: &'a str) -> Option<Self> {
        let StoredOwner::Placeholder(text) = StoredOwner::of(placeholder) else { return None };
        let text = text.strip_prefix(BEFORE_TIME)?;
        let (time, value) = text.split_once(BEFORE_OWNER)?;
        let (entry, owner) = Entry::parse(value)?;
        Some(Self { entry, owner, time: Duration::from_millis(time.parse().ok()?) })
    }

    /// The text that is stored as the owner of its placeholder.
    pub(crate) fn placeholder(&self) -> String {
        let (time, head) = (self.time.as_millis(), self.entry.head());
        let next_owner = format!("{BEFORE_TIME}{time}{BEFORE_OWNER}{head}{}", self.owner);
        StoredOwner::Placeholder(&next_owner).to_string()
    }

    /// How long it must still wait for the other leases to end, if this much is left of the placeholder's `lease`.
    pub(crate) fn waits(&self, lease: Duration) -> Duration {
        lease.saturating_sub(self.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_id_that_looks_like_the_text_stays_whole() {
        let owner = "x; the last 9 ms are for 0000000000000001+0000000000000001 y";
        let (entry, time) = (Entry::Pinned { number: 8, since: 5 }, Duration::from_millis(70));
        let next_owner = NextOwner { entry, owner, time };
        assert_eq!(NextOwner::of(&next_owner.placeholder()), Some(next_owner));
        assert_eq!([owner, StoredOwner::PLACEHOLDER].map(NextOwner::of), [None, None]);
    }
}
