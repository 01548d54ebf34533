//! The outcome of a release and of an extension, from the responses of the nodes.
//!
//! Invariant: if the outcome is known before all nodes have responded, the missing responses can't
//! change it.

use std::time::Duration;

use super::replies::Replies;
use crate::protocol::vote::{Vote, majority};

/// How an extension or a release ended. Metrics use the names in `snake_case`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "snake_case")]
pub enum HoldOutcome {
    /// The lock was extended or released on a quorum of nodes.
    Done,
    /// No quorum of nodes responded: the lock may be extended or released, or not.
    Unavailable,
    /// Another owner holds the lock.
    HeldByAnother,
    /// This owner does not hold the lock.
    NotHeld,
}

/// The number of nodes for each kind of response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Released or extended the lock.
    pub done: usize,
    /// Have the lock of another owner.
    pub other: usize,
    /// Have no lock of this owner, or a newer one.
    pub absent: usize,
    /// Failed, or may not vote.
    pub unknown: usize,
    /// Have not responded yet.
    pub pending: usize,
}

impl Counts {
    /// Counts the responses; `None` for a node that has not responded yet.
    pub fn of<'a>(votes: impl IntoIterator<Item = Option<&'a Vote>>) -> Self {
        let mut counts = Self::default();
        for vote in votes {
            *match vote {
                None => &mut counts.pending,
                Some(Vote::Released { .. } | Vote::Extended { .. }) => &mut counts.done,
                Some(Vote::Held { .. }) => &mut counts.other,
                Some(Vote::Absent | Vote::Newer { .. } | Vote::NotALock) => &mut counts.absent,
                Some(_) => &mut counts.unknown,
            } += 1;
        }
        counts
    }

    /// The outcome of the release, once missing responses can't change it.
    pub fn release(self) -> Option<HoldOutcome> {
        let quorum = self.quorum();
        if self.done >= quorum {
            return Some(HoldOutcome::Done);
        }
        let is_unavailable = self.unknown >= quorum;
        let is_done = self.done >= 1 && self.done + self.unknown >= quorum;
        self.outcome(quorum, is_done && !is_unavailable, is_unavailable)
    }

    /// The outcome of the extension, once missing responses can't change it.
    pub fn extend(self) -> Option<HoldOutcome> {
        let quorum = self.quorum();
        self.outcome(quorum, self.done >= quorum, self.done + self.unknown >= quorum)
    }

    const fn quorum(self) -> usize {
        majority(self.done + self.other + self.absent + self.unknown + self.pending)
    }

    /// `None` unless a quorum has given the same response, or no response is missing.
    fn outcome(self, quorum: usize, is_done: bool, is_unavailable: bool) -> Option<HoldOutcome> {
        let same = [self.done, self.other, self.absent, self.unknown];
        let is_settled = self.pending == 0 || same.iter().any(|count| *count >= quorum);
        is_settled.then_some(if is_done {
            HoldOutcome::Done
        } else if is_unavailable {
            HoldOutcome::Unavailable
        } else if self.other >= quorum {
            HoldOutcome::HeldByAnother
        } else {
            HoldOutcome::NotHeld
        })
    }
}

/// Holds back the outcome `NotHeld` while missing responses may show that the key's value is not a lock.
pub(crate) fn unless_not_a_lock(outcome: HoldOutcome, replies: &Replies) -> Option<HoldOutcome> {
    let is_open = outcome == HoldOutcome::NotHeld
        && replies.pending() > 0
        && replies.votes().any(|vote| vote == Some(&Vote::NotALock));
    (!is_open).then_some(outcome)
}

/// The remaining lease that a quorum of nodes has confirmed: the quorum-th longest time.
pub(crate) fn confirmed_for<'a>(
    votes: impl IntoIterator<Item = Option<&'a Vote>>,
    nodes: usize,
) -> Option<Duration> {
    let mut confirmed: Vec<_> = votes
        .into_iter()
        .filter_map(|vote| match vote {
            Some(Vote::Extended { remaining, .. }) => Some(*remaining),
            _ => None,
        })
        .collect();
    confirmed.sort_unstable_by(|a, b| b.cmp(a));
    confirmed.get(majority(nodes) - 1).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every way in which `nodes` nodes can be spread over the five counts.
    fn every(nodes: usize) -> impl Iterator<Item = Counts> {
        let up_to = move |n: usize| 0..=n;
        up_to(nodes).flat_map(move |done| {
            up_to(nodes - done).flat_map(move |other| {
                up_to(nodes - done - other).flat_map(move |absent| {
                    up_to(nodes - done - other - absent).map(move |unknown| Counts {
                        done,
                        other,
                        absent,
                        unknown,
                        pending: nodes - done - other - absent - unknown,
                    })
                })
            })
        })
    }

    #[test]
    fn a_release_is_never_called_done_while_a_quorum_may_still_hold() {
        for nodes in 1..=7 {
            for counts in every(nodes) {
                if counts.release() == Some(HoldOutcome::Done) {
                    let may_still_hold = counts.unknown + counts.pending;
                    let quorum = majority(nodes);
                    assert!(
                        may_still_hold < quorum || counts.done + may_still_hold > nodes - quorum
                    );
                    assert!(counts.unknown < quorum, "{counts:?}");
                }
            }
        }
    }

    #[test]
    fn an_extension_needs_a_quorum_of_the_configured_nodes() {
        for nodes in 1..=7 {
            for counts in every(nodes) {
                let extended = counts.extend() == Some(HoldOutcome::Done);
                assert_eq!(extended, counts.done >= majority(nodes), "{counts:?}");
            }
        }
    }

    #[test]
    fn an_early_outcome_is_the_one_that_waiting_would_have_given() {
        for nodes in 1..=5 {
            for counts in every(nodes).filter(|counts| counts.pending > 0) {
                for next in [
                    Counts { done: counts.done + 1, ..counts },
                    Counts { other: counts.other + 1, ..counts },
                    Counts { absent: counts.absent + 1, ..counts },
                    Counts { unknown: counts.unknown + 1, ..counts },
                ] {
                    let next = Counts { pending: counts.pending - 1, ..next };
                    if let Some(early) = counts.release() {
                        assert_eq!(next.release(), Some(early), "{counts:?} then {next:?}");
                    }
                    if let Some(early) = counts.extend() {
                        assert_eq!(next.extend(), Some(early), "{counts:?} then {next:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn three_of_five_gone_leaves_both_undecided_not_denied() {
        let counts = Counts { done: 2, unknown: 3, ..Counts::default() };
        assert_eq!(counts.release(), Some(HoldOutcome::Unavailable));
        assert_eq!(counts.extend(), Some(HoldOutcome::Unavailable));
    }

    #[test]
    fn a_quorum_relies_on_its_shortest_member() {
        let extended = |millis| {
            let remaining = Duration::from_millis(millis);
            Some(Vote::Extended { remaining, since: None })
        };
        let votes = [extended(900), None, extended(100), extended(500), extended(700)];
        assert_eq!(
            confirmed_for(votes.iter().map(Option::as_ref), 5),
            Some(Duration::from_millis(500))
        );
        let few = [extended(900), None, extended(100), None, None];
        assert_eq!(confirmed_for(few.iter().map(Option::as_ref), 5), None);
    }
}
