//! Decides up to which sequence number a release deletes its owner's values.
//!
//! Invariant: a release never goes beyond the step or the grant that it names. A release that names only the owner id
//! goes only as far as its own clock and the sequence numbers that nodes have shown it.

/// The sequence number of a step may be this many microseconds ahead of the clock. A higher one is used only if a node
/// has it, since callers could make it up.
const MOST_AHEAD: u64 = 100_000;

/// The sequence numbers of one release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// The sequence number of its first round.
    pub(crate) first: u64,
    /// The sequence number for a release in the background, which has only one round because nobody reads its replies.
    pub(crate) at_once: u64,
    /// The highest sequence number of a later round.
    last: u64,
}

impl Bounds {
    /// For a release by the owner id alone, when the token clock reads `present`.
    pub(crate) const fn by_owner(present: u64) -> Self {
        Self { first: present, at_once: present, last: u64::MAX }
    }

    /// For a release that names a step.
    pub(crate) fn of_step(step: u64, present: u64) -> Self {
        let first = step.min(present.saturating_add(MOST_AHEAD));
        Self { first, at_once: first, last: step }
    }

    /// For a grant with this sequence number whose validity has ended. The owner may have acquired the lock again since.
    pub(crate) const fn of_expired_grant(number: u64) -> Self {
        Self { first: number, at_once: number, last: number }
    }

    /// For a valid grant with this sequence number. Another process may have extended the lock by its name, so a later
    /// round may go up to `present`. The first round uses the exact number, because nodes need not record that one.
    pub(crate) fn of_grant(number: u64, present: u64) -> Self {
        let last = number.max(present);
        Self { first: number, at_once: last, last }
    }

    /// The sequence number of the round after one with `up_to`, if a node has kept a `newer` value.
    pub(crate) fn next(self, up_to: u64, newer: Option<u64>) -> Option<u64> {
        let newer = newer.filter(|newer| *newer > up_to && *newer <= self.last)?;
        Some(newer.max(self.at_once))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_release_by_owner_follows_any_newer_value() {
        assert_eq!(Bounds::by_owner(10).next(10, Some(50)), Some(50));
        assert_eq!(Bounds::of_step(7, 10).next(7, Some(8)), None);
        assert_eq!(Bounds::of_expired_grant(7).next(7, Some(8)), None);
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(8)), Some(10));
        assert_eq!(Bounds::of_grant(7, 10).next(7, Some(11)), None);
    }

    #[test]
    fn a_step_far_ahead_is_used_only_as_far_as_a_node_has_it() {
        let bounds = Bounds::of_step(9_000_000, 10);
        assert_eq!(bounds.first, 10 + MOST_AHEAD);
        assert_eq!(bounds.next(bounds.first, Some(2_000_000)), Some(2_000_000));
    }
}
