//! The results of the [specification](super::check).

use std::collections::BTreeMap;
use std::fmt;

use super::{Excuse, Held};

/// The result for a whole history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// The breaches, by their time.
    pub findings: Vec<Finding>,
    /// The number of holds that each excuse has covered.
    pub excused: BTreeMap<Excuse, u64>,
    /// The number of holds that were lost, denied or left without an excuse.
    pub unexplained: u64,
    /// The locks that were lost or denied with an excuse, by their time.
    pub excused_losses: Vec<(Excuse, Finding)>,
}

/// The kinds of findings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Rule {
    /// Owners relied on a lock at the same time, and their kinds don't allow that.
    Exclusion,
    /// A later grant has no higher token, or two owners have the same one.
    TokenOrder,
    /// Another owner got a lock within its minimum hold.
    MinimumHold,
    /// A holder has renewed its lock after it was revoked.
    Revocation,
    /// A holder was told within its validity that it does not have the lock.
    FalseNotHeld,
    /// A request got an error whose reason it can't have met.
    WrongError,
    /// Without faults, a waiter did not get a lock that was free.
    Starved,
    /// A holder that renews lost its lock without an excuse.
    LostHolder,
    /// A released lock is not free.
    Blocked,
    /// A released lock is not free after one more restart.
    BlockedAfterRestart,
    /// A node has the key of a released lock.
    KeyLeft,
}

impl Rule {
    /// Whether a holder was lost or denied.
    pub const fn is_loss(self) -> bool {
        matches!(self, Self::LostHolder | Self::FalseNotHeld)
    }

    /// Whether a released lock was left.
    pub const fn is_leftover(self) -> bool {
        matches!(self, Self::Blocked | Self::BlockedAfterRestart | Self::KeyLeft)
    }
}

/// A breach of the specification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Its kind.
    pub rule: Rule,
    /// The lock.
    pub key: String,
    /// When it happened.
    pub at: u64,
    /// What happened.
    pub text: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {} at {}: {}", self.rule, self.key, self.at, self.text)
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { owner, kind, from, until, .. } = self;
        write!(f, "{owner} has {kind:?} from {from} to {until}")?;
        if !self.permits.is_empty() {
            write!(f, " with permits {:?}", self.permits)?;
        }
        self.token.map_or(Ok(()), |token| write!(f, " under token {token}"))
    }
}
