//! The kinds of locks, and how the specification sees them.

use everlock_testkit::history;

use super::PERMITS;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Plain,
    Permit,
    Reader,
    Exclusive,
    /// This key and the next one.
    Pair,
}

impl From<Kind> for history::Kind {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Plain | Kind::Exclusive | Kind::Pair => Self::Write,
            Kind::Permit => Self::Permits { of: PERMITS, take: 1 },
            Kind::Reader => Self::Read,
        }
    }
}
