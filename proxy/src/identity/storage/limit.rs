//! Chooses the most that one identity may store on each node through this proxy.

use everlock::Redlock;
use everlock::internal::prelude::*;

use crate::settings::{MIN_MAX_STORED, MaxStored};

/// The limit of each identity.
pub(crate) enum StorageLimit {
    /// That of `--identity-max-stored`, or none.
    Fixed(Option<usize>),
    /// A quarter of the lowest `maxmemory` of these nodes. There is no limit while none of them has one.
    Quarter(Redlock),
}

impl StorageLimit {
    /// Without API keys there is only one identity, which needs no default.
    pub(crate) fn new(given: Option<MaxStored>, has_keys: bool, redlock: &Redlock) -> Self {
        match given {
            Some(MaxStored::Bytes(bytes)) => Self::Fixed(Some(bytes)),
            None if has_keys => Self::Quarter(redlock.clone()),
            Some(MaxStored::Unlimited) | None => Self::Fixed(None),
        }
    }

    /// The present limit.
    pub(super) fn bytes(&self) -> Option<usize> {
        match self {
            Self::Fixed(bytes) => *bytes,
            Self::Quarter(redlock) => {
                let quarter = usize::try_from(redlock.max_memory()? / 4).unwrap_or(usize::MAX);
                Some(quarter.max(MIN_MAX_STORED))
            }
        }
    }

    /// The limit and the remedy, for the log.
    pub(super) const fn warning(&self) -> &'static str {
        match self {
            Self::Fixed(_) => "--identity-max-stored: raise it, or use fewer new keys",
            Self::Quarter(_) => {
                "a quarter of the nodes' maxmemory: raise that, set --identity-max-stored, or use \
                 fewer new keys"
            }
        }
    }

    /// Where the limit comes from, for messages.
    pub(super) const fn source(&self) -> &'static str {
        match self {
            Self::Fixed(_) => "--identity-max-stored",
            Self::Quarter(_) => {
                "a quarter of their maxmemory, unless an operator sets --identity-max-stored"
            }
        }
    }
}
